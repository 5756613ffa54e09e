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
//!
//! The cases in the comments have the newest rules and a quota of 100 MB, so a percent is 1 MB.

mod deletion;

use self::deletion::Deletion;
use crate::limits::EMPTY_TENANT_BYTES;
use crate::quota::db_size_bytes;
use crate::rules::Rules;
use crate::tenant::profile::{Profile, WHEN_FULL_LABEL};
use crate::types::{LeaseId, PutRequest, Usage};

/// Internal. The beginning of the value with which a leader of the crate `tenure` fences a tenant.
pub const FENCE_PREFIX: &str = "tenure-fence ";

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
    /// A renewal by a node or a leader, the grant of a lease, and a candidate of an election.
    Heartbeat,
    /// The write with which a kube-apiserver begins a compaction.
    Compaction,
}

impl Rank {
    /// Ranks a put by the first row that fits. `growth_bytes` is `None` if the key does not exist.
    ///
    /// A new Pod is `Growth`. A status that adds 1,500 bytes to it is an `Update`, and the mark of
    /// its deletion is `CleanUp`.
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

/// How far an update that serves a deletion may go, at most.
#[derive(Clone, Copy)]
struct Overdraft {
    /// The overdraft ends above the ceiling of this rank. It need not begin there.
    ends_above: Rank,
    /// By how many percent of the quota.
    percent: u64,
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
    ///
    /// A tenant of 105 MB takes no new Pod and no growing status, but it takes the mark of a
    /// deletion. Its nodes renew their leases up to 199 MB.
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
        let overdraft_percent = if has_overdraft { OVERDRAFT_PERCENT } else { 0 };
        self.limit_bytes + self.percent(percent + overdraft_percent)
    }

    /// Returns the size that a put may not reach. `growth_bytes` is by how much the put makes its
    /// key larger, and is `None` if the key does not exist.
    ///
    /// The live objects take 150 MB. A Pod's growing status has the ceiling of its rank, 104 MB. If
    /// that Pod is being deleted, its status has the ceiling with an overdraft, 162 MB.
    pub(crate) fn put_ceiling_bytes(self, put: &PutRequest, growth_bytes: Option<u64>, usage: &Usage) -> u64 {
        if self.rules.have_headroom_for_candidates() && (is_candidate(put) || is_fence(put)) {
            return self.ceiling_bytes(Rank::Heartbeat);
        }
        let rank = Rank::of_put(&put.key, growth_bytes, self.rules);

        // Only updates overdraw, and the ceilings from `Heartbeat` on include the overdraft.
        if self.rules.are_contained()
            && rank < Rank::Heartbeat
            && let Some(growth_bytes) = growth_bytes
            && let Some(overdraft) = overdraft_of(put, rank, growth_bytes)
        {
            return self.overdrawn_ceiling_bytes(&put.key, overdraft, usage);
        }
        self.ceiling_bytes(rank)
    }

    /// Returns the ceiling of an update with an overdraft. It is the ceiling of the key's mark of
    /// deletion, plus what the live objects take beyond the quota, up to the overdraft's end. So a
    /// loop that only makes history gains nothing.
    ///
    /// A Pod's finalizer is removed, and a Pod's mark has the ceiling 112 MB. That is also this
    /// update's ceiling with 90 MB of live objects. With 150 MB it is 162 MB, and from 175 MB on it
    /// is the overdraft's end, 187 MB.
    fn overdrawn_ceiling_bytes(self, key: &[u8], overdraft: Overdraft, usage: &Usage) -> u64 {
        let rank_of_mark = Rank::of_put(key, Some(0), self.rules).min(Rank::CleanUp);
        let live_excess_bytes = (EMPTY_TENANT_BYTES + usage.live_bytes).saturating_sub(self.limit_bytes);
        let raised_bytes = self.ceiling_bytes(rank_of_mark).saturating_add(live_excess_bytes);

        let end_bytes = self.ceiling_bytes(overdraft.ends_above) + self.percent(overdraft.percent);
        raised_bytes.min(end_bytes)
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
    ///
    /// The live objects take 76 MB, and leave 24 MB. History may take 12 MB of those.
    pub(crate) fn is_short_of_space(self, usage: &Usage) -> bool {
        if db_size_bytes(usage) <= self.limit_bytes / 4 * 3 {
            return false;
        }

        let room_bytes = self.limit_bytes.saturating_sub(EMPTY_TENANT_BYTES + usage.live_bytes);
        let beside_one_object_bytes = room_bytes.saturating_sub(OBJECT_BYTES_MAX);
        let share_bytes = (room_bytes / 2).min(beside_one_object_bytes);

        let history_bytes = usage.total_bytes - usage.live_bytes;
        history_bytes > share_bytes.max(self.percent(2))
    }
}

/// Returns whether a put asks for a lock or for a lead, as the controller must that would clean up.
///
/// The key `/janitor/1f` on the lease 0x1f does. It does not on another lease, or with 9 KiB.
fn is_candidate(put: &PutRequest) -> bool {
    is_small(put) && put.lease != LeaseId::NONE && put.key.ends_with(format!("/{:x}", put.lease.0).as_bytes())
}

/// Returns whether a put shuts out former leaders, as a controller must that leads elsewhere.
///
/// The value `tenure-fence 42` does. It does not with a key of 9 KiB.
fn is_fence(put: &PutRequest) -> bool {
    is_small(put) && put.value.starts_with(FENCE_PREFIX.as_bytes())
}

fn is_small(put: &PutRequest) -> bool {
    (put.key.len() + put.value.len()) as u64 <= GROWTH_BYTES_MAX
}

/// Returns the overdraft of an update. `None`: the update grows, and serves no deletion.
///
/// A Pod is being deleted. The mark of that deletion may reach 112 + 75 MB. A status that adds
/// 1,500 bytes may reach 104 + 60 MB, or 104 + 75 MB if the Pod's key is a favoured one.
fn overdraft_of(put: &PutRequest, rank: Rank, growth_bytes: u64) -> Option<Overdraft> {
    // This removes a finalizer, or it is the work of a cluster that a deletion must not stop.
    if growth_bytes == 0 {
        return Some(Overdraft { ends_above: Rank::CleanUp, percent: OVERDRAFT_PERCENT });
    }
    if !may_be_under_deletion(put, rank) {
        return None;
    }

    let gets_all = rank >= Rank::Mark || is_favoured(&put.key);
    let percent = if gets_all { OVERDRAFT_PERCENT } else { SHARED_OVERDRAFT_PERCENT };
    // However much an object under deletion grows, the overdraft ends as for an ordinary update.
    Some(Overdraft { ends_above: rank.max(Rank::Update), percent })
}

/// Returns whether a growing object has a `deletionTimestamp`. A value that cannot be read counts
/// if its growth could be that mark, or a status.
///
/// An encrypted Secret grows by 100 bytes, which may be the mark. If it grows by 1,500 bytes, those
/// are data, because a Secret has no status.
fn may_be_under_deletion(put: &PutRequest, rank: Rank) -> bool {
    match Deletion::of(&put.value) {
        Deletion::Marked => true,
        Deletion::Unmarked => false,
        Deletion::Unknown => {
            let may_be_mark = rank >= Rank::Mark;
            may_be_mark || (rank == Rank::Update && has_status(&put.key))
        }
    }
}

fn has_status(key: &[u8]) -> bool {
    !matches!(resource_of(key), b"secrets" | b"configmaps")
}

fn is_favoured(key: &[u8]) -> bool {
    crc32c::crc32c(key).is_multiple_of(FAVOURED_ONE_IN)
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

    const MB: u64 = 1_000_000;
    const HEADROOM: Headroom = Headroom { limit_bytes: 100 * MB, rules: Rules::NEWEST };

    const POD: &str = "/registry/pods/shop/a";
    const UNMARKED: &str = "{}";
    const MARKED: &str = r#"{"metadata":{"deletionTimestamp":"2026-01-01T00:00:00Z"}}"#;
    const ENCRYPTED: &str = "k8s:enc:kms:v2:a:";

    /// Returns the ceiling of a put, in a tenant whose live objects take so many MB.
    fn ceiling_mb(key: &str, value: &'static str, growth_bytes: Option<u64>, live_mb: u64) -> u64 {
        let put = PutRequest {
            key: key.to_string().into(),
            value: value.into(),
            lease: LeaseId::NONE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        let usage = Usage { live_bytes: live_mb * MB, ..Usage::default() };
        HEADROOM.put_ceiling_bytes(&put, growth_bytes, &usage) / MB
    }

    #[test]
    fn ceiling_bytes() {
        let ranks = [Rank::Growth, Rank::Update, Rank::Mark, Rank::CleanUp, Rank::Heartbeat, Rank::Compaction];
        assert_eq!(ranks.map(|rank| HEADROOM.ceiling_bytes(rank) / MB), [100, 104, 108, 112, 199, 200]);
    }

    #[test]
    fn put_ceiling_bytes() {
        assert_eq!(ceiling_mb(POD, UNMARKED, Some(1_500), 150), 104);
        assert_eq!(ceiling_mb(POD, MARKED, Some(1_500), 150), 162);
        assert_eq!(ceiling_mb(POD, MARKED, None, 150), 100);
        assert_eq!(ceiling_mb("/registry/leases/kube-node-lease/n1", UNMARKED, Some(0), 150), 199);
    }

    #[test]
    fn is_candidate() {
        let ceiling_mb = |rules, key: &str, lease, value_bytes| {
            let put = PutRequest::new(key, vec![0; value_bytes]).with_lease(LeaseId(lease));
            Headroom { rules, ..HEADROOM }.put_ceiling_bytes(&put, None, &Usage::default()) / MB
        };
        assert_eq!(ceiling_mb(Rules::NEWEST, "/janitor/1f", 0x1f, 100), 199);
        assert_eq!(ceiling_mb(Rules::NEWEST, "/janitor/1f", 0x20, 100), 100);
        assert_eq!(ceiling_mb(Rules::NEWEST, "/janitor/1f", 0x1f, 9 << 10), 100);
        assert_eq!(ceiling_mb(Rules::NEWEST, "/janitor/0", 0, 100), 100);
        assert_eq!(ceiling_mb(Rules::of_number(9).unwrap(), "/janitor/1f", 0x1f, 100), 100);
    }

    #[test]
    fn is_fence() {
        let ceiling_mb =
            |key: &str, value| HEADROOM.put_ceiling_bytes(&PutRequest::new(key, value), None, &Usage::default()) / MB;
        assert_eq!(ceiling_mb("fence", "tenure-fence 42"), 199);
        assert_eq!(ceiling_mb("fence", "42"), 100);
        assert_eq!(ceiling_mb(&"f".repeat(9 << 10), "tenure-fence 42"), 100);
    }

    #[test]
    fn overdrawn_ceiling_bytes() {
        assert_eq!(
            [90, 150, 175, 190].map(|live_mb| ceiling_mb(POD, UNMARKED, Some(0), live_mb)),
            [112, 162, 187, 187]
        );
        assert_eq!(ceiling_mb("/registry/configmaps/shop/a", UNMARKED, Some(0), 90), 108);
    }

    #[test]
    fn overdraft_of() {
        let pod =
            |wanted| (0..).map(|number| format!("{POD}{number}")).find(|key| is_favoured(key.as_bytes()) == wanted);
        let (usual, favoured) = (pod(false).unwrap(), pod(true).unwrap());
        assert_eq!(ceiling_mb(&usual, MARKED, Some(100), 190), 112 + 75);
        assert_eq!(ceiling_mb(&usual, MARKED, Some(1_500), 190), 104 + 60);
        assert_eq!(ceiling_mb(&favoured, MARKED, Some(1_500), 190), 104 + 75);
        assert_eq!(ceiling_mb(&usual, MARKED, Some(9_000), 190), 104 + 60);
    }

    #[test]
    fn may_be_under_deletion() {
        let secret = "/registry/secrets/shop/a";
        assert_eq!(ceiling_mb(secret, ENCRYPTED, Some(100), 150), 158);
        assert_eq!(ceiling_mb(secret, ENCRYPTED, Some(1_500), 150), 104);
        assert_eq!(ceiling_mb(secret, UNMARKED, Some(100), 150), 108);
        assert_eq!(ceiling_mb(POD, ENCRYPTED, Some(1_500), 150), 162);
        assert_eq!(ceiling_mb(POD, ENCRYPTED, Some(9_000), 150), 100);
    }

    #[test]
    fn rank_of_put() {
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
    fn is_short_of_space() {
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
