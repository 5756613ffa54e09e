//! A new leader finds out how far the backup reaches, and whether it is this cell's past.
//!
//! It lists only the newest objects for that. The copies are listed beside its first rounds.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use futures::future::try_join_all;
use parking_lot::Mutex;
use tenure_storage::{CellRecord, CellTimeline, LifeCommand, Profile, TenantPhase, next_second_ms};
use tokio::time::Instant;

use super::keeper::{Keeper, Known, PresentCopy, Tracked};
use super::known_lists::NameLists;
use super::round::BackupWriter;
use super::session::{Leader, Session, WriteError};
use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::going_back::{LostWrites, TenantRevisions, raise_commands};
use crate::keys::random;
use crate::v2::head::FolderHead;
use crate::v2::names::{STEP, is_of_timeline, parse_folder};
use crate::wanted::{OVERLAP_SECONDS, batches};

impl<L: Leader> BackupWriter<L> {
    /// Reads how far the backup reaches. If it has objects that this cell did not announce, the
    /// cell forks first. `has_fled` says that the last writer has ended with
    /// [`WriteError::Forked`].
    ///
    /// # Errors
    /// [`WriteError`]. Begin again later.
    pub async fn begin(keeper: Arc<Keeper<L::View>>, leader: L, has_fled: bool) -> Result<Self, WriteError> {
        let (folder, head) = loop {
            let timeline = leader.timeline();
            let name = if timeline.id == 0 { leader.first_folders().0 } else { timeline.folder.clone() };
            let folder = keeper.place.folder(&name);
            let first_recent = first_recent(timeline.announced(), keeper.sizes.recent_objects);
            let head = FolderHead::read_from(&folder, first_recent).await?;

            let newest = head.as_ref().map_or_else(|inventory| inventory, |head| &head.inventory).links.last();
            let is_announced = head.as_ref().map_or(timeline.id != 0, |head| head.is_announced);
            let is_foreign = newest.is_some_and(|newest| is_announced && !timeline.continues(newest.name.last));
            if !is_foreign || PlantedBug::IgnoreForks.is_planted() {
                if newest.is_none() && timeline.has_objects {
                    tracing::warn!(
                        folder = folder.name,
                        "the store has nothing of the backup: all tenants are copied again"
                    );
                    keeper.done.lock().losses += 1;
                }
                if newest.is_none() && !has_fled {
                    catch_up(&keeper, &leader).await?;
                }
                break (folder, head);
            }

            tracing::warn!(
                folder = folder.name,
                "the backup has changes that this cell does not: the cell begins another timeline, in another folder"
            );
            leader.fork().await.map_err(WriteError::Cell)?;
        };

        // Two copies of a cell reach the same terms, so a writer begins at a random number.
        let first = (leader.term() << 32) + STEP * (1 + u64::from(u32::from_le_bytes(random()) >> 2));
        let newest = head.as_ref().map_or_else(|inventory| inventory, |head| &head.inventory).links.last();
        let first = first.max(newest.map_or(0, |newest| newest.name.last + 2 * STEP));

        let mut known = Known { catalog_wishes: 1, ..Known::default() };
        if let Ok(head) = &head {
            known.head = Some(head.last);
            known.applied_index = head.applied_index;
            known.name_lists = NameLists::continuing(&head.names, folder.keys.first());
            for listed in head.tenants.values() {
                let tracked = Tracked { listed: listed.clone(), copy: PresentCopy::Unlisted, copying: None };
                known.tenants.insert(listed.id, tracked);
            }
        }

        let before = if leader.timeline().has_objects { first - 1 } else { 0 };
        known.has_forgotten = head.as_ref().map_or(before != 0, |head| head.catalog.has_forgotten);
        let is_proven = head.is_ok_and(|head| head.is_announced);

        let known = Arc::new(Mutex::new(known));
        let sound = Mutex::new((HashSet::new(), Instant::now()));
        let session = Session { keeper, leader, folder, known, first, before, checked_at: Default::default(), sound };
        Ok(BackupWriter::new(session, is_proven))
    }
}

/// Returns the first of the last `count` numbers that the writers have announced, or 0 if they have
/// announced fewer.
///
/// One writer has announced 10 to 20, and the next one 50 and 52. The last four begin with 18.
fn first_recent(announced: &[(u64, u64)], count: u64) -> u64 {
    let mut left = count;
    for (first, last) in announced.iter().rev() {
        let own = last.saturating_sub(*first) / STEP + 1;
        if own >= left {
            return last - STEP * left.saturating_sub(1);
        }
        left -= own;
    }
    0
}

/// Returns whether the backup may have revocations that the cell has lost. That is known once a
/// writer has begun.
pub fn may_have_gone_back(timeline: &CellTimeline) -> bool {
    !timeline.has_objects && left_folders(timeline).next().is_some()
}

/// Returns the folders of the timelines that the cell has left, the newest first.
fn left_folders(timeline: &CellTimeline) -> impl Iterator<Item = &String> {
    timeline.former_folders.iter().take_while(|name| is_of_timeline(name))
}

/// Does what a cell owes its clients if its backup is ahead of it. They may have seen revisions
/// that it gives out again, and it may have forgotten whom it had shut out.
async fn catch_up<L: Leader>(keeper: &Keeper<L::View>, leader: &L) -> Result<(), WriteError> {
    let timeline = leader.timeline();
    let mut former = None;
    for name in left_folders(&timeline) {
        match FolderHead::read(&keeper.place.folder(name), &["changes"]).await {
            // The cell was forced again before it had written there.
            Ok(Err(inventory)) if inventory.links.is_empty() => continue,
            // The cell has read that folder before, and its key is retired now.
            Err(ArchiveError::OtherKey) if timeline.has_objects => {}
            read => former = read?.ok(),
        }
        break;
    }

    let is_first_reading = may_have_gone_back(&timeline);
    let successors = match &former {
        Some(former) if is_first_reading => successors(keeper, former).await?,
        Some(_) | None => Vec::new(),
    };

    let is_whole = former.is_some() && !former.iter().chain(&successors).any(FolderHead::may_lack_settings);
    if is_first_reading && timeline.is_backed_up() && !is_whole {
        if leader.was_forced() {
            return Err(WriteError::Incomplete);
        }
        tracing::warn!("the store lacks objects of the cell's former backup: repeat the latest revocations");
        keeper.done.lock().losses += 1;
    }

    let mut ahead = Vec::from_iter(former.into_iter().chain(successors));
    ahead.retain(|head| head.is_announced && !timeline.continues(head.last.last));
    let Some(FolderHead { folder, catalog, .. }) = ahead.last() else { return Ok(()) };

    tracing::warn!(
        folder = folder.name,
        "the cell has gone back in time: it takes the later revocations from its backup, and raises all revisions"
    );
    let propose = async |command| leader.propose(Some(command)).await.map_err(WriteError::Cell);
    for head in &ahead {
        head.require_answer_on_names()?;
        if let Err(error) = head.require_names() {
            tracing::warn!(
                %error,
                "the cell cannot read which names it has deleted since: revoke the earlier certificates of a name \
                 that comes into use again"
            );
            keeper.done.lock().losses += 1;
        }

        for records in batches(later_records(head, leader)?) {
            propose(LifeCommand::Adopt { records, are_later: true }).await?;
        }

        let marks: Vec<_> =
            lost_writes(head, leader)?.into_iter().map(|(name, lost)| leader.mark_behind(name, lost)).collect();
        try_join_all(marks).await.map_err(WriteError::Cell)?;
    }

    // A restore or an earlier forced start may have raised the revisions that the cell has lost.
    let mut tenants = BTreeMap::new();
    for listed in ahead.iter().flat_map(|head| head.tenants.values()) {
        let Some((_, present)) = leader.tenant(&listed.name) else { continue };
        let revisions = tenants.entry(listed.name.clone()).or_insert(TenantRevisions { present, backed_up: 0 });
        revisions.backed_up = revisions.backed_up.max(listed.revision);
    }

    for raise in raise_commands(leader.rules(), leader.now_ms(), tenants) {
        propose(raise).await?;
    }

    // The cell passes through the folders that it did not know, because former ones are in the
    // order in which it left them. If it stops in between, the next writer begins from there.
    if !timeline.former_folders.contains(&folder.name) {
        let is_new = |name: &&String| is_of_timeline(name) && !timeline.former_folders.contains(name);
        for name in catalog.former_folders.iter().rev().filter(is_new).chain([&folder.name, &timeline.folder]) {
            let id = timeline.id;
            let folder = name.clone();
            let former_folders = Vec::new();
            propose(LifeCommand::Fork { from: id, timeline: id, folder, former_folders, forks_tenants: false }).await?;
        }
    }

    // That folder counts as this cell's past from now on, so this is done once.
    let last = ahead[0].last.last;
    propose(LifeCommand::Announce { first: last, last }).await
}

/// Returns the folders in which the cell went on after `former` had ended, the oldest first. There
/// are some if the cell was forced or rebuilt before, and this member's data is older than that.
async fn successors<V>(keeper: &Keeper<V>, former: &FolderHead) -> Result<Vec<FolderHead>, ArchiveError> {
    let mut names = keeper.place.folders().await?;
    names.retain(|name| began_seconds(name) >= Some(former.last.until - OVERLAP_SECONDS));
    names.sort_by_key(|name| began_seconds(name));

    let mut heads = Vec::new();
    for name in &names {
        match FolderHead::read(&keeper.place.folder(name), &["changes"]).await {
            Ok(Ok(head)) if head.catalog.former_folders.contains(&former.folder.name) => heads.push(head),
            Err(error @ ArchiveError::Store(_)) => return Err(error),
            // It is another cell's.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(heads)
}

/// Returns when a folder began. `None`: it is no folder of format 2 or 3.
fn began_seconds(folder: &str) -> Option<i64> {
    let (_, seconds, tail) = parse_folder(folder)?;
    if tail.is_some() { Some(seconds) } else { None }
}

/// Returns the cell's tenants of which a folder has later writes, or the deletion.
fn lost_writes<'a, L: Leader>(head: &'a FolderHead, leader: &L) -> Result<BTreeMap<&'a str, LostWrites>, ArchiveError> {
    let timeline = leader.timeline();
    let last_known = head.chain.links().map(|link| link.last).rfind(|last| timeline.continues(*last)).unwrap_or(0);

    // Ids ascend in time, so a tenant's last stay decides.
    let mut all = BTreeMap::new();
    for listed in head.tenants.values() {
        let name = listed.name.as_str();
        let profile = head.profile(listed)?;
        let Some((present, _)) = leader.tenant(name) else { continue };
        let own = present.lineage(name);
        let saved = profile.lineage(name);
        if own.uid != saved.uid {
            continue;
        }

        // A cell that was not forced may have given the lost revisions out again before its fork.
        let is_fork_exact = leader.was_forced() && own.parent == saved.timeline;
        let has_unknown_changes = listed.last > last_known && !timeline.continues(listed.last);
        let is_blank = listed.revision <= 1 || (name == "default" && listed.keys == Some(0));
        let is_ahead = !is_blank && (listed.revision > own.fork_revision || (has_unknown_changes && !is_fork_exact));

        all.remove(name);
        if !profile.has_left() && (is_ahead || listed.is_gone()) {
            let seconds = if listed.is_gone() { listed.gone_seconds } else { head.last.until };
            all.insert(name, LostWrites { seconds, is_deleted: listed.is_gone() });
        }
    }
    Ok(all)
}

/// Returns the state at the end of a folder, with nobody let into a tenant that was deleted there.
fn later_records<L: Leader>(head: &FolderHead, leader: &L) -> Result<Vec<CellRecord>, ArchiveError> {
    // Ids ascend in time, and a restore in place gives a tenant another.
    let mut newest = BTreeMap::new();
    for listed in head.tenants.values() {
        let profile = head.profile(listed)?;
        newest.insert((&listed.name, profile.lineage(&listed.name).uid), (profile, listed.gone_seconds));
    }

    let mut records = Vec::new();
    for ((name, uid), (profile, gone_seconds)) in newest {
        match leader.tenant(name).map(|(own, _)| own).filter(|own| own.lineage(name).uid != uid) {
            // The certificates of a later tenant of this name would open the cell's.
            Some(own) if own.created_at_ms < profile.created_at_ms => {
                // New ones would be asked for by its name, so it stays shut until somebody looks.
                let mut own = Profile::clone(&own);
                own.phase = TenantPhase::Suspended;
                records.push(shut_record(name, own, head.last.until));
            }
            None if gone_seconds != 0 && !profile.has_left() => records.push(shut_record(name, profile, gone_seconds)),
            Some(_) | None => {}
        }
    }

    records.extend(head.records()?);
    Ok(records)
}

/// Returns the record of a tenant that refuses all certificates up to this second.
fn shut_record(name: &str, mut profile: Profile, seconds: i64) -> CellRecord {
    profile.revoke_before(next_second_ms(seconds.saturating_mul(1_000)));
    CellRecord::Tenant(name.to_string(), profile.into())
}

#[cfg(test)]
mod tests {
    #[test]
    fn first_recent() {
        let firsts = [1, 2, 4, 8, 9].map(|count| super::first_recent(&[(10, 20), (50, 52)], count));
        assert_eq!(firsts, [52, 50, 18, 10, 0]);
    }
}
