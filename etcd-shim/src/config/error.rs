//! What is wrong with a command line.

use tenure_cell::settings::Invalid;

/// Description of a mistake in a command line, in one line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", tenure_units::without_passwords(.0))]
pub struct FlagError(pub(crate) String);

impl FlagError {
    pub(crate) fn value(flag: &str, invalid: &Invalid) -> Self {
        FlagError(format!("invalid value {:?} for flag -{flag}: {}", invalid.value, invalid.want))
    }
}
