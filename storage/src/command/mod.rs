//! Commands, which raft's log holds, and the replies that their proposers receive.
//!
//! Life of a command: a service builds a [`Command`]. The member that proposes it puts it into an
//! [`Envelope`], which names the tenant and the caller. `encoding` turns the envelope into the
//! bytes of the log. [`cost_bytes`] estimates its work, for batching. `apply` runs it on every
//! member. Only the member that proposed it keeps the [`reply::Outcome`].
//!
//! [`Command`] is released and cannot grow. So later commands lie inside its variant `Access`,
//! whatever their topic. A downgrade is `Command::Access(AccessCommand::Life(LowerRules))`.

pub(crate) mod access;
mod cost;
mod door;
mod encoding;
mod envelope;
mod glance;
pub(crate) mod life;
pub(crate) mod phase;
pub mod reply;
mod revoke;
pub(crate) mod stop;

pub use self::cost::cost_bytes;
pub use self::envelope::{ArrivalCommand, Command, Envelope, MembersCommand, TenantCommand};
#[doc(hidden)]
pub use self::glance::Glance;
#[doc(hidden)]
pub use self::stop::{Skip, StopNote, StopOrder};
