//! One state of a tenant, and the order of two states.
//!
//! Revisions order the states of one timeline, which a move keeps. A restore begins a timeline that
//! names its parent. Clocks only say whether two cells served at once, and decide nothing against
//! the timelines.

use std::collections::HashMap;

use tenure_admin_api::v1 as api;
use tenure_archive::OVERLAP_SECONDS;
use tenure_archive::summary::{Stay, StayEnd};
use tenure_storage::Profile;

use crate::fleet::Residence;
use crate::fleet::hosted::has_suspension_by_hand;
use crate::output::moment;

/// Seconds for which a stay has to outlast another one. Clocks are taken to differ by less.
const ALONE_SECONDS_MIN: i64 = 24 * 60 * 60;

/// A tenant as a running cell has it, or as one stay in a folder ends.
#[derive(Clone, Debug, PartialEq)]
pub struct KnownState {
    /// The known cell that has this state, or that writes its folder.
    pub cell: Option<String>,
    /// Empty for a cell that keeps no backup.
    pub folder: String,
    pub stay: Stay,
}

impl KnownState {
    /// Returns what a running cell has at this second.
    pub(crate) fn of_tenant(cell: &str, folder: &str, tenant: &api::Tenant, now_seconds: i64) -> Self {
        let usage = tenant.usage.clone().unwrap_or_default();
        let derived = || derived_lineage(tenant);
        let end = match Residence::of(tenant) {
            _ if tenant.state() == api::State::Deleting => StayEnd::Deleted,
            Residence::Served => StayEnd::Open,
            Residence::Arriving { .. } => StayEnd::Awaited,
            Residence::Left { .. } => StayEnd::Moved,
        };
        let stay = Stay {
            end: end.into(),
            until_seconds: now_seconds,
            revision: usage.revision,
            keys: Some(usage.keys),
            ..stay_of(&tenant.name, tenant.id, tenant.lineage.clone().unwrap_or_else(derived))
        };
        KnownState { cell: Some(cell.to_string()), folder: folder.to_string(), stay }
    }

    pub fn end(&self) -> StayEnd {
        self.stay.end()
    }

    /// Returns the settings of a state in a folder, if the folder's index has them.
    pub(super) fn profile(&self) -> Option<Profile> {
        Profile::decode(self.stay.profile.clone()).ok()
    }

    /// Returns the labels of a state in a folder.
    pub fn labels(&self) -> HashMap<String, String> {
        self.profile().into_iter().flat_map(|profile| profile.labels).collect()
    }

    /// Returns whether a state in a folder is suspended, and not by the operator.
    pub fn is_suspended_by_hand(&self) -> bool {
        self.profile().is_some_and(|profile| has_suspension_by_hand(&profile))
    }

    /// Returns whether the tenant has gone on in another cell after this state.
    pub fn has_moved(&self) -> bool {
        self.end() == StayEnd::Moved
    }

    /// Returns whether the stay had begun and not ended at a second, or else at its folder's end.
    pub(crate) fn is_there_at(&self, seconds: Option<i64>) -> bool {
        let is_open = matches!(self.end(), StayEnd::Open | StayEnd::Awaited);
        seconds.map_or(is_open, |at| self.stay.since_seconds <= at && (is_open || at < self.stay.until_seconds))
    }

    /// Returns whether nothing was ever written to the tenant, or nothing is left in a `default`.
    pub fn is_blank(&self) -> bool {
        self.stay.revision <= 1 || (self.stay.name == "default" && self.stay.keys == Some(0))
    }

    /// Returns where the state is, in the words of a message.
    pub fn place(&self) -> String {
        self.cell.as_ref().map_or_else(|| format!("the folder {}", self.folder), |cell| format!("cell {cell:?}"))
    }

    pub const HEAD: [&str; 8] = ["TENANT", "UID", "CELL", "FOLDER", "STATE", "AS OF", "REVISION", "KEYS"];

    /// Returns the columns of [`KnownState::HEAD`].
    pub fn row(&self) -> Vec<String> {
        let state = match self.end() {
            StayEnd::Open if self.cell.is_some() => "served",
            StayEnd::Open => "last backup",
            StayEnd::Deleted => "deleted",
            StayEnd::Moved => "moved away",
            StayEnd::Awaited => "copy of a move",
        };
        vec![
            self.stay.name.clone(),
            self.stay.uid.clone(),
            self.cell.clone().unwrap_or_default(),
            self.folder.clone(),
            state.to_string(),
            moment(self.stay.until_seconds * 1_000),
            self.stay.revision.to_string(),
            self.stay.keys.map_or_else(|| "?".to_string(), |keys| keys.to_string()),
        ]
    }

    /// Returns the last revision of a timeline that this state has, if it descends from that
    /// timeline. `known` are the states that may tell of the forks in between.
    fn reach_on(&self, timeline: u64, known: &[KnownState]) -> Option<i64> {
        let (mut stay, mut reach) = (&self.stay, self.stay.revision);
        for _ in 0..=known.len() {
            if stay.timeline == timeline {
                return Some(reach);
            }
            reach = reach.min(stay.fork_revision);
            if stay.parent == timeline {
                return Some(reach);
            }
            stay = &known.iter().find(|state| state.stay.timeline == stay.parent)?.stay;
        }
        None
    }

    /// Returns whether this state has every write of the other one.
    pub(crate) fn includes(&self, other: &KnownState, known: &[KnownState]) -> bool {
        self.reach_on(other.stay.timeline, known).is_some_and(|reach| reach >= other.stay.revision)
    }

    /// Returns whether a restore, or several, have made this state of the other one's timeline.
    pub(super) fn descends_from(&self, other: &KnownState, known: &[KnownState]) -> bool {
        self.stay.timeline != other.stay.timeline && self.reach_on(other.stay.timeline, known).is_some()
    }

    /// Returns whether the tenant's life went on in this stay after the `earlier` one.
    /// `knows_folder` says that this stay's cell has the other folder among its former ones.
    pub(super) fn follows(&self, earlier: &KnownState, knows_folder: bool, known: &[KnownState]) -> bool {
        let (own, other) = (&self.stay, &earlier.stay);
        // A cell's ids ascend. Its folder of format 2 has the name of that of format 1, and a tail.
        if self.folder.starts_with(&earlier.folder) || earlier.folder.starts_with(&self.folder) {
            return (own.id, own.until_seconds, &self.folder) > (other.id, other.until_seconds, &earlier.folder);
        }
        let was_cut_short = earlier.end() == StayEnd::Open;
        if was_cut_short && self.outlasts(earlier) {
            return true;
        }
        if was_cut_short && other.until_seconds > own.since_seconds + OVERLAP_SECONDS {
            // Both cells have served the tenant at the same time.
            return false;
        }
        if own.timeline == other.timeline {
            return self.is_further_than(earlier);
        }
        if earlier.descends_from(self, known) {
            return false;
        }
        let descends = self.descends_from(earlier, known);
        if !was_cut_short {
            return own.until_seconds + if descends { OVERLAP_SECONDS } else { 0 } > other.until_seconds;
        }
        // A restore of a still earlier stay has passed the other one over, perhaps unawares.
        let passes_over = (1..other.since_seconds).contains(&own.restored_seconds) && !knows_folder;
        !passes_over && (descends || own.since_seconds > other.since_seconds)
    }

    /// Returns whether two stays ran at the same time, and this one then ran alone for longer. The
    /// other one was a rehearsal, or a cell that was cut off and then stopped.
    fn outlasts(&self, other: &KnownState) -> bool {
        let together = other.stay.until_seconds - self.stay.since_seconds.max(other.stay.since_seconds);
        let alone = self.stay.until_seconds - other.stay.until_seconds;
        together > OVERLAP_SECONDS && alone > together.max(ALONE_SECONDS_MIN)
    }

    /// Orders two stays of one timeline. A tenant that rests has the same revision in both.
    fn is_further_than(&self, other: &KnownState) -> bool {
        let (own, theirs) = (&self.stay, &other.stay);
        if own.revision != theirs.revision {
            return own.revision > theirs.revision;
        }
        match (self.end(), other.end()) {
            (own_end, their_end) if own_end == their_end => own.since_seconds > theirs.since_seconds,
            // A deletion ends its timeline.
            (StayEnd::Deleted, _) => true,
            // The move may have led here, unless it began after this stay's backup had ended.
            (StayEnd::Open, StayEnd::Moved) => own.until_seconds + OVERLAP_SECONDS >= theirs.since_seconds,
            _ => false,
        }
    }
}

/// Returns a stay that has only what the admin API says of a lineage.
pub(super) fn stay_of(name: &str, id: u32, lineage: api::Lineage) -> Stay {
    let number = |timeline: &str| u64::from_str_radix(timeline, 16).unwrap_or(0);
    Stay {
        name: name.to_string(),
        id,
        timeline: number(&lineage.timeline),
        parent: number(&lineage.parent),
        fork_revision: lineage.fork_revision,
        restored_seconds: lineage.restored_seconds,
        uid: lineage.uid,
        ..Stay::default()
    }
}

/// Returns the lineage that a tenant of version 0.1.0 has in every backup and later cell.
fn derived_lineage(tenant: &api::Tenant) -> api::Lineage {
    let mut profile = Profile::default();
    profile.created_at_ms = tenant.created_at_ms;
    let lineage = profile.lineage(&tenant.name);
    api::Lineage { uid: lineage.uid_text(), timeline: format!("{:016x}", lineage.timeline), ..Default::default() }
}
