//! Any text, as a size, a duration, a moment and a message. No parser may panic, and what one has
//! read must be read the same from its plainest spelling.

#![no_main]

use std::time::Duration;

use libfuzzer_sys::fuzz_target;
use tenure_units::{duration, duration_in, moment_at, size, without_passwords};

fuzz_target!(|text: &str| {
    if let Some(bytes) = size(text) {
        assert_eq!(size(&bytes.to_string()), Some(bytes));
    }
    if let Some(read) = duration_in(text, Duration::from_secs(1)) {
        assert_eq!(duration(&format!("{}ns", read.as_nanos())), Some(read));
    }
    if let Ok(moment) = moment_at(text, 1_767_344_400_000, Some("CST6CDT,M3.2.0,M11.1.0")) {
        assert!(moment.milliseconds >= 1_000);
        assert!(!moment.is_exact || moment_at(text, 0, Some("UTC")) == Ok(moment));
    }
    without_passwords(text);
    if !text.contains(char::is_whitespace) && !format!(":{text}").contains("://") {
        assert_eq!(without_passwords(&format!("https://user:{text}@host")), "https://user:xxxxx@host");
    }
});
