//! A recorded control plane, as `benches/profiles/record.sh` writes it.

use std::collections::BTreeMap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Deserialize;

const RECORDED: [(&str, &str); 3] = [
    ("small", include_str!("../../profiles/small.json")),
    ("medium", include_str!("../../profiles/medium.json")),
    ("busy", include_str!("../../profiles/busy.json")),
];

/// What one control plane stores, watches and requests.
#[derive(Clone, Deserialize)]
pub struct Profile {
    #[serde(skip)]
    pub name: &'static str,
    /// Connections of its kube-apiserver to one member.
    pub connections: usize,
    pub(super) resources: BTreeMap<String, Resource>,
    phases: Vec<RecordedPhase>,
    /// Each request of a cycle, in order: when it is due, its phase and its place in that.
    #[serde(skip)]
    schedule: Vec<(Duration, usize, usize)>,
}

/// The keys below one prefix at the end of the recording. Sizes are means.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct Resource {
    pub(super) keys: usize,
    pub(super) key_bytes: usize,
    pub(super) value_bytes: usize,
    pub(super) watches: u64,
}

#[derive(Clone, Deserialize)]
struct RecordedPhase {
    seconds: u64,
    requests: Vec<RecordedRequest>,
}

/// A request that was made `count` times in a phase.
#[derive(Clone, Deserialize)]
pub(super) struct RecordedRequest {
    pub(super) shape: Shape,
    count: usize,
    #[serde(default)]
    pub(super) resource: String,
    #[serde(default)]
    pub(super) value_bytes: usize,
    /// Most keys of a list; 0: all.
    #[serde(default)]
    pub(super) limit: i64,
    #[serde(default)]
    pub(super) leased: bool,
}

/// The requests of a kube-apiserver (docs/etcd-behaviour.md).
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Shape {
    Create,
    Update,
    Delete,
    Grant,
    Get,
    List,
    /// A list without values.
    Keys,
    Count,
    /// A request for a progress notification.
    Progress,
    Compact,
    Status,
}

impl Shape {
    pub(super) fn is_write(self) -> bool {
        matches!(self, Shape::Create | Shape::Update | Shape::Delete | Shape::Grant)
    }

    pub(super) fn is_read(self) -> bool {
        matches!(self, Shape::Get | Shape::List | Shape::Keys | Shape::Count)
    }
}

impl Profile {
    /// Returns the profiles of `benches/profiles`, the smallest first.
    pub fn recorded() -> [Profile; 3] {
        RECORDED.map(|(name, json)| {
            let mut profile = Profile { name, ..serde_json::from_str(json).expect("a test reads each profile") };
            let (mut random, mut began) = (SmallRng::seed_from_u64(1), Duration::ZERO);
            for (number, phase) in profile.phases.iter().enumerate() {
                let length = Duration::from_secs(phase.seconds);
                for (place, request) in phase.requests.iter().enumerate() {
                    profile.resources.entry(request.resource.clone()).or_default();
                    let due = |_| (began + length.mul_f64(random.random()), number, place);
                    profile.schedule.extend((0..request.count).map(due));
                }
                began += length;
            }
            profile.schedule.sort_unstable();
            profile
        })
    }

    /// Returns the length of all phases.
    pub fn cycle(&self) -> Duration {
        Duration::from_secs(self.phases.iter().map(|phase| phase.seconds).sum())
    }

    pub fn requests_per_second(&self) -> f64 {
        self.schedule.len() as f64 / self.cycle().as_secs_f64()
    }

    /// Returns the requests that are due within `duration` after `from`, with their time after it.
    pub(super) fn due(&self, from: Duration, duration: Duration) -> impl Iterator<Item = (Duration, &RecordedRequest)> {
        let cycle = self.cycle();
        let from = Duration::new(from.as_secs() % cycle.as_secs(), from.subsec_nanos());
        let first = self.schedule.partition_point(|(due, ..)| *due < from);
        let of_cycle = move |cycles: u32| {
            let schedule = self.schedule[if cycles == 0 { first } else { 0 }..].iter();
            schedule.map(move |&(due, phase, place)| (cycles * cycle + due - from, &self.phases[phase].requests[place]))
        };
        (0..).flat_map(of_cycle).take_while(move |(after, _)| *after < duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_of_a_cycle_have_each_recorded_request_once_wherever_it_begins() {
        for profile in Profile::recorded() {
            let recorded = profile.phases.iter().flat_map(|phase| &phase.requests);
            let (count, bytes) = recorded.fold((0, 0), |sum, of| (sum.0 + of.count, sum.1 + of.count * of.value_bytes));
            assert!(count > 500, "{}", profile.name);
            let part = profile.cycle() / 10;
            for from in [0, 123_456, 1_000_001].map(Duration::from_millis) {
                let due = (0..10).flat_map(|parts| profile.due(from + parts * part, part));
                assert_eq!(due.fold((0, 0), |sum, (_, of)| (sum.0 + 1, sum.1 + of.value_bytes)), (count, bytes));
            }
        }
    }
}
