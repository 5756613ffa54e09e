//! Names of objects. They sort in the order of time.

use object_store::path::Path;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime, UtcDateTime};

const TIME: &[BorrowedFormatItem<'_>] = format_description!("[year][month][day]T[hour][minute][second]Z");

/// Length of a time in a name up to the hour.
const HOUR_BYTES: usize = 11;

#[cfg(test)]
thread_local! {
    /// The simulation has hours of ten seconds.
    pub(crate) static HAS_SHORT_HOURS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// When an object was written, and by which leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectMoment {
    /// Seconds since 1970.
    pub seconds: i64,
    /// Raft term of the leader. There is one leader in a term, so no two members write one object.
    pub term: u64,
    /// Counts the objects of the term.
    pub number: u32,
}

impl ObjectMoment {
    pub(crate) fn name(self) -> String {
        format!("{}-{:016x}-{:08x}", time_name(self.seconds), self.term, self.number)
    }

    pub(crate) fn parse(name: &str) -> Option<Self> {
        let mut parts = name.splitn(3, '-');
        let seconds = parse_time(parts.next()?)?;
        let term = parts.next()?;
        let number = parts.next()?;
        Some(ObjectMoment {
            seconds,
            term: u64::from_str_radix(term, 16).ok()?,
            number: u32::from_str_radix(number, 16).ok()?,
        })
    }
}

/// Writes a time as `20260131T120000Z`.
pub(crate) fn time_name(seconds: i64) -> String {
    let time = UtcDateTime::from_unix_timestamp(seconds).unwrap_or(UtcDateTime::UNIX_EPOCH);
    time.format(TIME).expect("all parts are there")
}

pub(crate) fn parse_time(text: &str) -> Option<i64> {
    PrimitiveDateTime::parse(text, TIME).ok().map(|time| time.assume_utc().unix_timestamp())
}

/// Returns the folder of the changes of that hour.
pub(crate) fn hour_name(seconds: i64) -> String {
    #[cfg(test)]
    if HAS_SHORT_HOURS.get() {
        return time_name(seconds)[..HOUR_BYTES + 3].to_string();
    }
    time_name(seconds)[..HOUR_BYTES].to_string()
}

/// Writes a time as people and `--at` do: `2026-01-31T12:00:00Z`.
pub fn show_time(seconds: i64) -> String {
    let time = OffsetDateTime::from_unix_timestamp(seconds).unwrap_or(OffsetDateTime::UNIX_EPOCH);
    time.format(&time::format_description::well_known::Rfc3339).unwrap_or_default()
}

/// Returns the last part of a path.
pub(crate) fn file_name(path: &Path) -> &str {
    path.filename().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_sort_like_the_moments_that_they_name() {
        let moments = [(0, 1, 2), (1_798_138_205, 3, 0xffff), (1_798_138_205, 3, 0x1_0000), (1_798_138_206, 2, 0)];
        let moments = moments.map(|(seconds, term, number)| ObjectMoment { seconds, term, number });
        let names = moments.map(ObjectMoment::name);
        assert!(names.is_sorted());
        assert_eq!(names.map(|name| ObjectMoment::parse(&name)), moments.map(Some));
        assert_eq!(moments[1].name(), "20261224T185005Z-0000000000000003-0000ffff");
        assert_eq!(hour_name(1_798_138_205), "20261224T18");
        assert_eq!(show_time(1_798_138_205), "2026-12-24T18:50:05Z");
        for wrong in ["", "x", "20261224T185005Z", "20261224T185005Z-1-", "20261324T191005Z-1-1"] {
            assert_eq!(ObjectMoment::parse(wrong), None, "{wrong}");
        }
    }
}
