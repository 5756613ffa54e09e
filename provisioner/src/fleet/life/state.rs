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
        let lineage = tenant.lineage.clone().unwrap_or_else(|| derived_lineage(tenant));
        let stay = Stay {
            end: end_of(tenant).into(),
            until_seconds: now_seconds,
            revision: usage.revision,
            keys: Some(usage.keys),
            ..stay_of(&tenant.name, tenant.id, lineage)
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
        let Some(seconds) = seconds else { return is_open };

        let had_begun = self.stay.since_seconds <= seconds;
        let had_ended = !is_open && self.stay.until_seconds <= seconds;
        had_begun && !had_ended
    }

    /// Returns whether nothing was ever written to the tenant, or nothing is left in a `default`.
    pub fn is_blank(&self) -> bool {
        let was_never_written = self.stay.revision <= 1;
        let is_emptied_default = self.stay.name == "default" && self.stay.keys == Some(0);
        was_never_written || is_emptied_default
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
    ///
    /// Acme was restored as of revision 5, and is at revision 1,000 now. Its reach is 5 on the
    /// first timeline, and 1,000 on its own.
    fn reach_on(&self, timeline: u64, known: &[KnownState]) -> Option<i64> {
        let mut stay = &self.stay;
        let mut reach = stay.revision;

        // Each turn goes up by one parent. The bound ends a circle of parents.
        for _ in 0..=known.len() {
            if stay.timeline == timeline {
                return Some(reach);
            }

            reach = reach.min(stay.fork_revision);
            if stay.parent == timeline {
                return Some(reach);
            }

            let parent = known.iter().find(|state| state.stay.timeline == stay.parent)?;
            stay = &parent.stay;
        }
        None
    }

    /// Returns whether this state has every write of the other one.
    ///
    /// A restore as of revision 5 includes a state of the first timeline at revision 5. It does not
    /// include one at revision 6, however high its own revision is.
    pub(crate) fn includes(&self, other: &KnownState, known: &[KnownState]) -> bool {
        self.reach_on(other.stay.timeline, known).is_some_and(|reach| reach >= other.stay.revision)
    }

    /// Returns whether a restore, or several, have made this state of the other one's timeline.
    ///
    /// A restore as of revision 5 descends from every state of the first timeline, also from one at
    /// revision 6.
    pub(super) fn descends_from(&self, other: &KnownState, known: &[KnownState]) -> bool {
        self.stay.timeline != other.stay.timeline && self.reach_on(other.stay.timeline, known).is_some()
    }

    /// Returns whether the tenant's life went on in this stay after the other one. The first rule
    /// that applies decides. Two stays are in doubt if neither follows the other.
    ///
    /// `knows_folder` says that this stay's cell has the other folder among its former ones.
    pub(super) fn follows(&self, other: &KnownState, knows_folder: bool, known: &[KnownState]) -> bool {
        if self.is_in_same_cell(other) {
            return self.is_later_in_cell(other);
        }

        // Nobody has deleted or moved an open stay. Its cell was lost, or it still serves.
        let is_other_open = other.end() == StayEnd::Open;
        if is_other_open && self.outlasts(other) {
            return true;
        }
        if is_other_open && self.began_before_end_of(other) {
            return false;
        }

        // A move keeps the timeline.
        if self.stay.timeline == other.stay.timeline {
            return self.is_further_than(other);
        }

        // From here on a restore lies between the two. Its source never follows it.
        if other.descends_from(self, known) {
            return false;
        }
        if !is_other_open {
            return self.ends_after(other, known);
        }

        // The other stay is open, but was last seen before this one began.
        if self.passes_over(other, knows_folder) {
            return false;
        }
        self.descends_from(other, known) || self.stay.since_seconds > other.stay.since_seconds
    }

    /// Returns whether both stays are in one folder, or in the two formats of one folder.
    ///
    /// The folder `west` is of format 1. The same cell goes on in `west-1f`, which is of format 2.
    fn is_in_same_cell(&self, other: &KnownState) -> bool {
        self.folder.starts_with(&other.folder) || other.folder.starts_with(&self.folder)
    }

    /// Orders two stays of one cell by their ids, which ascend. Of one id in both formats, the stay
    /// that ends later follows, or else that of format 2.
    ///
    /// West has acme under the id 7, and restores it under the id 8. The id 8 follows, even if the
    /// clock was set back in between.
    fn is_later_in_cell(&self, other: &KnownState) -> bool {
        let own = (self.stay.id, self.stay.until_seconds, &self.folder);
        let theirs = (other.stay.id, other.stay.until_seconds, &other.folder);
        own > theirs
    }

    /// Returns whether two stays ran at the same time, and this one then ran alone for more than a
    /// day and for longer than both ran together. The other one was a rehearsal, or a cell that was
    /// cut off and then stopped.
    ///
    /// West serves acme all week. East rehearses a restore of it for one hour on Monday. West
    /// outlasts east once more than 24 hours have passed since that hour's end.
    fn outlasts(&self, other: &KnownState) -> bool {
        let both_since_seconds = self.stay.since_seconds.max(other.stay.since_seconds);
        let together_seconds = other.stay.until_seconds - both_since_seconds;
        let alone_seconds = self.stay.until_seconds - other.stay.until_seconds;

        let ran_together = together_seconds > OVERLAP_SECONDS;
        ran_together && alone_seconds > together_seconds && alone_seconds > ALONE_SECONDS_MIN
    }

    /// Returns whether the other cell still served the tenant after this stay had begun. It may
    /// then have writes that this stay lacks. An overlap of a few seconds does not count.
    ///
    /// East restores acme at 10:00. West was only cut off, and serves acme until 11:00.
    fn began_before_end_of(&self, other: &KnownState) -> bool {
        self.stay.since_seconds + OVERLAP_SECONDS < other.stay.until_seconds
    }

    /// Orders two stays of one timeline: by their revisions, and then by how they have ended.
    ///
    /// Acme moves from west to east at revision 5. East is further at revision 7. It is also
    /// further at revision 5, because west's stay ends with the move.
    fn is_further_than(&self, other: &KnownState) -> bool {
        if self.stay.revision != other.stay.revision {
            return self.stay.revision > other.stay.revision;
        }

        // A tenant that nobody writes to has the same revision in both.
        if self.end() == other.end() {
            return self.stay.since_seconds > other.stay.since_seconds;
        }
        match (self.end(), other.end()) {
            // A deletion ends its timeline.
            (StayEnd::Deleted, _) => true,
            // The move may have led here, unless the other stay began after this one was last seen.
            (StayEnd::Open, StayEnd::Moved) => self.stay.until_seconds + OVERLAP_SECONDS >= other.stay.since_seconds,
            _ => false,
        }
    }

    /// Returns whether this stay lasts beyond the end of a stay of another timeline. Clocks differ,
    /// so a descendant of that stay also counts if it seems to end a few seconds earlier.
    ///
    /// West deletes acme at 10:00. East restores it at 11:00, and so ends after west.
    fn ends_after(&self, other: &KnownState, known: &[KnownState]) -> bool {
        let tolerance_seconds = if self.descends_from(other, known) { OVERLAP_SECONDS } else { 0 };
        self.stay.until_seconds + tolerance_seconds > other.stay.until_seconds
    }

    /// Returns whether a restore has gone back to a time before the other stay, perhaps unaware of
    /// that stay.
    ///
    /// West serves acme from 10:00 to 11:00, and is lost. At 12:00 east restores acme as of 09:00,
    /// and never reads west's folder. Nobody has then decided to give up west's hour.
    fn passes_over(&self, other: &KnownState, knows_folder: bool) -> bool {
        let was_restored = self.stay.restored_seconds > 0;
        let is_from_before_other = self.stay.restored_seconds < other.stay.since_seconds;
        was_restored && is_from_before_other && !knows_folder
    }
}

/// Returns how the stay of a running cell's tenant would end at this second.
fn end_of(tenant: &api::Tenant) -> StayEnd {
    if tenant.state() == api::State::Deleting {
        return StayEnd::Deleted;
    }
    match Residence::of(tenant) {
        Residence::Served => StayEnd::Open,
        Residence::Arriving { .. } => StayEnd::Awaited,
        Residence::Left { .. } => StayEnd::Moved,
    }
}

/// Returns a stay that has only what the admin API says of a lineage.
pub(super) fn stay_of(name: &str, id: u32, lineage: api::Lineage) -> Stay {
    Stay {
        name: name.to_string(),
        id,
        timeline: timeline_number(&lineage.timeline),
        parent: timeline_number(&lineage.parent),
        fork_revision: lineage.fork_revision,
        restored_seconds: lineage.restored_seconds,
        uid: lineage.uid,
        ..Stay::default()
    }
}

fn timeline_number(hex: &str) -> u64 {
    u64::from_str_radix(hex, 16).unwrap_or(0)
}

/// Returns the lineage that a tenant of version 0.1.0 has in every backup and later cell.
fn derived_lineage(tenant: &api::Tenant) -> api::Lineage {
    let mut profile = Profile::default();
    profile.created_at_ms = tenant.created_at_ms;
    let lineage = profile.lineage(&tenant.name);
    api::Lineage { uid: lineage.uid_text(), timeline: format!("{:016x}", lineage.timeline), ..Default::default() }
}

#[cfg(test)]
mod tests;
