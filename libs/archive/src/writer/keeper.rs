//! What a member knows of the backup, whether it leads or not.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::engine::Reader;
use tenure_storage::{Capture, Fault, Journal, TenantId};
use tokio::time::Instant;

use super::known_lists::NameLists;
use super::samples::{STEP_SECONDS_MAX, Samples, read_second};
use crate::bug::PlantedBug;
use crate::description::CellDescription;
use crate::location::BackupPlace;
use crate::moment::hour_name;
use crate::v2::folder::Salt;
use crate::v2::messages::{Catalog, Listed};
use crate::v2::names::{ChainLink, CopyName, CopyPart, salt_place};
use crate::wanted::Keep;

/// Time since the last write after which a store that fails counts as away. A single failure must
/// not cost the backup the changes that a tenant has just compacted.
const AWAY_AFTER: Duration = Duration::from_secs(30);

const NAMES_LOST: &str = "the store does not return the names of deleted tenants, until the next object has them again";

/// When objects end, and when tenants are copied. The simulation makes all of them small.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Sizes {
    /// Seconds after which an object is written though nothing has changed, so that the backup
    /// tells until when that was so.
    pub quiet_seconds: i64,
    /// Bytes of history after which a section or a part of a copy ends. So memory holds no more of
    /// a tenant, however large it is.
    pub(crate) section_bytes: usize,
    /// Objects after which a round ends with a catalog.
    pub(crate) catalog_objects: u64,
    /// The last objects, among which a new leader first looks for the newest catalog.
    pub(crate) recent_objects: u64,
    /// Names of deleted tenants in the catalog from which on they are moved into a list.
    pub(crate) repeated_names: usize,
    /// Objects and bytes of one pack.
    pub(crate) pack_objects: usize,
    pub(crate) pack_bytes: u64,
    /// Seconds for which objects stay beside their pack, for readers and replicas that are behind.
    pub(crate) packed_seconds: i64,
    /// Time without deletions after the store has refused one.
    pub(crate) refusal_pause: Duration,
    /// Seconds after which a tenant that has changed is copied again.
    pub(crate) copy_seconds: i64,
    /// Cost of the changes since a copy that never makes another one worth its while, in bytes.
    pub(crate) changes_bytes: u64,
}

impl Default for Sizes {
    fn default() -> Self {
        Sizes {
            quiet_seconds: 10,
            section_bytes: 4 << 20,
            catalog_objects: 64,
            recent_objects: 512,
            repeated_names: 1_000,
            pack_objects: 128,
            pack_bytes: 32 << 20,
            packed_seconds: 60 * 60,
            refusal_pause: Duration::from_secs(15 * 60),
            copy_seconds: 24 * 60 * 60,
            changes_bytes: 32 << 20,
        }
    }
}

impl Sizes {
    /// Returns the least that a copy has before compression. Its names tell only the stored bytes,
    /// but each part before the last has a whole section.
    pub(super) fn unpacked_bytes(&self, parts: usize, stored_bytes: u64) -> u64 {
        stored_bytes.max(parts.saturating_sub(1) as u64 * self.section_bytes as u64)
    }
}

/// The state of the backup, as its writer knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeeperStatus {
    /// Every tenant can be restored with all writes before this second; 0 = that is not so.
    pub until_seconds: i64,
    /// How long the oldest write has waited that cannot be restored.
    pub behind: Duration,
    /// Tenants whose present cannot be restored, because they wait for a copy.
    pub uncopied_tenants: u64,
    pub problem: Option<String>,
    /// The store has refused the last attempt to delete objects. Restores do not suffer from that.
    pub are_deletions_refused: bool,
    /// What this member has done since it started.
    pub objects: u64,
    pub bytes: u64,
    pub failures: u64,
    /// Times that a tenant had to be copied because the store had lost or damaged an object.
    pub losses: u64,
}

/// How far a writer has come with the former folders.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Lowering {
    #[default]
    Unasked,
    /// With the reason for which the last attempt has failed.
    Asked(Option<String>),
    Done,
}

impl Lowering {
    pub(super) fn problem(&self) -> Option<String> {
        if let Lowering::Asked(problem) = self { problem.clone() } else { None }
    }
}

/// What the writer of this term knows.
#[derive(Default)]
pub(super) struct Known {
    pub(super) head: Option<ChainLink>,
    pub(super) applied_index: u64,
    pub(super) tenants: BTreeMap<u32, Tracked>,
    pub(super) salts: HashMap<u32, Salt>,
    /// How often a whole catalog was asked for and not written yet.
    pub(super) catalog_wishes: u64,
    /// The tenants that have expired, and that the catalog still has.
    pub(super) forgotten: Vec<u32>,
    /// The newest whole catalog, if this writer has written it in format 3.
    pub(super) amendable: Option<Arc<Catalog>>,
    /// This writer has written the newest catalog in format 2, and has begun no round of format 3.
    pub(super) has_format_2: bool,
    pub(super) lowering: Lowering,
    pub(super) name_lists: NameLists,
    pub(super) has_forgotten: bool,
    /// Readers cannot reach the newest object until there is another catalog.
    pub(super) is_cut_off: bool,
    /// Another cell writes into the folder.
    pub(super) is_shared: bool,
    /// The last numbers of the packs, in ascending order.
    pub(super) packs: Vec<u64>,
    /// The last second of the newest pack.
    pub(super) packed_until: i64,
    /// The last object that the chain lacks; 0 = none.
    pub(super) last_missing: u64,
    pub(super) check_error: Option<String>,
    /// When the check began that is under way, and how long the last one took if it succeeded.
    pub(super) check_began: Option<Instant>,
    pub(super) check_took: Duration,
    /// The objects that the store has failed to return, each with the error. One leaves this list
    /// only when it is read as a whole, or is gone.
    pub(super) unreadable: Vec<(Needed, String)>,
    /// The tenants with a row that cannot be decoded, each with the time of the last attempt.
    pub(super) undecodable: BTreeMap<TenantId, Instant>,
    /// The last of the packed hours that was searched for objects to delete.
    pub(super) swept_hour: String,
    /// When the last attempt to delete objects has ended, if the store has refused some.
    pub(super) refused_at: Option<Instant>,
}

impl Known {
    /// Returns the problem of the tenants that exist, and have a row that cannot be decoded.
    fn undecodable_problem(&self, unsampled: &BTreeSet<TenantId>) -> Option<String> {
        let listed = self.undecodable.keys().chain(unsampled).filter_map(|id| Some(&self.tenants.get(&id.0)?.listed));
        let names: Vec<&str> = listed.filter(|listed| !listed.is_gone()).map(|listed| &*listed.name).collect();
        if names.is_empty() {
            return None;
        }
        Some(format!("{names:?} cannot be copied, because a row cannot be decoded: see stopped-tenant.md"))
    }

    /// Returns whether a tenant that has ended is copied, or never can be. `None`: it is not
    /// listed.
    fn is_done_with(&self, tenant: TenantId) -> Option<bool> {
        let tracked = self.tenants.get(&tenant.0)?;
        let needs_no_copy = tracked.copy.is_whole() || self.undecodable.contains_key(&tenant);
        Some(tracked.listed.is_gone() && needs_no_copy && tracked.copying.is_none())
    }

    pub(super) fn has_unlisted_copies(&self) -> bool {
        self.tenants.values().any(|tracked| tracked.copy.is_unlisted())
    }

    /// Returns whether a listing might leave out the next object, if that ends at this second and
    /// is no pack. That is so when the clock has gone back into an earlier hour.
    pub(super) fn would_hide(&self, until: i64) -> bool {
        hour_name(until) < hour_name(self.head.map_or(0, |head| head.until).max(self.packed_until))
    }
}

/// An object that a restore may need.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Needed {
    Link(ChainLink),
    Part(CopyPart),
    Salt(u32),
}

impl Needed {
    pub(super) fn place(&self) -> String {
        match self {
            Needed::Link(link) => link.place(),
            Needed::Part(part) => part.place(),
            Needed::Salt(tenant) => salt_place(*tenant),
        }
    }
}

#[derive(Clone)]
pub(super) struct Tracked {
    pub(super) listed: Listed,
    pub(super) copy: PresentCopy,
    /// The number of the copy that is being made.
    pub(super) copying: Option<u64>,
}

/// The copy from which a tenant's present can be restored.
#[derive(Clone, Copy)]
pub(super) enum PresentCopy {
    /// With its length before compression, as changes are counted.
    Whole(CopyName, u64),
    Awaited(Uncopied),
    /// An earlier writer may have made it, and this one has not listed the copies yet.
    Unlisted,
}

impl PresentCopy {
    pub(super) fn is_whole(self) -> bool {
        matches!(self, PresentCopy::Whole(..))
    }

    pub(super) fn is_unlisted(self) -> bool {
        matches!(self, PresentCopy::Unlisted)
    }

    pub(super) fn awaited(self) -> Option<Uncopied> {
        if let PresentCopy::Awaited(uncopied) = self { Some(uncopied) } else { None }
    }

    /// Returns the state after a loss, when only a copy from this number on helps.
    pub(super) fn lost(number: u64) -> Self {
        PresentCopy::Awaited(Uncopied::new(0, number, true))
    }
}

/// Why and since when a tenant waits for a copy.
#[derive(Clone, Copy)]
pub(super) struct Uncopied {
    pub(super) since: Instant,
    /// The second up to which the backup has it.
    pub(super) until_seconds: i64,
    /// An earlier copy does not help.
    pub(super) number: u64,
    pub(super) is_loss: bool,
}

impl Uncopied {
    pub(super) fn new(until_seconds: i64, number: u64, is_loss: bool) -> Self {
        Uncopied { since: Instant::now(), until_seconds, number, is_loss }
    }
}

/// The backup as one member keeps it.
pub struct Keeper<V> {
    pub(super) place: BackupPlace,
    pub(super) keep: Keep,
    pub(super) sizes: Sizes,
    pub(super) samples: Mutex<Samples>,
    /// The view of the newest sample, while this member leads. It is locked after `samples`.
    pub(super) capture: Mutex<Option<Capture<V>>>,
    /// That of the running writer.
    pub(super) known: Mutex<Option<Arc<Mutex<Known>>>>,
    /// The counters, and why the last attempt to write failed.
    pub(super) done: Mutex<KeeperStatus>,
    pub(super) description: Mutex<Option<CellDescription>>,
    /// A sample has taken the journal of changes and failed, so the next one reads all tenants.
    is_journal_lost: AtomicBool,
    /// The tenants whose counters or settings cannot be decoded.
    unsampled: Mutex<BTreeSet<TenantId>>,
    sampled_at: Mutex<Instant>,
    written_at: Mutex<Instant>,
}

impl<V: Reader> Keeper<V> {
    /// Sets what the folder says of its cell. A change is in the next object.
    pub fn describe(&self, cell: CellDescription) {
        let former = self.description.lock().replace(cell.clone());
        if former != Some(cell)
            && let Some(known) = self.known.lock().as_ref()
        {
            known.lock().catalog_wishes += 1;
        }
    }

    pub fn new(archive: &impl AsRef<BackupPlace>, keep: Keep, sizes: Sizes) -> Self {
        Keeper {
            place: archive.as_ref().clone(),
            keep,
            sizes,
            samples: Mutex::default(),
            capture: Mutex::default(),
            known: Mutex::default(),
            done: Mutex::default(),
            description: Mutex::default(),
            is_journal_lost: AtomicBool::new(false),
            unsampled: Mutex::default(),
            sampled_at: Instant::now().into(),
            written_at: Instant::now().into(),
        }
    }

    /// Records the state at the beginning of a second. `capture` is [`Store::capture`]. Reads the
    /// disk.
    ///
    /// # Errors
    /// A [`Fault`] of that read. After a fault or a panic the next call begins afresh.
    ///
    /// [`Store::capture`]: tenure_storage::Store::capture
    pub fn sample(
        &self,
        seconds: i64,
        leads: bool,
        capture: impl FnOnce() -> (Capture<V>, Option<Journal>),
    ) -> Result<(), Fault> {
        self.sample_if(seconds, leads, || Some(capture()))
    }

    /// Internal. Does the same, but leaves the second out if `capture` returns `None`.
    #[doc(hidden)]
    pub fn sample_if(
        &self,
        seconds: i64,
        leads: bool,
        capture: impl FnOnce() -> Option<(Capture<V>, Option<Journal>)>,
    ) -> Result<(), Fault> {
        // A clock that was set back a little repeats seconds.
        if self.samples.lock().last_seconds.is_some_and(|last| (0..STEP_SECONDS_MAX).contains(&(last - seconds))) {
            return Ok(());
        }

        let is_journal_lost = self.is_journal_lost.swap(true, Ordering::Relaxed);
        let Some((capture, journal)) = capture() else {
            self.is_journal_lost.store(is_journal_lost, Ordering::Relaxed);
            return Ok(());
        };
        let journal = if is_journal_lost { None } else { journal };
        let continues = journal.is_some();

        let mut unsampled = self.unsampled.lock().clone();
        let second =
            read_second(seconds, (&capture, journal), |id| self.samples.lock().now.get(&id).cloned(), &mut unsampled)?;
        *self.unsampled.lock() = unsampled;
        *self.sampled_at.lock() = second.taken_at;

        let mut samples = self.samples.lock();
        samples.add(second, continues, leads);
        self.is_journal_lost.store(false, Ordering::Relaxed);
        let replaced = std::mem::replace(&mut *self.capture.lock(), leads.then_some(capture));
        drop(samples);
        drop(replaced);
        Ok(())
    }

    /// Drops the view of the state, so that the engine can close.
    pub fn rest(&self) {
        self.capture.lock().take();
    }

    pub(super) fn known(&self) -> Option<Arc<Mutex<Known>>> {
        self.known.lock().clone()
    }

    /// Notes how an attempt to write ended.
    pub fn note(&self, error: Option<String>) {
        let mut done = self.done.lock();
        done.failures += u64::from(error.is_some());

        // A store that is away fails each attempt in other words.
        match (&error, &done.problem) {
            (Some(error), None) => tracing::warn!(%error, "write the backup; attempts go on"),
            (None, Some(_)) => tracing::info!("the backup is written again"),
            _ => {}
        }

        if error.is_none() {
            *self.written_at.lock() = Instant::now();
        }
        done.problem = error;
    }

    /// Internal. Forgets the last attempt, because this member begins or ceases to lead.
    #[doc(hidden)]
    pub fn forget_attempt(&self) {
        self.done.lock().problem = None;
        *self.written_at.lock() = Instant::now();
    }

    pub(super) fn count(&self, bytes: u64) {
        let mut done = self.done.lock();
        done.objects += 1;
        done.bytes += bytes;
    }

    /// Returns the state of the backup. Only the counters mean something unless this member leads.
    pub fn status(&self) -> KeeperStatus {
        let mut status = self.done.lock().clone();
        let mut end = (0, 0);
        let mut oldest = None;

        if let Some(known) = self.known() {
            let known = known.lock();
            status.until_seconds = known.head.map_or(0, |head| head.until);
            status.are_deletions_refused = known.refused_at.is_some();
            end = (known.applied_index, status.until_seconds);

            let mut lost = 0;
            for uncopied in known.tenants.values().filter_map(|tenant| tenant.copy.awaited()) {
                status.until_seconds = status.until_seconds.min(uncopied.until_seconds);
                status.uncopied_tenants += 1;
                lost += u64::from(uncopied.is_loss);
                oldest = oldest.into_iter().chain([uncopied.since]).min();
            }

            if known.has_unlisted_copies() {
                status.until_seconds = 0;
            }
            if known.is_cut_off {
                status.until_seconds = 0;
                lost = known.tenants.values().filter(|of| !of.listed.is_gone()).count() as u64;
            }

            let lost = lost_problem(lost);
            let unreadable = known.unreadable.first().map(|(_, error)| format!("read the backup: {error}"));
            status.problem = status.problem.or(known.check_error.clone()).or(unreadable).or(lost);
            status.problem = status.problem.or_else(|| known.undecodable_problem(&self.unsampled.lock()));
            if status.problem.is_none() && known.name_lists.is_lost {
                status.problem = Some(NAMES_LOST.to_string());
            }
            status.problem = status.problem.or_else(|| known.lowering.problem());
        }

        let samples = self.samples.lock();
        let unwritten = samples.seconds.iter().find(|second| !second.is_before(end) && second.has_changes());
        let unwritten_since = unwritten.map(|second| second.taken_at);

        // Without samples, nothing tells whether there were writes.
        let sampled_at = *self.sampled_at.lock();
        let lacks_samples = sampled_at.elapsed().as_secs() > STEP_SECONDS_MAX.unsigned_abs();
        let unsampled_since = if lacks_samples { Some(sampled_at) } else { None };

        let behind_since = [unwritten_since, oldest, unsampled_since].into_iter().flatten().min();
        status.behind = behind_since.map_or(Duration::ZERO, |at| at.elapsed());
        status
    }

    /// Returns the revision up to which the leader may reclaim a tenant's compacted changes. While
    /// the store is away that is every revision, because clients need the space.
    pub fn reclaimable(&self, tenant: TenantId) -> i64 {
        if self.has_all_of(tenant) || self.is_store_away() {
            return i64::MAX;
        }

        let Some(known) = self.known() else { return 0 };
        known.lock().tenants.get(&tenant.0).map_or(0, |tracked| tracked.listed.revision)
    }

    fn is_store_away(&self) -> bool {
        let fails = self.done.lock().problem.is_some();
        fails && self.written_at.lock().elapsed() >= AWAY_AFTER
    }

    /// Returns whether a tenant has ended in this cell, and the backup needs nothing more of it.
    pub fn has_all_of(&self, tenant: TenantId) -> bool {
        let is_left_out = self.samples.lock().now.get(&tenant).is_some_and(|sample| sample.is_left_out());
        PlantedBug::DropFirst.is_planted()
            || self.known().is_some_and(|known| known.lock().is_done_with(tenant).unwrap_or(is_left_out))
    }
}

fn lost_problem(tenants: u64) -> Option<String> {
    if tenants == 0 {
        return None;
    }
    Some(format!(
        "the store has lost or damaged objects, so {tenants} tenants cannot be restored until those are written again"
    ))
}

#[cfg(test)]
mod tests {
    use tenure_storage::{Engine, MemoryEngine, NoObserver, StateMachine};

    use super::*;
    use crate::{Archive, OperatorKeys};

    #[test]
    fn a_sample_after_a_failed_one_does_not_continue_the_earlier_ones() {
        let archive = Archive::open("file:///unused", OperatorKeys::parse(&[b'a'; 64]).unwrap()).unwrap();
        let keeper = Keeper::new(&archive, Keep { seconds: 60, copies: 1 }, Sizes::default());
        let state = StateMachine::open(Arc::new(MemoryEngine::default()), Arc::new(NoObserver)).unwrap();
        let seconds_after = |second| {
            keeper.sample(second, true, || state.store().capture()).unwrap();
            keeper.samples.lock().seconds.len()
        };
        assert_eq!([1, 2].map(seconds_after), [1, 2]);
        assert!(tenure_tasks::catch("sample", || keeper.sample(3, true, || panic!("planted"))).is_err());
        assert_eq!([4, 5].map(seconds_after), [1, 2]);
    }

    #[test]
    fn a_capture_that_comes_too_late_is_left_out_and_the_next_one_continues() {
        let archive = Archive::open("file:///unused", OperatorKeys::parse(&[b'a'; 64]).unwrap()).unwrap();
        let keeper = Keeper::new(&archive, Keep { seconds: 60, copies: 1 }, Sizes::default());
        let state = StateMachine::open(Arc::new(MemoryEngine::default()), Arc::new(NoObserver)).unwrap();
        for (second, is_in_time) in [(1, true), (2, false), (3, true)] {
            keeper.sample_if(second, true, || state.store().capture_if(|| is_in_time)).unwrap();
        }

        let sampled = Vec::from_iter(keeper.samples.lock().seconds.iter().map(|second| second.seconds));
        assert_eq!(sampled, [1, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn compacted_changes_wait_until_the_store_has_failed_for_a_while() {
        let archive = Archive::open("file:///unused", OperatorKeys::parse(&[b'a'; 64]).unwrap()).unwrap();
        let keep = Keep { seconds: 60, copies: 1 };
        let keeper = Keeper::<<MemoryEngine as Engine>::View<'static>>::new(&archive, keep, Sizes::default());
        for (fails, reclaimable) in [(true, 0), (false, 0), (true, 0), (true, 0), (true, i64::MAX), (false, 0)] {
            keeper.note(fails.then(String::new));
            tokio::time::advance(AWAY_AFTER * 3 / 10).await;
            assert_eq!(keeper.reclaimable(TenantId(1)), reclaimable);
        }
    }
}
