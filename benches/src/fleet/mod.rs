//! Replays a recorded control plane for many tenants.
//!
//! A [`Profile`] says what a real control plane stored, watched and requested during one cycle of
//! idle and busy phases. Each control plane of a [`Fleet`] creates those keys, opens those watches
//! and makes those requests, from a place of its own in the cycle. So at any moment the fleet has
//! all phases in their recorded proportions.
//!
//! The loop is open: latency counts from the time at which a request was due.
//!
//! Left out: the content of values, which are random bytes, and the order of requests in a phase.

mod channel;
mod control_plane;
mod profile;
mod requests;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _};
use hdrhistogram::Histogram;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until, timeout};

pub use control_plane::Placement;
pub use profile::Profile;

use crate::load::histogram;
use crate::load::keyspace::Keyspace;
use control_plane::ControlPlane;

/// Control planes that create their keys at the same time.
const STARTING_MAX: usize = 8;

/// Longest wait for a response. After it the request counts as failed.
const PATIENCE: Duration = Duration::from_secs(10);

/// Requests of one control plane that may be open. Further ones wait, which counts as latency.
const OPEN_REQUESTS_MAX: usize = 600;

/// Distance of two control planes in the cycle, as a part of it. The golden ratio spreads any
/// number of them evenly.
const STAGGER: f64 = 0.618_033_988_749_895;

/// What the control planes saw during one replay.
pub struct Replayed {
    pub write_latency_us: Histogram<u64>,
    pub read_latency_us: Histogram<u64>,
    /// Requests that were refused, wrongly answered or not answered.
    pub errors: u64,
    pub first_error: Option<String>,
}

/// Control planes of one profile. Lives inside one call of [`crate::load::block_on`].
pub struct Fleet {
    profile: Rc<Profile>,
    values: Rc<Keyspace>,
    planes: Vec<Rc<ControlPlane>>,
    /// Time replayed so far.
    clock: Duration,
}

impl Fleet {
    pub fn new(profile: Profile) -> Self {
        let values = Rc::new(Keyspace::new("", 0, 0, 0, 1, 0.0));
        Fleet { profile: Rc::new(profile), values, planes: Vec::new(), clock: Duration::ZERO }
    }

    pub fn size(&self) -> usize {
        self.planes.len()
    }

    /// Adds control planes. On return they have their keys and watches.
    ///
    /// # Errors
    /// If a server cannot be reached, or refuses a request.
    pub async fn grow(&mut self, placements: Vec<Placement>) -> anyhow::Result<()> {
        let start = |placement| ControlPlane::start(Rc::clone(&self.profile), Rc::clone(&self.values), placement);
        let started: Vec<_> = futures::stream::iter(placements).map(start).buffered(STARTING_MAX).try_collect().await?;
        self.planes.extend(started.into_iter().map(Rc::new));
        Ok(())
    }

    /// Ends the newest control planes. Their keys stay.
    pub fn shrink(&mut self, size: usize) {
        self.planes.truncate(size);
    }

    /// Returns how many events of acknowledged writes have not reached their watchers.
    pub fn events_owed(&self) -> u64 {
        self.planes.iter().map(|plane| plane.events_owed()).sum()
    }

    /// Replays the next part of the cycle, `speed` times as fast as it was recorded. Returns when
    /// all its requests have ended.
    pub async fn replay(&mut self, duration: Duration, speed: u32) -> Replayed {
        let (write_latency_us, read_latency_us) = (histogram(3), histogram(3));
        let seen = Rc::new(RefCell::new(Replayed { write_latency_us, read_latency_us, errors: 0, first_error: None }));
        let (running, mut ended) = mpsc::channel::<()>(1);
        let began = Instant::now();
        for (number, plane) in self.planes.iter().enumerate() {
            let from = self.clock + self.profile.cycle().mul_f64((number as f64 * STAGGER).fract());
            let (profile, plane, seen, running) = (self.profile.clone(), plane.clone(), seen.clone(), running.clone());
            tokio::task::spawn_local(async move {
                let due = futures::stream::iter(profile.due(from, duration)).then(async |(after, request)| {
                    let due = began + after / speed;
                    sleep_until(due).await;
                    (due, request)
                });
                let made = due.for_each_concurrent(OPEN_REQUESTS_MAX, async |(due, request)| {
                    let result = timeout(PATIENCE, plane.make(request)).await.unwrap_or_else(|late| Err(late.into()));
                    let seen = &mut *seen.borrow_mut();
                    let took_us = u64::try_from(due.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
                    if request.shape.is_write() {
                        seen.write_latency_us.saturating_record(took_us);
                    } else if request.shape.is_read() {
                        seen.read_latency_us.saturating_record(took_us);
                    }
                    if let Err(error) = result {
                        seen.errors += 1;
                        seen.first_error.get_or_insert_with(|| format!("{:?}: {error}", request.shape));
                    }
                });
                made.await;
                drop((seen, running));
            });
        }
        drop(running);
        sleep_until(began + duration / speed).await;
        ended.recv().await;
        self.clock += duration;
        Rc::into_inner(seen).expect("all tasks have ended").into_inner()
    }
}
