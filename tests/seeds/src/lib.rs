//! The seeds of the simulations, which `make sim FIRST=7 SEEDS=1` and its like choose.
//!
//! Tests of several crates use this one, so it depends on nothing.

use std::ops::Range;

/// Returns `TENURE_SIM_SEEDS` seeds from `TENURE_SIM_FIRST` on. 0 seeds have no end. Without a
/// count there are `small` seeds, or `full` ones with `TENURE_FULL=1`.
///
/// # Panics
/// If one of the first two variables is no number.
pub fn chosen(small: u64, full: u64) -> Range<u64> {
    let first = number("TENURE_SIM_FIRST").unwrap_or(0);
    let of_tier = if std::env::var("TENURE_FULL").as_deref() == Ok("1") { full } else { small };

    match number("TENURE_SIM_SEEDS").unwrap_or(of_tier) {
        0 => first..u64::MAX,
        count => first..first.saturating_add(count),
    }
}

/// An empty variable counts as none, because a workflow sets it either way.
fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} is no number: {text}")))
}
