//! The start of a member, and its end when one of its threads cannot go on.

use std::hash::{BuildHasher, Hasher};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use raft::RawNode;
use raft::eraftpb::ConfState;
use tenure_storage::{Fault, FaultCause, FaultKind, LostPart};
use tokio::sync::watch;

use crate::apply_thread::{Applier, ApplyHere, ApplySignal};
use crate::config::Config;
use crate::error::{MemberFault, StartError};
use crate::event::NodeEvent;
use crate::fatal::gate::Gate;
use crate::handle::{Handle, HandleLimits};
use crate::health::Health;
use crate::log::{
    BOOTSTRAP_INDEX, EngineLog, Log, LogStore, LogWrite, RaftStorage, Recovered, SpillingLog, unless_given_up,
};
use crate::log_thread::{WriteQueue, Written};
use crate::node::raft_logger;
use crate::node::state::{Node, ReadRoleSource, Snapshots};
use crate::position::{Conf, Position};
use crate::proposals::forward::{Intakes, Sending};
use crate::proposals::lanes::Lanes;
use crate::proposals::queue::ProposalQueue;
use crate::proposals::waiting::Waiting;
use crate::reads::exchange::Reads;
use crate::reads::rounds::ReadRounds;
use crate::shared::Shared;
use crate::snapshot::COPY_OVERHEAD_BYTES;
use crate::state_machine::StateMachine;
use crate::status::{Leadership, StatusCells};
use crate::threads::event_queue;
use crate::threads::replies::Replies;
use crate::threads::time_slice::{SHORTEST_SLICE, ask_for_slices};
use crate::transport::Transport;
use crate::{apply_thread, log_thread};

/// Starts a member on the log in `config.data_dir`. Returns once the log is read. The member's
/// threads then find a leader, and apply what the state lacks. [`Handle::read_barrier`] resolves
/// once the member serves.
///
/// # Errors
/// See [`StartError`]. Nothing runs then.
pub fn start<S: StateMachine>(
    config: Config,
    state_machine: S,
    transport: impl Transport + 'static,
) -> Result<(Handle<S::Reply>, JoinGuard), StartError> {
    let report = to_fault_handler(&config);
    start_reporting(config, state_machine, transport, report)
}

/// Internal. Starts a member as [`start`] does. In place of `config.fault_handler`, `report` gets
/// the name of the thread that fails, and the cause with its kind.
///
/// # Errors
/// Same as [`start`].
#[doc(hidden)]
pub fn start_reporting<S: StateMachine>(
    config: Config,
    state_machine: S,
    transport: impl Transport + 'static,
    report: impl Fn(&'static str, FaultCause) + Send + Sync + 'static,
) -> Result<(Handle<S::Reply>, JoinGuard), StartError> {
    config.validate()?;
    let log = EngineLog::open(&config.data_dir, config.log_bytes_flush)?;
    let log = SpillingLog::new(log, config.snapshot_dir.clone()).map_err(Fault::from)?;
    start_threads(assemble(config, state_machine, Arc::new(log), transport)?, Arc::new(report))
}

/// Starts a member on a log that the caller provides. `config.data_dir` is not used.
///
/// # Errors
/// Same as [`start`].
pub fn start_on<S: StateMachine>(
    config: Config,
    state_machine: S,
    store: Arc<dyn LogStore>,
    transport: impl Transport + 'static,
) -> Result<(Handle<S::Reply>, JoinGuard), StartError> {
    let report = to_fault_handler(&config);
    start_threads(assemble(config, state_machine, store, transport)?, Arc::new(report))
}

/// Gets the name of the thread that has failed, and the cause.
type FaultReport = Arc<dyn Fn(&'static str, FaultCause) + Send + Sync>;

/// Returns a report for `config.fault_handler`, which takes no kind.
fn to_fault_handler(config: &Config) -> impl Fn(&'static str, FaultCause) + Send + Sync + use<> {
    let handler = config.fault_handler.clone().unwrap_or_else(|| Arc::new(abort));
    move |thread, cause| handler(&MemberFault { thread, cause: cause.to_string() })
}

fn start_threads<S: StateMachine>(
    Assembled { mut node, applier, handle }: Assembled<S>,
    report: FaultReport,
) -> Result<(Handle<S::Reply>, JoinGuard), StartError> {
    let applier = Arc::new(Mutex::new(applier));
    node.applier = Some(Arc::clone(&applier) as Arc<dyn ApplyHere>);
    node.shared.durable_probe.get_or_init(|| Arc::<Mutex<Applier<S>>>::downgrade(&applier));
    let (shared, writes, apply) = (Arc::clone(&node.shared), Arc::clone(&node.writes), Arc::clone(&node.apply));
    let log = Arc::clone(&node.log);
    let threads =
        RaftThreads { shared: Arc::clone(&shared), writes: Arc::clone(&writes), apply: Arc::clone(&apply), report };
    let mut guard = JoinGuard { stop: None, threads: Vec::new() };
    let stop = Arc::clone(&threads.shared);
    guard.stop = Some(Box::new(move || stop.request_stop()));
    let events = shared.events.clone();
    guard.threads.push(threads.start("raft-apply", move || {
        apply_thread::run(&applier, |progress| {
            // Raft's thread never waits for this one. It has ended only if the member stops.
            let _ = events.send(progress.into());
        })
    })?);
    let events = shared.events.clone();
    guard.threads.push(threads.start("raft-log", move || {
        log_thread::run(&writes, &log, &shared.metrics, |written| match written {
            Written::Ready(number) => drop(events.send(NodeEvent::Persisted(number))),
            Written::Install(install) => apply.install(install),
        })
    })?);
    // Last, because it ends the others.
    let end = threads.clone();
    guard.threads.push(threads.start("raft", move || {
        let result = node.run();
        end.stop_others();
        result
    })?);
    Ok((handle, guard))
}

/// A member without its threads.
pub(crate) struct Assembled<S: StateMachine> {
    pub(crate) node: Node<S::Reply>,
    pub(crate) applier: Applier<S>,
    pub(crate) handle: Handle<S::Reply>,
}

/// Reads the log and assembles a member. Nothing runs yet.
///
/// # Errors
/// Same as [`start`].
pub(crate) fn assemble<S: StateMachine>(
    config: Config,
    state_machine: S,
    store: Arc<dyn LogStore>,
    transport: impl Transport + 'static,
) -> Result<Assembled<S>, StartError> {
    config.validate()?;
    let durable = state_machine.durable_index()?;
    prepare_snapshot_dir(&config.snapshot_dir)?;
    let (recovered, applied) = recover(&config, &*store, state_machine.applied_index())?;
    assert!(durable <= applied, "durable is not ahead of applied");
    let conf = recovered.conf.clone();
    let replay_end = recovered.hard_state.commit;
    let log = Arc::new(Log::new(store, recovered, config.log_cache_bytes_max, config.log_bytes_flush / 16));
    let storage = RaftStorage(Arc::clone(&log));
    let last_index = log.last_index();
    let last_term = log.term_at(last_index)?;
    if let Some(tenants) = state_machine.tenants() {
        tenants.death_record().begin_incarnation(applied, last_index);
    }
    // After the loss of a majority, the survivor with the highest of these has to go on.
    tracing::info!(last_term, last_index, applied_index = applied, voters = ?conf.state.voters, "what the log holds");
    let raw = unless_given_up(|| RawNode::new(&raft_config(&config, applied), storage, &raft_logger::to_tracing()))?
        .map_err(|error| StartError::Raft(error.to_string()))?;

    let (event_sender, events) = event_queue::queue(config.event_queue_max);
    let lanes = Lanes::new(config.lane_queue_bytes_max, config.queue_bytes_max);
    let life = if config.life == 0 { random_u64() | 1 } else { config.life };
    let sender = transport.sender();
    let status = Arc::new(StatusCells {
        applied_index: AtomicU64::new(applied),
        durable_index: AtomicU64::new(durable),
        ..StatusCells::default()
    });
    let replies = Replies::on(config.reply_runtime.as_ref()).map_err(Fault::from)?;
    let snapshotter = state_machine.snapshotter();
    let shared = Arc::new(Shared {
        id: config.id,
        queue: Mutex::new(ProposalQueue { lanes, will_poll: false }),
        life,
        outgoing: Arc::clone(&log.outgoing),
        log: Arc::downgrade(&log),
        snapshotter: Arc::downgrade(&snapshotter),
        durable_probe: OnceLock::new(),
        waiting: Waiting::new(),
        reads: Arc::new(Reads {
            member_id: config.id,
            rounds: Mutex::new(ReadRounds::new(config.id, life, config.read_timeout_ticks, sender.is_some())),
            waiters: AtomicU64::new(0),
            status: Arc::clone(&status),
            sender,
            runtime: replies.runtime().cloned(),
            supervisor: tenure_tasks::Supervisor::default(),
            events: event_sender.clone(),
        }),
        status,
        members: RwLock::new(Arc::from(Vec::new())),
        progress: RwLock::new(Arc::from(Vec::new())),
        removed: watch::Sender::new(false),
        leadership: watch::Sender::new(Leadership::default()),
        metrics: Arc::default(),
        events: event_sender,
        stopping: AtomicBool::new(false),
        faulted: AtomicBool::new(false),
        allowed_append_bytes: AtomicU64::new(u64::MAX),
        spilled_bytes_max: AtomicU64::new(COPY_OVERHEAD_BYTES),
        replies,
    });
    let writes = Arc::new(WriteQueue::default());
    let apply = Arc::new(ApplySignal::default());
    let limits = HandleLimits {
        command_bytes_max: config.command_bytes_max,
        cost_bytes: config.cost_bytes,
        batch_bytes_max: config.batch_bytes_max,
        read_waiters_max: config.read_waiters_max as u64,
    };
    let mut node = Node {
        raw,
        shared: Arc::clone(&shared),
        log: Arc::clone(&log),
        writes: Arc::clone(&writes),
        apply: Arc::clone(&apply),
        applier: None,
        transport: Box::new(transport),
        read_role: ReadRoleSource::default(),
        outgoing: Vec::new(),
        events,
        next_tick: Instant::now() + Duration::from_millis(config.tick_ms),
        underway: Default::default(),
        paced_index: 0,
        is_far: false,
        ticked_last_index: 0,
        outbox: Default::default(),
        unsaved: LogWrite::default(),
        conf: Conf::default(),
        waiting_change: None,
        read_floor: None,
        again: false,
        sending: Sending::default(),
        intakes: Intakes::default(),
        leads_term: None,
        commits: Default::default(),
        health: Health::new(config.election_timeout_ticks),
        tenants: state_machine.tenants(),
        inquiry: Default::default(),
        replay_end,
        comeback_ticks: 0,
        probes: Vec::new(),
        snapshots: Snapshots {
            snapshotter,
            making: false,
            has_failed: false,
            made: 0,
            idle_ticks: 0,
            offer_ticks: 0,
            fetching: None,
            part: None,
            fetched: None,
            installing: None,
        },
        laggards: Default::default(),
        config: config.clone(),
    };
    node.set_conf(conf);
    let applier = Applier {
        gate: Gate(state_machine.tenants()),
        found: Default::default(),
        state_machine,
        log: Arc::clone(&log),
        shared: Arc::clone(&shared),
        signal: Arc::clone(&apply),
        apply_bytes_max: config.apply_bytes_max as u64,
        log_bytes_flush: config.log_bytes_flush,
        flush_entries: config.flush_entries,
        slow_apply: config.slow_apply,
        flush_on_stop: config.flush_on_stop,
        probed_bytes: 0,
        flushed_at: 0,
        term: 0,
    };
    Ok(Assembled { node, applier, handle: Handle::new(shared, limits) })
}

fn prepare_snapshot_dir(dir: &Path) -> Result<(), Fault> {
    match std::fs::remove_dir_all(dir) {
        Ok(()) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
        Err(error) => return Err(error.into()),
    }
    Ok(std::fs::create_dir_all(dir)?)
}

/// Reconciles the log with the state. Returns the content of the log from which raft starts, and
/// the applied index.
fn recover(config: &Config, store: &dyn LogStore, state_applied: u64) -> Result<(Recovered, u64), StartError> {
    let mut recovered = store.recover()?;
    if recovered.member_id.is_none() {
        let mut state = ConfState::default();
        state.voters.clone_from(&config.initial_voters);
        let joins = config.initial_voters.is_empty();
        let at = if joins { Position::default() } else { Position { index: BOOTSTRAP_INDEX, term: 1 } };
        store.bootstrap(config.id, at, &Conf { index: at.index, state })?;
        recovered = store.recover()?;
    }
    let found = recovered.member_id.expect("bootstrapped");
    if found != config.id {
        return Err(StartError::OtherMember { found, expected: config.id });
    }
    if let Some((at, conf)) = recovered.installing.take() {
        // The crash came after the state was switched, or before.
        if state_applied >= at.index {
            store.finish_install(at, &conf)?;
        } else {
            store.cancel_install()?;
        }
        recovered = store.recover()?;
    }
    if config.force_sole_voter {
        recovered.conf = go_alone(config.id, store, &recovered)?;
    }
    // No entry precedes this index, so the empty state has applied it. A member that joins does not
    // even have that.
    let applied = state_applied.max(recovered.truncated.index.min(BOOTSTRAP_INDEX));
    let first = recovered.truncated.index + 1;
    if applied + 1 < first {
        return Err(StartError::StateBehindLog { applied, first });
    }
    if applied > recovered.last_index {
        return Err(StartError::LogBehindState { applied, last: recovered.last_index });
    }
    // The commit index is saved with the next write, so the saved one may lag. What is applied was
    // committed, and so was the change of members that the log has recorded. Raft must not commit
    // that change again: this could need the vote of a member that the change added. Such a member
    // may lack a snapshot and be unable to answer, and a snapshot is only made of a state that
    // contains the change.
    let committed = recovered.hard_state.commit.max(recovered.conf.index);
    if committed > recovered.last_index {
        return Err(StartError::Fault(Fault::lost(LostPart::CommittedEntries, [])));
    }
    recovered.hard_state.commit = committed.max(applied);
    Ok((recovered, applied))
}

/// Records that the member is the only voter from its newest entry on. Changes of members in
/// entries up to there are not made when they are applied.
fn go_alone(id: u64, store: &dyn LogStore, recovered: &Recovered) -> Result<Conf, StartError> {
    let before = &recovered.conf.state;
    let groups = [&before.voters, &before.voters_outgoing, &before.learners, &before.learners_next];
    if !groups.iter().any(|group| group.contains(&id)) {
        return Err(StartError::NotAMember);
    }
    let state = ConfState { voters: vec![id], ..ConfState::default() };
    let conf = Conf { index: recovered.last_index, state };
    tracing::warn!(?before, at = conf.index, "go on as the only voter");
    store.append(&LogWrite { conf: Some(conf.clone()), ..LogWrite::default() })?;
    Ok(conf)
}

fn raft_config(config: &Config, applied: u64) -> raft::Config {
    raft::Config {
        id: config.id,
        election_tick: config.election_timeout_ticks,
        heartbeat_tick: config.heartbeat_timeout_ticks,
        applied,
        max_size_per_msg: config.message_bytes_max,
        max_inflight_msgs: config.inflight_messages_max,
        max_committed_size_per_ready: config.apply_bytes_max as u64,
        pre_vote: config.pre_vote,
        check_quorum: true,
        // This crate does it; see `Node::tell_commit`.
        skip_bcast_commit: true,
        min_election_tick: config.election_timeout_ticks + 1,
        max_election_tick: config.election_timeout_ticks + 1 + config.election_jitter_ticks,
        ..raft::Config::default()
    }
}

/// Returns a number from the standard library's hash seeds. It is random enough to tell two lives
/// of a member apart.
fn random_u64() -> u64 {
    std::hash::RandomState::new().build_hasher().finish()
}

/// Starts the threads, and ends all of them when one fails.
struct RaftThreads<R> {
    shared: Arc<Shared<R>>,
    writes: Arc<WriteQueue>,
    apply: Arc<ApplySignal>,
    report: FaultReport,
}

impl<R> Clone for RaftThreads<R> {
    fn clone(&self) -> Self {
        RaftThreads {
            shared: Arc::clone(&self.shared),
            writes: Arc::clone(&self.writes),
            apply: Arc::clone(&self.apply),
            report: Arc::clone(&self.report),
        }
    }
}

impl<R: Send + 'static> RaftThreads<R> {
    fn start(
        &self,
        name: &'static str,
        run: impl FnOnce() -> Result<(), Fault> + Send + 'static,
    ) -> Result<JoinHandle<()>, StartError> {
        let threads = self.clone();
        let body = move || {
            ask_for_slices(SHORTEST_SLICE);
            let cause = match tenure_tasks::catch(name, || unless_given_up(run)?) {
                Ok(Ok(())) => return,
                Ok(Err(fault)) => fault.to_cause(),
                Err(panicked) => FaultCause::new(FaultKind::Other, panicked.message),
            };
            threads.fail(name, cause);
        };
        tenure_tasks::spawn_thread(name, body).map_err(|error| {
            self.stop_others();
            StartError::Thread(error)
        })
    }

    fn fail(&self, thread: &'static str, cause: FaultCause) {
        // One fault is enough: the others follow from it.
        if !self.shared.faulted.swap(true, Ordering::AcqRel) {
            (self.report)(thread, cause);
        }
        self.shared.request_stop();
        self.stop_others();
    }

    /// Ends the other threads. The log thread writes what it was given, the apply thread finishes
    /// its batch, and no caller waits any longer.
    fn stop_others(&self) {
        self.shared.stopping.store(true, Ordering::Release);
        self.writes.stop();
        self.apply.stop();
        self.shared.close();
    }
}

fn abort(fault: &MemberFault) {
    tracing::error!(thread = fault.thread, cause = fault.cause, "stop the member: it cannot keep its promises");
    std::process::abort();
}

/// Ends the member when dropped, and waits for its threads. After that the log and the state are
/// released.
pub struct JoinGuard {
    stop: Option<Box<dyn FnOnce() + Send>>,
    threads: Vec<JoinHandle<()>>,
}

impl JoinGuard {
    /// Stops the member and waits for it.
    pub fn stop(self) {
        drop(self);
    }

    /// Waits until the member stops by itself: after a handle's `request_stop`, or after a fault
    /// whose handler returned.
    pub fn wait(mut self) {
        self.stop = None;
    }
}

impl Drop for JoinGuard {
    fn drop(&mut self) {
        if let Some(stop) = self.stop.take() {
            stop();
        }
        for thread in self.threads.drain(..) {
            // Panics were caught inside. This fails only if the fault handler panicked.
            let _ = thread.join();
        }
    }
}
