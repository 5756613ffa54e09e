//! Tests of the load harness against servers in this process. They are one binary, because each
//! binary links the whole server.

mod fleet;
mod planted_delay;
