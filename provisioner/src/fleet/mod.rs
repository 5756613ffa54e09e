//! Cells as `tenurectl` and the operator use them. The cells of a fleet do not know each other, so
//! their client finds a member that answers ([`CellClient`]), repeats calls that may succeed later
//! ([`RetryPolicy`]), and decides which cell a new tenant goes to ([`placement`]).

#[doc(hidden)]
pub mod address;
#[doc(hidden)]
pub mod blockage;
pub(crate) mod cell;
pub mod check;
mod client;
#[doc(hidden)]
pub mod client_list;
#[doc(hidden)]
pub mod cluster_version;
pub(crate) mod error;
pub(crate) mod features;
#[doc(hidden)]
pub mod hosted;
#[doc(hidden)]
pub mod identity;
#[doc(hidden)]
pub mod labels;
#[doc(hidden)]
pub mod life;
mod listing;
#[doc(hidden)]
pub mod lockout;
#[doc(hidden)]
pub mod member_problems;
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
pub mod sealed;
#[doc(hidden)]
pub mod slowness;
pub mod space;
#[doc(hidden)]
pub mod state_change;
#[doc(hidden)]
pub mod zones;

pub use self::cell::Unanswered;
pub use self::client::CellClient;
pub use self::error::FailureKind;
pub use self::features::CellFeatures;
pub use self::labels::plain_label;
pub use self::refusal::AdminRefusal;
pub use self::residence::Residence;
pub use self::retry::{RetryPolicy, is_retryable, is_unanswered};
pub(crate) use self::retry::{call, retry};

/// The label of a tenant that is neither deleted nor replaced, for clients that know no storage.
pub const PROTECTED_LABEL: &str = tenure_storage::profile::PROTECTED_LABEL;

/// The label of a tenant that its cell compacts, with the seconds of history that stay.
pub const HISTORY_LABEL: &str = tenure_storage::profile::HISTORY_LABEL;

/// What the `source` of an import's history begins with.
pub(crate) const IMPORT_SOURCE_PREFIX: &str = "etcd ";
