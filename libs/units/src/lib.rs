//! Values as people type them: the one parser of a [`size`], of a [`duration`] and of a [`moment`].
//!
//! Flags, variables, files, labels, the operator's objects and `tenurectl` all read with these.
//! Whatever repeats a typed text in a message passes it through [`without_passwords`].
//!
//! What must hold:
//!
//! - A spelling that a release has understood keeps its meaning. `tests/spellings.rs` lists them.
//! - A text that can mean two things is refused.
//! - `apply` reads nothing with this crate, because members of two releases would decide apart.
//!
//! Left out: the range of a value and the unit of a bare number, which each setting knows.

mod amounts;
mod escapes;
mod moments;
mod passwords;
mod zones;

pub use amounts::{count_of, duration, duration_in, size};
#[doc(hidden)]
pub use escapes::needs_escape;
pub use moments::{MomentError, TypedMoment, moment, moment_at};
pub use passwords::without_passwords;
