//! The log on disk, compared with its model, and after crashes and failures of the disk.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use raft::GetEntriesContext;
use raft::Storage as _;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState};
use tenure_storage::Fault;

use super::*;
use crate::position::{Conf, Position};
use crate::tests::files_with;

const FLUSH_BYTES: u64 = 256 << 10;

fn entry(index: u64, term: u64, bytes: usize) -> Entry {
    Entry { index, term, data: Bytes::from(vec![index as u8; bytes]), ..Entry::default() }
}

fn write_of(entries: Vec<Entry>, commit: u64) -> LogWrite {
    let term = entries.last().map_or(1, |entry| entry.term);
    let hard_state = HardState { term, commit, ..HardState::default() };
    LogWrite { entries, hard_state: Some(hard_state), conf: None }
}

fn bootstrap(log: &dyn LogStore) {
    let state = ConfState::from((vec![1, 2, 3], vec![]));
    log.bootstrap(1, Position { index: BOOTSTRAP_INDEX, term: 1 }, &Conf { index: BOOTSTRAP_INDEX, state }).unwrap();
}

fn all_entries(log: &dyn LogStore) -> Vec<Entry> {
    read_entries(log).unwrap()
}

fn read_entries(log: &dyn LogStore) -> Result<Vec<Entry>, Fault> {
    let recovered = log.recover()?;
    let (low, high) = (recovered.truncated.index + 1, recovered.last_index + 1);
    let mut entries: Vec<Entry> = Vec::new();
    while low + (entries.len() as u64) < high {
        entries.extend(log.entries(low + entries.len() as u64, high, 1000)?);
    }
    Ok(entries)
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends entries of a new term, from this many before the end, with these sizes.
    Append {
        back: u64,
        sizes: Vec<usize>,
    },
    /// Removes this share of the log, in percent.
    Truncate(u64),
    /// Installs a snapshot that replaces everything, this many entries after the last.
    Install(u64),
    /// Moves entries and records, as earlier releases did.
    Move,
    Seal,
    Purge,
    Reopen,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0u64..4, prop::collection::vec(0usize..20_000, 1..6))
            .prop_map(|(back, sizes)| Step::Append { back, sizes }),
        2 => (0u64..=100).prop_map(Step::Truncate),
        1 => (1u64..4).prop_map(Step::Install),
        1 => Just(Step::Move),
        1 => Just(Step::Seal),
        1 => Just(Step::Purge),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn the_engine_mirrors_the_model(steps in prop::collection::vec(step(), 1..60)) {
        mirror(steps);
    }
}

/// The second move drops the file that has the truncation, and keeps the one with the first entry.
#[test]
fn entries_that_were_moved_and_truncated_do_not_come_back() {
    let append = Step::Append { back: 0, sizes: vec![0] };
    mirror(vec![append.clone(), Step::Move, append.clone(), Step::Truncate(100), Step::Move, Step::Reopen, append]);
}

fn mirror(steps: Vec<Step>) {
    let dir = tempfile::tempdir().unwrap();
    let model = MemoryLog::default();
    let mut engine = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
    assert_eq!(engine.recover().unwrap(), Recovered::default());
    bootstrap(&model);
    bootstrap(&engine);
    for (term, step) in steps.into_iter().enumerate() {
        let recovered = model.recover().unwrap();
        let (truncated, last) = (recovered.truncated.index, recovered.last_index);
        match step {
            Step::Append { back, sizes } => {
                let first = (last + 1).saturating_sub(back).max(truncated + 1);
                let entries = (first..).zip(sizes).map(|(index, size)| entry(index, term as u64 + 2, size));
                let write = write_of(entries.collect(), truncated);
                model.append(&write).unwrap();
                engine.append(&write).unwrap();
            }
            Step::Truncate(percent) => {
                let through = truncated + (last - truncated) * percent / 100;
                if through > truncated {
                    let term = model.entries(through, through + 1, 1).unwrap()[0].term;
                    model.truncate(Position { index: through, term }).unwrap();
                    engine.truncate(Position { index: through, term }).unwrap();
                }
            }
            Step::Install(ahead) => {
                let at = Position { index: last + ahead, term: term as u64 + 2 };
                let conf = Conf { index: at.index, ..Conf::default() };
                for log in [&model as &dyn LogStore, &engine] {
                    log.begin_install(at, &conf).unwrap();
                    log.finish_install(at, &conf).unwrap();
                }
            }
            Step::Move => engine.move_entries_for_test(),
            Step::Seal => assert_eq!(engine.seal().unwrap(), Some(last)),
            Step::Purge => assert!(engine.purge().unwrap()),
            Step::Reopen => {
                drop(engine);
                engine = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
            }
        }
        assert_eq!(engine.recover().unwrap(), model.recover().unwrap());
        assert_eq!(all_entries(&engine), all_entries(&model));
    }
}

fn newest_file(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
    files.filter(|file| file.extension().is_some_and(|kind| kind == "raftlog")).max().unwrap()
}

// However the newest file ends, everything written before is there, in whole batches only, and the
// log continues from there. Nothing that was synced is lost that way, so the mark is removed each
// time, as if the power had failed before it reached the disk.
#[test]
fn a_torn_or_garbled_tail_loses_only_what_it_held() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
    bootstrap(&log);
    // Two entries in a batch, because half a batch must never be visible.
    for batch in 0..8u64 {
        let first = 2 + batch * 2;
        log.append(&write_of(vec![entry(first, 2, 40), entry(first + 1, 2, 40)], first)).unwrap();
    }
    drop(log);
    let file = newest_file(dir.path());
    let content = fs::read(&file).unwrap();
    let expected = all_entries(&EngineLog::open(dir.path(), FLUSH_BYTES).unwrap());
    assert_eq!(expected.len(), 16);

    // At every seventh byte of the last batches in turn, the file ends, or the byte changes, or
    // zeros follow.
    let batch_bytes = content.len() / 9;
    for at in (content.len() - 3 * batch_bytes..content.len()).rev().step_by(7) {
        for damage in ["cut", "flipped", "zeroed"] {
            let mut damaged = content.clone();
            match damage {
                "cut" => damaged.truncate(at),
                "flipped" => damaged[at] ^= 0x55,
                _ => damaged[at..].fill(0),
            }
            fs::write(&file, &damaged).unwrap();
            let _ = fs::remove_file(dir.path().join("synced"));
            let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
            let recovered = log.recover().unwrap();
            let Ok(entries) = read_entries(&log) else {
                // Rot before the last batch is no torn tail. It is found when the batch is read,
                // and not taken for the end.
                assert!(damage == "flipped" && at < content.len() - batch_bytes, "{damage} at {at}");
                continue;
            };
            let unhurt = 16 - (content.len() - at).div_ceil(batch_bytes).max(1) * 2 - 2;
            assert!(entries.len() % 2 == 0 && entries.len() >= unhurt, "{damage} at {at}: {}", entries.len());
            assert_eq!(entries[..], expected[..entries.len()], "{damage} at {at}");
            assert!(recovered.hard_state.commit <= recovered.last_index, "{damage} at {at}");
            let next = recovered.last_index + 1;
            log.append(&write_of(vec![entry(next, 3, 10)], next)).unwrap();
            drop(log);
            let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
            assert_eq!(log.recover().unwrap().last_index, next, "{damage} at {at}");
        }
    }
}

// Rot in a synced batch of the newest file would remove everything after it. The member must not
// start without that.
#[test]
fn rot_is_not_taken_for_a_torn_tail() {
    let dir = tempfile::tempdir().unwrap();
    let open = || EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
    let log = open();
    bootstrap(&log);
    for index in 2..10 {
        log.append(&write_of(vec![entry(index, 2, 40)], index)).unwrap();
    }
    drop(log);
    let file = newest_file(dir.path());
    let content = fs::read(&file).unwrap();
    let unhurt = all_entries(&open());
    // In each third of the file: its header, its middle, and its last batch.
    for at in [0, content.len() / 2, content.len() - 1] {
        let mut damaged = content.clone();
        damaged[at..].fill(0xee);
        fs::write(&file, &damaged).unwrap();
        for _ in 0..2 {
            let fault = open().recover().unwrap_err().to_string();
            assert!(fault.contains("what was on the disk is lost after entry"), "{at}: {fault}");
        }
        assert!(fs::read(&file).unwrap() == damaged, "a start that fails cuts nothing");
    }
    // Without the mark the file is cut, and a copy stays.
    let damaged = fs::read(&file).unwrap();
    fs::rename(dir.path().join("synced"), dir.path().join("aside")).unwrap();
    assert_eq!(open().recover().unwrap().last_index, 8);
    assert!(fs::read(file.with_extension("rotten")).unwrap() == damaged);
    fs::rename(dir.path().join("aside"), dir.path().join("synced")).unwrap();
    fs::write(&file, &content).unwrap();
    assert_eq!(all_entries(&open()), unhurt);
    // A write that the mark does not contain yet is right, and so is one that shortens the log.
    let mark = fs::read(dir.path().join("synced")).unwrap();
    open().append(&write_of(vec![entry(10, 2, 40)], 9)).unwrap();
    fs::write(dir.path().join("synced"), mark).unwrap();
    assert_eq!(open().recover().unwrap().last_index, 10);
    open().append(&write_of(vec![entry(5, 3, 40)], 4)).unwrap();
    assert_eq!(open().recover().unwrap().last_index, 5);
    // If the mark knows a log that is gone, no new log is begun.
    for file in fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().path()) {
        if file.extension().is_some() {
            fs::remove_file(file).unwrap();
        }
    }
    assert!(open().recover().is_err());
}

// Damage in a file before the newest is no torn tail. The member must not start without its
// content.
#[test]
fn damage_before_the_tail_is_a_fault() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
    bootstrap(&log);
    let oldest = newest_file(dir.path());
    for index in 2..40 {
        log.append(&write_of(vec![entry(index, 2, 8000)], index)).unwrap();
    }
    drop(log);
    assert_ne!(newest_file(dir.path()), oldest, "several files");
    let mut content = fs::read(&oldest).unwrap();
    let middle = content.len() / 2;
    // The index of a batch follows its entries. This is enough bytes to hit one.
    content[middle..middle + 9000].fill(0xee);
    fs::write(&oldest, &content).unwrap();
    assert!(EngineLog::open(dir.path(), FLUSH_BYTES).is_err());
}

#[test]
fn an_unknown_layout_is_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
    bootstrap(&log);
    log.put_layout_version_for_test(9);
    let refusal = log.recover().unwrap_err().to_string();
    assert!(refusal.contains("version 9"), "{refusal}");
}

// Emptied files are used again, so the disk space follows the truncation.
#[test]
fn disk_space_follows_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
    bootstrap(&log);
    for index in 2..2000 {
        log.append(&write_of(vec![entry(index, 2, 4000)], index)).unwrap();
        if index % 50 == 0 {
            log.truncate(Position { index: index - 5, term: 2 }).unwrap();
        }
    }
    let on_disk: u64 = fs::read_dir(dir.path()).unwrap().map(|file| file.unwrap().metadata().unwrap().len()).sum();
    assert!(on_disk < 8 * FLUSH_BYTES, "{on_disk} bytes for 8 MB written");
}

// For a member that fetches a snapshot, the log keeps many times what it keeps otherwise.
// Truncations must not copy that, since all writes would wait. A concurrent read for another member
// must find it.
#[test]
fn what_a_truncation_leaves_stays_where_it_is() {
    for entry_bytes in [4_000, 60_000] {
        let dir = tempfile::tempdir().unwrap();
        let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
        bootstrap(&log);
        let first_kept = 2 + FLUSH_BYTES / entry_bytes * 5;
        let end = first_kept + 8 * FLUSH_BYTES / entry_bytes;
        for index in 2..end {
            log.append(&write_of(vec![entry(index, 2, entry_bytes as usize)], index)).unwrap();
        }
        std::thread::scope(|threads| {
            let truncations = threads.spawn(|| {
                for index in first_kept - 20..first_kept {
                    log.truncate(Position { index, term: 2 }).unwrap();
                }
            });
            while !truncations.is_finished() {
                let read = log.entries(first_kept, end, u64::MAX).unwrap();
                assert_eq!(read.len() as u64, end - first_kept);
            }
        });
        // Reserved space of a file is released when the file is closed.
        drop(log);
        let files = fs::read_dir(dir.path()).unwrap().map(Result::unwrap);
        let moved = files.filter(|file| file.path().extension().is_some_and(|kind| kind == "rewrite"));
        let moved_bytes: u64 = moved.map(|file| file.metadata().unwrap().len()).sum();
        assert!(moved_bytes < 4_000, "{moved_bytes} bytes of entries of {entry_bytes} were moved");
    }
}

const SECRET: &[u8] = b"a deleted secret";

/// Appends entries of 8,000 bytes that repeat [`SECRET`]. Eight or nine fill a file.
fn append_secrets(log: &EngineLog, indexes: std::ops::Range<u64>) {
    for index in indexes {
        let entry = Entry { data: SECRET.repeat(500).into(), ..entry(index, 2, 0) };
        log.append(&write_of(vec![entry], index)).unwrap();
    }
}

/// Returns a log with secrets up to entry 40, in files that are in use or wait for reuse.
fn with_secrets(dir: &Path) -> EngineLog {
    let log = EngineLog::open(dir, FLUSH_BYTES).unwrap();
    bootstrap(&log);
    append_secrets(&log, 2..41);
    log.truncate(Position { index: 35, term: 2 }).unwrap();
    log
}

fn purge_through(log: &EngineLog, index: u64) {
    log.truncate(Position { index, term: 2 }).unwrap();
    assert!(log.purge().unwrap());
}

/// Returns a copy of a log's directory, as a kill would leave it.
fn killed(dir: &Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(dir).unwrap().map(Result::unwrap) {
        if !file.file_name().to_string_lossy().starts_with("spare") {
            fs::copy(file.path(), copy.path().join(file.file_name())).unwrap();
        }
    }
    copy
}

#[test]
fn a_purge_leaves_no_byte_from_before_the_seal() {
    let dir = tempfile::tempdir().unwrap();
    let log = with_secrets(dir.path());
    assert_eq!(log.seal().unwrap(), Some(40));
    let later = vec![entry(41, 2, 100)];
    log.append(&write_of(later.clone(), 41)).unwrap();

    log.truncate(Position { index: 40, term: 2 }).unwrap();
    let marked = files_with(dir.path(), SECRET);
    assert!(marked.len() > 2, "emptied files wait for reuse: {marked:?}");
    assert!(marked.iter().any(|name| dir.path().join(name) == newest_file(dir.path())), "the newest is reused");

    let emptied = fs::File::open(dir.path().join(marked.iter().min().unwrap())).unwrap();
    assert!(log.purge().unwrap());
    assert_eq!(files_with(dir.path(), SECRET), [""; 0]);
    assert_eq!(emptied.metadata().unwrap().len(), 0, "a file that is still open keeps no blocks");
    assert_eq!(all_entries(&log), later);

    drop(log);
    assert_eq!(all_entries(&EngineLog::open(dir.path(), FLUSH_BYTES).unwrap()), later);
}

// A power cut may keep the removal of any emptied file, and lose those of the others.
#[test]
fn a_purge_that_a_crash_cut_off_is_finished_in_the_next_run() {
    let dir = tempfile::tempdir().unwrap();
    let log = with_secrets(dir.path());
    log.seal().unwrap();
    let later = vec![entry(41, 2, 100)];
    log.append(&write_of(later.clone(), 41)).unwrap();
    log.truncate(Position { index: 40, term: 2 }).unwrap();

    let mut emptied = files_with(dir.path(), SECRET);
    emptied.retain(|name| dir.path().join(name) != newest_file(dir.path()));
    for removed in 0..1 << emptied.len() {
        let copy = killed(dir.path());
        for (_, name) in emptied.iter().enumerate().filter(|(at, _)| (removed >> at) & 1 == 1) {
            fs::remove_file(copy.path().join(name)).unwrap();
        }

        let log = EngineLog::open(copy.path(), FLUSH_BYTES).unwrap();
        assert_eq!(all_entries(&log), later);
        purge_through(&log, 40);
        assert_eq!(files_with(copy.path(), SECRET), [""; 0], "{removed:b}");
        assert_eq!(all_entries(&EngineLog::open(killed(copy.path()).path(), FLUSH_BYTES).unwrap()), later);
    }
}

#[test]
fn a_purge_removes_moved_entries_and_copies_but_no_evidence() {
    let dir = tempfile::tempdir().unwrap();
    let log = with_secrets(dir.path());
    log.move_entries_for_test();
    assert!(files_with(dir.path(), SECRET).iter().any(|name| name.ends_with(".rewrite")));
    for kind in ["uncut", "raftlog.reserved", "rotten"] {
        fs::write(dir.path().join(format!("0000000000000001.{kind}")), SECRET).unwrap();
    }

    log.seal().unwrap();
    purge_through(&log, 40);
    assert_eq!(files_with(dir.path(), SECRET), ["0000000000000001.rotten"]);
}

#[test]
fn a_seal_begins_a_file_only_after_an_entry() {
    let dir = tempfile::tempdir().unwrap();
    let log = with_secrets(dir.path());
    let seal = || (log.seal().unwrap(), newest_file(dir.path()));
    let first = seal();
    assert_eq!(seal(), first);

    append_secrets(&log, 41..42);
    let (index, file) = seal();
    assert!(index == Some(41) && file > first.1);
}

// raft-engine asks for emptied files that the purge has removed, and for those that it has cut.
#[test]
fn files_are_filled_after_a_purge() {
    let dir = tempfile::tempdir().unwrap();
    let log = with_secrets(dir.path());
    let newest_bytes = || fs::metadata(newest_file(dir.path())).unwrap().len();
    log.seal().unwrap();
    purge_through(&log, 40);
    assert!(newest_bytes() >= 64 << 10);

    for index in 41..60 {
        append_secrets(&log, index..index + 1);
        log.seal().unwrap();
        assert!(newest_bytes() >= 64 << 10, "after entry {index}");
        log.truncate(Position { index, term: 2 }).unwrap();
    }
}

#[test]
fn appends_go_on_during_purges() {
    let dir = tempfile::tempdir().unwrap();
    let log = with_secrets(dir.path());
    std::thread::scope(|threads| {
        let writer = threads.spawn(|| {
            for index in 41..400 {
                append_secrets(&log, index..index + 1);
                if index % 30 == 0 {
                    log.truncate(Position { index: index - 1, term: 2 }).unwrap();
                }
            }
        });
        while !writer.is_finished() {
            assert!(log.purge().unwrap());
        }
    });

    let entries = all_entries(&EngineLog::open(killed(dir.path()).path(), FLUSH_BYTES).unwrap());
    assert!(entries.iter().map(|entry| entry.index).eq(390..400));
}

#[test]
fn a_log_whose_seal_failed_takes_no_write() {
    let dir = tempfile::tempdir().unwrap();
    let log = EngineLog::open(dir.path(), FLUSH_BYTES).unwrap();
    bootstrap(&log);
    // No file can have this name.
    fs::create_dir(dir.path().join("0000000000000002.raftlog")).unwrap();

    assert!(log.seal().is_err());
    assert!(log.append(&write_of(vec![entry(2, 2, 40)], 2)).is_err());
}

#[test]
fn later_writes_replace_what_they_overlap() {
    let mut write = write_of(vec![entry(5, 1, 0), entry(6, 1, 0), entry(7, 1, 0)], 4);
    write.merge(write_of(vec![entry(6, 2, 0)], 5));
    let terms: Vec<_> = write.entries.iter().map(|entry| (entry.index, entry.term)).collect();
    assert_eq!(terms, [(5, 1), (6, 2)]);
    assert_eq!(write.hard_state.as_ref().unwrap().commit, 5);
    write.merge(LogWrite::default());
    assert_eq!(write.hard_state.as_ref().unwrap().commit, 5, "nothing said, nothing changed");
}

/// Returns a log with the entries 2..=20 of term 1, all on disk, and `cache_bytes` of memory.
fn tailed(cache_bytes: usize) -> Arc<Log> {
    let store = Arc::new(MemoryLog::default());
    bootstrap(&*store);
    let recovered = store.recover().unwrap();
    let log = Arc::new(Log::new(store, recovered, cache_bytes, 100));
    let entries: Vec<_> = (2..=20).map(|index| entry(index, 1, 52)).collect();
    entries.iter().for_each(|entry| log.append(std::slice::from_ref(entry)));
    log.store().append(&write_of(entries, 1)).unwrap();
    log.mark_persisted(Position { index: 20, term: 1 });
    log
}

// Raft sees one log, wherever the border between disk and memory is.
#[test]
fn raft_reads_across_the_end_of_the_cache() {
    for cache_bytes in [0, 100, 550, 10_000] {
        let log = tailed(cache_bytes);
        let storage = RaftStorage(Arc::clone(&log));
        let read = |low, high, max: Option<u64>| {
            let entries = storage.entries(low, high, max, GetEntriesContext::empty(false)).unwrap();
            entries.iter().map(|entry| entry.index).collect::<Vec<_>>()
        };
        assert_eq!(read(2, 21, None), (2..=20).collect::<Vec<_>>(), "cache of {cache_bytes}");
        assert_eq!(read(14, 18, Some(250)), [14, 15, 16], "cut where the bytes are reached");
        assert_eq!(read(3, 21, Some(0)), [3], "at least one");
        assert_eq!((storage.term(1), storage.term(2), storage.term(20)), (Ok(1), Ok(1), Ok(1)));
        assert!(storage.term(21).is_err());

        log.hide_through(10).unwrap();
        assert_eq!(storage.first_index(), Ok(11));
        assert_eq!(storage.term(10), Ok(1), "the term before the first entry is kept");
        assert!(storage.entries(10, 12, None, GetEntriesContext::empty(false)).is_err());
        assert!(storage.term(9).is_err());
        let left = log.bytes_after(10);
        assert!((1000..=1100).contains(&left), "{left} of 10 entries of 100 bytes");
        let left = log.bytes_after(15);
        assert!((500..=600).contains(&left), "{left} of 5 entries of 100 bytes");
        assert!((15..=16).contains(&log.index_before_last(500)), "{}", log.index_before_last(500));
        assert_eq!(log.index_before_last(1 << 20), 10);
    }
}

// Before each candidacy, raft looks for changes of members in everything that is committed and not
// applied, which may be more than fits into memory.
#[test]
fn raft_finds_changes_of_members_without_reading_data() {
    for cache_bytes in [0, 10_000] {
        let log = tailed(cache_bytes);
        let change = Entry { entry_type: EntryType::EntryConfChangeV2, ..entry(21, 1, 100) };
        log.append(std::slice::from_ref(&change));
        let storage = RaftStorage(Arc::clone(&log));
        let found = storage.entries(2, 22, None, GetEntriesContext::empty(false)).unwrap();
        let (last, others) = found.split_last().unwrap();
        assert_eq!(*last, change);
        assert_eq!(others.len(), 19);
        assert!(others.iter().all(|entry| entry.data.is_empty()));
    }
}

// Entries that are not on disk stay in memory whatever the limit. A report about replaced entries
// has no effect.
#[test]
fn only_what_is_on_disk_leaves_the_cache() {
    let log = tailed(0);
    log.append(&[entry(21, 1, 10), entry(22, 1, 10)]);
    log.append(&[entry(22, 2, 10)]);
    log.mark_persisted(Position { index: 22, term: 1 });
    let found = log.entries_between(21, 23, u64::MAX).unwrap().unwrap();
    assert_eq!(found.iter().map(|entry| entry.term).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(log.last_index(), 22);
}

#[test]
fn released_entries_leave_the_cache_once_they_are_on_disk() {
    let log = tailed(usize::MAX);
    log.append(&[entry(21, 1, 10), entry(22, 1, 10)]);
    let left = [(22, usize::MAX), (15, 0), (22, 0)].map(|(index, kept_bytes)| {
        log.release_before(index, kept_bytes);
        log.cached_entries()
    });
    assert_eq!(left, [21, 8, 3]);
    assert_eq!(log.entries_between(2, 20, u64::MAX).unwrap().unwrap().len(), 18);
}

// A snapshot replaces entries, including some after it that another leader never committed. A crash
// during its installation leaves the old log with a note, or the new one.
#[test]
fn a_snapshot_replaces_the_log() {
    fn check(reopen: &mut dyn FnMut() -> Arc<dyn LogStore>) {
        let at = Position { index: 15, term: 3 };
        let conf = |index| Conf { index, state: ConfState { voters: vec![index], ..ConfState::default() } };
        let store = reopen();
        store.bootstrap(1, Position { index: 1, term: 1 }, &conf(1)).unwrap();
        store.append(&write_of((2..=20).map(|index| entry(index, 1, 10)).collect(), 1)).unwrap();
        store.begin_install(at, &conf(15)).unwrap();
        drop(store);
        let noted = reopen();
        let found = noted.recover().unwrap();
        assert_eq!((found.installing, found.last_index), (Some((at, conf(15))), 20));
        noted.cancel_install().unwrap();
        assert_eq!(noted.recover().unwrap().installing, None);
        noted.begin_install(at, &conf(15)).unwrap();
        noted.finish_install(at, &conf(15)).unwrap();
        noted.append(&write_of(vec![entry(16, 4, 10)], 4)).unwrap();
        drop(noted);
        let found = reopen().recover().unwrap();
        assert_eq!((found.truncated, found.last_index, found.member_id), (at, 16, Some(1)));
        assert_eq!((found.conf, found.installing, found.hard_state.term), (conf(15), None, 4));
    }
    let dir = tempfile::tempdir().unwrap();
    check(&mut || Arc::new(EngineLog::open(dir.path(), 1 << 20).unwrap()));
    let memory = Arc::new(MemoryLog::default());
    check(&mut || Arc::clone(&memory) as Arc<dyn LogStore>);
}
