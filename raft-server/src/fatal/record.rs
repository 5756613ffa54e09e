//! The file in which a member records that `apply` has ended it.
//!
//! The file has two sectors, each with numbers of 64 bits and a checksum. The first has the last
//! death, and is written by a process that is about to end. The second has what the starts since
//! have concluded. A sector that cannot be read counts as empty, which costs two more deaths.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_storage::TenantId;
use tenure_storage::command::Skip;

const VERSION: u32 = 1;
const SECTOR_BYTES: usize = 512;
/// The checksum and the version.
const HEADER_BYTES: usize = 8;
const DEATH_OFFSET: u64 = 0;
const FINDINGS_OFFSET: u64 = SECTOR_BYTES as u64;

/// The place of `reached_index` in the second sector: behind the fatal commands, where version
/// 0.4.0 has left 0.
const REACHED_AT: usize = 4 + 2 * FATAL_COMMANDS_MAX;

/// Fatal commands that fit into the sector. A further one replaces the oldest.
const FATAL_COMMANDS_MAX: usize = 29;

/// Longer than a restart takes, and too short to move the disk to another machine.
const DEATH_IS_NEW_FOR: Duration = Duration::from_secs(5);

thread_local! {
    /// The record of the member for which this thread applies a batch, or null.
    static APPLYING: Cell<*const DeathRecord> = const { Cell::new(std::ptr::null()) };
}

/// A command that has failed twice on this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FatalCommand {
    pub(crate) index: u64,
    /// `None` for a command of the cell.
    pub(crate) tenant: Option<TenantId>,
    /// Its place in the entry. `None`: the entry has failed while it was written or published.
    pub(crate) place: Option<u32>,
}

impl FatalCommand {
    /// Returns the entry and the skip of the order that gets a member past the command.
    pub(crate) fn order(self) -> (u64, Skip) {
        (self.index, self.tenant.map_or(Skip::OfCell(self.place), Skip::Tenant))
    }
}

/// Internal. What `apply` is doing.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Working {
    pub entries: Range<u64>,
    pub tenant: Option<TenantId>,
    /// The place of the command in its entry.
    pub place: Option<u32>,
}

/// Internal. See the essay of the module `fatal`.
#[doc(hidden)]
pub struct DeathRecord {
    file: File,
    pub(super) findings: Mutex<Findings>,
    /// What this incarnation has learned from the death of the last one. `None`: none is recorded.
    learned: Option<Learned>,
    /// The last entry that an earlier incarnation may have applied.
    reached_before: AtomicU64,
    /// The batch that is being applied. `first` is 0 between batches.
    first: AtomicU64,
    end: AtomicU64,
    /// The tenant and the place, as [`encode_culprit`] has them.
    culprit: AtomicU64,
    has_died: AtomicBool,
    /// The first sector blames the batch that is being applied. The batch cannot finish while
    /// another thread has this lock.
    is_death_expected: Mutex<bool>,
}

/// The first sector of the file.
struct Death {
    of: Working,
    /// The last entry that the member may have applied until then. `None` from version 0.4.0.
    reached_index: Option<u64>,
}

/// The second sector of the file: what this member has concluded from its failures.
pub(super) struct Findings {
    /// The entries in which `apply` has failed last.
    pub(super) suspected: Range<u64>,
    /// The index of the last fatal command that another voter is known to have applied.
    applied_elsewhere: u64,
    circumstances: u64,
    pub(super) fatal: Vec<FatalCommand>,
    /// The last entry that the member may have applied before its last failure.
    reached_index: Option<u64>,
}

/// What follows from a failure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Learned {
    /// A further command is fatal, or later entries are suspected.
    Progress,
    /// Earlier entries are suspected. Two batches that fail in turn can go on so for ever.
    EarlierEntries,
    Nothing,
}

/// Ends the batch when it is dropped.
pub(super) struct Batch<'a>(&'a DeathRecord);

impl Batch<'_> {
    /// Withdraws a death that was expected of the batch. Clients get their results next, so the
    /// record must no longer say that the member has not come that far.
    pub(super) fn finish(self) {
        let record = self.0;
        let mut is_expected = record.is_death_expected.lock();
        record.first.store(0, Ordering::Release);
        if std::mem::take(&mut *is_expected) {
            record.write_expected(None);
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        APPLYING.set(std::ptr::null());
        self.0.first.store(0, Ordering::Release);
    }
}

impl Findings {
    /// Draws the conclusion from a failure. A second one within the suspected entries names a fatal
    /// command. Any other only makes its entries suspected.
    ///
    /// The member dies in the batch of the entries 3 to 8. It then applies those one by one, and
    /// dies at a command of acme in entry 5. That command is fatal.
    fn conclude(&mut self, Death { of, reached_index }: Death) -> Learned {
        self.reached_index = reached_index;

        let Working { entries, tenant, place } = of;
        if !self.suspected.contains(&entries.start) {
            tracing::warn!(
                ?entries,
                "tenant-id" = tenant.map(|id| id.0),
                "this member has failed while it applied these entries: apply them one by one"
            );
            let is_further = entries.start > self.suspected.start;
            self.suspected = entries;
            return if is_further { Learned::Progress } else { Learned::EarlierEntries };
        }

        // If the tenant's commands were skipped already, a command of the cell has worked for it.
        let index = entries.start;
        let candidates = [FatalCommand { index, tenant, place }, FatalCommand { index, tenant: None, place: None }];
        let is_new = |new: &FatalCommand| self.fatal.iter().all(|known| known.order() != new.order());
        let Some(fatal) = candidates.into_iter().find(is_new) else { return Learned::Nothing };

        self.fatal.insert(0, fatal);
        self.fatal.truncate(FATAL_COMMANDS_MAX);
        Learned::Progress
    }
}

impl DeathRecord {
    /// Opens or creates the file, and draws the conclusion from the last death. In other
    /// `circumstances` than at the last start, fatal commands get another try.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn open(path: &Path, circumstances: u64) -> io::Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let death = read_death(&file)?;
        let findings = read_findings(&file)?;

        let mut record = DeathRecord {
            file,
            findings: Mutex::new(findings),
            learned: None,
            reached_before: AtomicU64::new(u64::MAX),
            first: AtomicU64::new(0),
            end: AtomicU64::new(0),
            culprit: AtomicU64::new(0),
            has_died: AtomicBool::new(false),
            is_death_expected: Mutex::new(false),
        };

        if let Some(death) = death {
            // First, so that one death never counts twice.
            record.write_sector(DEATH_OFFSET, &[])?;
            *record.reached_before.get_mut() = death.reached_index.unwrap_or(u64::MAX);
            record.learned = Some(record.findings.get_mut().conclude(death));
        }

        let mut findings = record.findings.lock();
        // Another program, or more memory, may get past the commands.
        if findings.circumstances != circumstances {
            findings.circumstances = circumstances;
            findings.fatal.clear();
        }

        if !findings.suspected.is_empty() {
            record.save(&findings)?;
            tenure_durable::sync_name(path)?;
        }
        drop(findings);
        Ok(record)
    }

    /// Returns whether a command has just ended the member of this file, which has not started
    /// since.
    pub fn has_new_death(path: &Path) -> bool {
        let Ok(file) = File::open(path) else { return false };
        let written_at = file.metadata().and_then(|metadata| metadata.modified());
        let is_recent = written_at.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < DEATH_IS_NEW_FOR));
        is_recent && matches!(read_death(&file), Ok(Some(_)))
    }

    /// Works out how far the earlier incarnations may have come, from the state and the log at the
    /// start.
    ///
    /// The log ends with entry 20. After `kill -9` the member may have applied all of it. It has
    /// not if it has died in entry 10, or if it has waited before that entry ever since.
    pub(crate) fn begin_incarnation(&self, applied_index: u64, last_index: u64) {
        let findings = self.findings.lock();
        let still_waits = findings.fatal.iter().any(|fatal| fatal.index > applied_index);
        let bound = if still_waits { findings.reached_index.unwrap_or(last_index) } else { last_index };
        self.reached_before.fetch_min(bound.min(last_index), Ordering::Relaxed);
    }

    /// Returns the last entry that this member may have applied, in this incarnation or an earlier
    /// one.
    pub(crate) fn reached_index(&self, applied_index: u64) -> u64 {
        self.reached_before.load(Ordering::Relaxed).max(applied_index)
    }

    /// Draws the conclusion from a failure that the member survives. Returns false if nothing new
    /// follows from it.
    ///
    /// # Errors
    /// The file cannot be written.
    pub(super) fn survive(&self, of: Working) -> io::Result<bool> {
        let reached_index = Some(self.reached_index(of.entries.start - 1));
        let mut findings = self.findings.lock();
        let learned = findings.conclude(Death { of, reached_index });
        self.save(&findings)?;
        Ok(learned != Learned::Nothing)
    }

    /// Writes what [`read_findings`] reads.
    fn save(&self, findings: &Findings) -> io::Result<()> {
        let Findings { suspected, applied_elsewhere, circumstances, fatal, reached_index } = findings;
        let mut numbers = vec![suspected.start, suspected.end, *applied_elsewhere, *circumstances];
        numbers.extend(fatal.iter().flat_map(|fatal| [fatal.index, encode_culprit(fatal.tenant, fatal.place)]));
        numbers.resize(REACHED_AT, 0);
        numbers.push(reached_index.unwrap_or(0));
        self.write_sector(FINDINGS_OFFSET, &numbers)
    }

    /// Returns whether a command has ended the last incarnation, and this one gets further.
    pub fn follows_death(&self) -> bool {
        self.learned == Some(Learned::Progress)
    }

    /// Returns whether the last incarnation has left no evidence, as after a stop or a first kill.
    pub fn follows_no_death(&self) -> bool {
        self.learned.is_none()
    }

    /// Returns whether a client may have the result of the entry from another member.
    pub(crate) fn is_applied_elsewhere(&self, index: u64) -> bool {
        self.findings.lock().applied_elsewhere >= index
    }

    pub(crate) fn note_applied_elsewhere(&self, index: u64) {
        let mut findings = self.findings.lock();
        if findings.applied_elsewhere < index {
            findings.applied_elsewhere = index;
            if let Err(error) = self.save(&findings) {
                tracing::warn!(%error, "record that another member has applied a fatal command");
            }
        }
    }

    pub(super) fn begin(&self, entries: Range<u64>) -> Batch<'_> {
        self.culprit.store(0, Ordering::Relaxed);
        self.end.store(entries.end, Ordering::Relaxed);
        self.first.store(entries.start, Ordering::Release);
        APPLYING.set(self);
        Batch(self)
    }

    /// Notes whose work `apply` does from now on, and for which command of an entry. Writes
    /// nothing.
    pub fn working_for(&self, tenant: Option<TenantId>, place: Option<usize>) {
        let place = place.and_then(|place| u32::try_from(place).ok());
        self.culprit.store(encode_culprit(tenant, place), Ordering::Relaxed);
    }

    /// Returns `None` between two batches. For any thread.
    pub fn working(&self) -> Option<Working> {
        let first = self.first.load(Ordering::Acquire);
        if first == 0 {
            return None;
        }

        let end = self.end.load(Ordering::Relaxed);
        let (tenant, place) = decode_culprit(self.culprit.load(Ordering::Relaxed));
        Some(Working { entries: first..end, tenant, place })
    }

    /// Records the work that is to blame if the process is killed from now on, or that none is.
    /// Work that has finished meanwhile is not blamed.
    pub fn expect_death(&self, of: Option<&Working>) {
        let mut is_expected = self.is_death_expected.lock();
        let running = of.filter(|working| working.entries.start == self.first.load(Ordering::Acquire));
        *is_expected = running.is_some();
        self.write_expected(running);
    }

    /// Calls `die`, unless the work that is to blame has finished. It cannot finish meanwhile.
    ///
    /// The file must have the blame, because the next start would otherwise die in the same way.
    pub fn die_as_expected(&self, die: impl FnOnce()) {
        let is_expected = self.is_death_expected.lock();
        if *is_expected && matches!(read_death(&self.file), Ok(Some(_))) {
            die();
        }
    }

    fn write_expected(&self, of: Option<&Working>) {
        if !self.has_died.load(Ordering::Acquire) {
            // Without the record the member dies once more.
            let _ = self.write_death(of);
        }
    }

    /// Records that the calling thread's batch ends its member. Does nothing on a thread that
    /// applies no batch. A handler of a signal may call it, because it neither locks nor allocates.
    ///
    /// Returns true if the last incarnation has ended so too, and each start gets further. Whoever
    /// delays such starts only prolongs the outage.
    pub fn blame_this_thread() -> bool {
        // SAFETY: the pointer is set only while a `Batch` of this thread borrows the record.
        let Some(record) = (unsafe { APPLYING.get().as_ref() }) else { return false };
        record.has_died.store(true, Ordering::Release);

        // A dying process can tell nobody. Without the record the member dies once more.
        let is_written = record.write_death(record.working().as_ref()).is_ok();
        is_written && record.follows_death()
    }

    /// Writes what [`read_death`] reads.
    fn write_death(&self, of: Option<&Working>) -> io::Result<()> {
        let Some(Working { entries, tenant, place }) = of else { return self.write_sector(DEATH_OFFSET, &[]) };

        // Version 0.4.0 reads the first three numbers.
        let reached_index = self.reached_index(entries.start - 1);
        let (tenant, place) = (encode_culprit(*tenant, None), encode_culprit(None, *place));
        self.write_sector(DEATH_OFFSET, &[entries.start, entries.end, tenant, place, reached_index])
    }

    fn write_sector(&self, offset: u64, numbers: &[u64]) -> io::Result<()> {
        let mut sector = [0; SECTOR_BYTES];
        for (bytes, number) in sector[HEADER_BYTES..].chunks_exact_mut(size_of::<u64>()).zip(numbers) {
            bytes.copy_from_slice(&number.to_le_bytes());
        }

        let header = header_of(&sector[HEADER_BYTES..]);
        sector[..HEADER_BYTES].copy_from_slice(&header);

        self.file.write_all_at(&sector, offset)?;
        self.file.sync_data()
    }
}

/// Returns the death that no start has seen yet.
fn read_death(file: &File) -> io::Result<Option<Death>> {
    let numbers = read_sector(file, DEATH_OFFSET)?;
    let entries = numbers[0]..numbers[1];
    if entries.is_empty() {
        return Ok(None);
    }

    let (tenant, place) = decode_culprit(numbers[2] | numbers[3]);
    Ok(Some(Death { of: Working { entries, tenant, place }, reached_index: unless_0(numbers[4]) }))
}

fn read_findings(file: &File) -> io::Result<Findings> {
    let numbers = read_sector(file, FINDINGS_OFFSET)?;

    // The pairs after the last command are 0.
    let mut fatal = Vec::new();
    for pair in numbers[4..REACHED_AT].chunks_exact(2).take_while(|pair| pair[0] != 0) {
        let (tenant, place) = decode_culprit(pair[1]);
        fatal.push(FatalCommand { index: pair[0], tenant, place });
    }

    Ok(Findings {
        suspected: numbers[0]..numbers[1],
        applied_elsewhere: numbers[2],
        circumstances: numbers[3],
        fatal,
        reached_index: unless_0(numbers[REACHED_AT]),
    })
}

fn header_of(content: &[u8]) -> [u8; HEADER_BYTES] {
    (u64::from(crc32fast::hash(content)) << u32::BITS | u64::from(VERSION)).to_le_bytes()
}

/// Returns all numbers that a sector has room for. Those of an empty sector are 0.
fn read_sector(file: &File, offset: u64) -> io::Result<Vec<u64>> {
    let mut sector = [0; SECTOR_BYTES];
    let is_whole = file.read_at(&mut sector, offset)? == SECTOR_BYTES;
    if !is_whole || sector[..HEADER_BYTES] != header_of(&sector[HEADER_BYTES..]) {
        sector.fill(0);
    }
    Ok(sector[HEADER_BYTES..].as_chunks().0.iter().copied().map(u64::from_le_bytes).collect())
}

/// Returns the tenant's id in the lower half, and 1 plus the place in the upper. 0 stands for none.
fn encode_culprit(tenant: Option<TenantId>, place: Option<u32>) -> u64 {
    let place = place.map_or(0, |place| place.saturating_add(1));
    u64::from(place) << u32::BITS | u64::from(tenant.map_or(0, |tenant| tenant.0))
}

#[expect(clippy::cast_possible_truncation, reason = "each half has 32 bits")]
fn decode_culprit(number: u64) -> (Option<TenantId>, Option<u32>) {
    let tenant = number as u32;
    let place = (number >> u32::BITS) as u32;
    ((tenant != 0).then_some(TenantId(tenant)), place.checked_sub(1))
}

fn unless_0(number: u64) -> Option<u64> {
    (number != 0).then_some(number)
}

#[cfg(test)]
mod tests {
    use tempfile::NamedTempFile;

    use super::*;

    const ACME: Option<TenantId> = Some(TenantId(7));

    /// Starts a member whose state has entry 2, and whose log ends with `last_index`.
    fn start(file: &NamedTempFile, circumstances: u64, last_index: u64) -> DeathRecord {
        let record = DeathRecord::open(file.path(), circumstances).unwrap();
        record.begin_incarnation(2, last_index);
        record
    }

    fn fail(record: &DeathRecord, entries: Range<u64>, tenant: Option<TenantId>, end: fn(&DeathRecord)) {
        let _batch = record.begin(entries);
        record.working_for(tenant, Some(1));
        end(record);
    }

    /// Starts a member once for each batch, which `end` ends. Returns what the next start
    /// concludes.
    fn concluded(batches: &[Range<u64>], tenant: Option<TenantId>, end: fn(&DeathRecord)) -> Vec<FatalCommand> {
        let file = NamedTempFile::new().unwrap();
        for entries in batches {
            fail(&start(&file, 1, 20), entries.clone(), tenant, end);
        }

        let fatal = |circumstances| start(&file, circumstances, 20).findings.into_inner().fatal;
        let first = fatal(1);
        assert_eq!(fatal(1), first, "a start alone changes nothing");
        assert_eq!(fatal(2), [], "another program tries again");
        first
    }

    fn abort(_: &DeathRecord) {
        DeathRecord::blame_this_thread();
    }

    fn grow(record: &DeathRecord) {
        record.expect_death(record.working().as_ref());
    }

    fn survive(record: &DeathRecord) {
        record.survive(record.working().unwrap()).unwrap();
    }

    #[test]
    fn conclude() {
        for end in [abort, grow, survive] {
            for tenant in [ACME, None] {
                assert_eq!(concluded(&[3..9, 5..6], tenant, end), [FatalCommand { index: 5, tenant, place: Some(1) }]);
                assert_eq!(concluded(&[3..9, 9..10], tenant, end), []);
            }
        }
    }

    #[test]
    fn a_failure_for_a_skipped_tenant_is_one_of_the_cell() {
        let fatal = concluded(&[3..9, 5..6, 5..6], ACME, abort);
        assert_eq!(fatal[0], FatalCommand { index: 5, tenant: None, place: None });
    }

    #[test]
    fn a_death_of_another_cause_blames_nobody() {
        let kill = |_: &DeathRecord| {};
        let abort_elsewhere = |_: &DeathRecord| _ = std::thread::spawn(DeathRecord::blame_this_thread).join().unwrap();
        let shrink = |record: &DeathRecord| {
            grow(record);
            record.expect_death(None);
        };
        for end in [kill, abort_elsewhere, shrink] {
            assert_eq!(concluded(&[5..6, 5..6], ACME, end), []);
        }
    }

    #[test]
    fn a_finished_batch_is_not_blamed_for_a_later_kill() {
        for is_blamed_late in [false, true] {
            let file = NamedTempFile::new().unwrap();
            let record = start(&file, 1, 2);
            let batch = record.begin(10..11);
            let sampled = record.working();
            record.expect_death(sampled.as_ref());
            batch.finish();
            if is_blamed_late {
                record.expect_death(sampled.as_ref());
            }

            record.die_as_expected(|| panic!("the batch has finished"));
            assert_eq!(start(&file, 1, 20).reached_index(2), 20);
        }
    }

    #[test]
    fn a_death_is_new_until_the_next_start() {
        let file = NamedTempFile::new().unwrap();
        fail(&start(&file, 1, 20), 5..6, ACME, abort);
        assert!(DeathRecord::has_new_death(file.path()));

        start(&file, 1, 20);
        assert!(!DeathRecord::has_new_death(file.path()));

        fail(&start(&file, 1, 20), 5..6, ACME, abort);
        file.as_file().set_modified(std::time::SystemTime::now() - DEATH_IS_NEW_FOR).unwrap();
        assert!(!DeathRecord::has_new_death(file.path()), "an old one");
    }

    #[test]
    fn begin_incarnation() {
        let file = NamedTempFile::new().unwrap();
        assert_eq!(start(&file, 1, 20).reached_index(2), 20, "after a kill");

        fail(&start(&file, 1, 2), 10..11, ACME, abort);
        let after_death = start(&file, 1, 20);
        assert_eq!(after_death.reached_index(2), 9);

        fail(&after_death, 10..11, ACME, survive);
        assert_eq!(start(&file, 1, 20).reached_index(2), 9, "it has waited since");
        assert_eq!(start(&file, 2, 20).reached_index(2), 20);
    }

    #[test]
    fn a_death_in_a_replay_does_not_hide_how_far_the_incarnation_before_has_come() {
        let file = NamedTempFile::new().unwrap();
        fail(&start(&file, 1, 20), 3..21, ACME, abort);
        fail(&start(&file, 1, 25), 10..11, ACME, abort);
        assert_eq!(start(&file, 1, 30).reached_index(9), 20);
    }

    #[test]
    fn a_member_starts_itself_again_only_while_that_gets_it_further() {
        let file = NamedTempFile::new().unwrap();
        let dies_again = || {
            let record = start(&file, 1, 20);
            let _batch = record.begin(5..6);
            DeathRecord::blame_this_thread()
        };
        assert_eq!([(); 4].map(|()| dies_again()), [false, true, true, false]);
    }

    #[test]
    fn two_batches_that_fail_in_turn_reach_the_service_manager() {
        let file = NamedTempFile::new().unwrap();
        let dies_again = |entries| {
            let record = start(&file, 1, 20);
            let _batch = record.begin(entries);
            DeathRecord::blame_this_thread()
        };
        assert_eq!([3..9, 9..12, 3..9, 9..12].map(dies_again), [false, true, true, false]);
    }
}
