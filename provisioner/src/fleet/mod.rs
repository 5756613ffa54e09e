//! Cells as `tenurectl` and the operator use them. The cells of a fleet do not know each other, so
//! their client finds a member that answers ([`CellClient`]), repeats calls that may succeed later
//! ([`RetryPolicy`]), and decides which cell a new tenant goes to ([`placement`]).

#[doc(hidden)]
pub mod address;
#[doc(hidden)]
pub mod blockage;
pub(crate) mod cell;
#[doc(hidden)]
pub mod census;
pub mod check;
mod client;
#[doc(hidden)]
pub mod cluster_version;
pub(crate) mod error;
pub(crate) mod features;
#[doc(hidden)]
pub mod hosted;
#[doc(hidden)]
pub mod life;
#[doc(hidden)]
pub mod lockout;
pub mod members;
#[doc(hidden)]
pub mod occupant;
pub mod placement;
#[doc(hidden)]
pub mod problem;
mod refusal;
mod residence;
mod retry;
#[doc(hidden)]
pub mod space;

use std::time::Duration;

use tenure_storage::profile::WHEN_FULL_LABEL;

pub use self::cell::Unanswered;
pub use self::client::CellClient;
pub use self::error::FailureKind;
pub use self::features::CellFeatures;
use self::placement::{STORED_BYTES_LABEL, TENANTS_LABEL};
pub use self::refusal::AdminRefusal;
pub use self::residence::Residence;
pub use self::retry::{RetryPolicy, is_retryable, is_unanswered};
pub(crate) use self::retry::{call, retry};

/// The label of a tenant that is neither deleted nor replaced, for clients that know no storage.
pub const PROTECTED_LABEL: &str = tenure_storage::profile::PROTECTED_LABEL;

/// The label of a tenant that its cell compacts, with the seconds of history that stay.
pub const HISTORY_LABEL: &str = tenure_storage::profile::HISTORY_LABEL;

/// Returns the value of a label as the programs of every release read it: `300` for `5m`.
///
/// # Errors
/// One line, if Tenure reads this label and would not understand the value.
pub fn plain_label(name: &str, value: &str) -> Result<String, String> {
    let (number, want) = match name {
        WHEN_FULL_LABEL if !["", "heal", "alarm"].contains(&value) => (None, "heal or alarm"),
        _ if value.is_empty() || value.parse::<u64>().is_ok() => return Ok(value.to_string()),
        HISTORY_LABEL => (tenure_units::count_of(value, Duration::from_secs(1)), "seconds, or a duration such as 5m"),
        TENANTS_LABEL | STORED_BYTES_LABEL => (tenure_units::size(value), "a number such as 500 or 100GiB"),
        _ => return Ok(value.to_string()),
    };
    number.map(|number| number.to_string()).ok_or_else(|| format!("label {name} is {value:?}: want {want}"))
}
