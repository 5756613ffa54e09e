//! Time zones by their names, from the system's database.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use jiff::tz::{Offset, TimeZone};

/// Abbreviations that mean one offset all over the world, with its hours. CST, IST and PST do not.
const ABBREVIATIONS: [(&[&str], i8); 11] = [
    (&["Z", "UTC", "GMT", "WET"], 0),
    (&["CET", "WEST"], 1),
    (&["CEST", "EET"], 2),
    (&["EEST", "MSK"], 3),
    (&["JST", "KST"], 9),
    (&["AEST"], 10),
    (&["AEDT"], 11),
    (&["EDT"], -4),
    (&["EST"], -5),
    (&["MDT"], -6),
    (&["MST", "PDT"], -7),
];

/// Returns the zone that the variable `TZ` names, or without it the machine's.
pub(crate) fn local(variable: Option<&str>) -> Option<TimeZone> {
    match variable.map(|name| name.strip_prefix(':').unwrap_or(name)) {
        None | Some("localtime") => match std::fs::read("/etc/localtime") {
            Err(error) if error.kind() == ErrorKind::NotFound => Some(TimeZone::UTC),
            read => TimeZone::tzif("localtime", &read.ok()?).ok(),
        },
        // A container may have no database.
        Some("" | "UTC" | "Etc/UTC" | "GMT") => Some(TimeZone::UTC),
        Some(path) if path.starts_with('/') => of_file(Path::new(path)),
        Some(name) => named(name).or_else(|| TimeZone::posix(name).ok()),
    }
}

/// Returns a zone such as `Europe/Berlin`.
pub(crate) fn named(name: &str) -> Option<TimeZone> {
    if name.starts_with('/') || name.contains('.') {
        return None;
    }
    let directory = std::env::var_os("TZDIR").filter(|directory| !directory.is_empty());
    of_file(&PathBuf::from(directory.unwrap_or("/usr/share/zoneinfo".into())).join(name))
}

fn of_file(path: &Path) -> Option<TimeZone> {
    TimeZone::tzif(path.to_str()?, &std::fs::read(path).ok()?).ok()
}

pub(crate) fn abbreviated(word: &str) -> Option<Offset> {
    let (_, hours) = ABBREVIATIONS.iter().find(|(names, _)| names.contains(&word.to_ascii_uppercase().as_str()))?;
    Offset::from_hours(*hours).ok()
}

/// Reads `+01`, `+0100` or `+01:00`.
pub(crate) fn offset(word: &str) -> Option<Offset> {
    let digits = word.strip_prefix(['+', '-'])?;
    let (hours, minutes) = digits.split_once(':').or_else(|| digits.split_at_checked(2))?;

    let hours = two_digits(hours)?;
    let minutes = if minutes.is_empty() { 0 } else { two_digits(minutes)? };
    let seconds = 3_600 * hours + 60 * minutes;
    Offset::from_seconds(if word.starts_with('-') { -seconds } else { seconds }).ok()
}

/// Reads the hours or the minutes of an offset.
fn two_digits(text: &str) -> Option<i32> {
    let number = i32::from(text.parse::<u8>().ok()?);
    if text.len() == 2 && number < 60 { Some(number) } else { None }
}
