//! Moments as people type them, and as programs print them.
//!
//! A moment of the calendar has up to three parts: a day, a time of day, and words that follow.
//! Those words are AM or PM, the zone, and the year if the day has none.

use std::time::Duration;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::{Offset, TimeZone};

use crate::amounts::{duration, duration_in};
use crate::zones;

/// What stands before the time of day, and who writes it so.
const DAYS: [&str; 14] = [
    "%Y-%m-%dT",    // RFC 3339
    "%Y-%m-%d ",    // Go
    "%Y/%m/%d ",    // nginx
    "%a %Y-%m-%d ", // systemctl
    "%a %d %b %Y ", // kubectl describe, date -R
    "%a %b %d ",    // date
    "%a %d %b ",    // date in Britain
    "%d %b %Y ",
    "%b %d %Y ",
    "%b %d ", // journalctl
    "%m%d ",  // logs of Kubernetes
    "YESTERDAY ",
    "TODAY ",
    "",
];

/// A moment that was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TypedMoment {
    /// Since 1970. At least 1,000, because the admin API takes second 0 for "not given".
    pub milliseconds: i64,
    /// The text has its year and its offset. Otherwise the user should see which moment was taken.
    pub is_exact: bool,
}

/// Why a text names no moment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MomentError {
    #[error(
        "want a moment such as 2026-01-31T12:00:00Z, \"2026-01-31 13:00\", \"yesterday 14:00\", -10m or a Unix time"
    )]
    Unknown,
    #[error("want a moment after 1970-01-01T00:00:00Z, with all four digits of its year")]
    TooEarly,
    #[error("that may be a span of time: give one moment, with a space before its offset")]
    Span,
    #[error("the clocks were changed at that time: give it with its offset, as in 2026-10-25T02:30:00+02:00")]
    ClocksChanged,
    #[error("{0:?} names no single time zone on this machine: give an offset such as +01:00")]
    Zone(String),
    #[error("this machine's time zone is unknown: fix TZ or /etc/localtime, or give an offset such as +01:00")]
    LocalZone,
}

/// Reads a moment by this machine's clock and zone.
///
/// # Errors
/// [`MomentError`].
pub fn moment(text: &str) -> Result<TypedMoment, MomentError> {
    let zone = std::env::var_os("TZ").map(|zone| zone.to_string_lossy().into_owned());
    moment_at(text, Timestamp::now().as_millisecond(), zone.as_deref())
}

/// Reads a moment as [`moment`] would at `now_ms`, with `local_zone` as the variable `TZ`.
///
/// # Errors
/// [`MomentError`].
pub fn moment_at(text: &str, now_ms: i64, local_zone: Option<&str>) -> Result<TypedMoment, MomentError> {
    let now = Timestamp::from_millisecond(now_ms).map_err(|_| MomentError::Unknown)?;

    // `systemctl status` adds "; 2h ago", and Go its monotonic clock.
    let text = [";", " m=+"].iter().fold(text, |text, end| text.split_once(end).map_or(text, |(text, _)| text));
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ").replace('−', "-");

    let (then, is_exact) = match relative(&text.to_ascii_lowercase(), now) {
        Some(then) => (then, false),
        None => of_calendar(&text.replace(", ", " ").replace(',', "."), now, local_zone)?,
    };
    if then.as_second() < 1 {
        return Err(MomentError::TooEarly);
    }
    Ok(TypedMoment { milliseconds: then.as_millisecond(), is_exact })
}

/// Reads a time before now, or one since 1970.
fn relative(text: &str, now: Timestamp) -> Option<Timestamp> {
    if text == "now" {
        return Some(now);
    }
    if let Some(ago) = text.strip_prefix('-').or(text.strip_suffix(" ago")) {
        return now.checked_sub(duration(ago)?).ok();
    }

    // The digits tell the unit. Other numbers are more likely revisions, or dates such as 20260131.
    let number = text.strip_prefix('@').unwrap_or(text);
    let nanoseconds = match number.split('.').next()?.len() {
        10 => 1_000_000_000,
        13 => 1_000_000,
        16 => 1_000,
        19 => 1,
        _ => return None,
    };
    if !number.chars().all(|c| c.is_ascii_digit() || c == '.') {
        return None;
    }
    Timestamp::UNIX_EPOCH.checked_add(duration_in(number, Duration::from_nanos(nanoseconds))?).ok()
}

/// A day and a time of day, as far as the text has them.
struct Written<'a> {
    fields: BrokenDownTime,
    /// The entry of [`DAYS`].
    day: &'static str,
    zone: Option<&'a str>,
}

/// Also returns whether the moment is exact.
fn of_calendar(text: &str, now: Timestamp, local_zone: Option<&str>) -> Result<(Timestamp, bool), MomentError> {
    let written = Written::read(text)?;
    let in_zone = |zone: &TimeZone| written.date_time(zone.to_datetime(now).date()).ok_or(MomentError::Unknown);

    let fixed = written.zone.and_then(|word| zones::offset(word).or_else(|| zones::abbreviated(word)));
    let zone = match (fixed, written.zone) {
        (Some(offset), _) => TimeZone::fixed(offset),
        (None, None) => zones::local(local_zone).ok_or(MomentError::LocalZone)?,
        (None, Some(word)) => {
            let named = if word.contains('/') { zones::named(word) } else { None };
            let abbreviated = || {
                let local = zones::local(local_zone)?;
                Some(TimeZone::fixed(offset_called(word, &local, in_zone(&local).ok()?)?))
            };
            named.or_else(abbreviated).ok_or_else(|| MomentError::Zone(word.to_string()))?
        }
    };

    let then = zone.to_ambiguous_timestamp(in_zone(&zone)?);
    if then.is_ambiguous() {
        return Err(MomentError::ClocksChanged);
    }

    // People also write CET in summer, and mean CEST.
    let has_offset = fixed == Some(Offset::UTC) || written.zone.and_then(zones::offset).is_some();
    let is_exact = has_offset && written.fields.year().is_some();
    Ok((then.compatible().map_err(|_| MomentError::Unknown)?, is_exact))
}

/// Returns the offset for which a zone has this abbreviation at that time.
fn offset_called(word: &str, zone: &TimeZone, time: DateTime) -> Option<Offset> {
    let both = zone.to_ambiguous_timestamp(time);
    let mut infos = [both.earlier().ok()?, both.later().ok()?].into_iter().map(|then| zone.to_offset_info(then));
    infos.find(|info| info.abbreviation().eq_ignore_ascii_case(word)).map(|info| info.offset())
}

impl<'a> Written<'a> {
    fn read(text: &'a str) -> Result<Self, MomentError> {
        // Kubernetes begins a line with its level.
        let is_date = |rest: &&str| rest.starts_with(|c: char| c.is_ascii_digit());
        let text = text.strip_prefix(['I', 'W', 'E', 'F', 'i', 'w', 'e', 'f']).filter(is_date).unwrap_or(text);

        let upper = text.to_ascii_uppercase();
        let mut formats = DAYS.into_iter().flat_map(|day| [(day, "%H:%M:%S%.f"), (day, "%H:%M")]);
        let found = formats.find_map(|(day, time)| {
            let (fields, length) = BrokenDownTime::parse_prefix(format!("{day}{time}"), &upper).ok()?;
            Some((Written { fields, day, zone: None }, text.get(length..)?))
        });
        let (mut written, rest) = found.ok_or(MomentError::Unknown)?;
        if written.may_last_until(rest) {
            return Err(MomentError::Span);
        }

        let mut words = rest.split([' ', '[', ']', '(', ')']).filter(|word| !word.is_empty());
        words.try_for_each(|word| written.add(word)).ok_or(MomentError::Unknown)?;
        Ok(written)
    }

    /// Returns whether the `-14:00` of `13:00-14:00` may be an end. Programs that write an offset
    /// so also write a `T` or seconds, and no zone is more than 12 hours behind.
    fn may_last_until(&self, rest: &str) -> bool {
        let Ok((end, _)) = BrokenDownTime::parse_prefix("-%H:%M", rest) else { return false };
        let is_typed = self.fields.second().is_none() && !self.day.ends_with('T');
        end.hour() > Some(12) || (is_typed && end.to_time().ok() > self.fields.to_time().ok())
    }

    /// Takes one word that follows the time of day.
    fn add(&mut self, word: &'a str) -> Option<()> {
        let half = ["AM", "PM"].iter().position(|half| half.eq_ignore_ascii_case(word));
        let is_year = word.len() == 4 && word.bytes().all(|digit| digit.is_ascii_digit());
        let is_zone = word.starts_with(char::is_alphabetic) || zones::offset(word).is_some();

        if let Some(half) = half {
            let hour = self.fields.hour().filter(|hour| (1..=12).contains(hour))?;
            self.fields.set_hour(Some(hour % 12 + if half == 0 { 0 } else { 12 })).ok()
        } else if is_year && self.fields.year().is_none() && self.fields.month().is_some() {
            self.fields.set_year(word.parse().ok()).ok()
        } else if is_zone && zones::offset(self.zone.unwrap_or("+00")).is_some() {
            // Go prints the zone's name behind its offset. The reverse, UTC +1, may mean -01:00.
            self.zone = self.zone.or(Some(word));
            Some(())
        } else {
            None
        }
    }

    /// A date without a year is the last such one.
    fn date_time(&self, today: Date) -> Option<DateTime> {
        let fields = &self.fields;
        let time = fields.to_time().ok()?;

        let date = match (fields.year(), fields.month().zip(fields.day())) {
            (Some(_), _) => fields.to_date().ok()?,
            (None, Some((month, day))) => {
                let dates = [0, 1].into_iter().filter_map(|back| Date::new(today.year() - back, month, day).ok());
                dates.filter(|date| fields.weekday().is_none_or(|day| day == date.weekday())).find(|it| *it <= today)?
            }
            (None, None) if self.day.starts_with("YESTERDAY") => today.yesterday().ok()?,
            (None, None) => today,
        };
        Some(date.to_datetime(time))
    }
}
