//! The headroom above a tenant's quota, in which a full control plane stays alive
//! (docs/design/tenants.md, "Full tenants").
//!
//! etcd refuses every write once its store is full. Here each write has a [`Rank`], and a higher
//! rank may bring the tenant to a higher size. So a flood of one rank leaves room for the ranks
//! above it. No alarm is raised, and so none has to be disarmed.
//!
//! An object grows while it is deleted: by its mark, and then by the status that its controller
//! reports. So such writes may take the live objects beyond those sizes, by an overdraft.
//!
//! A key's resource is its second segment, as in `/registry/leases/kube-system/scheduler`.

mod deletion;

use self::deletion::Deletion;
use crate::limits::EMPTY_TENANT_BYTES;
use crate::quota::db_size_bytes;
use crate::rules::Rules;
use crate::tenant::profile::{Profile, WHEN_FULL_LABEL};
use crate::types::{PutRequest, Usage};

/// The key by which kube-apiservers agree on their compactions.
pub(crate) const COMPACTOR_KEY: &[u8] = b"compact_rev_key";

pub(crate) const EVENTS: &[u8] = b"events";

/// Bytes by which an update may grow its key without counting as a new object.
const GROWTH_BYTES_MAX: u64 = 8 << 10;

/// Bytes that the mark of a deletion adds to an object, with a finalizer. An update that adds more
/// ranks lower, or else the statuses of a flood of Pods would take the space of their deletion.
const MARK_BYTES_MAX: u64 = 128;

/// Percent of the quota by which deletions may exceed the ceilings. With it, the highest ceiling is
/// twice the quota.
const OVERDRAFT_PERCENT: u64 = 75;

/// The part of the overdraft that the statuses of all objects share. The rest is kept for one key
/// in [`FAVOURED_ONE_IN`]. So some deletions finish when that part is used up, and free space for
/// the others.
const SHARED_OVERDRAFT_PERCENT: u64 = 60;
const FAVOURED_ONE_IN: u32 = 8;

/// Room that history leaves for one more object. The number is etcd's default limit of a request.
const OBJECT_BYTES_MAX: u64 = 1536 << 10;

/// The group of CustomResourceDefinitions, which is the second segment of their keys.
const CRDS: &[u8] = b"apiextensions.k8s.io";

/// How much a control plane needs a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// A new object, or one that grows much.
    Growth,
    /// An update that grows. Also a new Lease, which a component needs when it starts.
    Update,
    /// An update that adds no more than the mark of a deletion.
    Mark,
    /// The same for a Pod, and the updates with which a Namespace or a CRD is deleted.
    CleanUp,
    /// A renewal by a node or a leader, and the grant of a lease.
    Heartbeat,
    /// The write with which a kube-apiserver begins a compaction.
    Compaction,
}

impl Rank {
    /// Ranks a put. `growth_bytes` is `None` if the key does not exist.
    fn of_put(key: &[u8], growth_bytes: Option<u64>, rules: Rules) -> Rank {
        match (resource_of(key), growth_bytes) {
            (_, Some(bytes)) if bytes > GROWTH_BYTES_MAX => Rank::Growth,
            _ if key == COMPACTOR_KEY => Rank::Compaction,
            // Only a kube-apiserver writes these, to tell the cluster its address.
            (b"masterleases", _) => Rank::Heartbeat,
            (b"leases", None) => Rank::Update,
            (_, None) => Rank::Growth,
            (b"namespaces", Some(_)) => Rank::CleanUp,
            (CRDS, Some(_)) if rules.are_contained() => Rank::CleanUp,
            (_, Some(bytes)) if bytes > MARK_BYTES_MAX => Rank::Update,
            (b"leases" | b"minions", Some(_)) => Rank::Heartbeat,
            (b"pods", Some(_)) => Rank::CleanUp,
            (_, Some(_)) => Rank::Mark,
        }
    }
}

/// The quota of a tenant that has headroom.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headroom {
    limit_bytes: u64,
    rules: Rules,
}

impl Headroom {
    /// Returns `None` if the tenant has no quota, or if etcd's rule holds for the tenant.
    pub(crate) fn of(limit_bytes: i64, rules: Rules, is_shared: bool, profile: &Profile) -> Option<Headroom> {
        let is_wanted = match profile.labels.get(WHEN_FULL_LABEL).map(String::as_str) {
            Some("heal") => true,
            Some("alarm") => false,
            Some(_) | None => is_shared,
        };
        let limit_bytes = u64::try_from(limit_bytes).ok()?;
        (is_wanted && rules.have_headroom()).then_some(Headroom { limit_bytes, rules })
    }

    fn percent(self, percent: u64) -> u64 {
        self.limit_bytes / 100 * percent
    }

    /// Returns the size that no write of this rank may reach, unless it serves a deletion.
    pub(crate) fn ceiling_bytes(self, rank: Rank) -> u64 {
        let percent = match rank {
            Rank::Growth => 0,
            Rank::Update => 4,
            Rank::Mark => 8,
            Rank::CleanUp => 12,
            Rank::Heartbeat => 24,
            Rank::Compaction => 25,
        };
        // These always get the overdraft, because deleted objects fill it until they are compacted.
        let has_overdraft = rank >= Rank::Heartbeat && self.rules.are_contained();
        self.limit_bytes + self.percent(if has_overdraft { percent + OVERDRAFT_PERCENT } else { percent })
    }

    /// Returns the size that a put may not reach. `growth_bytes` is `None` if the key does not
    /// exist.
    pub(crate) fn put_ceiling_bytes(self, put: &PutRequest, growth_bytes: Option<u64>, usage: &Usage) -> u64 {
        let rank = Rank::of_put(&put.key, growth_bytes, self.rules);
        let ceiling = self.ceiling_bytes(rank);
        let may_overdraw = self.rules.are_contained() && rank < Rank::Heartbeat;
        let claim = growth_bytes.filter(|_| may_overdraw).and_then(|bytes| overdraft_of(put, rank, bytes));
        let Some((claimed_rank, percent)) = claim else { return ceiling };
        // Only live objects overdraw, so a loop that makes history gains nothing. Each step of a
        // deletion has as much room for history as its mark.
        let overdrawn_bytes = (EMPTY_TENANT_BYTES + usage.live_bytes).saturating_sub(self.limit_bytes);
        let mark = Rank::of_put(&put.key, Some(0), self.rules).min(Rank::CleanUp);
        let with_history = self.ceiling_bytes(mark).saturating_add(overdrawn_bytes);
        with_history.min(self.ceiling_bytes(claimed_rank) + self.percent(percent))
    }

    /// Returns the size below which no write is refused.
    pub(crate) fn near_bytes(self) -> u64 {
        self.limit_bytes / 3 * 2
    }

    /// Returns what live events may take of a tenant above [`Headroom::near_bytes`].
    pub(crate) fn event_share_bytes(self) -> u64 {
        self.limit_bytes / 4
    }

    /// Returns whether the tenant should lose history. History may take half of the room that the
    /// live objects leave. The other half is for the writes until a compaction has freed its space.
    /// A little always stays, because each compaction ends the paged lists that began before its
    /// revision.
    pub(crate) fn is_short_of_space(self, usage: &Usage) -> bool {
        if db_size_bytes(usage) <= self.limit_bytes / 4 * 3 {
            return false;
        }
        let room_bytes = self.limit_bytes.saturating_sub(EMPTY_TENANT_BYTES + usage.live_bytes);
        let share_bytes = (room_bytes / 2).min(room_bytes.saturating_sub(OBJECT_BYTES_MAX));
        usage.total_bytes - usage.live_bytes > share_bytes.max(self.percent(2))
    }
}

/// Returns the rank whose ceiling an update may exceed, and by how many percent of the quota.
/// `None`: the update serves no deletion.
fn overdraft_of(put: &PutRequest, rank: Rank, growth_bytes: u64) -> Option<(Rank, u64)> {
    // This removes a finalizer, or it is the work of a cluster that a deletion must not stop.
    if growth_bytes == 0 {
        return Some((Rank::CleanUp, OVERDRAFT_PERCENT));
    }
    let has_status = !matches!(resource_of(&put.key), b"secrets" | b"configmaps");
    let may_be_deleted = match Deletion::of(&put.value) {
        Deletion::Marked => true,
        Deletion::Unmarked => false,
        Deletion::Unknown => rank >= Rank::Mark || (rank == Rank::Update && has_status),
    };
    let gets_all = rank >= Rank::Mark || crc32c::crc32c(&put.key).is_multiple_of(FAVOURED_ONE_IN);
    let percent = if gets_all { OVERDRAFT_PERCENT } else { SHARED_OVERDRAFT_PERCENT };
    may_be_deleted.then_some((rank.max(Rank::Update), percent))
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
            ("/registry/apiextensions.k8s.io/customresourcedefinitions/a.b", Some(400), Rank::CleanUp),
            ("/registry/example.com/pods/shop/a", Some(111), Rank::Mark),
            ("/registry/pods/shop/a", Some(15), Rank::CleanUp),
            ("/registry/pods/shop/a", Some(1_500), Rank::Update),
            ("/registry/configmaps/leases/a", Some(0), Rank::Mark),
            ("/registry/leases", None, Rank::Growth),
            ("", Some(0), Rank::Mark),
        ] {
            assert_eq!(Rank::of_put(key.as_bytes(), growth_bytes, Rules::NEWEST), rank, "{key}");
        }
    }

    #[test]
    fn history_may_take_half_of_the_room() {
        for (limit_mib, live_percent, kept_percent) in
            [(100, 10, 65), (100, 76, 12), (100, 94, 3), (100, 130, 2), (10, 80, 5)]
        {
            let headroom = Headroom { limit_bytes: limit_mib << 20, rules: Rules::NEWEST };
            let is_short = |history_percent| {
                let [live_bytes, total_bytes] =
                    [live_percent, live_percent + history_percent].map(|of| headroom.percent(of));
                headroom.is_short_of_space(&Usage { live_bytes, total_bytes, ..Usage::default() })
            };
            assert!(!is_short(kept_percent - 1) && is_short(kept_percent + 1), "{live_percent} %");
        }
    }
}
