//! The seeds of the operator's simulations. `make sim-operator` chooses others than `make test`.

use std::ops::Range;

/// Returns `count` seeds, from `TENURE_SIM_FIRST` on.
pub(crate) fn seeds(count: u64) -> Range<u64> {
    let first = std::env::var("TENURE_SIM_FIRST").map_or(0, |first| first.parse().unwrap());
    first..first + count
}
