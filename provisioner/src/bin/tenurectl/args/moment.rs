//! The moments and durations of the command line.

use std::time::Duration;

use tenure_provisioner::output;
use tenure_units::MomentError;

/// Returns the milliseconds since 1970. Says which moment that is, unless the text is exact.
pub(crate) fn milliseconds(text: &str) -> Result<i64, MomentError> {
    let moment = tenure_units::moment(text)?;
    if !moment.is_exact {
        eprintln!("tenurectl: that moment is {}", output::moment(moment.milliseconds));
    }
    Ok(moment.milliseconds)
}

/// Does the same for the second since 1970.
pub(super) fn moment(text: &str) -> Result<i64, MomentError> {
    Ok(milliseconds(text)? / 1_000)
}

pub(super) fn seconds(text: &str) -> Result<Duration, &'static str> {
    tenure_units::duration_in(text, Duration::from_secs(1)).ok_or("want seconds, or a duration such as 500ms or 2m")
}
