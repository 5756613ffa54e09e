//! Decides which dead bytes are worth the work of freeing them (docs/design/storage.md, "Dead
//! values").
//!
//! There is one rule. Work must free at least its cost times a *price*, and the price follows the
//! disk's spare room. So a roomy disk copies little, and a full one frees whatever is dead.

use std::time::Duration;

use super::blobs::BlobFile;
use super::options::BLOB_FILE_BYTES;

/// The price on a disk with plenty of room.
const PRICE_MAX: f64 = 2.0;

/// At that price, upkeep rests so many times as long as it works.
const REST_PER_WORK_MAX: f64 = 3.0;

/// At that price, work waits while the last look has added more than one in so many dead bytes. So
/// a steady flow of deaths waits for so many looks.
const LOOKS_WAITED_MAX: f64 = 60.0;

/// A byte of a table costs as much to rewrite as so many bytes of a blob file, because tables have
/// small rows and a stronger compression.
const TABLE_COST: u64 = 4;

/// A blob file is small below this size.
const SMALL_FILE_BYTES: u64 = BLOB_FILE_BYTES / 16;

/// Returns the cost of rewriting tables of this size. The flush and the syncs count as a blob file.
pub(super) fn cost_of_tables(table_bytes: u64) -> u64 {
    table_bytes.saturating_mul(TABLE_COST) + BLOB_FILE_BYTES
}

/// The bytes that work must free for each byte of its cost.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Price(f64);

impl Price {
    pub(super) fn new(spare_bytes: u64, data_bytes: u64) -> Self {
        Price((spare_bytes as f64 / data_bytes.max(1) as f64).min(PRICE_MAX))
    }

    pub(super) fn is_met(self, freed_bytes: u64, cost_bytes: u64) -> bool {
        freed_bytes as f64 >= self.0 * cost_bytes as f64
    }

    /// Returns whether values die so fast that work should wait. A merge costs the same however
    /// much it frees, so one merge after a long reclaim saves several during it.
    pub(super) fn favours_waiting(self, newly_dead_bytes: u64, dead_bytes: u64) -> bool {
        newly_dead_bytes as f64 * LOOKS_WAITED_MAX * self.0 / PRICE_MAX > dead_bytes as f64
    }

    /// Returns the rest after work that took this long. So the rate follows the disk's speed.
    pub(super) fn rest_after(self, work: Duration) -> Duration {
        work.mul_f64(REST_PER_WORK_MAX * self.0 / PRICE_MAX)
    }
}

/// Which blob files are to be emptied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    /// Those whose garbage meets the price.
    Worthwhile,
    /// Those with any garbage. Small files too, if there are more than so many.
    Garbage {
        small_files_max: usize,
    },
    All,
}

impl Wanted {
    /// Returns the files to be emptied, those that free the most for their cost first.
    pub(super) fn choose(self, mut files: Vec<BlobFile>, price: Price, table_bytes: u64) -> Vec<BlobFile> {
        match self {
            Wanted::Worthwhile => {
                files.retain(|file| file.garbage_bytes > 0 && price.is_met(file.garbage_bytes, file.live_bytes()));
                let garbage_bytes = files.iter().map(|file| file.garbage_bytes).sum();
                if !price.is_met(garbage_bytes, live_bytes(&files) + cost_of_tables(table_bytes)) {
                    files.clear();
                }
            }
            Wanted::Garbage { small_files_max } => {
                let is_small = |file: &BlobFile| file.bytes < SMALL_FILE_BYTES;
                let has_many_small = files.iter().filter(|file| is_small(file)).count() > small_files_max;
                files.retain(|file| file.garbage_bytes > 0 || (has_many_small && is_small(file)));
            }
            Wanted::All => {}
        }

        let live_share = |file: &BlobFile| file.live_bytes() as f64 / file.bytes.max(1) as f64;
        files.sort_by(|left, right| live_share(left).total_cmp(&live_share(right)));
        files
    }
}

pub(super) fn live_bytes(files: &[BlobFile]) -> u64 {
    files.iter().map(BlobFile::live_bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Returns the places of the chosen ones among files of 100 MiB with so many MiB of garbage.
    fn chosen(wanted: Wanted, garbage_mib: &[u64], spare_mib: u64, table_mib: u64) -> Vec<u64> {
        let file =
            |(number, mib): (u64, &u64)| BlobFile { number, bytes: 100 * MIB, garbage_bytes: mib * MIB, checksum: 0 };
        let files: Vec<_> = (0..).zip(garbage_mib).map(file).collect();
        let price = Price::new(spare_mib * MIB, files.len() as u64 * 100 * MIB);
        wanted.choose(files, price, table_mib * MIB).iter().map(|file| file.number).collect()
    }

    #[test]
    fn a_roomy_disk_copies_only_what_frees_twice_its_cost() {
        assert_eq!(chosen(Wanted::Worthwhile, &[0, 60, 90, 99, 10], 10_000, 0), [3, 2]);
        assert_eq!(chosen(Wanted::Worthwhile, &[0, 60, 90, 99, 10], 10_000, 20), [0; 0]);
    }

    #[test]
    fn the_less_room_is_spare_the_less_garbage_is_enough() {
        let with_spare = |spare_mib| chosen(Wanted::Worthwhile, &[0, 1, 20, 50], spare_mib, 0);
        assert_eq!(
            [with_spare(400), with_spare(200), with_spare(50), with_spare(0)],
            [&[][..], &[3], &[3, 2], &[3, 2, 1]]
        );
    }

    #[test]
    fn a_purge_copies_no_file_without_garbage() {
        assert_eq!(chosen(Wanted::Garbage { small_files_max: 0 }, &[0, 0, 1, 0], 10_000, 1_000), [2]);
    }

    #[test]
    fn a_purge_joins_small_files_once_they_are_many() {
        let files: Vec<_> =
            (0..10).map(|number| BlobFile { number, bytes: 5_000, garbage_bytes: 0, checksum: 0 }).collect();
        let count = |small_files_max| Wanted::Garbage { small_files_max }.choose(files.clone(), Price(1.0), 0).len();
        assert_eq!([count(10), count(9)], [0, 10]);
    }

    #[test]
    fn work_waits_for_the_end_of_a_reclaim_and_the_less_the_fuller_the_disk_is() {
        let first_look_of_work = |spare_bytes, reclaim_looks: u64| {
            let price = Price::new(spare_bytes, 100);
            (1..).find(|look| !price.favours_waiting(u64::from(*look <= reclaim_looks), reclaim_looks.min(*look)))
        };
        assert_eq!([0, 25, 1_000].map(|looks| first_look_of_work(1_000, looks).unwrap()), [1, 26, 60]);
        assert_eq!([100, 10, 0].map(|spare_bytes| first_look_of_work(spare_bytes, 1_000).unwrap()), [30, 3, 1]);
    }

    #[test]
    fn upkeep_takes_a_quarter_of_the_time_unless_the_disk_is_short() {
        let rest = |spare_bytes| Price::new(spare_bytes, 100).rest_after(Duration::from_secs(2)).as_secs();
        assert_eq!([rest(1_000), rest(200), rest(100), rest(0)], [6, 6, 3, 0]);
    }
}
