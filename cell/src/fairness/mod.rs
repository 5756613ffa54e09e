//! How tenants share the capacity of one member.
//!
//! | shared | by which rule | where |
//! |---|---|---|
//! | threads that serve connections | tenants that are not quiet wait for a turn | [`task_turns`] |
//! | threads for reading | the tenant that had the least time reads next | `read_pool.rs` |
//! | processors | threads that writes need run before those that read | [`thread_priority`] |
//! | idle processors | a loud tenant rests while modest ones are active | `pace.rs` |
//! | the log and `apply` | noisy writers share one small window | `write_window.rs` |
//! | memory | one division among all buffers, lanes and caches | [`memory`] |
//! | memory for requests and responses | a budget for each tenant, and for all | [`answer_bytes`] |
//! | freed memory of large responses | one arena for all reading threads | [`allocator`] |
//! | requests, bytes, connections | the tenant's own limits | [`usage`], [`limits`] |
//! | tasks in the background | one step for each tenant in turn | `round_robin.rs` |
//!
//! A request passes the limits of its tenant first. Its task then runs at once if the tenant is
//! quiet, which means that it has used little processor time lately (`recent_cpu.rs`). Otherwise
//! the task waits for a turn. A large read goes to the reading threads, and its response is
//! reserved before it grows.
//!
//! `waits.rs`, `cpu_wait.rs` and `apply_times.rs` only count, so that `tenurectl top` can say why a
//! tenant is slow.
//!
//! What must hold: overload by one tenant slows or refuses that tenant. Every queue has a limit,
//! and every tenant has something for certain: one step, one turn or a floor of bytes, whatever the
//! others do.
//!
//! Left out: the order of commands in the raft log, which raft-server's lanes decide, and the disk,
//! which is shared through `member/disk.rs`.

pub mod allocator;
pub mod answer_bytes;
pub(crate) mod apply_times;
#[doc(hidden)]
pub mod cpu_wait;
#[doc(hidden)]
pub mod flush_wait;
mod last_active;
pub mod limits;
pub mod memory;
mod open_writes;
pub(crate) mod pace;
pub(crate) mod read_pool;
pub(crate) mod recent_cpu;
pub(crate) mod round_robin;
pub mod task_turns;
pub mod thread_priority;
pub mod turn_budget;
pub mod usage;
#[doc(hidden)]
pub mod waits;
pub(crate) mod write_pace;
mod write_speed;
pub(crate) mod write_window;
