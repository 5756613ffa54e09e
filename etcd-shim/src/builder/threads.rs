//! The runtime of a member, in `tenured` and in a program that embeds one.

use std::sync::atomic::{AtomicUsize, Ordering};

use tenure_cell::fairness::memory::usable_processors;
use tenure_cell::fairness::thread_priority::{SERVING, step_back};

/// Tasks that a worker thread polls before it looks for tasks that other threads have woken, such
/// as those that raft's thread wakes with several replies.
const GLOBAL_QUEUE_INTERVAL: u32 = 7;
/// Tasks that a worker thread polls before it looks at the network and for the task that raft's
/// thread woke with a single reply. The runtime's own value of both intervals is 61, which takes a
/// millisecond while all threads are busy (docs/design/fairness.md, "Processors").
const EVENT_INTERVAL: u32 = 16;

/// Internal. Returns a runtime with a worker for each processor, up to `workers_max`. The workers
/// step back behind the threads that all writes pass. They are the first threads that the runtime
/// starts; threads for blocking calls come later.
pub fn runtime(workers_max: usize) -> std::io::Result<tokio::runtime::Runtime> {
    let workers = usable_processors().min(workers_max);
    let started = AtomicUsize::new(0);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(workers)
        .global_queue_interval(GLOBAL_QUEUE_INTERVAL)
        .event_interval(EVENT_INTERVAL)
        .on_thread_start(move || {
            if started.fetch_add(1, Ordering::Relaxed) < workers {
                step_back(SERVING);
            }
        })
        .enable_all()
        .build()
}
