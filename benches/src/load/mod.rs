//! A load generator: many simulated clients over a few connections, and the latency of each
//! request.
//!
//! One thread does it all. A task per connection reads, passes the responses to their clients,
//! collects the clients' next requests and writes them with one call. No request wakes a task, so
//! the generator takes a few microseconds of CPU per operation, which it reports
//! ([`Measured::client_cpu_us_per_unit`]).
//!
//! Closed loop: each client sends its next request when it has the response to the last one. Open
//! loop (a rate): requests fall due at fixed times, whatever the server does, and latency counts
//! from the time when a request was due. So a server that stalls is seen to delay all requests of
//! that time, not only those that it had received.
//!
//! A run prepares (keys, their revisions, watches), warms up and measures. Requests that end within
//! the measured time count. In an open loop, the latency of each request that fell due within it
//! counts, however late the response is. At its end a run waits for the open requests, so that the
//! next run finds the keys at rest.

mod calls;
pub mod client;
pub(crate) mod connection;
pub mod keyspace;
mod pods;
mod recorder;
mod run;
mod session;
mod target;
pub(crate) mod timer;
mod values;
mod watches;
mod workload;

pub use calls::{Held, call};
pub use recorder::Measured;
pub(crate) use recorder::histogram;
pub use session::{Progress, Stage};
pub use target::Target;
pub use values::Values;
pub use workload::{Load, Workload};

use session::Session;

/// Runs a load against a server; creates the keys first if the workload needs them.
///
/// # Errors
/// If the server cannot be reached, or ends a connection. Wrong responses are counted instead.
pub async fn run(target: &Target, load: &Load, progress: Progress<'_>) -> anyhow::Result<Measured> {
    if load.workload.needs_keys() {
        fill(target, load, progress).await?;
    }
    run_filled(target, load, progress).await
}

/// Runs a load on keys that [`fill`] has created.
///
/// # Errors
/// Those of [`run`].
pub async fn run_filled(target: &Target, load: &Load, progress: Progress<'_>) -> anyhow::Result<Measured> {
    let session = Session::open(target, load, load.workload).await?;
    let measured = session.measure(target, progress).await;
    session.close().await;
    measured
}

/// Creates the keys of a load.
///
/// # Errors
/// Those of [`run`]; and if not all keys could be written.
pub async fn fill(target: &Target, load: &Load, progress: Progress<'_>) -> anyhow::Result<()> {
    // Each client has a key of its own to update.
    let keys = if load.workload.updates() { load.keys.max(load.clients) } else { load.keys };
    let filling = Load { clients: load.clients.clamp(1, 16), keys, rate: None, watchers: 0, ..load.clone() };
    let session = Session::open(target, &filling, Workload::Fill).await?;
    let filled = session.drain(progress).await;
    session.close().await;
    filled
}

/// Runs a future that drives loads, on this thread.
///
/// # Panics
/// If the operating system gives no event loop.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("an event loop");
    tokio::task::LocalSet::new().block_on(&runtime, future)
}
