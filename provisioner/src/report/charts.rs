//! Charts of positioned boxes. A box clips its text, and has all of it as its tooltip.

use crate::output::printable;

/// A treemap is so many times as wide as it is high, as in the style sheet.
const ASPECT: f64 = 2.5;

/// Returns text as HTML, also for an attribute in double quotes.
pub(super) fn escape(text: &str) -> String {
    printable(text).replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// One box of a treemap.
pub(super) struct Tile {
    pub(super) name: String,
    pub(super) detail: String,
    pub(super) size: u64,
    /// The part of it that is shaded, from 0 to 1.
    pub(super) shaded: f64,
    pub(super) hue: usize,
}

/// Left, top, width and height, in percent.
type Area = [f64; 4];

fn boxed([left, top, width, height]: Area, style: &str, title: &str, html: &str) -> String {
    format!(
        "<div style=\"left:{left:.2}%;top:{top:.2}%;width:{width:.2}%;height:{height:.2}%{style}\" title=\"{}\">{html}</div>",
        escape(title)
    )
}

/// Draws groups of tiles. Each group has an area of its own.
pub(super) fn treemap(mut groups: Vec<Vec<Tile>>) -> String {
    let size = |tiles: &[Tile]| tiles.iter().map(|tile| tile.size.max(1) as f64).sum::<f64>();
    groups.retain(|tiles| !tiles.is_empty());
    let (mut html, whole) = (String::new(), [0.0, 0.0, 100.0, 100.0]);
    let areas = divide(&groups.iter().map(|tiles| size(tiles)).collect::<Vec<_>>(), whole);
    for (mut tiles, area) in groups.into_iter().zip(areas) {
        tiles.sort_by_key(|tile| std::cmp::Reverse(tile.size));
        let areas = divide(&tiles.chunks(1).map(size).collect::<Vec<_>>(), area);
        for (Tile { name, detail, shaded, hue, .. }, area) in tiles.iter().zip(areas) {
            let has_room = area[2] >= 4.0 && area[3] >= 5.0;
            let label =
                if has_room { format!("<b>{}</b><i>{}</i>", escape(name), escape(detail)) } else { String::new() };
            let style = format!(";--hue:{};--shaded:{:.0}%", (210 + 137 * hue) % 360, 100.0 * shaded);
            html += &boxed(area, &style, &format!("{name}: {detail}"), &label);
        }
    }
    format!("<div class=\"chart treemap\">{html}</div>")
}

/// Gives each size its part of an area, by halving the sizes across the area's longer side.
fn divide(sizes: &[f64], area @ [left, top, width, height]: Area) -> Vec<Area> {
    if sizes.len() <= 1 {
        return vec![area; sizes.len()];
    }
    let (total, mut sum) = (sizes.iter().sum::<f64>(), 0.0);
    let is_before_half = |size: &&f64| {
        sum += *size;
        sum - *size / 2.0 < total / 2.0
    };
    let (first, second) = sizes.split_at(sizes.iter().take_while(is_before_half).count().clamp(1, sizes.len() - 1));
    let part = first.iter().sum::<f64>() / total;
    let [one, other] = match width * ASPECT > height {
        true => [[left, top, width * part, height], [left + width * part, top, width * (1.0 - part), height]],
        false => [[left, top, width, height * part], [left, top + height * part, width, height * (1.0 - part)]],
    };
    [divide(first, one), divide(second, other)].concat()
}

/// Draws a column for each count. `title` describes the one with this number.
pub(super) fn columns(class: &str, counts: &[u64], title: impl Fn(usize) -> String) -> String {
    let (most, width) = (counts.iter().copied().max().unwrap_or(0).max(1) as f64, 100.0 / counts.len() as f64);
    let column = |(at, count): (usize, &u64)| {
        let height = (100.0 * *count as f64 / most).max(2.0);
        boxed([width * at as f64, 100.0 - height, width, height], "", &title(at), "")
    };
    let html: String = counts.iter().enumerate().filter(|(_, count)| **count > 0).map(column).collect();
    format!("<div class=\"chart columns {class}\">{html}</div>")
}

/// Draws parts of a line, each from and to a fraction of it.
pub(super) fn bar(parts: impl IntoIterator<Item = (f64, f64, String)>) -> String {
    let part = |(from, to, title): (f64, f64, String)| {
        boxed([100.0 * from, 0.0, 100.0 * (to.min(1.0) - from), 100.0], "", &title, "")
    };
    format!("<div class=\"chart bar\">{}</div>", parts.into_iter().map(part).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn areas_are_as_large_as_their_sizes() {
        let sizes: Vec<f64> = (1..=50).rev().map(|size| f64::from(size * size)).collect();
        let (areas, total) = (divide(&sizes, [0.0, 0.0, 100.0, 100.0]), sizes.iter().sum::<f64>());
        for (size, [left, top, width, height]) in sizes.iter().zip(areas) {
            assert!((width * height / 10_000.0 - size / total).abs() < 1e-9);
            assert!(left + width <= 100.000_1 && top + height <= 100.000_1);
        }
    }
}
