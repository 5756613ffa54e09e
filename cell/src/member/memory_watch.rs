//! The evidence for a kill for memory (docs/design/replication.md, "Fatal commands").
//!
//! The kernel's kill for memory looks like `kill -9`, and no handler runs. So a thread watches the
//! memory while the member replays its log. No client is served then, so growth is that of `apply`.
//! That does not hold for an embedded member, whose host has memory of its own. It has no such
//! thread.
//!
//! A kubelet delays the start after each kill but the first. So the thread restarts the program
//! just before a kill. Once a command has ended the member, it watches for some minutes more.
//! Clients are served then, so only growth beyond a command's bound counts. A large member does not
//! wait until the kill is near, because each tenant would cost the time to fill all of its memory.
//!
//! The commands of many tenants wait in the log together, so the member meets them in its replays.
//! There a write of one key has a much lower bound, and a kube-apiserver sends hardly anything
//! else.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_raft_server::{DeathRecord, Working};
use tenure_storage::{Command, DeleteRangeRequest, Envelope, KeyRange, TenantId, TxnOp, TxnRequest};

use super::fatal_commands::RESTART;

const SAMPLE_PERIOD: Duration = Duration::from_millis(5);

/// A command that takes less is not to blame, however little memory is left.
const BLAMED_BYTES_MIN: u64 = 32 << 20;

/// A sound command takes no more.
const COMMAND_BYTES_MAX: u64 = 256 << 20;

/// A command that takes more is to blame, however much seems left.
const BLAMED_BYTES_MAX: u64 = 2 * COMMAND_BYTES_MAX;

/// The member restarts once less than one such part of its memory is left.
const RESERVE_PARTS: u64 = 8;

/// Time after a death in which further tenants are expected to meet the same bug. A kubelet
/// forgets its delay after as long.
const WATCHED_AFTER_DEATH: Duration = Duration::from_secs(600);

/// A sound write of one key has fewer copies of its value and of the previous one.
const KEY_WRITE_COPIES_MAX: u64 = 16;

/// A kube-apiserver's update has a comparison, a put and a read.
const KEY_WRITE_PARTS_MAX: usize = 3;

pub(crate) struct MemoryWatch {
    pub(crate) record: Arc<DeathRecord>,
    /// `None` after the replay, because the clients' lists would count as the memory of a write.
    pub(crate) key_writes: Option<Arc<KeyWrites>>,
    pub(crate) limit_bytes: u64,
    pub(crate) cache_bytes: u64,
    pub(crate) request_bytes_max: u64,
}

impl MemoryWatch {
    /// Keeps the record told which command is about to exhaust the memory. `is_set_up` is false
    /// during the replay, and is gone once the member has stopped.
    pub(crate) fn run(mut self, is_set_up: &Weak<AtomicBool>) {
        let began_at = Instant::now();
        let is_replaying = || is_set_up.upgrade().is_some_and(|is_set_up| !is_set_up.load(Ordering::Acquire));
        let follows_death = self.record.follows_death();
        let expects_more = || {
            let has_stopped = is_set_up.strong_count() == 0;
            follows_death && began_at.elapsed() < WATCHED_AFTER_DEATH && !has_stopped
        };

        let mut growth = Growth::default();
        let mut blamed = None;
        while is_replaying() || expects_more() || blamed.is_some() {
            std::thread::sleep(SAMPLE_PERIOD);
            if !is_replaying() {
                self.key_writes = None;
            }

            let suspect = self.sample().and_then(|sample| growth.add(sample, &self));
            let now = if is_replaying() || self.is_beyond_bound(&growth) { suspect } else { None };
            if now != blamed {
                self.record.expect_death(now.as_ref());
                blamed = now;
            }

            if let Some((working, restart)) = blamed.as_ref().zip(RESTART.get())
                && self.should_restart(&growth)
            {
                self.record.die_as_expected(|| {
                    tracing::error!(entries = ?working.entries, "restart, because a command takes far too much memory");
                    restart();
                });
            }
        }
    }

    /// Returns `None` between two batches.
    fn sample(&self) -> Option<Sample> {
        let running = || self.key_writes.as_ref()?.running();
        let before = running();
        let working = self.record.working()?;
        let bytes = private_bytes()?;

        // The memory says something about a write only if that has run all the while.
        let key_write = if running() == before { before } else { None };
        Some(Sample { working, key_write, bytes })
    }

    /// Returns whether a write of one key has taken more than a sound one can. With the default
    /// limit of a request that is 32 MiB.
    fn is_runaway_write(&self, growth: &Growth) -> bool {
        let bound_bytes = BLAMED_BYTES_MIN.max(KEY_WRITE_COPIES_MAX * self.request_bytes_max);
        growth.key_write.is_some_and(|write| growth.last_bytes.saturating_sub(write.first_bytes) > bound_bytes)
    }

    /// Returns whether one tenant's work has taken more than a sound command would.
    fn is_beyond_bound(&self, growth: &Growth) -> bool {
        self.is_runaway_write(growth) || growth.exceeds(COMMAND_BYTES_MAX)
    }

    /// Returns whether the member restarts now, because of work that is blamed.
    ///
    /// Before a first death nothing shows that the work cannot end, so it gets all the memory that
    /// can be spared. After a death that has taught nothing, a restart would be one of many.
    fn should_restart(&self, growth: &Growth) -> bool {
        if self.record.follows_no_death() {
            return self.is_about_to_kill(growth) && growth.exceeds(COMMAND_BYTES_MAX + self.cache_bytes);
        }
        self.record.follows_death() && self.is_hopeless(growth)
    }

    /// Returns whether unsound work has taken all but the reserve.
    fn is_about_to_kill(&self, growth: &Growth) -> bool {
        let is_kill_near = growth.last_bytes >= self.limit_bytes - self.limit_bytes / RESERVE_PARTS;
        is_kill_near && self.is_beyond_bound(growth)
    }

    /// Returns whether it is of no use to wait for the end of the blamed work.
    fn is_hopeless(&self, growth: &Growth) -> bool {
        // A sound command may also fill the engine's cache, which is empty after a start.
        let is_unsound = self.is_runaway_write(growth) || growth.exceeds(BLAMED_BYTES_MAX + self.cache_bytes);
        is_unsound || self.is_about_to_kill(growth)
    }
}

/// Numbers the writes of one key, so that another thread sees whether the same one still runs.
#[derive(Default)]
pub(crate) struct KeyWrites {
    begun: AtomicU64,
    /// 0 while `apply` does other work.
    running: AtomicU64,
}

impl KeyWrites {
    /// Notes that `apply` turns to this command, or to other work.
    pub(crate) fn turn_to(&self, command: Option<&[u8]>) {
        self.running.store(0, Ordering::Release);

        let envelope = command.and_then(|bytes| Envelope::decode(Bytes::copy_from_slice(bytes)).ok());
        if envelope.is_some_and(|envelope| is_key_write(&envelope.command)) {
            let number = self.begun.fetch_add(1, Ordering::Relaxed) + 1;
            self.running.store(number, Ordering::Release);
        }
    }

    fn running(&self) -> Option<u64> {
        Some(self.running.load(Ordering::Acquire)).filter(|number| *number != 0)
    }
}

/// Returns whether the command's form alone shows that it reads no more than a few values.
fn is_key_write(command: &Command) -> bool {
    if let Command::Txn(TxnRequest { compares, success, failure }) = command {
        return compares.len() + success.len() + failure.len() <= KEY_WRITE_PARTS_MAX
            && compares.iter().all(|compare| is_single(&compare.range))
            && success.iter().chain(failure).all(has_single_key);
    }
    matches!(command, Command::Put(_) | Command::DeleteRange(DeleteRangeRequest { range: KeyRange::Single(_), .. }))
}

fn has_single_key(op: &TxnOp) -> bool {
    match op {
        TxnOp::Put(_) => true,
        TxnOp::Range(read) => is_single(&read.range),
        TxnOp::DeleteRange(delete) => is_single(&delete.range),
        TxnOp::Txn(_) => false,
    }
}

fn is_single(range: &KeyRange) -> bool {
    matches!(range, KeyRange::Single(_))
}

/// Returns the resident memory of this process that no file backs.
fn private_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/self/statm").ok()?;
    let mut pages = text.split_whitespace().skip(1).map_while(|field| field.parse::<u64>().ok());
    let resident = pages.next()?;
    let shared = pages.next()?;
    Some(resident.saturating_sub(shared) * rustix::param::page_size() as u64)
}

struct Sample {
    working: Working,
    /// The number that [`KeyWrites`] has given to the running command.
    key_write: Option<u64>,
    bytes: u64,
}

#[derive(Clone, Copy)]
struct SeenWrite {
    number: u64,
    first_bytes: u64,
}

/// How the memory has grown during one batch.
#[derive(Default)]
struct Growth {
    first_index: u64,
    first_bytes: u64,
    last_bytes: u64,
    bytes_by_tenant: BTreeMap<Option<TenantId>, u64>,
    /// The write of one key that ran at the last sample.
    key_write: Option<SeenWrite>,
}

impl Growth {
    /// Returns whether one tenant's work has taken more than this.
    fn exceeds(&self, bound_bytes: u64) -> bool {
        self.bytes_by_tenant.values().any(|bytes| *bytes > bound_bytes)
    }

    /// Returns the work that is to blame: a runaway write, or else what has taken most of the
    /// memory that was left when its batch began.
    fn add(&mut self, Sample { working, key_write, bytes }: Sample, watch: &MemoryWatch) -> Option<Working> {
        let Working { entries, tenant, .. } = working;
        if entries.start != self.first_index {
            *self = Growth { first_index: entries.start, first_bytes: bytes, last_bytes: bytes, ..Growth::default() };
        }

        let own = self.bytes_by_tenant.entry(tenant).or_default();
        *own = (*own + bytes).saturating_sub(self.last_bytes);
        self.last_bytes = bytes;

        if key_write != self.key_write.map(|write| write.number) {
            self.key_write = key_write.map(|number| SeenWrite { number, first_bytes: bytes });
        }
        if watch.is_runaway_write(self) {
            return Some(Working { entries, tenant, place: None });
        }

        let room_bytes = watch.limit_bytes.saturating_sub(self.first_bytes);
        let blamed_bytes = (room_bytes / 3 * 2).clamp(BLAMED_BYTES_MIN, BLAMED_BYTES_MAX);
        let (tenant, taken_bytes) = self.bytes_by_tenant.iter().max_by_key(|(_, bytes)| **bytes)?;
        if *taken_bytes < blamed_bytes {
            return None;
        }
        Some(Working { entries, tenant: *tenant, place: None })
    }
}

#[cfg(test)]
mod tests {
    use tenure_storage::{Compare, PutRequest, RangeRequest};

    use super::*;

    fn watch(limit_mib: u64, request_mib: u64) -> MemoryWatch {
        let file = tempfile::NamedTempFile::new().unwrap();
        MemoryWatch {
            record: Arc::new(DeathRecord::open(file.path(), 1).unwrap()),
            key_writes: None,
            limit_bytes: limit_mib << 20,
            cache_bytes: 256 << 20,
            request_bytes_max: request_mib << 20,
        }
    }

    fn sample(index: u64, tenant: u32, key_write: Option<u64>, mib: u64) -> Sample {
        let working = Working { entries: index..index + 1, tenant: Some(TenantId(tenant)), place: None };
        Sample { working, key_write, bytes: mib << 20 }
    }

    /// Each sample has an index, a tenant and the MiB in use. Returns who is blamed at the last.
    fn blamed(limit_mib: u64, samples: &[(u64, u32, u64)]) -> Option<u32> {
        let (watch, mut growth, mut blamed) = (watch(limit_mib, 1), Growth::default(), None);
        for &(index, tenant, mib) in samples {
            blamed = growth.add(sample(index, tenant, None, mib), &watch);
        }
        Some(blamed?.tenant?.0)
    }

    #[test]
    fn only_a_command_that_takes_the_memory_is_blamed() {
        assert_eq!(blamed(512, &[(1, 2, 100), (1, 2, 480), (1, 3, 500)]), Some(2));
        assert_eq!(blamed(64_000, &[(1, 2, 100), (1, 2, 700)]), Some(2));
        assert_eq!(blamed(1_024, &[(1, 2, 100), (1, 2, 350)]), None, "a command within its bound");
        assert_eq!(blamed(512, &[(1, 2, 505), (1, 2, 512)]), None, "a member that was full before");
        assert_eq!(blamed(512, &[(1, 2, 100), (1, 2, 480), (2, 2, 500)]), None, "a command that has ended");
    }

    /// Each sample has the number of a write and the MiB in use.
    fn restarts(request_mib: u64, samples: &[(Option<u64>, u64)]) -> bool {
        let (watch, mut growth, mut blamed) = (watch(64_000, request_mib), Growth::default(), None);
        for &(key_write, mib) in samples {
            blamed = growth.add(sample(1, 2, key_write, mib), &watch);
        }
        blamed.is_some() && watch.is_hopeless(&growth)
    }

    #[test]
    fn a_write_of_one_key_has_a_low_bound() {
        assert!(restarts(1, &[(Some(1), 100), (Some(1), 120), (Some(1), 140)]));
        assert!(!restarts(1, &[(None, 100), (None, 400)]), "a delete of a range");
        assert!(!restarts(1, &[(None, 100), (Some(1), 400), (Some(1), 401)]), "a write after that delete");
        assert!(!restarts(1, &[(Some(1), 100), (Some(2), 130), (Some(3), 160)]), "many sound writes");
        assert!(!restarts(15, &[(Some(1), 100), (Some(1), 200)]), "the largest values");
    }

    #[test]
    fn before_a_first_death_the_member_restarts_only_just_before_the_kill() {
        let restarts_at = |first_mib, last_mib| {
            let (watch, mut growth) = (watch(8_000, 1), Growth::default());
            growth.add(sample(1, 2, None, first_mib), &watch);
            growth.add(sample(1, 2, None, last_mib), &watch);
            watch.should_restart(&growth)
        };
        assert!(restarts_at(100, 7_100));
        assert!(!restarts_at(100, 6_900), "a command that may still end");
        assert!(!restarts_at(6_600, 7_100), "a sound command that also fills the cache");
    }

    #[test]
    fn only_commands_on_single_keys_are_numbered() {
        let is_numbered = |command| {
            let writes = KeyWrites::default();
            writes.turn_to(Some(&Envelope::new(TenantId(2), 1, command).encode()));
            writes.running().is_some()
        };
        let (key, all) = (KeyRange::Single("k".into()), KeyRange::From("k".into()));
        let update = |read: &KeyRange, puts| {
            Command::Txn(TxnRequest {
                compares: vec![Compare::absent("k")],
                success: vec![TxnOp::Put(PutRequest::new("k", "v")); puts],
                failure: vec![TxnOp::Range(RangeRequest::from(read.clone()))],
            })
        };

        assert!(is_numbered(update(&key, 1)));
        assert!(is_numbered(Command::DeleteRange(key.clone().into())));
        assert!(!is_numbered(update(&key, 2)));
        assert!(!is_numbered(update(&all, 1)));
        assert!(!is_numbered(Command::DeleteRange(all.into())));
    }
}
