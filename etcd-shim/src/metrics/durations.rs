//! etcd's histograms of requests, for all tenants of a member together.

use std::sync::OnceLock;
use std::time::Duration;

use tenure_raft_server::{DurationHistogram, Histogram};

use crate::metrics::text::{buckets, family};

/// Methods whose calls etcd counts, each with its label `type`. The methods for users and roles
/// follow by [`type_of`].
const TYPES: [(&str, &str); 9] = [
    ("Range", "Range"),
    ("Put", "Put"),
    ("DeleteRange", "DeleteRange"),
    ("Txn", "Txn"),
    ("Compact", "Compaction"),
    ("LeaseGrant", "LeaseGrant"),
    ("LeaseRevoke", "LeaseRevoke"),
    ("Alarm", "Alarm"),
    ("Authenticate", "Authenticate"),
];

fn type_of(method: &str) -> Option<String> {
    match TYPES.iter().find(|(known, _)| *known == method) {
        Some((_, type_)) => Some(type_.to_string()),
        None if method.starts_with("Auth") => Some(method.to_string()),
        None if method.starts_with("User") || method.starts_with("Role") => Some(format!("Auth{method}")),
        None => None,
    }
}

/// Each pair has the calls that failed, and those that succeeded.
#[derive(Debug)]
pub(super) struct RequestDurations {
    /// By the number of the method, from its first call on.
    methods: Vec<OnceLock<Box<[DurationHistogram; 2]>>>,
    /// In the buckets of etcd's `ExponentialBuckets(0.0001, 2, 20)`.
    ranges: [Histogram<100, 20>; 2],
}

impl RequestDurations {
    pub(super) fn new(methods: usize) -> Self {
        RequestDurations { methods: (0..methods).map(|_| OnceLock::new()).collect(), ranges: Default::default() }
    }

    pub(super) fn observe(&self, (number, method): (usize, &str), is_success: bool, took: Duration) {
        self.methods[number].get_or_init(Box::default)[usize::from(is_success)].observe(took);
        if method == "Range" {
            self.ranges[usize::from(is_success)].observe(took);
        }
    }

    pub(super) fn render<'a>(&self, out: &mut String, methods: impl Iterator<Item = &'a str>) {
        const REQUESTS: &str = "etcd_server_request_duration_seconds";
        family(out, REQUESTS, "histogram", "Seconds that the calls of all tenants took, by their type");
        for (method, both) in methods.zip(&self.methods) {
            let Some((type_, both)) = type_of(method).zip(both.get()) else { continue };
            for (success, histogram) in [false, true].into_iter().zip(&**both) {
                buckets(out, REQUESTS, &format!("success=\"{success}\",type=\"{type_}\","), &histogram.snapshot());
            }
        }

        const RANGES: &str = "etcd_server_range_duration_seconds";
        family(out, RANGES, "histogram", "Seconds that the ranges of all tenants took");
        for (success, histogram) in [false, true].into_iter().zip(&self.ranges) {
            buckets(out, RANGES, &format!("success=\"{success}\","), &histogram.snapshot());
        }
    }
}
