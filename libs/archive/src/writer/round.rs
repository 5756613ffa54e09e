//! One round of the writer: the seconds since the last object become the next one.
//!
//! 1. The samples tell which tenants have changed, and their state in each second.
//! 2. Each of them gets a section: those states, and its changes as the newest capture has them. A
//!    tenant whose changes are not all there any more begins anew, with a copy.
//! 3. If the catalog has changed, the object gets an amendment, or in format 2 the whole catalog.
//! 4. The log announces the object, and the store gets it. A large round has partial objects first,
//!    which count only with the last.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_storage::apply::SKIPPED_REVISIONS;
use tenure_storage::{Capture, LeaseChange, LifeCommand, Revision, Rules, TenantId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::copies::{Copies, PastState, next_segment};
use super::downgrade::lower_former_folders;
use super::keeper::{Known, Lowering, PresentCopy, Tracked, Uncopied};
use super::samples::{STEP_SECONDS_MAX, Samples, Second, TenantSample, TenantSamples, unless_undecodable};
use super::session::{Leader, Session, Upkeep, WriteError};
use crate::bug::PlantedBug;
use crate::keys::random;
use crate::loss::KeptBackup;
use crate::v2::folder::{Salt, TOGETHER, frame};
use crate::v2::messages::{
    Amendment, Catalog, Contents, Listed, NameRecords, SecondMark, Seconds, SectionRow, Segment,
};
use crate::v2::name_list::NameList;
use crate::v2::names::{ChainLink, CopyName, STEP, damage_place};

/// Writes the backup for one term.
pub struct BackupWriter<L: Leader> {
    session: Arc<Session<L>>,
    copies: Copies<L>,
    /// The check that lists the copies of earlier writers, while it runs.
    listing: JoinSet<()>,
    /// The attempt to take the former folders back to format 2, while it runs.
    lowering: JoinSet<()>,
    /// The number of the next object.
    number: u64,
    /// The backup's last object is known to be this cell's past.
    is_proven: bool,
    /// The number of this writer's last object with a catalog.
    catalog_number: u64,
    /// The tenants whose changes since the last object cannot be decoded.
    undecodable: BTreeSet<TenantId>,
}

/// Where the backup ends before a round.
#[derive(Clone, Copy)]
struct BackupEnd {
    /// Its last object.
    head: Option<ChainLink>,
    /// The applied index of that object.
    index: u64,
    /// That object is known to be this cell's past. Otherwise its index may be one of another log.
    is_proven: bool,
}

/// A tenant's state from one second of the round on.
struct Step {
    seconds: i64,
    index: u64,
    sample: Arc<TenantSample>,
    /// Its settings may have changed.
    is_set: bool,
    /// The seconds before it that have no sample.
    unknown: Option<Seconds>,
}

/// The seconds of a round, which belong to one era.
struct Round<V> {
    capture: Capture<V>,
    era: i64,
    from_seconds: i64,
    until_seconds: i64,
    /// The index of its last sample, and when that was taken.
    index: u64,
    taken_at: Instant,
    /// The backup's last object is known to be this cell's past.
    is_proven: bool,
    /// The samples have every change since that object.
    is_continuous: bool,
    is_cell_changed: bool,
    /// The clock has jumped after its last second.
    is_cut: bool,
    steps: BTreeMap<TenantId, Vec<Step>>,
    /// All tenants at its end.
    tenants: TenantSamples,
    /// The changes of leases after the backup's last object, up to the capture.
    leases: HashMap<TenantId, Vec<LeaseChange>>,
    /// The names whose records may have changed in that time, each with the tenant that has it.
    names: BTreeMap<String, Option<TenantId>>,
    /// The tenants whose rows the cell has dropped in that time.
    dropped: Vec<TenantId>,
}

/// What a tenant's first section of a round says about its seconds.
struct RecordedSeconds {
    marks: Vec<SecondMark>,
    unknown: Vec<Seconds>,
}

impl RecordedSeconds {
    fn new(marks: Vec<SecondMark>, steps: &[Step]) -> Self {
        RecordedSeconds { marks, unknown: steps.iter().filter_map(|step| step.unknown).collect() }
    }
}

/// What a round has made and not written yet.
#[derive(Default)]
struct Draft {
    previous: u64,
    rows: Vec<SectionRow>,
    sections: Vec<Bytes>,
    /// The length of the rows' changes.
    changed_bytes: u64,
    changed: BTreeMap<u32, Listed>,
    changes_catalog: bool,
    amendments: Vec<Amendment>,
}

/// What a round has to say of the catalog, as far as that is known when it begins.
struct CatalogWish {
    is_whole: bool,
    /// The wishes for a whole catalog that this round fulfils.
    wishes: u64,
    forgotten: Vec<u32>,
    /// The cluster version allows format 3.
    may_amend: bool,
    /// The newest whole catalog, if an amendment may follow it.
    before: Option<Arc<Catalog>>,
    name_list: Option<Arc<NameList>>,
}

impl CatalogWish {
    /// The rules must be read under the lock of `known`. Otherwise a downgrade could be told of
    /// format 2 while a round of format 3 begins.
    fn of(known: &mut Known, rules: Rules) -> Self {
        let may_amend = rules.amend_backup_catalog();
        if may_amend {
            known.has_format_2 = false;
            known.lowering = Lowering::Unasked;
        }

        let goes_back = !may_amend && !known.has_format_2;
        CatalogWish {
            is_whole: known.catalog_wishes > 0 || goes_back,
            wishes: known.catalog_wishes,
            forgotten: known.forgotten.clone(),
            may_amend,
            before: if may_amend { known.amendable.clone() } else { None },
            name_list: if may_amend { known.name_lists.chosen.clone() } else { None },
        }
    }

    /// Notes that the round's object is in the store, with this whole catalog. A wish that has come
    /// during the round stays for the next one.
    fn fulfil(self, known: &mut Known, catalog: Option<Catalog>) {
        known.catalog_wishes -= self.wishes;
        known.forgotten.drain(..self.forgotten.len());

        let Some(catalog) = catalog else { return };
        known.name_lists.note_named(self.name_list);
        known.has_format_2 = !self.may_amend;
        known.amendable = if self.may_amend { Some(Arc::new(catalog)) } else { None };
    }
}

impl BackupEnd {
    /// Returns the index up to which the backup is known to have this cell's changes.
    fn known_index(self) -> u64 {
        if self.is_proven { self.index } else { 0 }
    }

    /// Drops the samples that the backup has already.
    ///
    /// The last leader has written up to second 101 and index 11. This member has sampled the
    /// seconds 100 to 102, so only 102 is left.
    fn drop_written(self, samples: &mut Samples) {
        let written_seconds = self.head.map_or(0, |head| head.until);
        if self.is_proven {
            samples.drop_before((self.index, written_seconds));
            return;
        }

        // Only the clock can tell. The newest sample stays, because the backup may lack its state.
        while samples.seconds.len() > 1 && samples.seconds[0].seconds <= written_seconds {
            samples.drop_oldest();
        }
    }

    /// Returns the era and the first second of a round whose first sample has this second.
    ///
    /// The backup ends at second 100. A first sample of 103 continues its era, from 101 on. One of
    /// 200 begins the era 200, and one of 50 the era 50.
    fn start_of_round(self, first_seconds: i64) -> (i64, i64) {
        let Some(head) = self.head else { return (first_seconds, first_seconds) };

        let next_seconds = head.until + 1;
        if (first_seconds - next_seconds).abs() < STEP_SECONDS_MAX {
            return (head.era, next_seconds);
        }

        // Eras are told apart by their first second, so the new one must not have that of the last.
        let era = if first_seconds == head.era { first_seconds + 1 } else { first_seconds };
        (era, era)
    }
}

/// Returns the samples up to the first jump of the clock. The others belong to the next round.
///
/// Of the seconds 100, 101, 106 and 112 those are the first three. A second that comes again, or an
/// earlier one, is a jump too.
fn until_clock_jump(all: &[Arc<Second>]) -> &[Arc<Second>] {
    for (at, pair) in all.windows(2).enumerate() {
        let step_seconds = pair[1].seconds - pair[0].seconds;
        if !(1..=STEP_SECONDS_MAX).contains(&step_seconds) {
            return &all[..=at];
        }
    }
    all
}

/// Returns the steps of each tenant that has changed after `known_index`, and brings `tenants` to
/// the last of these seconds. Unless the round `is_continuous`, any tenant may have changed before
/// the first sample, so each gets a step there.
///
/// The round begins at second 100. Acme changes in the samples of 100 and 103, and there are none
/// in between. It gets two steps, and the second one says that 101 and 102 are unknown.
fn collect_steps(
    sampled: &[Arc<Second>],
    tenants: &mut TenantSamples,
    from_seconds: i64,
    known_index: u64,
    is_continuous: bool,
) -> BTreeMap<TenantId, Vec<Step>> {
    let mut steps = BTreeMap::<TenantId, Vec<Step>>::new();
    let mut next_seconds = from_seconds;
    for (at, second) in sampled.iter().enumerate() {
        second.apply_to(tenants);

        // The backup may have this second already, with an earlier state.
        let seconds = second.seconds.max(from_seconds);
        let unknown = (next_seconds < seconds).then_some(Seconds { from: next_seconds, until: seconds - 1 });
        next_seconds = seconds + 1;

        let index = second.index;
        if at == 0 && !is_continuous {
            for (id, sample) in tenants.iter() {
                let step = Step { seconds, index, sample: Arc::clone(sample), is_set: true, unknown };
                push_unless_ended(steps.entry(*id).or_default(), step);
            }
        } else if index > known_index {
            for (id, sample, is_set) in &second.tenants {
                let Some(sample) = sample else { continue };
                let step = Step { seconds, index, sample: Arc::clone(sample), is_set: *is_set, unknown };
                push_unless_ended(steps.entry(*id).or_default(), step);
            }
        }
    }
    steps
}

/// A tenant's deletion or move is its last step.
fn push_unless_ended(steps: &mut Vec<Step>, step: Step) {
    let has_ended = steps.last().is_some_and(|last| last.sample.has_ended());
    if !has_ended {
        steps.push(step);
    }
}

/// Returns each tenant's changes of leases after this index.
fn collect_leases(all: &[Arc<Second>], known_index: u64) -> HashMap<TenantId, Vec<LeaseChange>> {
    let mut leases: HashMap<TenantId, Vec<LeaseChange>> = HashMap::new();
    for change in all.iter().flat_map(|second| &second.leases) {
        if change.index > known_index {
            leases.entry(change.tenant).or_default().push(*change);
        }
    }
    leases
}

impl<V> Round<V> {
    /// Returns `None` if no second is new.
    fn of(mut samples: Samples, capture: Capture<V>, end: BackupEnd) -> Option<Self> {
        // Dropping samples raises their base, so this comes first.
        let is_continuous = end.is_proven && samples.base_index <= end.index;
        end.drop_written(&mut samples);

        let all: Vec<Arc<Second>> = samples.seconds.into();
        let sampled = until_clock_jump(&all);
        let is_cut = sampled.len() < all.len();

        let (era, from_seconds) = end.start_of_round(sampled.first()?.seconds);
        let last = sampled.last()?;
        if last.seconds < from_seconds && !is_cut {
            return None;
        }

        let mut tenants = samples.base;
        let steps = collect_steps(sampled, &mut tenants, from_seconds, end.known_index(), is_continuous);
        Some(Round {
            capture,
            era,
            from_seconds,
            until_seconds: last.seconds.max(from_seconds),
            index: last.index,
            taken_at: last.taken_at,
            is_proven: end.is_proven,
            is_continuous,
            is_cell_changed: !is_continuous || sampled.iter().any(|second| second.is_cell_changed),
            is_cut,
            steps,
            tenants,
            // The capture also has the changes after a jump of the clock.
            leases: collect_leases(&all, end.known_index()),
            names: all.iter().flat_map(|second| second.names.clone()).collect(),
            dropped: all.iter().flat_map(|second| second.dropped.clone()).collect(),
        })
    }

    /// Returns whether the round has nothing to tell but that time has passed, and the last object
    /// has told that less than `quiet_seconds` ago.
    ///
    /// The backup ends at second 100, and no tenant changes. With 5 quiet seconds, a round up to
    /// second 104 writes nothing, and one up to 105 writes an object.
    fn is_quiet_after(&self, head: Option<ChainLink>, quiet_seconds: i64) -> bool {
        let Some(head) = head else { return false };
        let is_soon_after = head.era == self.era && self.until_seconds < head.until + quiet_seconds;
        let has_news = !self.steps.is_empty() || self.is_cell_changed || self.is_cut;
        is_soon_after && !has_news
    }

    /// Returns the changed tenants that the backup follows. It does not go on after a tenant's end,
    /// and does not begin with one that it leaves out, such as a forwarding record.
    ///
    /// The backup has acme's deletion. A new leader still finds acme's rows, and writes no section.
    fn tenants_to_write(&self, known: &Known) -> Vec<TenantId> {
        let mut wanted = Vec::new();
        for (id, steps) in &self.steps {
            let is_skipped = match known.tenants.get(&id.0) {
                Some(tracked) => tracked.listed.is_gone(),
                None => steps.first().is_some_and(|step| step.sample.is_left_out()),
            };
            if !is_skipped {
                wanted.push(*id);
            }
        }
        wanted
    }

    /// Returns whether the backup has a tenant as it is at the end of the round.
    ///
    /// The backup has acme up to revision 10. A new leader finds acme there too, with the same
    /// settings and no leases, and writes no section. Acme needs one if the cell cannot prove that
    /// the backup is its own past, because that revision may have other contents there.
    fn is_unchanged(&self, known: &Listed) -> bool {
        let steps = &self.steps[&TenantId(known.id)];
        let sample = &steps[steps.len() - 1].sample;
        if known.revision != sample.revision || sample.has_ended() {
            return false;
        }

        // In a continuous round only a change makes a step.
        let is_needless_step = !self.is_continuous && self.is_proven && has_rested(known, steps);
        is_needless_step || PlantedBug::SettingsNeedRevision.is_planted()
    }

    /// Returns whether an amendment can tell all that has changed. It tells nothing of the cell's
    /// former folders, nor of a tenant that has vanished without a last section.
    ///
    /// The cell has dropped acme's rows. An amendment will do if the backup or this round has
    /// acme's last section. Otherwise only a whole catalog ends acme.
    fn can_amend(&self, wish: &CatalogWish, former_folders: &[String], known: &Known, draft: &Draft) -> bool {
        let Some(before) = &wish.before else { return false };
        if !self.is_continuous || before.former_folders != former_folders {
            return false;
        }

        self.dropped.iter().all(|id| {
            let tracked = known.tenants.get(&id.0).map(|tracked| &tracked.listed);
            draft.changed.get(&id.0).or(tracked).is_none_or(Listed::is_gone)
        })
    }

    fn state(&self, id: TenantId, seconds: i64, index: u64, sample: &Arc<TenantSample>) -> PastState<V> {
        let later = self.leases.get(&id).into_iter().flatten().filter(|change| change.index > index);
        PastState {
            capture: self.capture.clone(),
            id,
            seconds,
            sample: Arc::clone(sample),
            later_leases: later.copied().collect(),
        }
    }

    /// Returns the first and the last step of a tenant that has changed.
    fn ends(&self, id: TenantId) -> (&Step, &Step) {
        let steps = &self.steps[&id];
        (&steps[0], &steps[steps.len() - 1])
    }

    /// Returns a tenant's first state that can still be copied, and the seconds after it.
    ///
    /// Acme has the revisions 10, 20 and 30 in the seconds 101 to 103, and is reclaimed up to
    /// revision 20. The copy has second 102, and 103 follows it.
    fn begin_anew(&self, id: TenantId, reclaimed_revision: i64) -> (PastState<V>, RecordedSeconds) {
        let steps = &self.steps[&id];
        let first_whole = steps.iter().position(|step| step.sample.revision >= reclaimed_revision);
        let base = first_whole.unwrap_or(steps.len() - 1);

        let Step { seconds, index, sample, .. } = &steps[base];
        let later = &steps[base + 1..];
        let recorded = RecordedSeconds::new(self.marks(id, later, *index), later);
        (self.state(id, *seconds, *index, sample), recorded)
    }

    /// Returns the marks of these steps, the first of which follows this index.
    fn marks(&self, id: TenantId, steps: &[Step], after_index: u64) -> Vec<SecondMark> {
        let changes = self.leases.get(&id).into_iter().flatten();
        let mut changes = changes.filter(|change| change.index > after_index).peekable();

        let mut marks = Vec::with_capacity(steps.len());
        for step in steps {
            let mut mark = step.sample.mark(step.seconds, step.is_set);
            while let Some(change) = changes.next_if(|change| change.index <= step.index) {
                // A TTL of 0 stands for the end of the lease.
                let ttl_seconds = if change.is_grant { change.ttl_seconds } else { 0 };
                mark.leases.extend([change.id.0, ttl_seconds]);
            }
            marks.push(mark);
        }
        marks
    }
}

/// Returns whether a tenant's changes can follow those that the backup has. Otherwise the tenant
/// begins anew, with a copy. The cell can read the changes after the revision `readable_after`.
///
/// The backup has acme up to revision 10. While the store was away, acme was compacted and
/// reclaimed up to revision 20. Nothing can tell the changes 11 to 20 any more.
fn has_all_changes(known: &Listed, readable_after: i64, first: &TenantSample) -> bool {
    let is_next_change_readable = readable_after <= known.revision;
    let is_backup_ahead = known.revision > first.revision;
    is_next_change_readable && !is_backup_ahead
}

/// Returns whether a tenant's revision was raised after the state that the backup has. A skip is
/// one of several causes.
///
/// The backup has acme up to revision 10. The cell skips acme's commands after revision 7, and
/// raises acme by a billion. Once the backup has that revision, it lacks no raise.
fn lacks_raise(known: &Listed, sample: &TenantSample) -> bool {
    sample.revision - known.revision >= i64::from(SKIPPED_REVISIONS) / 2
}

/// Returns whether a backup that lacks a tenant's raise has applied commands that the cell skips.
///
/// The backup has the log up to entry 20. The cell meets a fatal command of acme in a replay, and
/// skips from entry 15 on. Had it skipped from entry 21 on, the backup would have none of that.
fn has_gone_back(skipped_from: Option<u64>, backed_up_index: u64) -> bool {
    skipped_from.is_some_and(|index| index <= backed_up_index)
}

/// Returns whether a tenant's only step has the settings and the users that the backup has. Leases
/// may have been replaced without a trace in the digest, so the tenant must have none.
///
/// A leader has just started, so its first round has a step of every tenant. Acme has no leases,
/// and nothing of it has changed. It needs no section.
fn has_rested(known: &Listed, steps: &[Step]) -> bool {
    let [only] = steps else { return false };
    only.sample.leases == 0 && only.sample.digest() == known.digest
}

/// Stops waiting for the copies of ended tenants whose rows are gone, because none can be made.
///
/// Acme was deleted before its first copy was written, and the cell has dropped its rows.
fn give_up_lost_copies(known: &mut Known, with_rows: &TenantSamples) {
    for tracked in known.tenants.values_mut() {
        let waits_for_copy = tracked.copy.awaited().is_some() && tracked.copying.is_none();
        let has_rows = with_rows.contains_key(&TenantId(tracked.listed.id));
        if waits_for_copy && tracked.listed.is_gone() && !has_rows {
            tracked.copy = PresentCopy::Whole(CopyName::default(), 0);
        }
    }
}

/// Notes a tenant's entry after a round. One that is new, or has begun anew, waits for a copy, and
/// can until then be restored only up to `restorable_seconds`.
///
/// Acme begins anew in the round after second 100, and again after 110, before its copy is done.
/// Only the second copy helps now, and acme can still be restored only up to second 100.
fn note_listed(known: &mut Known, listed: Listed, restorable_seconds: i64) {
    let waits = Uncopied::new(restorable_seconds, listed.begun, false);
    let untracked = Tracked { listed: Listed::default(), copy: PresentCopy::Awaited(waits), copying: None };
    let tracked = known.tenants.entry(listed.id).or_insert(untracked);

    let has_begun_anew = listed.begun != tracked.listed.begun;
    if has_begun_anew {
        let before = match tracked.copy {
            PresentCopy::Whole(..) => waits,
            PresentCopy::Awaited(before) => before,
            PresentCopy::Unlisted => Uncopied { until_seconds: 0, ..waits },
        };
        tracked.copy = PresentCopy::Awaited(Uncopied { number: before.number.max(listed.begun), ..before });
    }
    tracked.listed = listed;
}

/// Reads a tenant's salt, or makes one. After a new salt only a copy from `copy_number` on helps.
async fn load_salt<L: Leader>(session: &Session<L>, id: u32, copy_number: u64) -> Result<(u32, Salt), WriteError> {
    let cached = session.known.lock().salts.get(&id).copied();
    if let Some(salt) = cached {
        return Ok((id, salt));
    }

    if let Some(salt) = session.folder.salt(id).await? {
        session.known.lock().salts.insert(id, salt);
        return Ok((id, salt));
    }

    // The tenant is new, or its salt is lost. Copies that were sealed with that one cannot be read.
    let salt: Salt = random();
    let copies = session.folder.list(&[&format!("copies/{id:08x}")]).await?;
    for part in &copies.parts {
        if part.name.is_last {
            session.folder.put(&damage_place(&part.name.place(), 0), Bytes::new()).await?;
        }
    }
    session.folder.put_salt(id, &salt).await?;

    let mut known = session.known.lock();
    known.salts.insert(id, salt);
    if let Some(tracked) = known.tenants.get_mut(&id)
        && tracked.copy.awaited().is_none()
    {
        tracked.copy = PresentCopy::lost(copy_number);
    }
    Ok((id, salt))
}

impl<L: Leader> Drop for BackupWriter<L> {
    fn drop(&mut self) {
        self.session.keeper.known.lock().take_if(|known| Arc::ptr_eq(known, &self.session.known));
    }
}

impl<L: Leader> BackupWriter<L> {
    pub(super) fn new(session: Session<L>, is_proven: bool) -> Self {
        *session.keeper.known.lock() = Some(Arc::clone(&session.known));
        let number = session.first;
        let session = Arc::new(session);
        BackupWriter {
            copies: Copies::new(Arc::clone(&session)),
            listing: JoinSet::new(),
            lowering: JoinSet::new(),
            session,
            number,
            is_proven,
            catalog_number: 0,
            undecodable: BTreeSet::new(),
        }
    }

    pub fn upkeep(&self) -> Upkeep<L> {
        Upkeep(Arc::clone(&self.session))
    }

    /// Writes the seconds that were sampled since the last call, and begins the copies that are
    /// due.
    ///
    /// # Errors
    /// [`WriteError`]. The next call writes the same seconds.
    pub async fn write(&mut self) -> Result<(), WriteError> {
        let session = Arc::clone(&self.session);
        let timeline = session.leader.timeline();
        if session.known.lock().is_shared {
            tracing::warn!(
                folder = session.folder.name,
                "another cell writes into this backup: this one begins another timeline, in another folder"
            );
            session.leader.fork().await.map_err(WriteError::Cell)?;
            return Err(WriteError::Forked);
        }
        if timeline.id != 0 && timeline.folder != session.folder.name {
            return Err(WriteError::Forked);
        }

        let copied = self.copies.reap();
        self.list_copies();
        self.lower_folders();

        // Each era has a round of its own.
        while let Some(round) = self.next_round() {
            match self.write_round(round).await {
                Ok(true) => {}
                Ok(false) => break,
                // The round is repeated, and the tenant begins anew after the changes in it.
                Err(WriteError::Undecodable(tenant)) if self.undecodable.insert(tenant) => {}
                Err(error) => return Err(error),
            }
        }
        copied
    }

    /// Begins a check if the copies are not listed yet, unless one runs. No round waits for it.
    fn list_copies(&mut self) {
        while self.listing.try_join_next().is_some() {}
        if self.listing.is_empty() && self.session.known.lock().has_unlisted_copies() {
            let upkeep = self.upkeep();
            tenure_tasks::spawn_in(
                &mut self.listing,
                "backup-check",
                async move { upkeep.check(Duration::ZERO).await },
            );
        }
    }

    /// Begins to lower the former folders if a downgrade waits for that. No round waits for it.
    fn lower_folders(&mut self) {
        while self.lowering.try_join_next().is_some() {}
        let is_asked = matches!(self.session.known.lock().lowering, Lowering::Asked(_));
        if is_asked && self.lowering.is_empty() && !self.session.leader.rules().amend_backup_catalog() {
            tenure_tasks::spawn_in(&mut self.lowering, "backup-lower", lower_former_folders(Arc::clone(&self.session)));
        }
    }

    fn next_round(&self) -> Option<Round<L::View>> {
        let keeper = &self.session.keeper;
        let known = self.session.known.lock();
        let end = BackupEnd { head: known.head, index: known.applied_index, is_proven: self.is_proven };
        drop(known);

        // The capture is taken under the samples' lock, so that both are of one second.
        let locked = keeper.samples.lock();
        let samples = locked.clone();
        let capture = keeper.capture.lock().clone();
        drop(locked);

        Round::of(samples, capture?, end)
    }

    /// Returns true if the clock has jumped after this round.
    async fn write_round(&mut self, round: Round<L::View>) -> Result<bool, WriteError> {
        let session = Arc::clone(&self.session);
        let (head, due, wish) = {
            let mut known = session.known.lock();
            give_up_lost_copies(&mut known, &round.tenants);
            let wish = CatalogWish::of(&mut known, session.leader.rules());
            (known.head, self.copies.due(&known, round.until_seconds), wish)
        };
        let has_work = !due.is_empty() || wish.is_whole || !wish.forgotten.is_empty();
        if round.is_quiet_after(head, session.keeper.sizes.quiet_seconds) && !has_work {
            return Ok(false);
        }

        let changed = {
            let known = session.known.lock();
            let mut changed = round.tenants_to_write(&known);
            changed.retain(|id| known.tenants.get(&id.0).is_none_or(|of| !round.is_unchanged(&of.listed)));
            changed
        };
        let salts = self.load_salts(changed.iter().chain(&due).map(|id| id.0).collect()).await?;

        let mut draft = Draft { previous: head.map_or(session.before, |head| head.last), ..Draft::default() };
        let mut begun = Vec::new();
        for id in changed {
            begun.extend(self.add(&round, id, &salts[&id.0], &mut draft).await?);
        }
        let (link, catalog) = self.put_last(&round, &mut draft, &wish).await?;

        // The store has the object, so the round counts from here on.
        let mut known = session.known.lock();
        self.is_proven = true;
        known.head = Some(link);
        known.applied_index = round.index;
        if link.is_pack {
            known.packed_until = link.until;
        }

        wish.fulfil(&mut known, catalog);
        if link.has_catalog {
            known.is_cut_off = false;
            self.catalog_number = link.last;
        }

        let restorable_seconds = head.map_or(0, |head| head.until);
        for listed in draft.changed.into_values() {
            note_listed(&mut known, listed, restorable_seconds);
        }

        for (state, number) in begun {
            let salt = salts[&state.id.0];
            self.copies.begin(&mut known, state, (number, round.era), salt);
        }
        for id in due {
            self.begin_due_copy(&mut known, &round, link, id, salts[&id.0]);
        }
        drop(known);

        self.undecodable.clear();
        session.keeper.samples.lock().drop_through(round.taken_at);
        Ok(round.is_cut)
    }

    /// Begins to copy a tenant as it is at the end of the round, whose object is `link`. The copy
    /// of a tenant that has ended belongs to the object and the second of that end.
    fn begin_due_copy(&mut self, known: &mut Known, round: &Round<L::View>, link: ChainLink, id: TenantId, salt: Salt) {
        let Some(tracked) = known.tenants.get(&id.0) else { return };
        let Some(sample) = round.tenants.get(&id) else { return };
        if tracked.copying.is_some() {
            return;
        }

        let listed = &tracked.listed;
        let (number, era, seconds) = if listed.is_gone() {
            (listed.gone_number, listed.gone_era, listed.gone_seconds)
        } else {
            (link.last, round.era, link.until)
        };
        let state = round.state(id, seconds, round.index, sample);
        self.copies.begin(known, state, (number, era), salt);
    }

    /// Reads or makes the salts of these tenants.
    async fn load_salts(&self, tenants: BTreeSet<u32>) -> Result<HashMap<u32, Salt>, WriteError> {
        let session = &*self.session;
        let copy_number = self.number - 1;
        let loads = stream::iter(tenants).map(|id| load_salt(session, id, copy_number));
        loads.buffer_unordered(TOGETHER).try_collect().await
    }

    /// Adds a tenant's section. Returns the copy with which the tenant begins anew, if it does.
    async fn add(
        &mut self,
        round: &Round<L::View>,
        id: TenantId,
        salt: &Salt,
        draft: &mut Draft,
    ) -> Result<Option<(PastState<L::View>, u64)>, WriteError> {
        let (first, last) = round.ends(id);
        let known = self.session.known.lock().tenants.get(&id.0).map(|tracked| tracked.listed.clone());

        let capture = round.capture.clone();
        let now = self.session.read(id, move || unless_undecodable(capture.tenant(id))).await?;
        let Some(now) = now.flatten() else { return Ok(None) };

        let profile = last.sample.profile.encode();
        let has_new_profile = known.as_ref().is_none_or(|known| known.profile != profile);
        if has_new_profile || last.sample.has_ended() {
            draft.changes_catalog = true;
        }

        let readable_after = if self.undecodable.contains(&id) { i64::MAX } else { now.reclaimed_revision };
        let mut continues = false;
        if self.is_proven
            && let Some(known) = &known
        {
            let has_gone_back = self.notice_skip(round, known, &last.sample).await?;
            continues = !has_gone_back && has_all_changes(known, readable_after, &first.sample);
        }

        let mut listed = known.unwrap_or(Listed { id: id.0, since_seconds: first.seconds, ..Listed::default() });
        if !listed.name.is_empty() && *listed.name != *first.sample.name {
            // A cell that could not prove its past has given the id to another tenant.
            listed.salted_since = self.number - 1;
            listed.since_seconds = first.seconds;
        }
        listed.name = first.sample.name.to_string();
        listed.profile = profile;

        let (recorded, begun) = if continues {
            (self.continue_tenant(round, id).await?, None)
        } else {
            let (copy, recorded) = round.begin_anew(id, readable_after);
            listed.last = self.number - 1;
            listed.revision = copy.sample.revision;
            (recorded, Some((copy, listed.last)))
        };
        self.add_sections(round, salt, recorded, &mut listed, draft).await?;

        if last.sample.has_ended() {
            listed.gone_seconds = last.seconds;
            listed.gone_era = round.era;
            listed.gone_number = listed.last;
        }
        draft.changed.insert(id.0, listed);
        Ok(begun)
    }

    /// Returns whether the cell has skipped commands of a tenant that the backup has applied. A
    /// tenant that is still stopped is labelled then, before the backup goes on without them.
    async fn notice_skip(
        &self,
        round: &Round<L::View>,
        known: &Listed,
        sample: &TenantSample,
    ) -> Result<bool, WriteError> {
        if !lacks_raise(known, sample) {
            return Ok(false);
        }

        let id = TenantId(known.id);
        let capture = round.capture.clone();
        let skipped_from = self.session.read(id, move || capture.skipped_from(id)).await?;
        let (backed_up_index, head) = {
            let known = self.session.known.lock();
            (known.applied_index, known.head)
        };
        if !has_gone_back(skipped_from, backed_up_index) {
            return Ok(false);
        }

        if let Some(head) = head
            && sample.profile.stopped_because().is_some()
        {
            let kept = KeptBackup { seconds: head.until, applied_index: backed_up_index };
            self.session.leader.mark_skipped(&sample.name, kept).await.map_err(WriteError::Cell)?;
        }
        Ok(true)
    }

    /// Returns the seconds with which a tenant continues its last section.
    async fn continue_tenant(&self, round: &Round<L::View>, id: TenantId) -> Result<RecordedSeconds, WriteError> {
        let steps = &round.steps[&id];
        if round.is_continuous {
            return Ok(RecordedSeconds::new(round.marks(id, steps, 0), steps));
        }

        // The samples lack what led to the first step, so its mark needs no earlier one.
        let first = &steps[0];
        let state = round.state(id, first.seconds, first.index, &first.sample);
        let whole = self.session.read(id, move || state.whole_mark()).await?;
        let marks = [whole].into_iter().chain(round.marks(id, &steps[1..], first.index));
        Ok(RecordedSeconds::new(marks.collect(), steps))
    }

    /// Adds these seconds, and the tenant's changes after the revision of `listed`. Writes partial
    /// objects while they are many.
    async fn add_sections(
        &mut self,
        round: &Round<L::View>,
        salt: &Salt,
        RecordedSeconds { marks, mut unknown }: RecordedSeconds,
        listed: &mut Listed,
        draft: &mut Draft,
    ) -> Result<(), WriteError> {
        let session = Arc::clone(&self.session);
        let id = TenantId(listed.id);
        let (first, last) = round.ends(id);
        let range = (Revision { main: listed.revision, sub: u32::MAX }, last.sample.revision);
        let key = Arc::new(session.folder.key(session.folder.keys.first(), salt)?);
        let bytes_max = session.keeper.sizes.section_bytes;

        let mut segment = Segment { marks, pieces: Vec::new() };
        let mut pieces = None;
        loop {
            let capture = round.capture.clone();
            let key = Arc::clone(&key);
            let number = self.number;
            let read = session.read(id, move || {
                let mut pieces = if pieces.is_some() { pieces } else { capture.changes(id, range, -1)? };
                let changed_bytes = next_segment(&mut pieces, &mut segment, bytes_max)?;
                Ok((frame(&key, id.0, number, &segment), changed_bytes, pieces))
            });
            let (section, changed_bytes, rest) = read.await?;

            let row = SectionRow {
                tenant: id.0,
                follows: listed.last,
                first: number,
                last: number,
                from_seconds: round.from_seconds,
                revision: if rest.is_none() { last.sample.revision } else { listed.revision },
                compact_revision: first.sample.compact_revision,
                digest: last.sample.digest(),
                keys: Some(last.sample.keys),
                gone_seconds: (rest.is_none() && last.sample.has_ended()).then_some(last.seconds),
                unknown: std::mem::take(&mut unknown),
                changed_bytes,
                bytes: section.len() as u64,
                checksum: crc32fast::hash(&section),
            };
            listed.add(&row);
            draft.changed_bytes += changed_bytes;
            draft.rows.push(row);
            draft.sections.push(section);

            if rest.is_some() || draft.changed_bytes >= 2 * bytes_max as u64 {
                self.put(round, draft, true, None).await?;
            }

            segment = Segment::default();
            pieces = rest;
            if pieces.is_none() {
                return Ok(());
            }
        }
    }

    /// Writes the object that ends a round. Also returns the whole catalog, if the object has it.
    async fn put_last(
        &mut self,
        round: &Round<L::View>,
        draft: &mut Draft,
        wish: &CatalogWish,
    ) -> Result<(ChainLink, Option<Catalog>), WriteError> {
        let is_due = self.number > self.catalog_number + STEP * self.session.keeper.sizes.catalog_objects;
        let is_whole = wish.is_whole || is_due;
        let is_changed = !wish.forgotten.is_empty() || draft.changes_catalog || round.is_cell_changed;
        let timeline = self.session.leader.timeline();
        let can_amend = round.can_amend(wish, &timeline.former_folders, &self.session.known.lock(), draft);

        if is_whole || (is_changed && !can_amend) {
            let catalog = self.catalog(round, draft).await?;
            let stored = if wish.may_amend { catalog.clone().wrap(wish.name_list.as_deref()) } else { catalog.clone() };
            return Ok((self.put(round, draft, false, Some(stored)).await?, Some(catalog)));
        }

        if is_changed {
            let amendment = self.amendment(round, draft, wish).await?;
            draft.amendments.push(amendment);
        }
        Ok((self.put(round, draft, false, None).await?, None))
    }

    /// Returns what the round changes in the catalog. It reads nothing of the other tenants.
    async fn amendment(
        &self,
        round: &Round<L::View>,
        draft: &Draft,
        wish: &CatalogWish,
    ) -> Result<Amendment, WriteError> {
        let capture = round.capture.clone();
        let changed_names = round.names.clone();
        let read = move || NameRecords::read(&capture, changed_names);
        let names = self.session.leader.read(TenantId(0), read).await.map_err(WriteError::Cell)?;

        let known = self.session.known.lock();
        let is_news = |listed: &&Listed| {
            known.tenants.get(&listed.id).is_none_or(|before| before.listed.without_rows() != listed.without_rows())
        };
        let tenants = draft.changed.values().filter(is_news).cloned().collect();
        Ok(Amendment { tenants, names, forgotten: wish.forgotten.clone() })
    }

    /// Ends the tenants that have vanished, and returns the catalog after the round.
    async fn catalog(&self, round: &Round<L::View>, draft: &mut Draft) -> Result<Catalog, WriteError> {
        let session = &*self.session;
        let capture = round.capture.clone();
        let read = move || Ok((Catalog::of_cell(&capture)?, capture.tenant_ids()?));
        let (own, mut present): (_, Vec<TenantId>) =
            session.leader.read(TenantId(0), read).await.map_err(WriteError::Cell)?;
        present.sort_unstable();

        let known = session.known.lock();
        let mut tenants: BTreeMap<u32, Listed> =
            known.tenants.iter().map(|(id, tracked)| (*id, tracked.listed.clone())).collect();
        for listed in tenants.values() {
            // It was deleted while the cell kept no backup, so its last changes are not known.
            let has_vanished = !listed.is_gone() && present.binary_search(&TenantId(listed.id)).is_err();
            if has_vanished {
                let head = known.head.unwrap_or_default();
                let ended =
                    Listed { gone_seconds: head.until, gone_era: head.era, gone_number: head.last, ..listed.clone() };
                draft.changed.insert(listed.id, ended);
            }
        }
        tenants.extend(draft.changed.clone());

        let timeline = session.leader.timeline();
        let former_folders =
            if timeline.id == 0 { session.leader.first_folders().1 } else { timeline.former_folders.clone() };
        Ok(Catalog {
            tenants: tenants.into_values().collect(),
            former_folders,
            has_forgotten: known.has_forgotten,
            cell: session.keeper.description.lock().clone(),
            ..own
        })
    }

    async fn put(
        &mut self,
        round: &Round<L::View>,
        draft: &mut Draft,
        is_partial: bool,
        catalog: Option<Catalog>,
    ) -> Result<ChainLink, WriteError> {
        let session = Arc::clone(&self.session);

        // An object whose write has failed may still appear, so its number is not used again.
        let last = self.number;
        self.number += STEP;

        let is_announced = session.leader.timeline().id != 0;
        let announce = if is_announced { Some(LifeCommand::Announce { first: session.first, last }) } else { None };
        session.leader.propose(announce).await.map_err(WriteError::Cell)?;

        let until = if is_partial { round.from_seconds - 1 } else { round.until_seconds };
        let link = ChainLink {
            last,
            previous: draft.previous,
            era: round.era,
            until,
            key: session.folder.keys.first(),
            is_pack: session.known.lock().would_hide(until) && !PlantedBug::IgnoreEarlierHours.is_planted(),
            is_partial,
            has_catalog: catalog.is_some(),
            ..ChainLink::default()
        };
        let contents = Contents {
            applied_index: round.index,
            is_announced,
            rows: std::mem::take(&mut draft.rows),
            amendments: std::mem::take(&mut draft.amendments),
        };
        let link = session.folder.put_link(link, &contents, std::mem::take(&mut draft.sections), catalog).await?;

        session.keeper.count(link.bytes);
        draft.previous = link.last;
        draft.changed_bytes = 0;
        Ok(link)
    }
}

#[cfg(test)]
mod tests;
