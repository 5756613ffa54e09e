//! The headroom above a tenant's quota, in which a full control plane stays alive
//! (docs/decisions/0029-full-tenants.md).
//!
//! etcd refuses every write once its store is full. Here each write has a [`Rank`], and a higher
//! rank may bring the tenant to a higher size. So a flood of one rank leaves room for the ranks
//! above it. No alarm is raised, and so none has to be disarmed.
//!
//! A key's resource is its second segment, as in `/registry/leases/kube-system/scheduler`.

use crate::quota::db_size_bytes;
use crate::rules::Rules;
use crate::tenant::profile::{Profile, WHEN_FULL_LABEL};
use crate::types::Usage;

/// The key by which kube-apiservers agree on their compactions.
pub(crate) const COMPACTOR_KEY: &[u8] = b"compact_rev_key";

pub(crate) const EVENTS: &[u8] = b"events";

/// Bytes by which an update may grow its key without counting as a new object.
const GROWTH_BYTES_MAX: u64 = 8 << 10;

/// Bytes that the mark of a deletion adds to an object, with a finalizer. An update that adds more
/// ranks lower, or else the statuses of a flood of Pods would take the space of their deletion.
const MARK_BYTES_MAX: u64 = 128;

/// How much a control plane needs a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// A new object, or one that grows much.
    Growth,
    /// An update that grows. Also a new Lease, which a component needs when it starts.
    Update,
    /// An update that adds no more than the mark of a deletion.
    Mark,
    /// The same for a Pod, and the updates with which a Namespace is deleted.
    CleanUp,
    /// A renewal by a node or a leader, and the grant of a lease.
    Heartbeat,
    /// The write with which a kube-apiserver begins a compaction.
    Compaction,
}

impl Rank {
    /// Ranks a put. `growth_bytes` is `None` if the key does not exist.
    pub(crate) fn of_put(key: &[u8], growth_bytes: Option<u64>) -> Rank {
        match (resource_of(key), growth_bytes) {
            (_, Some(bytes)) if bytes > GROWTH_BYTES_MAX => Rank::Growth,
            _ if key == COMPACTOR_KEY => Rank::Compaction,
            // Only a kube-apiserver writes these, to tell the cluster its address.
            (b"masterleases", _) => Rank::Heartbeat,
            (b"leases", None) => Rank::Update,
            (_, None) => Rank::Growth,
            (b"namespaces", Some(_)) => Rank::CleanUp,
            (_, Some(bytes)) if bytes > MARK_BYTES_MAX => Rank::Update,
            (b"leases" | b"minions", Some(_)) => Rank::Heartbeat,
            (b"pods", Some(_)) => Rank::CleanUp,
            (_, Some(_)) => Rank::Mark,
        }
    }
}

/// The quota of a tenant that has headroom, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headroom(u64);

impl Headroom {
    /// Returns `None` if the tenant has no quota, or if etcd's rule holds for the tenant.
    pub(crate) fn of(limit_bytes: i64, rules: Rules, is_shared: bool, profile: &Profile) -> Option<Headroom> {
        let is_wanted = match profile.labels.get(WHEN_FULL_LABEL).map(String::as_str) {
            Some("heal") => true,
            Some("alarm") => false,
            Some(_) | None => is_shared,
        };
        u64::try_from(limit_bytes).ok().filter(|_| is_wanted && rules.have_headroom()).map(Headroom)
    }

    /// Returns the size that no write of this rank may reach. The highest is a quarter above the
    /// quota.
    pub(crate) fn ceiling_bytes(self, rank: Rank) -> u64 {
        let percent = match rank {
            Rank::Growth => 0,
            Rank::Update => 4,
            Rank::Mark => 8,
            Rank::CleanUp => 12,
            Rank::Heartbeat => 24,
            Rank::Compaction => 25,
        };
        self.0 + self.0 / 100 * percent
    }

    /// Returns the size below which no write is refused.
    pub(crate) fn near_bytes(self) -> u64 {
        self.0 / 3 * 2
    }

    /// Returns what live events may take of a tenant above [`Headroom::near_bytes`].
    pub(crate) fn event_share_bytes(self) -> u64 {
        self.0 / 4
    }

    /// Returns whether the tenant should lose history. A little always stays, because each
    /// compaction ends the paged lists that began before its revision.
    pub(crate) fn is_short_of_space(self, usage: &Usage) -> bool {
        db_size_bytes(usage) > self.0 / 4 * 3 && usage.total_bytes - usage.live_bytes > self.0 / 50
    }
}

/// Splits `/PREFIX/REST` after its second slash.
pub(crate) fn split_prefix(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let slash = key.strip_prefix(b"/")?.iter().position(|byte| *byte == b'/')?;
    key.split_at_checked(slash + 2)
}

/// Returns the resource of a key, which is empty for a key of another form.
pub(crate) fn resource_of(key: &[u8]) -> &[u8] {
    let rest = split_prefix(key).map_or(&[][..], |(_, rest)| rest);
    rest.iter().position(|byte| *byte == b'/').and_then(|slash| rest.get(..slash)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn puts_are_ranked_by_resource_and_growth() {
        for (key, growth_bytes, rank) in [
            ("/registry/leases/kube-node-lease/n1", Some(0), Rank::Heartbeat),
            ("/kubernetes.io/minions/n1", Some(5), Rank::Heartbeat),
            ("/registry/minions/n1", Some(9_000), Rank::Growth),
            ("/registry/minions/n1", None, Rank::Growth),
            ("/registry/masterleases/10.0.0.1", None, Rank::Heartbeat),
            ("/registry/leases/kube-system/new", None, Rank::Update),
            ("compact_rev_key", None, Rank::Compaction),
            ("/registry/namespaces/shop", Some(2_000), Rank::CleanUp),
            ("/registry/example.com/pods/shop/a", Some(111), Rank::Mark),
            ("/registry/pods/shop/a", Some(15), Rank::CleanUp),
            ("/registry/pods/shop/a", Some(1_500), Rank::Update),
            ("/registry/configmaps/leases/a", Some(0), Rank::Mark),
            ("/registry/leases", None, Rank::Growth),
            ("", Some(0), Rank::Mark),
        ] {
            assert_eq!(Rank::of_put(key.as_bytes(), growth_bytes), rank, "{key}");
        }
    }
}
