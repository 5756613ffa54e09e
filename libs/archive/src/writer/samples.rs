//! The state of each tenant in each second that is not in the backup yet.
//!
//! History has revisions and no times, and leases and settings have no history. So each member
//! captures its tenants once a second. Every member does, because the next leader needs the seconds
//! that the last one could not write any more.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use tenure_storage::engine::Reader;
use tenure_storage::{Capture, Fault, Journal, LeaseChange, Profile, TenantId};
use tokio::time::Instant;

use crate::wanted::{COPY_INFIX, COPY_LABEL};

/// Bytes of changes in memory. With more the oldest seconds go, and become a gap in the backup.
const BYTES_MAX: usize = 64 << 20;

/// Seconds in memory of a leader, and of another member.
const SECONDS_MAX: [usize; 2] = [6 * 60 * 60, 600];

/// A step of the clock by more seconds than this is a jump, and begins another era.
pub(super) const STEP_SECONDS_MAX: i64 = 5;

/// A tenant at one point of the log, without its keys and leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TenantSample {
    pub(super) name: Arc<str>,
    pub(super) revision: i64,
    pub(super) compact_revision: i64,
    pub(super) keys: u64,
    pub(super) leases: u64,
    pub(super) is_deleted: bool,
    pub(super) profile: Arc<Profile>,
    pub(super) auth: Bytes,
}

impl TenantSample {
    pub(super) fn has_ended(&self) -> bool {
        self.is_deleted || self.profile.has_left()
    }

    /// Returns true if a backup that does not have the tenant yet leaves it out.
    pub(super) fn is_left_out(&self) -> bool {
        self.profile.has_left() || (self.name.contains(COPY_INFIX) && self.profile.labels.contains_key(COPY_LABEL))
    }

    pub(super) fn digest(&self) -> u32 {
        crc32fast::hash(&[&self.profile.encode()[..], &self.auth, &self.leases.to_le_bytes()].concat())
    }
}

pub(super) type TenantSamples = BTreeMap<TenantId, Arc<TenantSample>>;

/// What has changed up to the beginning of a second.
#[derive(Debug)]
pub(super) struct Second {
    pub(super) seconds: i64,
    pub(super) index: u64,
    pub(super) taken_at: Instant,
    /// The new states, each with true if its settings may have changed. `None`: its rows are gone.
    pub(super) tenants: Vec<(TenantId, Option<Arc<TenantSample>>, bool)>,
    /// The tenants whose rows are gone. An undecodable one has had no state to end in `tenants`.
    pub(super) dropped: Vec<TenantId>,
    pub(super) leases: Vec<LeaseChange>,
    pub(super) is_cell_changed: bool,
    /// The names whose records may have changed, each with the tenant that has it.
    pub(super) names: BTreeMap<String, Option<TenantId>>,
}

impl Second {
    pub(super) fn apply_to(&self, all: &mut TenantSamples) {
        for (id, sample, _) in &self.tenants {
            match sample {
                Some(sample) => all.insert(*id, Arc::clone(sample)),
                None => all.remove(id),
            };
        }
    }

    /// Returns about how much memory it holds.
    fn bytes(&self) -> usize {
        let mut settings = 0;
        for (_, sample, is_set) in &self.tenants {
            if *is_set && let Some(sample) = sample {
                settings += sample.auth.len() + 2 * sample.profile.encode().len();
            }
        }
        settings + 128 * (self.tenants.len() + self.leases.len() + self.names.len())
    }

    pub(super) fn has_changes(&self) -> bool {
        !self.tenants.is_empty() || self.is_cell_changed
    }

    /// Returns whether a backup that ends at this index and second has all of it.
    pub(super) fn is_before(&self, (index, seconds): (u64, i64)) -> bool {
        self.index < index || (self.index == index && self.seconds <= seconds)
    }
}

#[derive(Clone, Default)]
pub(super) struct Samples {
    /// All tenants before the oldest second, and the index since which every change is known.
    pub(super) base: TenantSamples,
    pub(super) base_index: u64,
    pub(super) seconds: VecDeque<Arc<Second>>,
    pub(super) now: TenantSamples,
    pub(super) last_seconds: Option<i64>,
    bytes: usize,
}

/// Returns `None` for a row that cannot be decoded. Such a row must not cost other tenants their
/// backup.
pub(super) fn unless_undecodable<T>(read: Result<T, Fault>) -> Result<Option<T>, Fault> {
    read.map(Some).or_else(|fault| if fault.is_undecodable() { Ok(None) } else { Err(fault) })
}

/// Reads what a capture shows of the tenants that have changed, or without a journal of all.
/// `known` returns the sample of the second before. `undecodable` has the tenants that are left
/// out.
pub(super) fn read_second<V: Reader>(
    seconds: i64,
    (capture, journal): (&Capture<V>, Option<Journal>),
    known: impl Fn(TenantId) -> Option<Arc<TenantSample>>,
    undecodable: &mut BTreeSet<TenantId>,
) -> Result<Second, Fault> {
    if journal.is_none() {
        undecodable.clear();
    }

    let (changed, leases, is_cell_changed, names) = match journal {
        Some(journal) => {
            let is_cell_changed = journal.is_cell_changed || !journal.names.is_empty();
            (journal.tenants, journal.leases, is_cell_changed, journal.names)
        }
        None => (capture.tenant_ids()?.into_iter().map(|id| (id, true)).collect(), Vec::new(), true, BTreeMap::new()),
    };
    let with_leases: BTreeSet<TenantId> = leases.iter().map(|change| change.tenant).collect();

    let mut tenants = Vec::new();
    let mut dropped = Vec::new();
    for (id, is_set) in changed {
        let known = known(id);
        let was_undecodable = undecodable.remove(&id);
        let is_set = is_set || was_undecodable;

        let Some(tenant) = unless_undecodable(capture.tenant(id))? else {
            undecodable.insert(id);
            continue;
        };
        let Some(tenant) = tenant else {
            if known.is_some() {
                tenants.push((id, None, true));
            }
            dropped.push(id);
            continue;
        };

        let (name, profile, auth) = match &known {
            Some(known) if !is_set => (Arc::clone(&known.name), Arc::clone(&known.profile), known.auth.clone()),
            Some(_) | None => {
                let Some(profile) = unless_undecodable(capture.profile(id))? else {
                    undecodable.insert(id);
                    continue;
                };
                (tenant.name.into(), Arc::new(profile), capture.auth(id)?)
            }
        };
        let sample = TenantSample {
            name,
            revision: tenant.revision,
            compact_revision: tenant.compact_revision,
            keys: tenant.keys,
            leases: tenant.leases,
            is_deleted: tenant.is_deleted,
            profile,
            auth,
        };

        // A reclaim and a refused command change nothing that a backup has.
        let is_same = known.is_some_and(|known| {
            known.revision == sample.revision && known.compact_revision == sample.compact_revision
        });
        if is_set || with_leases.contains(&id) || !is_same {
            tenants.push((id, Some(Arc::new(sample)), is_set));
        }
    }

    Ok(Second {
        seconds,
        index: capture.index()?,
        taken_at: Instant::now(),
        tenants,
        dropped,
        leases,
        is_cell_changed,
        names,
    })
}

impl Samples {
    /// Adds a second. Unless it `continues` the one before, nothing earlier is known any more.
    pub(super) fn add(&mut self, second: Second, continues: bool, leads: bool) {
        if !continues {
            *self = Samples { base_index: second.index, ..Samples::default() };
        }

        second.apply_to(&mut self.now);
        self.last_seconds = Some(second.seconds);
        self.bytes += second.bytes();
        self.seconds.push_back(Arc::new(second));

        let seconds_max = SECONDS_MAX[usize::from(!leads)];
        while self.seconds.len() > seconds_max || (self.bytes > BYTES_MAX && self.seconds.len() > 1) {
            self.drop_oldest();
        }
    }

    /// Drops the seconds that a backup has which ends at this index and second.
    pub(super) fn drop_before(&mut self, end: (u64, i64)) {
        while self.seconds.front().is_some_and(|second| second.is_before(end)) {
            self.drop_oldest();
        }
    }

    /// Drops the seconds up to the one that was taken at this instant.
    pub(super) fn drop_through(&mut self, taken_at: Instant) {
        while self.seconds.front().is_some_and(|second| second.taken_at <= taken_at) {
            self.drop_oldest();
        }
    }

    pub(super) fn drop_oldest(&mut self) {
        if let Some(oldest) = self.seconds.pop_front() {
            oldest.apply_to(&mut self.base);
            self.base_index = oldest.index;
            self.bytes -= oldest.bytes();
        }
    }
}
