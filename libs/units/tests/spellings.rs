//! What each parser takes and refuses. A row of a table called `released` must never change.

use std::time::Duration;

use tenure_units::{MomentError, count_of, duration, duration_in, moment_at, size, without_passwords};

#[test]
fn sizes() {
    let released = [
        ("0", 0),
        ("500", 500),
        ("+500", 500),
        ("0500", 500),
        ("500B", 500),
        ("2k", 2_000),
        ("2KB", 2_000),
        ("20M", 20_000_000),
        ("8G", 8_000_000_000),
        ("1T", 1_000_000_000_000),
        ("1KiB", 1 << 10),
        ("256MiB", 256 << 20),
        ("8Gi", 8 << 30),
        ("2Ti", 2 << 40),
        ("1.5Gi", 3 << 29),
        ("1.1Gi", 1_181_116_007),
        ("9007199254740993", (1 << 53) + 1),
        ("18446744073709551615", u64::MAX),
    ];
    let others = [("8.589934592e+09", 8 << 30), ("1E6", 1_000_000), ("8.0", 8), (" 8 GiB\n", 8 << 30), ("1ki", 1_024)];
    for (text, bytes) in released.into_iter().chain(others) {
        assert_eq!(size(text), Some(bytes), "{text}");
    }
    for text in [
        "",
        "Gi",
        ".",
        "-1",
        "1m",
        "8Gb",
        "8g",
        "1i",
        "1.500",
        "1.000",
        "1,5Gi",
        "1 000",
        "1.2.3",
        ".+5K",
        "0x10",
        "1e",
        "1e99",
        "1e-2147483648",
        "18446744073709551616",
        "99999999999T",
        "inf",
        "８",
    ] {
        assert_eq!(size(text), None, "{text}");
    }
}

#[test]
fn durations() {
    let (hour, day) = (3_600_000, 86_400_000);
    let released_flags = [
        ("0", 0),
        ("0s", 0),
        ("100ms", 100),
        ("1000us", 1),
        ("1000µs", 1),
        ("5000000000ns", 5_000),
        (".5s", 500),
        ("1.s", 1_000),
        ("0.001h", 3_600),
        ("1h30m", 5_400_000),
        ("30m1h", 5_400_000),
        ("168h", 7 * day),
    ];
    let released_before_ago = [
        ("7d", 7 * day),
        ("1 hour 30 mins", 5_400_000),
        ("2weeks", 14 * day),
        ("1.5 days", 36 * hour),
        ("1month", 2_630_016_000),
        ("1y", 31_557_600_000),
    ];
    for (text, milliseconds) in released_flags.into_iter().chain(released_before_ago) {
        assert_eq!(duration(text), Some(Duration::from_millis(milliseconds)), "{text}");
    }
    for text in ["", "5", "s", "-1s", "1h-1s", "1x", "1M", "1h30", "1,5h", "1e3s", "P7D", "99999999999999999999h"] {
        assert_eq!(duration(text), None, "{text}");
    }
    let seconds = |text| duration_in(text, Duration::from_secs(1)).map(|read| read.as_millis());
    assert_eq!(["5", "5s", "0.5", "1e-1", "5m"].map(seconds), [5_000, 5_000, 500, 100, 300_000].map(Some));
    assert_eq!(["", "-5", "nan", "1e30"].map(seconds), [None; 4]);
    let days = ["90", "+90", "90d", "48h", "1.5", "1h"].map(|text| count_of(text, Duration::from_secs(86_400)));
    assert_eq!(days, [Some(90), Some(90), Some(90), Some(2), None, None]);
}

const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";
const CHICAGO: &str = "CST6CDT,M3.2.0,M11.1.0";

/// Reads a moment on Friday, 2026-01-02, at 09:00 UTC.
fn at(text: &str, zone: &str) -> Result<String, MomentError> {
    let moment = moment_at(text, 1_767_344_400_000, Some(zone))?;
    Ok(jiff::Timestamp::from_second(moment.milliseconds / 1_000).expect("it was one").to_string())
}

#[test]
fn moments() {
    let released = [
        "2026-01-01T13:00:00Z",
        "2026-01-01t13:00z",
        "2026-01-01 13:00:00.999z",
        "2026-01-01T14:00:00+01:00",
        "2026-01-01T14:00:00+01",
        "2026-01-01T03:00-10:00",
        "2026-01-01 03:00:00-10:00",
        "2026-01-01 03:00 -10:00",
        "2026-01-01 08:00-05:00",
        "2026-01-01T08:00:00−05:00",
        "2026-01-01T08:00:00.123-0500",
        "2026-01-01 14:00:00.5 +0100 CET",
        "2026-01-01 21:00:00 +0800 CST",
        "2026-01-01 13:00:00 +0000 UTC",
        "2026-01-01 13:00 UTC",
        "2026-01-01 13:00UTC",
        "2026-01-01 14:00",
        "2026-1-1 14:0",
        "2026/01/01 14:00:00",
        "Jan  1 14:00:00",
        "Jan 01 13:00:00 UTC",
        "Thu Jan  1 13:00:00 UTC 2026",
        "Thu Jan  1 14:00:00 2026",
        "Thu Jan 1 14:00:00 2026 +0100",
        "E0101 14:00:00.123456",
        "0101 14:00:00",
        "yesterday 14:00",
        "Yesterday 13:00:00 utc",
        "-20h",
        "-20H",
        "-1200M",
        "-19h60m",
        " 1200 minutes ago\n",
    ];
    let others = [
        "Thu, 01 Jan 2026 14:00:00 +0100",
        "Thu, 01 Jan 2026 13:00:00 GMT",
        "Thu 2026-01-01 14:00:00 CET",
        "Thu 2026-01-01 14:00:00 CET; 20h ago",
        "Thu Jan  1 14:00:00 CET 2026",
        "Thu Jan  1 02:00:00 PM CET 2026",
        "Thu 01 Jan 2026 08:00:00 AM EST",
        "Thu  1 Jan 10:00:00 -03 2026",
        "Jan 1, 2026, 2:00 pm",
        "2026-01-02 12:00 AM AEDT",
        "2026-01-01T14:00:00,123456789+01:00",
        "2026-01-01 10:00:00 -0300 -03 m=+0.001",
        "2026-01-01T14:00:00+01:00[Europe/Berlin]",
        "yesterday 14:00 +01:00",
        "1767272400",
        "@1767272400",
        "1767272400.25",
        "1767272400000",
        "1767272400000000",
        "1767272400000000000",
    ];
    for text in released.into_iter().chain(others) {
        assert_eq!(at(text, BERLIN).as_deref(), Ok("2026-01-01T13:00:00Z"), "{text}");
    }
    for (text, zone, moment) in [
        ("now", BERLIN, "2026-01-02T09:00:00Z"),
        ("9:30", BERLIN, "2026-01-02T08:30:00Z"),
        ("today 09:30", "", "2026-01-02T09:30:00Z"),
        ("12:30 PM", "UTC", "2026-01-02T12:30:00Z"),
        ("Dec 31 23:00:00", BERLIN, "2025-12-31T22:00:00Z"),
        ("2025-07-01 14:00", BERLIN, "2025-07-01T12:00:00Z"),
        ("2025-10-26 02:30 CEST", BERLIN, "2025-10-26T00:30:00Z"),
        ("2025-11-02 01:30 CDT", CHICAGO, "2025-11-02T06:30:00Z"),
        ("2025-11-02 01:30 CST", CHICAGO, "2025-11-02T07:30:00Z"),
        ("2026-01-01T13:00:00Z", "Europe/Berln", "2026-01-01T13:00:00Z"),
    ] {
        assert_eq!(at(text, zone).as_deref(), Ok(moment), "{text}");
    }
    let read = |text| moment_at(text, 1_767_344_400_000, Some(BERLIN)).map(|it| (it.milliseconds % 1_000, it.is_exact));
    assert_eq!(["2026-01-01T13:00:00.25Z", "13:00Z", "-1s"].map(read), [(250, true), (0, false), (0, false)].map(Ok));
}

#[test]
fn a_zone_is_found_by_its_name_where_the_system_has_it() {
    let has_zones = std::path::Path::new("/usr/share/zoneinfo/Asia/Tokyo").exists();
    for (text, zone) in [("2026-01-01 22:00 Asia/Tokyo", BERLIN), ("2026-01-01 22:00", ":Asia/Tokyo")] {
        assert_eq!(at(text, zone).ok().as_deref(), has_zones.then_some("2026-01-01T13:00:00Z"), "{text}");
    }
}

#[test]
fn a_text_that_names_no_single_moment_is_refused() {
    let zone = |word: &str| MomentError::Zone(word.to_string());
    for (texts, error) in [
        (&["", "yesterday", "2026-01-01", "-10", "10m", "25:00", "-9999999999999d", "é"][..], MomentError::Unknown),
        (&["20260101", "202601011300", "4711", "01/02/2026 13:00", "2026-02-30 13:00"], MomentError::Unknown),
        (&["Fri 2026-01-01 14:00", "14:00 PM", "13:00 UTC +01", "13:00:00:500Z", "13:00 2026"], MomentError::Unknown),
        (&["26-01-01 13:00", "1970-01-01T00:00:00Z", "1969-12-31T00:00:00Z", "-100y"], MomentError::TooEarly),
        (&["2026-01-01 13:00-14:00", "2026-01-01 13:00:00-14:00", "yesterday 09:00-10:00"], MomentError::Span),
        (&["2025-10-26 02:30", "2025-03-30 02:30"], MomentError::ClocksChanged),
        (&["2026-01-01 14:00 CST"], zone("CST")),
        (&["14:00 Europe/Berln"], zone("Europe/Berln")),
        (&["14:00 Etc/../UTC"], zone("Etc/../UTC")),
    ] {
        texts.iter().for_each(|text| assert_eq!(at(text, BERLIN), Err(error.clone()), "{text}"));
    }
    assert_eq!(at("14:00", "Europe/Berln"), Err(MomentError::LocalZone));
}

// The command prints the moment that it took, unless the text is exact.
#[test]
fn an_abbreviation_of_a_zone_is_not_exact() {
    let is_exact =
        |zone| moment_at(&format!("2025-07-01 14:00 {zone}"), 1_767_344_400_000, Some(BERLIN)).map(|it| it.is_exact);
    assert_eq!(["CET", "EST", "UTC", "+0200"].map(is_exact), [false, false, true, true].map(Ok));
}

#[test]
fn passwords_are_hidden() {
    for (text, hidden) in [
        ("reach postgres://kine:s3cr3t@db:5432/k: refused", "reach postgres://kine:xxxxx@db:5432/k: refused"),
        ("\"s3://KEY:a/b@c#d:e@bucket/path\"", "\"s3://KEY:xxxxx@bucket/path\""),
        ("a=http://h:1,b=http://:p@h:2", "a=http://h:1,b=http://:xxxxx@h:2"),
        ("\"az://c/p?sv=1&sig=abc\": no", "\"az://c/p?sv=1&sig=xxxxx\": no"),
        ("no URL: \"admin:s3cr3t@host:2381\"", "no URL: \"admin:xxxxx@host:2381\""),
        ("postgres://db?PASSWORD=a&user=b", "postgres://db?PASSWORD=xxxxx&user=b"),
    ] {
        assert_eq!(without_passwords(text), hidden);
    }
    for text in ["", "://", "https://h:1 of a@b", "unix:///run/a:1/b@c", "az://container@account/p", "a:b@c"] {
        assert_eq!(without_passwords(text), text);
    }
}
