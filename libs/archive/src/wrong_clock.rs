//! Internal. The times at which a cell knew that the clock of its backup was wrong.

/// The label of the tenant `default` whose value is a [`ClockFaults`].
pub const CLOCK_OFF_LABEL: &str = "tenure.dev/clock-off";

/// The most by which the clocks of two members may differ.
pub const CLOCKS_DIFFER_MS_MAX: i64 = 1_000;

/// Faults that fit into a label. The two oldest are joined when there are more.
const FAULTS_MAX: usize = 5;

/// A time in which the leader's clock was off. The seconds are those of the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockFault {
    pub from_seconds: i64,
    /// `None`: it goes on.
    pub until_seconds: Option<i64>,
    /// Below 0 for a slow clock.
    pub ahead_seconds: i64,
}

impl ClockFault {
    /// Returns whether the backup's state of a moment may have a time of the wrong clock. A slow
    /// clock has written earlier seconds again. The right clock replaces those of a fast one.
    fn covers(self, seconds: i64) -> bool {
        let first = self.from_seconds.saturating_add(self.ahead_seconds.min(0));
        let last = self.until_seconds.unwrap_or(i64::MAX);
        (first..=last).contains(&seconds)
    }

    fn parse(text: &str) -> Option<Self> {
        let (span, ahead) = text.split_once(':')?;
        let (from, until) = span.split_once("..")?;
        Some(ClockFault {
            from_seconds: from.parse().ok()?,
            until_seconds: until.parse().ok(),
            ahead_seconds: ahead.parse().ok()?,
        })
    }

    fn to_text(self) -> String {
        let until = self.until_seconds.map(|seconds| seconds.to_string()).unwrap_or_default();
        format!("{}..{until}:{}", self.from_seconds, self.ahead_seconds)
    }
}

/// The oldest first. Only the last one may go on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockFaults(Vec<ClockFault>);

impl ClockFaults {
    /// Reads a label such as `1798000000..1798000600:-120 1798090000..:3`.
    pub fn of_label(value: Option<&String>) -> Self {
        let texts = value.into_iter().flat_map(|value| value.split(' '));
        ClockFaults(texts.filter_map(ClockFault::parse).collect())
    }

    pub fn to_label(&self) -> String {
        Vec::from_iter(self.0.iter().map(|fault| fault.to_text())).join(" ")
    }

    /// Returns the fault that makes the backup's times unreliable at a moment.
    pub fn at(&self, seconds: i64) -> Option<ClockFault> {
        self.0.iter().copied().rfind(|fault| fault.covers(seconds))
    }

    /// Notes that the clock has been off since a second. A clock that drifts on is recorded again
    /// only when its error has doubled, or has changed its direction.
    pub fn note_off(&mut self, since_seconds: i64, ahead_seconds: i64) {
        if let Some(open) = self.0.last().filter(|last| last.until_seconds.is_none()) {
            let has_turned = open.ahead_seconds.signum() != ahead_seconds.signum();
            let has_doubled = ahead_seconds.unsigned_abs() / 2 > open.ahead_seconds.unsigned_abs();
            if !has_turned && !has_doubled {
                return;
            }
        }

        self.note_right(since_seconds);
        self.0.push(ClockFault { from_seconds: since_seconds, until_seconds: None, ahead_seconds });
        if self.0.len() > FAULTS_MAX {
            self.join_oldest();
        }
    }

    /// Notes that the clock is right at a second.
    pub fn note_right(&mut self, seconds: i64) {
        if let Some(last) = self.0.last_mut() {
            last.until_seconds.get_or_insert(seconds);
        }
    }

    fn join_oldest(&mut self) {
        let oldest = self.0.remove(0);
        let Some(next) = self.0.first_mut() else { return };
        next.from_seconds = oldest.from_seconds;
        if oldest.ahead_seconds.unsigned_abs() > next.ahead_seconds.unsigned_abs() {
            next.ahead_seconds = oldest.ahead_seconds;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_covers_its_time_by_both_clocks() {
        let mut faults = ClockFaults::default();
        faults.note_off(1_000, -120);
        faults.note_off(1_005, -121);
        assert_eq!(faults.to_label(), "1000..:-120");
        assert!(faults.at(i64::MAX).is_some());

        faults.note_right(2_000);
        faults.note_right(3_000);
        let read = ClockFaults::of_label(Some(&faults.to_label()));
        assert_eq!([879, 880, 2_000, 2_001].map(|seconds| read.at(seconds).is_some()), [false, true, true, false]);
    }

    #[test]
    fn a_fast_clock_casts_no_doubt_on_moments_after_its_correction() {
        let faults = ClockFaults::of_label(Some(&"1000..1030:3600".to_string()));
        assert_eq!([1_030, 1_031].map(|seconds| faults.at(seconds).is_some()), [true, false]);
    }

    #[test]
    fn no_fault_is_forgotten_and_the_label_stays_short() {
        let (mut faults, first) = (ClockFaults::default(), 1_800_000_000);
        for day in 0..50 {
            faults.note_off(first + day * 86_400, -100_000_000);
            faults.note_right(first + day * 86_400 + 60);
        }
        assert!(faults.at(first).is_some());
        assert!(faults.to_label().len() <= 253);
    }
}
