//! Objects of real sizes: their speed ([`sizes`]), a quiet tenant beside a flood of them
//! ([`floods`]), and what they cost a cell in the long run ([`steady`]).
//!
//! What must hold: the cost of a write includes the work that a server defers, and every request
//! that fails is in the report.
//!
//! Left out: TLS, and servers that the user names.

mod backup;
mod compactions;
pub(super) mod floods;
mod meter;
mod object;
mod outcome;
mod quiet;
pub(super) mod sizes;
pub(super) mod steady;
