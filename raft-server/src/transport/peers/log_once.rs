//! A filter for log lines about failed connections. Members try several times a second, so each
//! line is written once while its reason persists.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Upper limit on remembered lines. Anybody who reaches the port can cause new ones, so further
/// lines are not written.
const LINES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct LoggedLines(Mutex<Vec<(String, Instant)>>);

impl LoggedLines {
    /// Returns whether to write a line: it has not come up within this time.
    pub(super) fn is_news(&self, line: String, within: Duration, now: Instant) -> bool {
        let mut logged = self.0.lock();
        logged.retain(|(_, last)| now.saturating_duration_since(*last) < within);

        if let Some((_, last)) = logged.iter_mut().find(|(known, _)| *known == line) {
            *last = now;
            return false;
        }

        let has_room = logged.len() < LINES_MAX;
        if has_room {
            logged.push((line, now));
        }
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WITHIN: Duration = Duration::from_secs(30);

    #[test]
    fn a_reason_is_told_once_while_it_goes_on() {
        let (logged, start) = (LoggedLines::default(), Instant::now());
        let is_news = |why: &str, seconds| logged.is_news(why.to_owned(), WITHIN, start + Duration::from_secs(seconds));
        assert!(is_news("expired", 0) && is_news("refused", 0));
        assert!((1..100).all(|seconds| !is_news("expired", seconds) && !is_news("refused", seconds)), "in turn");
        assert!(is_news("another CA", 100) && !is_news("another CA", 101));
        assert!(is_news("expired", 200), "it had ended");
    }

    #[test]
    fn a_flood_of_reasons_is_cut_off() {
        let (logged, now) = (LoggedLines::default(), Instant::now());
        assert_eq!((0..10_000).filter(|number| logged.is_news(number.to_string(), WITHIN, now)).count(), LINES_MAX);
        assert!(logged.is_news("later".to_owned(), WITHIN, now + WITHIN));
    }
}
