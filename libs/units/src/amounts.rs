//! Sizes and durations: decimal numbers with units.

use std::time::Duration;

const SECOND: u128 = 1_000_000_000;
const DAY: u128 = 86_400 * SECOND;

/// Units of time with their nanoseconds. `M` is none, because it may mean minutes or months.
const TIME_UNITS: [(&[&str], u128); 10] = [
    (&["ns", "nsec", "nanos"], 1),
    (&["us", "µs", "μs", "usec"], 1_000),
    (&["ms", "msec", "millis"], 1_000_000),
    (&["s", "sec", "secs", "second", "seconds"], SECOND),
    (&["m", "min", "mins", "minute", "minutes"], 60 * SECOND),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600 * SECOND),
    (&["d", "day", "days"], DAY),
    (&["w", "wk", "wks", "week", "weeks"], 7 * DAY),
    (&["month", "months"], 3_044 * DAY / 100),
    (&["y", "yr", "yrs", "year", "years"], 36_525 * DAY / 100),
];

/// Reads bytes or a count: `500`, `20M`, `1.5Gi`, `8 GiB`, `8.589934592e+09`.
///
/// K, M, G, T and P are powers of 1,000, and with an `i` of 1,024. A `B` may follow. A part of a
/// byte counts as a whole one.
pub fn size(text: &str) -> Option<u64> {
    let text = text.trim();
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit = text.strip_prefix(number)?;

    // Many countries write 1500 as 1.500.
    if unit.is_empty() && number.contains('.') && !number.contains(['e', 'E']) && !number.ends_with(".0") {
        return None;
    }

    let unit = unit.trim_end_matches('B');
    let (prefix, base) = unit.strip_suffix('i').map_or((unit, 1_000_u128), |prefix| (prefix, 1_024));
    let power = match prefix {
        "" if unit.is_empty() => 0,
        "k" | "K" => 1,
        "M" => 2,
        "G" => 3,
        "T" => 4,
        "P" => 5,
        _ => return None,
    };
    times(number.trim_end(), base.pow(power))?.try_into().ok()
}

/// Reads a duration: `300ms`, `1h30m`, `7d`, `2 weeks`. Only `0` needs no unit.
pub fn duration(text: &str) -> Option<Duration> {
    let mut rest = text.trim();
    if rest == "0" {
        return Some(Duration::ZERO);
    }

    let mut nanoseconds = 0_u128;
    loop {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, tail) = tail.split_at(tail.find(|c: char| !c.is_alphabetic()).unwrap_or(tail.len()));
        let (_, factor) = TIME_UNITS.iter().find(|(names, _)| names.contains(&unit))?;
        nanoseconds = nanoseconds.checked_add(times(number.trim(), *factor)?)?;

        if tail.is_empty() {
            return of_nanoseconds(nanoseconds);
        }
        rest = tail;
    }
}

/// Reads a [`duration`] for a setting whose bare number counts in `unit`.
pub fn duration_in(text: &str, unit: Duration) -> Option<Duration> {
    times(text.trim(), unit.as_nanos()).map_or_else(|| duration(text), of_nanoseconds)
}

/// Reads a [`duration_in`] a unit, and returns how many whole units it has. A rest is refused.
pub fn count_of(text: &str, unit: Duration) -> Option<u64> {
    let nanoseconds = duration_in(text, unit)?.as_nanos();
    if nanoseconds.checked_rem(unit.as_nanos())? != 0 {
        return None;
    }
    (nanoseconds / unit.as_nanos()).try_into().ok()
}

fn of_nanoseconds(nanoseconds: u128) -> Option<Duration> {
    Some(Duration::new((nanoseconds / SECOND).try_into().ok()?, (nanoseconds % SECOND).try_into().ok()?))
}

/// Multiplies a decimal number exactly, and rounds up. A float would change large sizes.
fn times(number: &str, factor: u128) -> Option<u128> {
    let (decimal, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = decimal.split_once('.').unwrap_or((decimal, ""));
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }

    let product = format!("{whole}{fraction}").parse::<u128>().ok()?.checked_mul(factor)?;
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(fraction.len().try_into().ok()?)?;
    let shift = 10_u128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 { Some(product.div_ceil(shift)) } else { product.checked_mul(shift) }
}
