//! Access to the figures of a report by case, server and name.

use serde_json::Value;

/// The server names of a report that tables compare.
pub(super) const OURS: &str = "tenured";
pub(super) const THEIRS: &str = "etcd";

/// A figure of Tenure and the same one of etcd.
pub(super) type Pair = (Option<f64>, Option<f64>);

/// A report as `tenure-bench compare` writes it.
#[derive(Clone, Copy)]
pub(super) struct Figures<'a>(pub(super) &'a Value);

impl<'a> Figures<'a> {
    /// The medians of each case: its name without the section, and its entry.
    pub(super) fn cases(self, section: &str) -> impl Iterator<Item = (&'a str, &'a Value)> {
        let medians = self.0["medians"].as_array().into_iter().flatten();
        medians.filter_map(move |entry| {
            let (of, case) = entry["case"].as_str()?.split_once(": ")?;
            (of == section).then_some((case, entry))
        })
    }

    /// A figure of both servers in a section that has one entry for each. `pointer` is a JSON
    /// pointer.
    pub(super) fn section(self, section: &str, pointer: &str) -> Pair {
        let of = |server| self.entry(section, server)?.pointer(pointer)?.as_f64();
        (of(OURS), of(THEIRS))
    }

    /// The entry of a server in such a section.
    pub(super) fn entry(self, section: &str, server: &str) -> Option<&'a Value> {
        self.0[section].as_array()?.iter().find(|entry| entry["server"] == server)
    }
}

/// A median of both servers in the entry of a case.
pub(super) fn pair(entry: &Value, figure: &str) -> Pair {
    let of = |server| median(&entry["servers"][server], figure);
    (of(OURS), of(THEIRS))
}

/// A median of one server. Two of the names are derived from others.
pub(super) fn median(server: &Value, figure: &str) -> Option<f64> {
    match figure {
        "written_bytes_per_unit" => Some(server["written_bytes"].as_f64()? / server["units"].as_f64()?.max(1.0)),
        "peak_rss_mib" => Some(server["peak_rss_bytes"].as_f64()? / f64::from(1 << 20)),
        figure => server[figure].as_f64(),
    }
}
