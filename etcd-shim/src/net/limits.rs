//! Limits of one connection.
//!
//! Clients choose how many requests they have open, so that has a limit. Beyond it clients wait,
//! and are not refused.

use std::time::Duration;

use tenure_cell::settings;
use tenure_cell::settings::{FlagKind, Form, duration, parse_duration, parse_number};

settings! {
    /// Limits of one connection. The defaults are etcd's, except for the number of requests.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct ConnectionLimits {
        /// Requests that a client may have open on one connection. Further requests wait.
        ///
        /// `None` means no limit. A response counts until the client has read it, and nothing else
        /// bounds how many unread ones there are: a few KiB each.
        #[flag(Clients, "max-concurrent-streams", streams())]
        pub streams_max: Option<u32> = Some(2_000),
        /// Time that a client must leave between two pings.
        #[flag(Clients, "grpc-keepalive-min-time", period())]
        pub ping_interval_min: Duration = Duration::from_secs(5),
        /// Time after which the server pings an idle client.
        #[flag(Clients, "grpc-keepalive-interval", period())]
        pub keepalive_interval: Duration = Duration::from_secs(2 * 3600),
        /// Time that the client then has to respond, before its connection is closed.
        #[flag(Clients, "grpc-keepalive-timeout", period())]
        pub keepalive_timeout: Duration = Duration::from_secs(20),
    }
}

/// A duration. As in etcd, a negative one means the same as 0.
pub(crate) fn period() -> Form<Duration> {
    let read = |text: &str| match text.strip_prefix('-').map(parse_duration) {
        Some(Ok(_)) => Ok(Duration::ZERO),
        Some(Err(_)) | None => parse_duration(text),
    };
    Form { read, ..duration() }
}

/// 0 is the default. The largest number, which is etcd's default, means no limit.
fn streams() -> Form<Option<u32>> {
    let read = |text: &str| match parse_number(text)? {
        0 => Ok(ConnectionLimits::default().streams_max),
        u32::MAX => Ok(None),
        streams => Ok(Some(streams)),
    };
    Form {
        kind: FlagKind::Number,
        read,
        show: |streams| streams.map_or_else(String::new, |streams| streams.to_string()),
    }
}
