//! How cells begin and end, as real processes: with TLS between the members, after the loss of a
//! majority, and with data of another cell.
//!
//! Why: a member decides whether it may take part before it serves any client. It decides by its
//! data, its flags and what its peers say. A wrong decision joins two histories.

mod damaged;
mod differing;
mod flags;
mod held;
mod large_values;
mod peer_tls;
mod recovery;
mod refusals;
mod removal;
pub(crate) mod requests;
mod states;
mod undecodable;
