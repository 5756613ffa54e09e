//! The collector's decisions, on a model of the files.

use std::cell::{Cell, RefCell};

use super::*;

const MIB: u64 = 1 << 20;

#[derive(Default)]
struct Model {
    files: RefCell<Vec<BlobFile>>,
    table_bytes: u64,
    room_bytes: u64,
    forbids_blob_files: bool,
    searches: Cell<u32>,
    /// The MiB that each step has copied.
    steps: RefCell<Vec<u64>>,
}

impl Collected for Model {
    fn blob_files(&self) -> Result<Vec<BlobFile>, Fault> {
        Ok(self.files.borrow().clone())
    }

    fn table_bytes(&self) -> u64 {
        self.table_bytes
    }

    fn room_bytes(&self) -> u64 {
        self.room_bytes
    }

    fn forbids_blob_files(&self) -> bool {
        self.forbids_blob_files
    }

    fn find_garbage(&self) {
        self.searches.update(|searches| searches + 1);
    }

    fn rewrite_oldest(&self, share: f64) {
        let mut files = self.files.borrow_mut();
        let number = files.last().unwrap().number + 1;
        let count = (1..=files.len()).filter(|count| *count as f64 <= share * files.len() as f64).count();
        let bytes: u64 = files.drain(..count).map(|file| file.live_bytes()).sum();
        self.steps.borrow_mut().push(bytes / MIB);
        if !self.forbids_blob_files {
            files.push(BlobFile { number, bytes, garbage_bytes: 0, checksum: 0 });
        }
    }
}

/// Returns a large disk with files of 100 MiB, which have so many MiB of garbage.
fn with_garbage(garbage_mib: &[u64]) -> Model {
    let file =
        |(number, mib): (u64, &u64)| BlobFile { number, bytes: 100 * MIB, garbage_bytes: mib * MIB, checksum: 0 };
    Model { files: RefCell::new((1..).zip(garbage_mib).map(file).collect()), room_bytes: 1 << 40, ..Model::default() }
}

/// Returns the steps of one round, this long after the start.
fn steps_after(time: Duration, model: Model) -> Vec<u64> {
    let start = Instant::now();
    let mut rounds = Rounds::new(model, Arc::default(), start);
    rounds.round(start + time, &|| true).unwrap();
    rounds.database.steps.take()
}

#[test]
fn old_files_are_rewritten_if_that_frees_twice_what_it_copies() {
    assert_eq!(steps_after(LOOK, with_garbage(&[60, 60])), [0; 0]);
    assert_eq!(steps_after(LOOK, with_garbage(&[60, 80])), [60]);
    assert_eq!(steps_after(LOOK, with_garbage(&[0, 99, 99, 99])), [103], "a live file in front is copied too");
    assert_eq!(steps_after(LOOK, Model { table_bytes: 10 * MIB, ..with_garbage(&[60, 80]) }), [0; 0]);
}

#[test]
fn the_newest_history_is_not_copied_with_old_garbage() {
    assert_eq!(steps_after(LOOK, with_garbage(&[99, 99, 99, 99, 10, 0])), [4]);
}

#[test]
fn a_short_disk_is_worth_more_copying_in_steps_that_fit() {
    assert_eq!(steps_after(LOOK, with_garbage(&[40, 40, 40])), [0; 0]);
    assert_eq!(steps_after(LOOK, Model { room_bytes: 250 * MIB, ..with_garbage(&[40, 40, 40]) }), [120, 60]);
}

#[test]
fn a_full_disk_gets_no_copy_and_the_daily_round_stays_due() {
    let start = Instant::now();
    let mut rounds = Rounds::new(Model { room_bytes: 50 * MIB, ..with_garbage(&[1]) }, Arc::default(), start);
    assert!(rounds.round(start + FIRST_DAILY_ROUND, &|| true).is_err());
    assert_eq!(rounds.database.steps.take(), [0; 0]);

    rounds.database.room_bytes = 100 * MIB;
    rounds.round(start + FIRST_DAILY_ROUND + LOOK, &|| true).unwrap();
    assert_eq!(rounds.database.steps.take(), [99]);
}

#[test]
fn the_daily_round_leaves_no_garbage_and_copies_no_more_than_that_takes() {
    assert_eq!(steps_after(FIRST_DAILY_ROUND, with_garbage(&[0, 0, 0, 1, 0])), [200, 199]);
    assert_eq!(steps_after(FIRST_DAILY_ROUND, with_garbage(&[0, 0])), [0; 0]);
}

#[test]
fn a_lower_cluster_version_empties_all_files() {
    assert_eq!(steps_after(LOOK, Model { forbids_blob_files: true, ..with_garbage(&[0, 0, 0]) }), [200, 100]);
}

#[test]
fn tables_are_compacted_for_enough_deaths_for_a_deleted_tenant_and_once_a_day() {
    let start = Instant::now();
    let deaths = Arc::<Deaths>::default();
    let mut rounds = Rounds::new(Model { table_bytes: 100 * MIB, ..with_garbage(&[0]) }, Arc::clone(&deaths), start);
    let mut searches_after = |time| {
        rounds.round(start + time, &|| true).unwrap();
        rounds.database.searches.take()
    };

    deaths.reclaimed_bytes.store(799 * MIB, Ordering::Relaxed);
    assert_eq!(searches_after(LOOK), 0);
    deaths.reclaimed_bytes.store(800 * MIB, Ordering::Relaxed);
    assert_eq!([searches_after(LOOK), searches_after(LOOK)], [1, 0]);

    deaths.has_cleared_range.store(true, Ordering::Relaxed);
    assert_eq!([searches_after(FIRST_DAILY_ROUND / 2), searches_after(FIRST_DAILY_ROUND / 2)], [1, 0]);

    let rounds_of_two_days = [FIRST_DAILY_ROUND, DAY, FIRST_DAILY_ROUND + DAY];
    assert_eq!(rounds_of_two_days.map(searches_after), [1, 0, 1]);
}
