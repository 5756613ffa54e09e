//! One run from its connections to its figures: prepare, warm up, measure, wait for open requests.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use super::connection::Connection;
use super::keyspace::Keyspace;
use super::recorder::{Measured, Recorder};
use super::run::Run;
use super::target::Target;
use super::workload::{Load, Workload};
use crate::servers::process;
use crate::wire::socket::connect;

/// Called a few times a second with the stage of a run and the share of it that is over.
pub type Progress<'a> = &'a dyn Fn(Stage, f64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Preparing,
    WarmingUp,
    Measuring,
}

/// Longest wait for open requests at the end of a run.
const REST_MAX: Duration = Duration::from_secs(10);

/// Longest wait for the revisions of all keys. A list of them takes seconds on a busy machine.
const LEARN_MAX: Duration = Duration::from_secs(120);

/// Longest wait for the watches of a load that can be cut.
const NOISE_PATIENCE: Duration = Duration::from_secs(15);

/// The connections of a run, and their tasks.
pub(super) struct Session {
    run: Rc<Run>,
    tasks: Vec<tokio::task::JoinHandle<()>>,
}

impl Session {
    pub(super) async fn open(target: &Target, load: &Load, workload: Workload) -> anyhow::Result<Session> {
        let space = Keyspace::new(&load.prefix, load.keys, load.value_bytes, load.page_keys, load.tenants, load.zipf);
        let space = Rc::new(space.with_values(load.values));
        let mut sockets = Vec::new();
        let mut connections = Vec::new();
        for tenant in 0..load.tenants {
            let at = |all: usize| tenant.min(all - 1);
            let tls = (!target.tls.is_empty()).then(|| Arc::clone(&target.tls[at(target.tls.len())]));
            for connection in 0..load.connections {
                let address = match target.members.get(connection % target.members.len().max(1)) {
                    Some(member) => member,
                    None => &target.addresses[at(target.addresses.len())],
                };
                let scheme = if tls.is_some() { "https" } else { "http" };
                sockets.push(connect(address, tls.clone()).await.with_context(|| format!("connect to {address}"))?);
                connections.push(Connection::new(scheme, address));
            }
        }
        let run = Rc::new(Run::new(load, workload, space, connections)?);
        let tasks = sockets.into_iter().enumerate().map(|(number, socket)| {
            let run = Rc::clone(&run);
            tokio::task::spawn_local(async move {
                if let Err(error) = run.connection(number, socket).await {
                    run.failed.borrow_mut().get_or_insert_with(|| error.to_string());
                }
            })
        });
        let tasks = tasks.collect();
        Ok(Session { run, tasks })
    }

    pub(super) async fn close(self) {
        self.run.stopping.set(true);
        for task in self.tasks {
            task.abort();
            let _ = task.await;
        }
    }

    /// Fails if a connection has failed.
    fn check(&self) -> anyhow::Result<()> {
        match &*self.run.failed.borrow() {
            Some(error) => bail!("{error}"),
            None => Ok(()),
        }
    }

    /// Lets the clients go on until none has anything left to do.
    pub(super) async fn drain(&self, progress: Progress<'_>) -> anyhow::Result<()> {
        let run = &self.run;
        run.recorder.borrow_mut().measuring = true;
        run.start_all();
        let all = run.load.keys * run.load.tenants as u64;
        while run.finished.get() < run.load.clients {
            self.check()?;
            progress(Stage::Preparing, run.recorder.borrow().units as f64 / all as f64);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        let recorder = run.recorder.borrow();
        if let Some(error) = &recorder.error {
            bail!("filling: {error}");
        }
        if recorder.units != all {
            bail!("filled {} keys of {all}", recorder.units);
        }
        Ok(())
    }

    pub(super) async fn measure(&self, target: &Target, progress: Progress<'_>) -> anyhow::Result<Measured> {
        let run = &self.run;
        self.learn(progress).await?;
        self.watch().await?;
        let pace = run.load.rate.map(|rate| {
            let run = Rc::clone(run);
            tokio::task::spawn_local(async move { run.pace(rate).await })
        });
        if pace.is_none() {
            run.start_all();
        }
        self.wait(Stage::WarmingUp, run.load.warm_up, progress).await?;
        target.pids.iter().for_each(|pid| process::reset_peak(*pid));
        run.recorder.replace(Recorder::measuring());
        let server_before = target.usage()?;
        let client_before = process::thread_cpu();
        let from = Instant::now();
        self.wait(Stage::Measuring, run.load.duration, progress).await?;
        let seconds = from.elapsed().as_secs_f64();
        let client_cpu = process::thread_cpu() - client_before;
        let server_after = target.usage()?;
        let is_paced = pace.is_some();
        if let Some(pace) = pace {
            pace.abort();
        }
        run.stopping.set(true);
        run.recorder.borrow_mut().ended = is_paced.then(Instant::now);
        let timely_operations = run.recorder.borrow().operations;
        self.rest().await?;
        let mut recorder = run.recorder.replace(Recorder::new());
        // No client was free to send these, so their latency is at least the time until now.
        for due in run.overdue.borrow_mut().drain(..) {
            recorder.latency(due);
        }
        let used = server_before.zip(server_after);
        Ok(Measured {
            seconds,
            operations: recorder.operations,
            late_operations: recorder.operations - timely_operations,
            units: recorder.units,
            errors: recorder.errors,
            error: recorder.error,
            latency_us: recorder.latency_us,
            p99_us_by_second: recorder.latency_us_by_second.iter().map(|one| one.value_at_quantile(0.99)).collect(),
            event_latency_us: recorder.event_latency_us,
            progress_latency_us: recorder.progress_latency_us,
            server_cpu: used.map(|(before, after)| after.cpu.saturating_sub(before.cpu)),
            client_cpu,
            peak_rss_bytes: target.peak_rss_bytes(),
            written_bytes: used.map(|(before, after)| after.written_bytes.saturating_sub(before.written_bytes)),
        })
    }

    /// Waits until no request is open, up to [`REST_MAX`].
    async fn rest(&self) -> anyhow::Result<()> {
        let from = Instant::now();
        while from.elapsed() < REST_MAX && !self.run.open_since().is_empty() {
            self.check()?;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let mut recorder = self.run.recorder.borrow_mut();
        let ended = recorder.ended;
        for due in self.run.open_since() {
            if ended.is_some_and(|ended| due <= ended) {
                recorder.latency(due);
            }
        }
        Ok(())
    }

    async fn wait(&self, stage: Stage, duration: Duration, progress: Progress<'_>) -> anyhow::Result<()> {
        let from = Instant::now();
        let is_cut = || self.run.load.cut.as_ref().is_some_and(|cut| cut.load(Ordering::Relaxed));
        while from.elapsed() < duration && !is_cut() && !self.run.is_complete() {
            self.check()?;
            progress(stage, from.elapsed().as_secs_f64() / duration.as_secs_f64());
            let left = duration.saturating_sub(from.elapsed());
            tokio::time::sleep(left.min(Duration::from_millis(100))).await;
            self.run.ask_progress();
        }
        self.check()
    }

    /// Learns the revisions of the keys that the clients update, before any clock starts: an update
    /// without its key's revision fails.
    async fn learn(&self, progress: Progress<'_>) -> anyhow::Result<()> {
        let run = &self.run;
        if !run.load.workload.updates() {
            return Ok(());
        }
        progress(Stage::Preparing, 1.0);
        run.start_learning();
        let from = Instant::now();
        while run.finished.get() < run.load.clients {
            self.check()?;
            if from.elapsed() > LEARN_MAX {
                bail!("the server does not list the keys that are to be updated");
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        run.end_learning();
        Ok(())
    }

    /// Opens the watches and waits until the server has confirmed each.
    async fn watch(&self) -> anyhow::Result<()> {
        let run = &self.run;
        if !matches!(
            run.load.workload,
            Workload::Watch | Workload::KubeWatched | Workload::Mixed | Workload::UpdatePods
        ) {
            return Ok(());
        }
        run.open_watches();
        // Noise goes on with the watches that it got: a tenant with limits may need minutes to open
        // all.
        let patience = run.load.cut.is_some().then(|| Instant::now() + NOISE_PATIENCE);
        while run.watches.created() < run.load.watchers {
            if patience.is_some_and(|patience| Instant::now() > patience) {
                break;
            }
            self.check()?;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }
}
