//! The limits of a tenant: a table that names each limit once.
//!
//! Programs make their flags, help texts, conversions and output from [`TENANT_LIMITS`]. The
//! released [`Limits`] gets no further field: see CONTRIBUTING.md, "Add a tenant limit".

use crate::v1::Limits;

/// One limit of a tenant.
pub struct TenantLimit {
    /// Name of the field of [`Limits`], as it also stands in `reset_limits` and in output. As a
    /// flag it has hyphens in place of underscores.
    pub name: &'static str,
    pub unit: Unit,
    /// What is limited, and what happens at the limit. Sentences without the last full stop.
    pub help: &'static str,
    pub default: DefaultLimit,
    /// Returns the limit that a message sets. `None`: the message does not mention it.
    pub get: fn(&Limits) -> Option<u64>,
    /// Sets the limit in a message.
    pub set: fn(&mut Limits, Option<u64>),
}

/// What a limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    /// Requests, watchers, connections and the like.
    Number,
}

/// The limit in force where neither the tenant nor its cell has one set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefaultLimit {
    Unlimited,
    Value(u64),
    /// Members have another bound, described here. They do not report it as the tenant's limit.
    Elsewhere(&'static str),
}

impl DefaultLimit {
    /// Returns the default as messages have it. 0: no limit.
    pub const fn value(self) -> u64 {
        match self {
            DefaultLimit::Value(value) => value,
            DefaultLimit::Unlimited | DefaultLimit::Elsewhere(_) => 0,
        }
    }
}

macro_rules! tenant_limits {
    ($($field:ident { unit: $unit:ident, default: $default:expr, help: $help:expr $(,)? })*) => {
        /// All limits of a tenant, in the order of their field numbers.
        pub static TENANT_LIMITS: &[TenantLimit] = &[$(TenantLimit {
            name: stringify!($field),
            unit: Unit::$unit,
            help: $help,
            default: $default,
            get: |limits| limits.$field,
            set: |limits, value| limits.$field = value,
        }),*];

        // Names every field of the message, so that none can be missing above.
        const _: fn(Limits) = |Limits { $($field: _),* }| ();
    };
}

tenant_limits! {
    stored_bytes {
        unit: Bytes,
        default: DefaultLimit::Elsewhere("--quota-backend-bytes of tenured"),
        help: "Stored data, old versions included until they are compacted. Beyond it writes are \
               refused until it is smaller",
    }
    requests_per_second {
        unit: Number,
        default: DefaultLimit::Unlimited,
        help: "Requests and messages on streams per second, on each member. Beyond it a request \
               waits up to a second, then it is refused",
    }
    request_bytes_per_second {
        unit: Bytes,
        default: DefaultLimit::Unlimited,
        help: "Bytes received per second, on each member. Beyond it connections are read more \
               slowly, and requests wait or are refused",
    }
    response_bytes_in_flight {
        unit: Bytes,
        default: DefaultLimit::Value(256 << 20),
        help: "Responses in memory that are not sent yet, on each member. Beyond it large reads wait",
    }
    watchers {
        unit: Number,
        default: DefaultLimit::Value(1_000_000),
        help: "Open watches, on each member. Further ones are canceled. A higher limit than the \
               default has no effect",
    }
    streams {
        unit: Number,
        default: DefaultLimit::Value(20_000),
        help: "Requests open at the same time, streams for watches and leases included, on each \
               member. Further ones are refused",
    }
    connections {
        unit: Number,
        default: DefaultLimit::Elsewhere("three quarters of what a listener for all tenants accepts, with `none` too"),
        help: "Open connections, on each member. Further ones are closed",
    }
    leases {
        unit: Number,
        default: DefaultLimit::Elsewhere("1000000, with `none` too"),
        help: "Leases that exist. Further ones are refused",
    }
    request_bytes {
        unit: Bytes,
        default: DefaultLimit::Elsewhere("--max-request-bytes of tenured, which is also the highest limit"),
        help: "Size of one write request. Larger ones are refused",
    }
    response_bytes_per_second {
        unit: Bytes,
        default: DefaultLimit::Unlimited,
        help: "Bytes of responses and events sent per second, on each member. Beyond it they are \
               sent later, none is refused",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_has_a_field_of_its_own() {
        for (number, limit) in TENANT_LIMITS.iter().enumerate() {
            let mut limits = Limits::default();
            (limit.set)(&mut limits, Some(number as u64));
            let set: Vec<_> = TENANT_LIMITS.iter().filter_map(|of| Some((of.name, (of.get)(&limits)?))).collect();
            assert_eq!(set, [(limit.name, number as u64)]);
        }
    }
}
