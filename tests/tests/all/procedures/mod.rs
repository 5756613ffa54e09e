//! The procedures of `tenure_provisioner::transfer`, on cells that run in this process. Each is
//! stopped before each of its steps, as if its process had been killed, and is run again.

mod clients;
pub(crate) mod fleet;
mod identity;
mod life;
mod machines;
mod moves;
mod restores;
mod site;
mod undo;
