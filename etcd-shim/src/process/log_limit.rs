//! Rate limit for log lines that clients can cause at will. The next line that is written says how
//! many were left out.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The rate limit of one kind of line: `LINES` in each period of `SECONDS`.
#[derive(Debug, Default)]
pub(crate) struct LogLimit<const LINES: u32 = 20, const SECONDS: u64 = 1>(Mutex<Count>);

#[derive(Debug, Default)]
struct Count {
    began: Option<Instant>,
    lines: u32,
    left_out: u64,
}

impl<const LINES: u32, const SECONDS: u64> LogLimit<LINES, SECONDS> {
    /// Returns whether a line may be written now. If so, the value is the number of lines left out
    /// before it.
    pub(crate) fn line(&self, now: Instant) -> Option<u64> {
        self.line_after(0, now)
    }

    /// Does the same for a line before which another limit has left out some. They are counted too.
    pub(crate) fn line_after(&self, left_out: u64, now: Instant) -> Option<u64> {
        let mut count = self.0.lock();
        count.left_out += left_out;

        if count.began.is_none_or(|began| now.saturating_duration_since(began) >= Duration::from_secs(SECONDS)) {
            count.began = Some(now);
            count.lines = 0;
        }

        if count.lines == LINES {
            count.left_out += 1;
            return None;
        }
        count.lines += 1;
        Some(std::mem::take(&mut count.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted_and_not_written() {
        const LINES: u32 = 20;
        let (limit, start) = (LogLimit::<LINES, 1>::default(), Instant::now());
        let written =
            |from: u64| (0..100).filter_map(|ms| limit.line(start + Duration::from_millis(from + ms))).collect();
        let first: Vec<u64> = written(0);
        assert_eq!(first, [0; LINES as usize]);
        let second: Vec<u64> = written(1_000);
        assert_eq!((second[0], &second[1..]), (100 - u64::from(LINES), &[0; LINES as usize - 1][..]));
    }
}
