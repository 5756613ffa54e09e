//! Charts of positioned boxes. A box has its figures as its tooltip.

use super::html::{escape, formatted, number, times};
use super::timeline::{DAY_SECONDS, Span, Timeline};

/// Left, top, width and height, in percent.
type Area = [f64; 4];

fn boxed([left, top, width, height]: Area, class: &str, title: &str, html: &str) -> String {
    format!(
        "<div class=\"{class}\" style=\"left:{left:.2}%;top:{top:.2}%;width:{width:.2}%;height:{height:.2}%\" \
         title=\"{}\">{html}</div>",
        escape(title)
    )
}

/// Returns the top of a scale: a round number with a whole half.
fn scale_top(most: u64) -> u64 {
    let powers = std::iter::successors(Some(1_u64), |power| power.checked_mul(10));
    let mut round = powers.flat_map(|power| [2, 4, 6, 8, 10].map(|factor| power.saturating_mul(factor)));
    round.find(|top| *top >= most).unwrap_or(most)
}

/// Draws a column for each count, with both scales. `marks` are the columns that get the numbers
/// 1, 2 and so on.
pub(super) fn columns(timeline: &Timeline, gaps: &[Span], counts: &[u64], marks: &[usize]) -> String {
    let top = scale_top(counts.iter().copied().max().unwrap_or(0));
    let area = |(first, last): Span, height: f64| {
        [timeline.place(first), 100.0 - height, timeline.place(last + 1) - timeline.place(first), height]
    };

    let mut plot: String =
        gaps.iter().map(|gap| boxed(area(*gap, 100.0), "gap", &format!("{}: no data", times(*gap)), "")).collect();
    for (column, count) in counts.iter().enumerate().filter(|(_, count)| **count > 0) {
        let span = (timeline.start_of(column), timeline.start_of(column + 1) - 1);
        let ranks = (1..).zip(marks).filter(|(_, marked)| **marked == column);
        let ranks: String = ranks.map(|(rank, _)| format!("<b class=\"rank\">{rank}</b>")).collect();
        let label = if ranks.is_empty() { ranks } else { format!("<span>{ranks}</span>") };
        let title = format!("{}: {}", times(span), number(*count));
        plot += &boxed(area(span, (100.0 * *count as f64 / top as f64).max(1.5)), "column", &title, &label);
    }

    let scale = [top, top / 2, 0].map(|count| format!("<span>{}</span>", number(count))).concat();
    format!(
        "<div class=\"chart\"><div class=\"scale\">{scale}</div><div class=\"plot\">{plot}</div>\
         <div class=\"axis\">{}</div></div>",
        axis(timeline)
    )
}

fn axis(timeline: &Timeline) -> String {
    let (length, ticks) = timeline.ticks();
    let label = |tick: i64| {
        let format = match tick % DAY_SECONDS {
            0 => "%b %-d",
            _ if length < 60 => "%T",
            _ => "%R",
        };
        format!("<span style=\"left:{:.2}%\">{}</span>", timeline.place(tick), formatted(tick, format))
    };
    ticks.into_iter().map(label).collect()
}

/// Draws a bar of parts, each with its class and its percentage of the width.
pub(super) fn meter(parts: &[(&str, f64)]) -> String {
    let part = |(class, percent): &(&str, f64)| {
        format!("<span class=\"{class}\" style=\"width:{:.1}%\"></span>", percent.min(100.0))
    };
    let html: String = parts.iter().filter(|(_, percent)| *percent > 0.0).map(part).collect();
    format!("<div class=\"meter\">{html}</div>")
}

/// Explains the colours of these classes.
pub(super) fn legend(entries: impl IntoIterator<Item = (&'static str, String)>) -> String {
    let entry = |(class, text): (&str, String)| format!("<span><i class=\"{class}\"></i>{}</span>", escape(&text));
    format!("<p class=\"legend\">{}</p>", entries.into_iter().map(entry).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scale_ends_at_a_round_number() {
        assert_eq!([0, 2, 3, 10, 11, 42, 801, u64::MAX].map(scale_top), [2, 2, 4, 10, 20, 60, 1_000, u64::MAX]);
    }
}
