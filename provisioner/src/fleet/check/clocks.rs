//! Whether the members' clocks agree with each other, and with this machine's.
//!
//! A member reads its clock at some moment of a call. So each reading is a span, and a slow answer
//! makes no clock look wrong.

use tenure_archive::wrong_clock::CLOCKS_DIFFER_MS_MAX;

use super::finding::Diagnosis;

/// The most by which this machine's clock may differ from all members'. It only says what `-10m`
/// means, and a laptop's clock is less exact than a server's.
const CALLER_DIFFERS_MS_MAX: i64 = 5_000;

const STEP: &str =
    "Correct that with NTP or chrony, because restores to a time, revocations and revisions rely on the clocks";

/// By how much one member's clock is ahead of this machine's.
#[derive(Debug)]
pub(super) struct ClockReading {
    member: String,
    least_ms: i64,
    most_ms: i64,
}

impl ClockReading {
    /// The member has told its time between two times of this machine.
    pub(super) fn new(member: &str, told_ms: i64, asked_ms: i64, answered_ms: i64) -> Self {
        let least_ms = told_ms.saturating_sub(answered_ms);
        let most_ms = told_ms.saturating_sub(asked_ms);
        ClockReading { member: member.to_string(), least_ms, most_ms }
    }

    /// Returns the difference that is certain.
    fn certain_ms(&self) -> i64 {
        0.max(self.least_ms).min(self.most_ms)
    }
}

/// `remedy` shows the members.
pub(super) fn finding(readings: &[ClockReading], remedy: String) -> Option<Diagnosis> {
    let fastest = readings.iter().map(|reading| reading.least_ms).max()?;
    let slowest = readings.iter().map(|reading| reading.most_ms).min()?;
    let nearest = readings.iter().map(ClockReading::certain_ms).min_by_key(|ms| ms.unsigned_abs())?;

    let what = if fastest.saturating_sub(slowest) > CLOCKS_DIFFER_MS_MAX {
        let each = readings.iter().map(|reading| format!("{} {}", reading.member, in_words(reading.certain_ms())));
        format!("the members' clocks differ. By this machine's clock, {}. {STEP}", Vec::from_iter(each).join(", "))
    } else if nearest.saturating_abs() > CALLER_DIFFERS_MS_MAX {
        format!("by this machine's clock, that of each member {}, so one of them is wrong. {STEP}", in_words(nearest))
    } else {
        return None;
    };
    Some(Diagnosis::problem("clock", what, remedy))
}

fn in_words(ahead_ms: i64) -> String {
    let seconds = format!("{}.{}", ahead_ms.unsigned_abs() / 1_000, ahead_ms.unsigned_abs() % 1_000 / 100);
    match ahead_ms {
        100.. => format!("is {seconds} s fast"),
        ..=-100 => format!("is {seconds} s slow"),
        _ => "is right".to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each call begins at 0. A pair has the member's time, and how long its call took.
    fn said(answers: &[(i64, i64)]) -> Option<String> {
        let readings = answers.iter().map(|(told_ms, took_ms)| ClockReading::new("m", *told_ms, 0, *took_ms));
        finding(&Vec::from_iter(readings), String::new()).map(|found| found.finding.what)
    }

    #[test]
    fn only_a_certain_difference_is_a_problem() {
        assert_eq!(said(&[(5, 10), (900, 10)]), None);
        assert_eq!(said(&[(5, 10), (8_000, 9_000)]), None, "a slow answer");
        assert_eq!(said(&[(3_000, 10), (3_000, 10)]), None, "a laptop");

        assert!(said(&[(5, 10), (-120_000, 10)]).unwrap().contains("m is right, m is 120.0 s slow"));
        assert!(said(&[(600_010, 10)]).unwrap().contains("each member is 600.0 s fast"));
    }
}
