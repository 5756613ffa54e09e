//! The search for the largest fleet that a server carries.
//!
//! Starting control planes takes long, and ending them does not. So the fleet grows until it fails,
//! and then shrinks until it passes.

/// Part of the processors that the next size is expected to take, if CPU grows with the size.
const AIMED_LOAD: f64 = 1.1;

const GROWTH_MIN: f64 = 1.3;
const GROWTH_MAX: f64 = 4.0;

/// Factor after a failure, and so the precision of the result.
const SHRINK: f64 = 0.85;

pub(super) struct Search {
    size_max: usize,
    /// The largest size that passed.
    passed: usize,
    has_failed: bool,
}

#[expect(clippy::cast_possible_truncation, reason = "some thousands")]
pub(super) fn scaled(size: usize, factor: f64) -> usize {
    (size as f64 * factor) as usize
}

impl Search {
    pub(super) fn new(size_max: usize) -> Self {
        Search { size_max, passed: 0, has_failed: false }
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Returns the size to try after one that passed with this part of the processors.
    pub(super) fn after_pass(&mut self, size: usize, load: f64) -> Option<usize> {
        let has_grown = std::mem::replace(&mut self.passed, size) < size;
        let next = scaled(size, (AIMED_LOAD / load).clamp(GROWTH_MIN, GROWTH_MAX)).max(size + 1);
        (has_grown && !self.has_failed && size < self.size_max).then(|| next.min(self.size_max))
    }

    /// Returns the size to try after one that failed.
    pub(super) fn after_failure(&mut self, size: usize) -> Option<usize> {
        self.has_failed = true;
        Some(scaled(size, SHRINK)).filter(|next| *next > self.passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_search_ends_just_below_what_the_server_carries() {
        for (carried, load) in (0..1_200).flat_map(|carried| [(carried, 0.01), (carried, 1.0)]) {
            let (mut search, mut next) = (Search::new(1_000), Some(20));
            while let Some(size) = next {
                next = if size <= carried { search.after_pass(size, load) } else { search.after_failure(size) };
            }
            let most = carried.min(1_000);
            assert!((scaled(most, SHRINK)..=most).contains(&search.passed), "{} of {carried}", search.passed);
        }
    }
}
