//! The procedures of `tenure_provisioner::transfer`, on cells that run in this process. Each is
//! stopped before each of its steps, as if its process had been killed, and is run again.

pub(crate) mod fleet;
mod life;
mod moves;
mod restores;
mod undo;
