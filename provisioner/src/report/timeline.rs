//! The time that a chart spans, and its columns.

/// The first and the last second of a time.
pub(super) type Span = (i64, i64);

const COLUMNS_MAX: i64 = 120;
const TICKS_MAX: i64 = 9;

pub(super) const DAY_SECONDS: i64 = 86_400;

/// The lengths below a day that people count in.
const ROUND_SECONDS: [i64; 17] =
    [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600, 7_200, 10_800, 21_600, 43_200];

/// Returns the shortest round length of which `parts` cover `seconds`.
fn round_length(seconds: i64, parts: i64) -> i64 {
    let least = (seconds + parts - 1) / parts;
    let whole_days = (least + DAY_SECONDS - 1) / DAY_SECONDS * DAY_SECONDS;
    ROUND_SECONDS.into_iter().find(|length| *length >= least).unwrap_or(whole_days)
}

/// Joins the spans that touch, such as those before and after a move.
pub(super) fn joined(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_unstable();
    spans.dedup_by(|next, span| {
        let touches = next.0 <= span.1 + 1;
        if touches {
            span.1 = span.1.max(next.1);
        }
        touches
    });
    spans
}

/// Returns the parts of a span that are not `known`.
pub(super) fn gaps((mut next, last): Span, known: Vec<Span>) -> Vec<Span> {
    let mut gaps = Vec::new();
    for span in joined(known) {
        gaps.push((next, last.min(span.0 - 1)));
        next = next.max(span.1 + 1);
    }
    gaps.push((next, last));
    gaps.retain(|(first, last)| first <= last);
    gaps
}

/// Columns of a round length, from the first second with data to the last.
pub(super) struct Timeline {
    pub(super) with_data: Span,
    pub(super) column_seconds: i64,
    pub(super) columns: usize,
    start: i64,
}

impl Timeline {
    /// `None`: none of the `known` times is at or after `from_seconds`.
    pub(super) fn new(known: Vec<Span>, from_seconds: i64) -> Option<Self> {
        let mut known = joined(known);
        known.retain(|(_, last)| *last >= from_seconds);
        let first = known.first()?.0.max(from_seconds);
        let last = known.last()?.1;

        let column_seconds = round_length((last - first).max(1), COLUMNS_MAX);
        let start = first - first.rem_euclid(column_seconds);
        Some(Timeline {
            with_data: (first, last),
            column_seconds,
            columns: usize::try_from((last - start) / column_seconds + 1).ok()?,
            start,
        })
    }

    pub(super) fn column_of(&self, second: i64) -> Option<usize> {
        let has_data = (self.with_data.0..=self.with_data.1).contains(&second);
        if !has_data {
            return None;
        }
        usize::try_from((second - self.start) / self.column_seconds).ok()
    }

    /// Returns the first second of a column.
    pub(super) fn start_of(&self, column: usize) -> i64 {
        self.start + self.column_seconds * column as i64
    }

    /// Returns how far to the right a second begins, in percent.
    pub(super) fn place(&self, second: i64) -> f64 {
        100.0 * (second - self.start) as f64 / (self.start_of(self.columns) - self.start) as f64
    }

    /// Returns the seconds between the marks of the axis, and those marks.
    pub(super) fn ticks(&self) -> (i64, Vec<i64>) {
        let end = self.start_of(self.columns);
        let length = round_length(end - self.start, TICKS_MAX);
        let ticks = (self.start / length..=end / length).map(|number| number * length);
        (length, ticks.filter(|tick| (self.start..end).contains(tick)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_800_000_007;

    #[test]
    fn data_of_any_age_fills_the_width() {
        for age in (0..200).chain((8..30).map(|power| 1 << power)) {
            let timeline = Timeline::new(vec![(NOW - age, NOW)], 1).unwrap();
            assert_eq!(timeline.column_of(NOW - age), Some(0), "{age}");
            assert_eq!(timeline.column_of(NOW), Some(timeline.columns - 1), "{age}");
            assert_eq!((timeline.column_of(NOW - age - 1), timeline.column_of(NOW + 1)), (None, None));
            assert!(timeline.place(NOW + 1) - timeline.place(NOW - age) > 95.0, "{age}");
            assert!(timeline.columns <= 121 && (1..=9).contains(&timeline.ticks().1.len()), "{age}");
        }
    }

    #[test]
    fn time_without_data_is_a_gap() {
        let known = vec![(500, 600), (10, 20), (100, 200), (201, 300), (150, 160)];
        let timeline = Timeline::new(known.clone(), 120).unwrap();
        assert_eq!(timeline.with_data, (120, 600));
        assert_eq!(gaps(timeline.with_data, known.clone()), [(301, 499)]);
        assert_eq!(gaps((5, 50), known.clone()), [(5, 9), (21, 50)]);
        assert_eq!(gaps((5, 50), Vec::new()), [(5, 50)]);
        assert!(Timeline::new(known, 601).is_none());
    }
}
