//! A new leader finds out how far the backup reaches, and whether it is this cell's past.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_storage::{CellRecord, CellTimeline, LifeCommand, next_second_ms};
use tokio::time::Instant;

use super::keeper::{Keeper, Known, Tracked, Uncopied};
use super::round::BackupWriter;
use super::session::{Leader, Session, WriteError};
use crate::bug::PlantedBug;
use crate::error::ArchiveError;
use crate::keys::random;
use crate::v2::head::FolderHead;
use crate::v2::names::{STEP, parse_folder};
use crate::wanted::{RAISED_REVISIONS, batches};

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
            let folder =
                keeper.place.folder(&if timeline.id == 0 { leader.first_folders().0 } else { timeline.folder.clone() });
            let head = FolderHead::read(&folder, &[""]).await?;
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
        let mut known = Known { wants_catalog: true, ..Known::default() };
        let newest = head.as_ref().map_or_else(|inventory| inventory, |head| &head.inventory).links.last();
        let first = first.max(newest.map_or(0, |newest| newest.name.last + 2 * STEP));
        if let Ok(head) = &head {
            (known.head, known.applied_index) = (Some(head.last), head.applied_index);
            for listed in head.tenants.values() {
                let copy = head.chain.present_copy(&head.inventory, &folder.keys, listed);
                let copy = copy.map(|copy| (copy.name, copy.bytes())).ok_or(Uncopied::new(0, first - 1, false));
                known.tenants.insert(listed.id, Tracked { listed: listed.clone(), copy, copying: None });
            }
        }
        let before = if leader.timeline().has_objects { first - 1 } else { 0 };
        known.has_forgotten = head.as_ref().map_or(before != 0, |head| head.catalog.has_forgotten);
        let is_proven = head.is_ok_and(|head| head.is_announced);
        let (known, sound) = (Arc::new(Mutex::new(known)), Mutex::new((HashSet::new(), Instant::now())));
        Ok(BackupWriter::new(
            Session { keeper, leader, folder, known, first, before, checked_at: Default::default(), sound },
            is_proven,
        ))
    }
}

/// Returns whether the backup may have revocations that the cell has lost. That is known once a
/// writer has begun.
pub fn may_have_gone_back(timeline: &CellTimeline) -> bool {
    !timeline.has_objects && left_folders(timeline).next().is_some()
}

/// Returns the folders of the timelines that the cell has left, the newest first.
fn left_folders(timeline: &CellTimeline) -> impl Iterator<Item = &String> {
    timeline.former_folders.iter().take_while(|name| parse_folder(name).is_some_and(|(_, _, tail)| tail.is_some()))
}

/// Does what a cell owes its clients if the folder that it has left is ahead of it. They may have
/// seen revisions that it gives out again, and it may have forgotten whom it had shut out.
async fn catch_up<L: Leader>(keeper: &Keeper<L::View>, leader: &L) -> Result<(), WriteError> {
    let timeline = leader.timeline();
    let mut folders = left_folders(&timeline);
    let head = loop {
        let Some(former) = folders.next() else { return Ok(()) };
        match FolderHead::read(&keeper.place.folder(former), &["changes"]).await {
            Ok(Ok(head)) if head.is_announced && !timeline.continues(head.last.last) => break head,
            // The cell was forced again before it had written there.
            Ok(Err(inventory)) if inventory.links.is_empty() => {}
            Ok(_) => return Ok(()),
            // The cell has read that folder before, and its key is retired now.
            Err(ArchiveError::OtherKey) if timeline.has_objects => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    };
    tracing::warn!(
        folder = head.folder.name,
        "the cell has gone back in time: it takes the later revocations from its backup, and raises all revisions"
    );
    let present: BTreeSet<&str> = head.tenants.values().filter(|of| !of.is_gone()).map(|of| of.name.as_str()).collect();
    let mut records = Vec::new();
    for deleted in head.tenants.values().filter(|of| !present.contains(of.name.as_str())) {
        let mut profile = head.profile(deleted)?;
        if !profile.has_left() {
            profile.revoke_before(next_second_ms(deleted.gone_seconds.saturating_mul(1_000)));
            records.push(CellRecord::Tenant(deleted.name.clone(), profile.into()));
        }
    }
    records.extend(head.records()?);
    for records in batches(records) {
        leader.propose(Some(LifeCommand::Adopt { records, are_later: true })).await.map_err(WriteError::Cell)?;
    }
    leader.propose(Some(LifeCommand::Raise { by: RAISED_REVISIONS })).await.map_err(WriteError::Cell)?;
    // That folder counts as this cell's past from now on, so this is done once.
    let last = head.last.last;
    leader.propose(Some(LifeCommand::Announce { first: last, last })).await.map_err(WriteError::Cell)
}
