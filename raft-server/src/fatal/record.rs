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
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use tenure_storage::TenantId;

const VERSION: u32 = 1;
const SECTOR_BYTES: usize = 512;
/// The checksum and the version.
const HEADER_BYTES: usize = 8;
const DEATH_OFFSET: u64 = 0;
const FINDINGS_OFFSET: u64 = SECTOR_BYTES as u64;

/// Fatal commands that fit into the sector. A further one replaces the oldest.
const FATAL_COMMANDS_MAX: usize = 29;

thread_local! {
    /// The record of the member for which this thread applies a batch, or null.
    static APPLYING: Cell<*const DeathRecord> = const { Cell::new(std::ptr::null()) };
}

/// A tenant's command that has ended this member twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FatalCommand {
    pub(crate) index: u64,
    pub(crate) tenant: TenantId,
}

/// Internal. What `apply` is doing.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Working {
    pub entries: Range<u64>,
    pub tenant: Option<TenantId>,
}

/// Internal. See the essay of the module `fatal`.
#[doc(hidden)]
pub struct DeathRecord {
    file: File,
    circumstances: u64,
    /// The entries at which this member has died last.
    pub(super) suspected: Range<u64>,
    pub(super) fatal: Vec<FatalCommand>,
    /// The index of the last fatal command that another voter is known to have applied.
    applied_elsewhere: Mutex<u64>,
    /// The batch that is being applied. `first` is 0 between batches, and `tenant` for none.
    first: AtomicU64,
    end: AtomicU64,
    tenant: AtomicU32,
    has_died: AtomicBool,
}

/// The second sector of the file: what the earlier starts have concluded.
struct Findings {
    suspected: Range<u64>,
    applied_elsewhere: u64,
    circumstances: u64,
    fatal: Vec<FatalCommand>,
}

/// Ends the batch when it is dropped.
pub(super) struct Batch<'a>(&'a DeathRecord);

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        APPLYING.set(std::ptr::null());
        self.0.first.store(0, Ordering::Release);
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
            circumstances,
            suspected: findings.suspected,
            applied_elsewhere: Mutex::new(findings.applied_elsewhere),
            fatal: findings.fatal,
            first: AtomicU64::new(0),
            end: AtomicU64::new(0),
            tenant: AtomicU32::new(0),
            has_died: AtomicBool::new(false),
        };

        if let Some(death) = death {
            // First, so that one death never counts twice.
            record.write_sector(DEATH_OFFSET, &[])?;
            record.conclude(death);
        }

        // Another program, or more memory, may get past the commands.
        if findings.circumstances != circumstances {
            record.fatal.clear();
        }

        if !record.suspected.is_empty() {
            record.save(findings.applied_elsewhere)?;
            tenure_durable::sync_name(path)?;
        }
        Ok(record)
    }

    /// Draws the conclusion from a death. A second death within the suspected entries, during a
    /// tenant's work, names a fatal command. Any other death only makes its entries suspected.
    ///
    /// The member dies in the batch of the entries 3 to 8. It then applies those one by one, and
    /// dies at a command of acme in entry 5. That command is fatal.
    fn conclude(&mut self, Working { entries, tenant }: Working) {
        let index = entries.start;
        let is_second_death = self.suspected.contains(&index);
        if is_second_death && let Some(tenant) = tenant {
            self.fatal.insert(0, FatalCommand { index, tenant });
            self.fatal.truncate(FATAL_COMMANDS_MAX);
            return;
        }

        tracing::warn!(
            ?entries,
            "tenant-id" = tenant.map(|id| id.0),
            "this member has died while it applied these entries: apply them one by one"
        );
        self.suspected = entries;
    }

    /// Writes what [`read_findings`] reads.
    fn save(&self, applied_elsewhere: u64) -> io::Result<()> {
        let mut numbers = vec![self.suspected.start, self.suspected.end, applied_elsewhere, self.circumstances];
        numbers.extend(self.fatal.iter().flat_map(|fatal| [fatal.index, u64::from(fatal.tenant.0)]));
        self.write_sector(FINDINGS_OFFSET, &numbers)
    }

    /// Returns whether a client may have the result of the entry from another member.
    pub(crate) fn is_applied_elsewhere(&self, index: u64) -> bool {
        *self.applied_elsewhere.lock() >= index
    }

    pub(crate) fn note_applied_elsewhere(&self, index: u64) {
        let mut known = self.applied_elsewhere.lock();
        if *known < index {
            *known = index;
            if let Err(error) = self.save(index) {
                tracing::warn!(%error, "record that another member has applied a fatal command");
            }
        }
    }

    pub(super) fn begin(&self, entries: Range<u64>) -> Batch<'_> {
        self.tenant.store(0, Ordering::Relaxed);
        self.end.store(entries.end, Ordering::Relaxed);
        self.first.store(entries.start, Ordering::Release);
        APPLYING.set(self);
        Batch(self)
    }

    /// Notes whose work `apply` does from now on. Writes nothing.
    pub fn working_for(&self, tenant: Option<TenantId>) {
        self.tenant.store(tenant.map_or(0, |tenant| tenant.0), Ordering::Relaxed);
    }

    /// Returns `None` between two batches. For any thread.
    pub fn working(&self) -> Option<Working> {
        let first = self.first.load(Ordering::Acquire);
        if first == 0 {
            return None;
        }

        let end = self.end.load(Ordering::Relaxed);
        let tenant = tenant_of(self.tenant.load(Ordering::Relaxed).into());
        Some(Working { entries: first..end, tenant })
    }

    /// Records the work that is to blame if the process is killed from now on, or that none is.
    pub fn expect_death(&self, of: Option<&Working>) {
        if !self.has_died.load(Ordering::Acquire) {
            self.write_death(of);
        }
    }

    /// Records that the calling thread's batch ends its member. Does nothing on a thread that
    /// applies no batch. A handler of a signal may call it, because it neither locks nor allocates.
    pub fn blame_this_thread() {
        // SAFETY: the pointer is set only while a `Batch` of this thread borrows the record.
        if let Some(record) = unsafe { APPLYING.get().as_ref() } {
            record.has_died.store(true, Ordering::Release);
            record.write_death(record.working().as_ref());
        }
    }

    /// Writes what [`read_death`] reads.
    fn write_death(&self, of: Option<&Working>) {
        let numbers = match of {
            Some(Working { entries, tenant }) => [entries.start, entries.end, tenant.map_or(0, |id| id.0.into())],
            None => [0; 3],
        };

        // A dying process can tell nobody. Without the record the member dies once more.
        let _ = self.write_sector(DEATH_OFFSET, &numbers);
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
fn read_death(file: &File) -> io::Result<Option<Working>> {
    let numbers = read_sector(file, DEATH_OFFSET)?;
    let entries = numbers[0]..numbers[1];
    if entries.is_empty() {
        return Ok(None);
    }
    Ok(Some(Working { entries, tenant: tenant_of(numbers[2]) }))
}

fn read_findings(file: &File) -> io::Result<Findings> {
    let numbers = read_sector(file, FINDINGS_OFFSET)?;

    // The pairs after the last command are 0.
    let mut fatal = Vec::new();
    for pair in numbers[4..].chunks_exact(2) {
        if let Some(tenant) = tenant_of(pair[1]) {
            fatal.push(FatalCommand { index: pair[0], tenant });
        }
    }
    Ok(Findings { suspected: numbers[0]..numbers[1], applied_elsewhere: numbers[2], circumstances: numbers[3], fatal })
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

fn tenant_of(number: u64) -> Option<TenantId> {
    u32::try_from(number).ok().filter(|id| *id != 0).map(TenantId)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACME: TenantId = TenantId(7);

    /// Starts a member once for each batch, which `end` ends. Returns what the next start
    /// concludes.
    fn concluded(batches: [Range<u64>; 2], tenant: Option<TenantId>, end: fn(&DeathRecord)) -> Vec<FatalCommand> {
        let file = tempfile::NamedTempFile::new().unwrap();
        for entries in batches {
            let record = DeathRecord::open(file.path(), 1).unwrap();
            let _batch = record.begin(entries);
            record.working_for(tenant);
            end(&record);
        }
        let fatal = DeathRecord::open(file.path(), 1).unwrap().fatal;
        assert_eq!(DeathRecord::open(file.path(), 1).unwrap().fatal, fatal, "a start alone changes nothing");
        assert_eq!(DeathRecord::open(file.path(), 2).unwrap().fatal, [], "another program tries again");
        fatal
    }

    fn abort(_: &DeathRecord) {
        DeathRecord::blame_this_thread();
    }

    fn grow(record: &DeathRecord) {
        record.expect_death(record.working().as_ref());
    }

    #[test]
    fn conclude() {
        for end in [abort, grow] {
            assert_eq!(concluded([3..9, 5..6], Some(ACME), end), [FatalCommand { index: 5, tenant: ACME }]);
            assert_eq!(concluded([3..9, 9..10], Some(ACME), end), []);
            assert_eq!(concluded([3..9, 5..6], None, end), []);
        }
    }

    #[test]
    fn a_death_of_another_cause_blames_nobody() {
        let kill = |_: &DeathRecord| {};
        let abort_elsewhere = |_: &DeathRecord| std::thread::spawn(DeathRecord::blame_this_thread).join().unwrap();
        let survive = |record: &DeathRecord| {
            grow(record);
            record.expect_death(None);
        };
        for end in [kill, abort_elsewhere, survive] {
            assert_eq!(concluded([5..6, 5..6], Some(ACME), end), []);
        }
    }
}
