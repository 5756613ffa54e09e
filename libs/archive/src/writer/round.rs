//! One round of the writer: the seconds since the last object become the next one.
//!
//! 1. The samples tell which tenants have changed, and their state in each second.
//! 2. Each of them gets a section: those states, and its changes as the newest capture has them. A
//!    tenant whose changes are not all there any more begins anew, with a copy.
//! 3. The log announces the object, and the store gets it. A large round has partial objects first,
//!    which count only with the last.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tenure_storage::apply::SKIPPED_REVISIONS;
use tenure_storage::{Capture, CellRecord, LeaseChange, LifeCommand, Revision, TenantId};
use tokio::time::Instant;

use super::copies::{Copies, PastState, next_segment};
use super::keeper::{Tracked, Uncopied};
use super::samples::{STEP_SECONDS_MAX, Samples, Second, TenantSample, TenantSamples, unless_undecodable};
use super::session::{Leader, Session, Upkeep, WriteError};
use crate::bug::PlantedBug;
use crate::keys::random;
use crate::v2::folder::{Salt, TOGETHER, frame};
use crate::v2::messages::{Catalog, Contents, Listed, SecondMark, Seconds, SectionRow, Segment};
use crate::v2::names::{ChainLink, STEP, damage_place};

/// Writes the backup for one term.
pub struct BackupWriter<L: Leader> {
    session: Arc<Session<L>>,
    copies: Copies<L>,
    /// The number of the next object.
    number: u64,
    /// The backup's last object is known to be this cell's past.
    is_proven: bool,
    since_catalog: usize,
    /// The tenants whose changes since the last object cannot be decoded.
    undecodable: BTreeSet<TenantId>,
}

/// A tenant's state from one second of the round on.
struct Step {
    seconds: i64,
    index: u64,
    sample: Arc<TenantSample>,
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
    /// The samples have every change since the backup's last object.
    is_continuous: bool,
    is_cell_changed: bool,
    /// The clock has jumped after its last second.
    is_cut: bool,
    steps: BTreeMap<TenantId, Vec<Step>>,
    /// All tenants at its end.
    tenants: TenantSamples,
    /// The changes of leases after the backup's last object, up to the capture.
    leases: HashMap<TenantId, Vec<LeaseChange>>,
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
    changed: BTreeMap<u32, Listed>,
    wants_catalog: bool,
}

impl<V> Round<V> {
    /// Returns `None` if no second is new.
    fn of(
        mut samples: Samples,
        capture: Capture<V>,
        head: Option<ChainLink>,
        index: u64,
        is_proven: bool,
    ) -> Option<Self> {
        let is_continuous = is_proven && samples.base_index <= index;
        let (written, known_index) = (head.map_or(0, |head| head.until), if is_proven { index } else { 0 });
        match is_proven {
            true => samples.drop_before((index, written)),
            // The indexes may be those of another log.
            false => {
                while samples.seconds.len() > 1 && samples.seconds[0].seconds <= written {
                    samples.drop_oldest()
                }
            }
        }
        let all: Vec<Arc<Second>> = samples.seconds.into();
        let first = all.first()?.seconds;
        let is_step = |pair: &[Arc<Second>]| (1..=STEP_SECONDS_MAX).contains(&(pair[1].seconds - pair[0].seconds));
        let count = 1 + all.windows(2).take_while(|pair| is_step(pair)).count();
        let (era, from_seconds) = match head {
            Some(head) if (first - 1 - head.until).abs() < STEP_SECONDS_MAX => (head.era, head.until + 1),
            // Eras are told apart by their first second.
            Some(head) if head.era == first => (first + 1, first + 1),
            Some(_) | None => (first, first),
        };
        let last = &all[count - 1];
        if last.seconds < from_seconds && count == all.len() {
            return None;
        }
        let (mut tenants, mut steps, mut before) = (samples.base, BTreeMap::<_, Vec<_>>::new(), from_seconds - 1);
        for (at, second) in all[..count].iter().enumerate() {
            second.apply_to(&mut tenants);
            let seconds = second.seconds.max(from_seconds);
            let unknown = (before + 1 < seconds).then_some(Seconds { from: before + 1, until: seconds - 1 });
            before = seconds;
            let mut add = |id: TenantId, sample: &Arc<TenantSample>, is_set: bool| {
                let steps: &mut Vec<Step> = steps.entry(id).or_default();
                if steps.last().is_none_or(|last| !last.sample.has_ended()) {
                    steps.push(Step { seconds, index: second.index, sample: Arc::clone(sample), is_set, unknown });
                }
            };
            if at == 0 && !is_continuous {
                tenants.iter().for_each(|(id, sample)| add(*id, sample, true));
            } else if second.index > known_index {
                second
                    .tenants
                    .iter()
                    .for_each(|(id, sample, is_set)| sample.iter().for_each(|sample| add(*id, sample, *is_set)));
            }
        }
        let mut leases: HashMap<TenantId, Vec<LeaseChange>> = HashMap::new();
        for change in all.iter().flat_map(|second| &second.leases).filter(|change| change.index > known_index) {
            leases.entry(change.tenant).or_default().push(*change);
        }
        let is_cell_changed = !is_continuous || all[..count].iter().any(|second| second.is_cell_changed);
        let (until_seconds, index) = (last.seconds.max(from_seconds), last.index);
        Some(Round {
            capture,
            era,
            from_seconds,
            until_seconds,
            index,
            taken_at: last.taken_at,
            is_continuous,
            is_cell_changed,
            is_cut: count < all.len(),
            steps,
            tenants,
            leases,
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
    fn begin_anew(&self, id: TenantId, reclaimed_revision: i64) -> (PastState<V>, RecordedSeconds) {
        let steps = &self.steps[&id];
        let base = steps.iter().position(|step| step.sample.revision >= reclaimed_revision).unwrap_or(steps.len() - 1);
        let Step { seconds, index, sample, .. } = &steps[base];
        let later = &steps[base + 1..];
        (self.state(id, *seconds, *index, sample), RecordedSeconds::new(self.marks(id, later, *index), later))
    }

    /// Returns the marks of these steps, the first of which follows this index.
    fn marks(&self, id: TenantId, steps: &[Step], after_index: u64) -> Vec<SecondMark> {
        let changes = self.leases.get(&id).into_iter().flatten();
        let mut changes = changes.filter(|change| change.index > after_index).peekable();
        let mark = |step: &Step| {
            let mut mark = step.sample.mark(step.seconds, step.is_set);
            while let Some(change) = changes.next_if(|change| change.index <= step.index) {
                mark.leases.extend([change.id.0, if change.is_grant { change.ttl_seconds } else { 0 }]);
            }
            mark
        };
        steps.iter().map(mark).collect()
    }
}

/// Returns whether the cell has skipped commands whose changes the backup has. The tenant's
/// revision was raised from a lower one than the backup's then, so it is ahead by less than the
/// raise.
fn has_gone_back(known: &Listed, sample: &TenantSample) -> bool {
    let raise = i64::from(SKIPPED_REVISIONS);
    (raise / 2..raise).contains(&(sample.revision - known.revision))
}

impl<L: Leader> Drop for BackupWriter<L> {
    fn drop(&mut self) {
        self.session.keeper.known.lock().take_if(|known| Arc::ptr_eq(known, &self.session.known));
    }
}

impl<L: Leader> BackupWriter<L> {
    pub(super) fn new(session: Session<L>, is_proven: bool) -> Self {
        *session.keeper.known.lock() = Some(Arc::clone(&session.known));
        let (number, session) = (session.first, Arc::new(session));
        BackupWriter {
            copies: Copies::new(Arc::clone(&session)),
            session,
            number,
            is_proven,
            since_catalog: 0,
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

    fn next_round(&self) -> Option<Round<L::View>> {
        let keeper = &self.session.keeper;
        let known = self.session.known.lock();
        let (head, index) = (known.head, known.applied_index);
        drop(known);
        let locked = keeper.samples.lock();
        let (samples, capture) = (locked.clone(), keeper.capture.lock().clone());
        drop(locked);
        Round::of(samples, capture?, head, index, self.is_proven)
    }

    /// Returns true if the clock has jumped after this round.
    async fn write_round(&mut self, round: Round<L::View>) -> Result<bool, WriteError> {
        let session = Arc::clone(&self.session);
        let (keeper, sizes) = (&session.keeper, session.keeper.sizes);
        let (head, due, wants_catalog) = {
            let mut known = session.known.lock();
            // Nothing can be copied any more of a tenant whose rows are gone.
            for tenant in
                known.tenants.values_mut().filter(|tenant| tenant.listed.is_gone() && tenant.copying.is_none())
            {
                if tenant.copy.is_err() && !round.tenants.contains_key(&TenantId(tenant.listed.id)) {
                    tenant.copy = Ok(Default::default());
                }
            }
            (known.head, self.copies.due(&known, round.until_seconds), known.wants_catalog)
        };
        let is_quiet =
            head.is_some_and(|head| head.era == round.era && round.until_seconds < head.until + sizes.quiet_seconds);
        if is_quiet
            && round.steps.is_empty()
            && due.is_empty()
            && !(round.is_cell_changed || wants_catalog || round.is_cut)
        {
            return Ok(false);
        }
        let needs_salt = |id: &TenantId| {
            let is_skipped = |tenant: &Tracked| tenant.listed.is_gone();
            let is_left_out = round.steps[id].first().is_some_and(|step| step.sample.is_left_out());
            !session.known.lock().tenants.get(&id.0).map_or(is_left_out, is_skipped)
        };
        let changed: Vec<TenantId> = round.steps.keys().copied().filter(needs_salt).collect();
        let salts = self.load_salts(changed.iter().chain(&due).map(|id| id.0).collect()).await?;

        let mut draft = Draft { previous: head.map_or(session.before, |head| head.last), ..Draft::default() };
        let mut begun = Vec::new();
        for id in changed {
            begun.extend(self.add(&round, (id, salts[&id.0]), &mut draft).await?);
        }
        let catalog = self.catalog(&round, &mut draft, wants_catalog).await?;
        let has_catalog = catalog.is_some();
        let link = self.put(&round, &mut draft, false, catalog).await?;

        let mut known = session.known.lock();
        (known.head, known.applied_index, self.is_proven) = (Some(link), round.index, true);
        if link.is_pack {
            known.packed_until = link.until;
        }
        known.wants_catalog &= !wants_catalog;
        known.is_cut_off &= !has_catalog;
        self.since_catalog = if has_catalog { 0 } else { self.since_catalog + 1 };
        for (id, listed) in draft.changed {
            let waits = Uncopied::new(head.map_or(0, |head| head.until), listed.begun, false);
            let tracked = known.tenants.entry(id).or_insert(Tracked {
                listed: Listed::default(),
                copy: Err(waits),
                copying: None,
            });
            if listed.begun != tracked.listed.begun {
                let before = tracked.copy.err().unwrap_or(waits);
                tracked.copy = Err(Uncopied { number: before.number.max(listed.begun), ..before });
            }
            tracked.listed = listed;
        }
        for (state, number) in begun {
            let salt = salts[&state.id.0];
            self.copies.begin(&mut known, state, (number, round.era), salt);
        }
        for id in due {
            let (Some(tracked), Some(sample)) = (known.tenants.get(&id.0), round.tenants.get(&id)) else { continue };
            let Listed { gone_number, gone_era, gone_seconds, .. } = tracked.listed;
            let (at, seconds) = if gone_number == 0 {
                ((link.last, round.era), link.until)
            } else {
                ((gone_number, gone_era), gone_seconds)
            };
            if tracked.copying.is_none() {
                self.copies.begin(&mut known, round.state(id, seconds, round.index, sample), at, salts[&id.0]);
            }
        }
        drop(known);
        self.undecodable.clear();
        keeper.samples.lock().drop_through(round.taken_at);
        Ok(round.is_cut)
    }

    /// Reads or makes the salts of these tenants.
    async fn load_salts(&self, tenants: BTreeSet<u32>) -> Result<HashMap<u32, Salt>, WriteError> {
        let (session, number) = (&*self.session, self.number - 1);
        let load = |id: u32| async move {
            if let Some(salt) = session.known.lock().salts.get(&id).copied() {
                return Ok((id, salt));
            }
            let found = session.folder.salt(id).await?;
            let salt = found.unwrap_or_else(random);
            if found.is_none() {
                // Copies that were sealed with a salt that is lost cannot be read.
                for lost in session
                    .folder
                    .list(&[&format!("copies/{id:08x}")])
                    .await?
                    .parts
                    .iter()
                    .filter(|part| part.name.is_last)
                {
                    session.folder.put(&damage_place(&lost.name.place(), 0), Bytes::new()).await?;
                }
                session.folder.put_salt(id, &salt).await?;
            }
            let mut known = session.known.lock();
            known.salts.insert(id, salt);
            if let Some(tracked) = known.tenants.get_mut(&id).filter(|tracked| found.is_none() && tracked.copy.is_ok())
            {
                tracked.copy = Err(Uncopied::new(0, number, true));
            }
            Ok((id, salt))
        };
        stream::iter(tenants).map(load).buffer_unordered(TOGETHER).try_collect().await
    }

    /// Adds a tenant's section. Returns the copy with which the tenant begins anew, if it does.
    async fn add(
        &mut self,
        round: &Round<L::View>,
        (id, salt): (TenantId, Salt),
        draft: &mut Draft,
    ) -> Result<Option<(PastState<L::View>, u64)>, WriteError> {
        let (first, last) = round.ends(id);
        let known = self.session.known.lock().tenants.get(&id.0).map(|tracked| tracked.listed.clone());
        if known.as_ref().is_some_and(|known| self.is_unchanged(round, known)) {
            return Ok(None);
        }
        let capture = round.capture.clone();
        let now = self.session.read(id, move || unless_undecodable(capture.tenant(id))).await?;
        let Some(now) = now.flatten() else { return Ok(None) };
        let readable_after = if self.undecodable.contains(&id) { i64::MAX } else { now.reclaimed_revision };
        let profile = last.sample.profile.encode();
        draft.wants_catalog |= known.as_ref().is_none_or(|known| known.profile != profile) || last.sample.has_ended();
        let has_all_changes = |known: &Listed| {
            (readable_after..=first.sample.revision).contains(&known.revision) && !has_gone_back(known, &last.sample)
        };
        let continues = self.is_proven && known.as_ref().is_some_and(has_all_changes);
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
        self.add_sections(round, &salt, recorded, &mut listed, draft).await?;
        if last.sample.has_ended() {
            listed.gone_seconds = last.seconds;
            listed.gone_era = round.era;
            listed.gone_number = listed.last;
        }
        draft.changed.insert(id.0, listed);
        Ok(begun)
    }

    /// Returns whether the backup has a tenant as it is at the end of the round.
    fn is_unchanged(&self, round: &Round<L::View>, known: &Listed) -> bool {
        let steps = &round.steps[&TenantId(known.id)];
        let sample = &steps[steps.len() - 1].sample;
        let rests = !round.is_continuous
            && self.is_proven
            && steps.len() == 1
            && sample.leases == 0
            && known.digest == sample.digest();
        known.revision == sample.revision
            && (rests || PlantedBug::SettingsNeedRevision.is_planted())
            && !sample.has_ended()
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
                unknown: std::mem::take(&mut unknown),
                changed_bytes,
                bytes: section.len() as u64,
                checksum: crc32fast::hash(&section),
            };
            listed.add(&row);
            draft.rows.push(row);
            draft.sections.push(section);
            if rest.is_some() || draft.rows.iter().map(|row| row.changed_bytes).sum::<u64>() >= 2 * bytes_max as u64 {
                self.put(round, draft, true, None).await?;
            }
            segment = Segment::default();
            pieces = rest;
            if pieces.is_none() {
                return Ok(());
            }
        }
    }

    /// Ends the tenants that have vanished. Returns the catalog if the object needs one.
    async fn catalog(
        &self,
        round: &Round<L::View>,
        draft: &mut Draft,
        is_wanted: bool,
    ) -> Result<Option<Catalog>, WriteError> {
        let session = &*self.session;
        let is_due = self.since_catalog >= session.keeper.sizes.pack_objects / 2;
        if !(is_wanted || is_due || draft.wants_catalog || round.is_cell_changed) {
            return Ok(None);
        }
        let capture = round.capture.clone();
        let read = move || {
            let records = capture.records()?.iter().map(CellRecord::encode).collect();
            Ok((records, capture.former_names()?, capture.tenant_ids()?))
        };
        let (records, former, mut present): (_, _, Vec<TenantId>) =
            session.leader.read(TenantId(0), read).await.map_err(WriteError::Cell)?;
        present.sort_unstable();
        let known = session.known.lock();
        let mut tenants: BTreeMap<u32, Listed> =
            known.tenants.iter().map(|(id, tracked)| (*id, tracked.listed.clone())).collect();
        // They were deleted while the cell kept no backup, so their last changes are not known.
        for vanished in
            tenants.values().filter(|listed| !listed.is_gone() && present.binary_search(&TenantId(listed.id)).is_err())
        {
            let head = known.head.unwrap_or_default();
            draft.changed.insert(
                vanished.id,
                Listed { gone_seconds: head.until, gone_era: head.era, gone_number: head.last, ..vanished.clone() },
            );
        }
        tenants.extend(draft.changed.clone());
        let timeline = session.leader.timeline();
        let former_folders =
            if timeline.id == 0 { session.leader.first_folders().1 } else { timeline.former_folders.clone() };
        Ok(Some(Catalog {
            tenants: tenants.into_values().collect(),
            records,
            former_folders,
            has_forgotten: known.has_forgotten,
            cell: session.keeper.description.lock().clone(),
            adopted_names: former.adopted,
            forwarded_names: former.forwarded,
        }))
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
        let announce = is_announced.then_some(LifeCommand::Announce { first: session.first, last });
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
        let contents = Contents { applied_index: round.index, is_announced, rows: std::mem::take(&mut draft.rows) };
        let link = session.folder.put_link(link, &contents, std::mem::take(&mut draft.sections), catalog).await?;
        session.keeper.count(link.bytes);
        draft.previous = link.last;
        Ok(link)
    }
}
