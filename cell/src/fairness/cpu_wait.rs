//! Internal. How long the threads of this process have run, and have waited for a processor.
//!
//! Linux counts that for each thread, and forgets a thread that ends. So each reading adds what has
//! changed since the one before, and the sums never fall.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Duration;

use parking_lot::Mutex;

/// All are 0 on a system that does not tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTimes {
    pub running: Duration,
    /// Other programs had the processors, or the process had used up its CPU limit.
    pub waiting: Duration,
    /// How often a thread has got a processor.
    pub turns: u64,
}

/// The times of threads, by their ids.
type Threads = BTreeMap<OsString, CpuTimes>;

#[derive(Default)]
struct Readings {
    last: Threads,
    sum: CpuTimes,
}

impl CpuTimes {
    /// Reads one small file for each thread.
    pub fn of_this_process() -> CpuTimes {
        static READINGS: Mutex<Option<Readings>> = Mutex::new(None);
        let mut readings = READINGS.lock();
        readings.get_or_insert_default().add(read_threads())
    }

    /// Reads a file `schedstat`.
    fn parse(text: &str) -> Option<CpuTimes> {
        let mut numbers = text.split_whitespace().map(|number| number.parse().ok());
        let running = Duration::from_nanos(numbers.next()??);
        let waiting = Duration::from_nanos(numbers.next()??);
        Some(CpuTimes { running, waiting, turns: numbers.next()?? })
    }
}

impl Readings {
    fn add(&mut self, threads: Threads) -> CpuTimes {
        // A process without a free file descriptor reads nothing. Its threads are not new next
        // time.
        if threads.is_empty() {
            return self.sum;
        }

        for (id, now) in &threads {
            let before = self.last.get(id).copied().unwrap_or_default();
            self.sum.running += now.running.saturating_sub(before.running);
            self.sum.waiting += now.waiting.saturating_sub(before.waiting);
            self.sum.turns += now.turns.saturating_sub(before.turns);
        }
        self.last = threads;
        self.sum
    }
}

fn read_threads() -> Threads {
    let read = |thread: std::fs::DirEntry| {
        let text = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        Some((thread.file_name(), CpuTimes::parse(&text)?))
    };
    std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sums_keep_the_times_of_a_thread_that_has_ended() {
        let mut readings = Readings::default();
        let mut read = |threads: &[(&str, &str)]| {
            readings.add(threads.iter().map(|(id, text)| (id.into(), CpuTimes::parse(text).unwrap())).collect())
        };
        read(&[("1", "10 100 1\n"), ("2", "20 200 2\n")]);
        read(&[]);
        assert_eq!(Some(read(&[("1", "15 150 4\n"), ("3", "1 1 1\n")])), CpuTimes::parse("36 351 7"));
    }
}
