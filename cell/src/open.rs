//! Opening a cell, from its settings and data directory to a member that serves.
//!
//! 1. [`Cell::begin`] finds out who this member is (`membership/bootstrap.rs`), locks the data
//!    directory, opens the engine and the log, and starts raft and the tasks. From then on the
//!    member can serve other members. It has to: the first of several cannot go on alone.
//! 2. [`Opening::complete`] waits until there is a leader and the log is replayed. Then it brings
//!    the cell in line with the settings: its members, this member's names, the quota, the tenants.
//!
//! What must hold: the lessor knows all leases on disk before raft starts to apply entries. The
//! data directory takes on this release's layout only when nothing keeps this member from using it.
//! If opening fails, the directory is released.
//!
//! That a cell has one raft group is decided here; storage does not know it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tenure_archive::going_back::{TenantRevisions, raise_commands};
use tenure_raft_server as raft;
use tenure_raft_server::transport::peers::{PeerIdentity, Peers, PeersConfig};
use tenure_storage::apply::QUOTA_BYTES_DEFAULT;
use tenure_storage::{
    Command, Fault, FaultCause, MembersCommand, Observer, Outcome, Refusal, RocksEngine, RocksOptions, StateMachine,
    TenantId,
};
use tenure_tasks::restarting;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;

use crate::administration::now_ms;
use crate::background::attendance::{call_roll, record_steady_clients};
use crate::background::auto_compaction::compact_old;
use crate::background::clock_watch::watch_clock;
use crate::background::compare_data::compare;
use crate::background::disk_watch::watch_disk;
use crate::background::early_compaction::compact_early;
use crate::background::expired_leases::revoke_expired;
use crate::background::kept_states::follow_kept_states;
use crate::background::labelled_compaction::compact_labelled;
use crate::background::leadership::follow_leadership;
use crate::background::purge::{finish_purges, purge_daily};
use crate::background::short_replay::keep_replay_short;
use crate::background::stalls::announce_stalls;
use crate::background::supervision::end_on_failure;
use crate::background::verify_data::verify_regularly;
use crate::background::watch_progress;
use crate::background::zone::record_zone;
use crate::background::{census, deleted_tenants, full_disk, raise_rules, reclaim};
use crate::cell::Cell;
use crate::config::{CellConfig, ClusterState, MemberNames, StartOptions};
use crate::data_dir::{DataDir, DataDirError, First, Identity};
use crate::error::CellError;
use crate::fairness::answer_bytes::{InFlight, OpenRequests};
use crate::fairness::memory::MemoryBudget;
use crate::fairness::read_pool::ReadPool;
use crate::fairness::task_turns::Turns;
use crate::member::attendance::Attendance;
use crate::member::comparisons::Comparisons;
use crate::member::defragment::Defragmenter;
use crate::member::disk::Disk;
use crate::member::failure::{self, Failure};
use crate::member::fatal_commands::{circumstances, killed_at_bytes};
use crate::member::full_members::FullMembers;
use crate::member::health::LastHealth;
use crate::member::hold::Hold;
use crate::member::inner::Inner;
use crate::member::kept_states::KeptStates;
use crate::member::lessor::Lessor;
use crate::member::logins::{self, Logins};
use crate::member::memory_watch::{KeyWrites, MemoryWatch};
use crate::member::promotions::Promotions;
use crate::member::read_ahead::ReadAhead;
use crate::member::retention::Retention;
use crate::member::state_machine::{Background, CellObserver, CellStateMachine, load_leases};
use crate::member::tenant_changes::TenantChanges;
use crate::membership::addresses::warn_of_peer_urls;
use crate::membership::bootstrap::{self, Beginning, BootstrapError};
use crate::membership::join;
use crate::membership::peer_calls::Answers;
use crate::tenant_name::{CreateTenantError, DEFAULT_TENANT, check_tenant_name};
use crate::transfer::moves::resume_stuck;

/// Longest time to replay the log and elect a leader at start.
pub(crate) const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Time that etcd adds to two election timeouts to get the timeout of a request.
const REQUEST_TIMEOUT_BASE: Duration = Duration::from_secs(5);

/// Highest rate at which a snapshot is sent to a member. A slow disk or busy processors lower it.
const SNAPSHOT_BYTES_PER_SECOND: u64 = 512 << 20;

/// How often a starting member checks what its peers have said about its cluster.
const LOOK_AT_PEERS_PERIOD: Duration = Duration::from_millis(100);

/// Checks in a row that must find all peers in another cluster before this member gives up. The
/// other members may have moved while it was away. Then their old addresses may belong to another
/// cell, and they need a moment to reach this member.
const LOOKS_AT_STRANGERS: u32 = 20;

/// Why a cell could not be opened. Each error is one clear line.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("open the state: {0}")]
    State(#[from] Fault),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error("the member has been permanently removed from the cluster; its data directory must be removed")]
    Removed,
    /// The data, the token or the peers belong to another cluster.
    #[error("all other members are of another cluster than {0:x}, which the data directory belongs to")]
    OtherCluster(u64),
    #[error("look for room on the disk: {0}")]
    Disk(std::io::Error),
    #[error("start replication: {0}")]
    Raft(#[from] raft::StartError),
    #[error("start threads: {0}")]
    Threads(std::io::Error),
    #[error(transparent)]
    Tenant(#[from] CreateTenantError),
    #[error("set up the cell: {0}")]
    SetUp(CellError),
    /// A bug in this program.
    #[error("open the cell: {0}")]
    Panicked(String),
    /// The log could not be applied.
    #[error("replay the log: {0}")]
    Failed(Arc<str>),
    #[error("no leader within {} s", START_TIMEOUT.as_secs())]
    NoLeader,
}

impl OpenError {
    /// Returns whether the data directory has lost data, so that another start is of no use.
    pub fn is_damage(&self) -> bool {
        use raft::StartError::{LogBehindState, StateBehindLog};
        match self {
            OpenError::DataDir(error) | OpenError::Bootstrap(BootstrapError::DataDir(error)) => error.is_damage(),
            OpenError::State(fault) | OpenError::Raft(raft::StartError::Fault(fault)) => fault.is_damage(),
            OpenError::Raft(StateBehindLog { .. } | LogBehindState { .. }) => true,
            OpenError::Failed(text) => failure::is_of_damage(text),
            OpenError::SetUp(CellError::Fault(fault))
            | OpenError::Tenant(CreateTenantError::Cell(CellError::Fault(fault))) => fault.is_damage(),
            OpenError::Bootstrap(_)
            | OpenError::Removed
            | OpenError::OtherCluster(_)
            | OpenError::Disk(_)
            | OpenError::Raft(_)
            | OpenError::Threads(_)
            | OpenError::Tenant(_)
            | OpenError::SetUp(_)
            | OpenError::Panicked(_)
            | OpenError::NoLeader => false,
        }
    }

    /// Internal. Returns whether raft's log does not fit the settings or this release.
    #[doc(hidden)]
    pub fn is_misfit(&self) -> bool {
        use raft::StartError::{Config, NotAMember, OtherMember};
        matches!(
            self,
            OpenError::Raft(Config(_) | NotAMember | OtherMember { .. } | raft::StartError::Fault(Fault::Rules { .. }))
        )
    }

    /// Returns the error of a member that has failed during its set-up.
    fn of_failure(cause: FaultCause) -> Self {
        OpenError::Failed(failure::into_text(cause))
    }
}

impl Cell {
    /// Opens the cell in its data directory, or creates it. Returns when the cell has a leader and
    /// this member has applied every write acknowledged before. With several members that may take
    /// until enough of them have started. A member that is alone does not wait for ever.
    ///
    /// Must be called in a tokio runtime, where the cell's tasks then run.
    ///
    /// # Errors
    /// [`OpenError`]. The directory is released again.
    pub async fn open(config: CellConfig) -> Result<Cell, OpenError> {
        Cell::begin(config).await?.complete().await
    }

    /// Does the first part of [`Cell::open`], up to where other members can be served. The first of
    /// several members needs them to go on.
    ///
    /// # Errors
    /// [`OpenError`].
    pub async fn begin(config: CellConfig) -> Result<Opening, OpenError> {
        Cell::begin_with(config, StartOptions::default()).await
    }

    /// Internal. Does the same with further settings.
    #[doc(hidden)]
    pub async fn begin_with(mut config: CellConfig, options: StartOptions) -> Result<Opening, OpenError> {
        for name in &config.tenants {
            check_tenant_name(name).map_err(CreateTenantError::from)?;
        }

        config.engine = options.engine(&config);
        let peers = config.peers(bootstrap::nobody());
        let joins =
            !options.seeds.is_empty() && DataDir::identity_in(&config.data_dir, &config.cluster_token)?.is_none();
        let beginning = if joins {
            join::as_learner(&config.names, &peers, &options.seeds).await.map_err(OpenError::SetUp)?
        } else {
            bootstrap::beginning(&config, &peers).await?
        };

        let for_open = config.clone();
        let its_options = options.clone();
        let runtime = tokio::runtime::Handle::current();
        let (comparisons, to_hash) = Comparisons::new();
        // It reads the disk, which blocks.
        let opened = tenure_tasks::spawn_blocking("open", move || {
            open_member(&for_open, &its_options, beginning, comparisons, &runtime)
        })
        .await;
        let (cell, background, bootstrap) = opened.map_err(|error| OpenError::Panicked(error.to_string()))??;

        cell.start_tasks(&config, &background);
        cell.0.start_task("compare", compare(Arc::downgrade(&cell.0), to_hash, config.data_checks.clone()));
        if !options.is_embedded {
            cell.0.start_task("peer-urls", warn_of_peer_urls(Arc::downgrade(&cell.0), config.clone()));
        }
        if !options.zone.is_empty() {
            cell.0.start_task("zone", record_zone(Arc::downgrade(&cell.0), options.zone.clone()));
        }
        Ok(Opening { cell, config, options, bootstrap })
    }

    fn start_tasks(&self, config: &CellConfig, background: &Arc<Background>) {
        let member = &self.0;
        let weak = || Arc::downgrade(&self.0);

        member.start_task("supervision", end_on_failure(weak()));
        member.start_task("leadership", follow_leadership(weak(), member.leadership.clone()));
        member.start_task("expired-leases", revoke_expired(weak()));
        member.start_task("cluster-version", raise_rules::raise(weak()));
        member.start_task("stalls", announce_stalls(weak(), member.election_timeout));
        member.start_task("census", census::keep(weak()));
        member.start_task("disk-watch", watch_disk(weak()));
        member.start_task("tell-full-disk", full_disk::tell_others(weak()));
        member.start_task("free-full-disk", full_disk::free_or_advise(weak()));
        member.start_task("short-replay", keep_replay_short(weak()));
        member.start_task("kept-states", follow_kept_states(weak()));
        member.start_task("steady-clients", record_steady_clients(weak()));
        member.start_task("roll-call", call_roll(weak()));
        member.start_task("clock-watch", watch_clock(weak()));
        member.start_task("stuck-moves", resume_stuck(weak()));
        member.start_task("labelled-compaction", compact_labelled(weak()));
        member.start_task("watch-progress", watch_progress::notify(weak(), Arc::clone(background)));

        let compacts_all = config.auto_compaction.is_some();
        member.start_task("early-compaction", compact_early(weak(), Arc::clone(background), compacts_all));
        if let Some(kept) = config.auto_compaction {
            // It calculates with the revisions of all tenants at once, and on every member.
            let name = "auto-compaction";
            let cell = weak();
            member.start_task(name, restarting(name, move || compact_old(cell.clone(), kept)));
        }
        member.start_task("purge", purge_daily(weak()));
        member.start_task("finish-purge", finish_purges(weak()));
        if !config.data_checks.period.is_zero() {
            member.start_task("verify", verify_regularly(weak(), config.data_checks.period));
        }

        let logins = Arc::clone(&self.0.logins);
        member.start_task("logins", async move {
            loop {
                tokio::time::sleep(logins::SWEEP_PERIOD).await;
                logins.sweep(std::time::Instant::now());
            }
        });

        member.start_task("deleted-tenants", deleted_tenants::clear(weak(), Arc::clone(&self.0.changes)));

        let cell = weak();
        let of_cell = Arc::clone(background);
        member.start_task("watch-delivery", async move {
            let deliver =
                |tenant, watchers_max| cell.upgrade().is_some_and(|cell| cell.store.deliver(tenant, watchers_max));
            of_cell.deliveries.run(deliver).await;
        });

        let cell = weak();
        let of_cell = Arc::clone(background);
        member.start_task("reclaim", async move {
            of_cell.reclaimer.run(|tenant| reclaim::step(cell.clone(), tenant)).await;
        });
    }

    /// Waits until the log is replayed, then brings the cell in line with its settings.
    async fn set_up(
        &self,
        config: &CellConfig,
        options: &StartOptions,
        bootstrap: Vec<(u64, Vec<String>)>,
    ) -> Result<(), OpenError> {
        // Replaying a long log may take longer than a request, and so may waiting for members to
        // start.
        while let Err(error) = self.0.read_barrier().await {
            if !matches!(error, CellError::TimeoutRead) {
                return Err(OpenError::SetUp(error));
            }
        }

        if self.membership().members.is_empty() {
            self.settle(MembersCommand::Bootstrap { members: bootstrap }).await?;
        }
        self.note_own_addresses(config).await;
        if config.force_new_cluster {
            self.forget_others().await?;
        }
        if options.is_embedded {
            self.follow_settings_if_alone(config, &options.seeds).await.map_err(OpenError::SetUp)?;
        }

        self.publish(&config.names).await?;
        if !options.seeds.is_empty() {
            self.become_voter().await;
        }

        let quota_bytes = match config.quota_backend_bytes {
            0 => QUOTA_BYTES_DEFAULT,
            given => given,
        };
        if self.0.store.quota_bytes() != quota_bytes {
            let configured = self.0.propose(TenantId(0), Command::Configure { quota_bytes }).await;
            configured.map_err(OpenError::SetUp)?;
        }

        for name in [DEFAULT_TENANT].into_iter().chain(config.tenants.iter().map(String::as_str)) {
            self.create_tenant(name).await?;
        }
        if config.force_new_cluster {
            self.fork(config.force_new_cluster_bump_revision).await.map_err(OpenError::SetUp)?;
        }
        Ok(())
    }

    /// Begins another timeline, because this member may lack what the lost ones had acknowledged.
    async fn fork(&self, raises: bool) -> Result<(), CellError> {
        // This member is alone, so the rules rise and the first timeline comes within a second.
        while self.know_timeline().await.is_err() {}

        let store = &self.0.store;
        let revisions =
            |(id, name)| Some((name, TenantRevisions { present: store.reader(id)?.revision(), backed_up: 0 }));
        let tenants = store.tenants().into_iter().filter_map(revisions).collect();
        let raise = if raises { raise_commands(store.rules(), now_ms(), tenants).collect() } else { Vec::new() };

        for command in [self.0.fork(true)].into_iter().chain(raise) {
            self.0.propose(TenantId(0), command.into()).await?.result?;
        }
        Ok(())
    }

    /// Removes all other members from the cell's list. Raft has forgotten them already.
    async fn forget_others(&self) -> Result<(), OpenError> {
        let own = self.member_id();
        let membership = self.membership();
        if membership.member(own).is_some_and(|member| member.is_learner) {
            self.settle(MembersCommand::Promote { id: own }).await?;
        }

        for other in membership.members.iter().filter(|member| member.id != own) {
            tracing::warn!(member = format!("{:x}", other.id), name = other.name, "remove a member that is lost");
            self.settle(MembersCommand::Remove { id: other.id }).await?;
        }
        Ok(())
    }

    /// Publishes this member's name and URLs, if the others do not know them.
    async fn publish(&self, names: &MemberNames) -> Result<(), OpenError> {
        let id = self.member_id();
        let tenant_urls: Vec<(String, String)> = names
            .tenant_client_urls
            .iter()
            .flat_map(|(tenant, urls)| urls.iter().map(|url| (tenant.clone(), url.clone())))
            .collect();
        let name = names.name.clone();
        let client_urls = names.client_urls.clone();

        let known = self.membership().member(id).is_some_and(|member| {
            member.name == name && member.client_urls == client_urls && member.tenant_urls == tenant_urls
        });
        if known { Ok(()) } else { self.settle(MembersCommand::Publish { id, name, client_urls, tenant_urls }).await }
    }

    /// Proposes a command until it is applied.
    async fn settle(&self, command: MembersCommand) -> Result<(), OpenError> {
        loop {
            match self.0.propose(TenantId(0), Command::Members(command.clone())).await {
                Ok(Outcome { result: Ok(_), .. }) => return Ok(()),
                Ok(Outcome { result: Err(Refusal::MemberNotFound), .. }) => return Err(OpenError::Removed),
                Ok(Outcome { result: Err(refusal), .. }) => return Err(OpenError::SetUp(refusal.into())),
                // The first leader of a new cell may be gone before it has committed much.
                Err(CellError::TimeoutWrite | CellError::TimeoutApply | CellError::LeaderChanged) => {}
                Err(error) => return Err(OpenError::SetUp(error)),
            }
        }
    }

    /// Returns when all other members have said that they are of another cluster.
    async fn among_strangers(&self) {
        let mut look = tokio::time::interval(LOOK_AT_PEERS_PERIOD);
        let mut looks = 0;
        while looks < LOOKS_AT_STRANGERS {
            look.tick().await;
            let peers = self.peer_stats();
            let are_strangers = !peers.is_empty() && peers.iter().all(|(_, stats)| stats.is_of_other_cluster());
            looks = if are_strangers { looks + 1 } else { 0 };
        }
    }
}

/// A member that serves other members already, but no clients yet.
pub struct Opening {
    cell: Cell,
    config: CellConfig,
    options: StartOptions,
    bootstrap: Vec<(u64, Vec<String>)>,
}

impl Opening {
    /// Returns the connections to the other members.
    pub fn peers(&self) -> &Peers {
        self.cell.peers()
    }

    /// Returns the cell in its present state, for inspection. It may have no tenant yet.
    pub fn cell(&self) -> &Cell {
        &self.cell
    }

    /// Waits until the member can serve clients; see [`Cell::open`].
    ///
    /// # Errors
    /// [`OpenError`]. The directory is released again.
    pub async fn complete(self) -> Result<Cell, OpenError> {
        self.complete_after(async |_| {}).await
    }

    /// Does the same, and counts as set up only after `last`, which may use the cell.
    ///
    /// # Errors
    /// See [`Opening::complete`].
    pub async fn complete_after(self, last: impl AsyncFnOnce(&Cell)) -> Result<Cell, OpenError> {
        let Opening { cell, config, options, bootstrap } = self;
        let alone = config.initial_cluster.len() <= 1 && config.cluster_state == ClusterState::New;
        let patience = async {
            tokio::time::sleep(START_TIMEOUT).await;

            // A cell of one member may have grown since its flags were written.
            let awaits_others = !alone || cell.raft_status().voters > 1;
            // A host learns of a fatal command only if its start fails.
            let blockage = cell.blockage();
            let awaits_administrator = blockage.is_some() && !options.is_embedded;
            if awaits_others || awaits_administrator {
                std::future::pending::<()>().await;
            }
            let Some(blockage) = blockage else { return OpenError::NoLeader };
            let remedy = "tenurectl needs a member that runs, so first start tenured on this data directory";
            OpenError::Failed(format!("the member {blockage}. {remedy}").into())
        };

        let set_up = tokio::select! {
            set_up = cell.set_up(&config, &options, bootstrap) => set_up,
            cause = cell.failure() => Err(OpenError::of_failure(cause)),
            () = cell.removed() => Err(OpenError::Removed),
            () = cell.among_strangers() => Err(OpenError::OtherCluster(cell.cluster_id())),
            error = cell.never_reached(), if !options.seeds.is_empty() => Err(OpenError::SetUp(error)),
            error = cell.misplaced(&config, config.peers(bootstrap::nobody())), if options.is_embedded => {
                Err(OpenError::SetUp(error))
            }
            error = patience => Err(error),
        };

        let set_up = match set_up {
            Ok(()) => tokio::select! {
                _ = futures::future::join(last(&cell), census::take_at_start(Arc::downgrade(&cell.0))) => Ok(()),
                cause = cell.failure() => Err(OpenError::of_failure(cause)),
            },
            failed => failed,
        };

        match set_up {
            Ok(()) => {
                cell.0.logins.begin();
                let _ = cell.0.retention.set_up_at.set(tokio::time::Instant::now());
                cell.0.is_set_up.store(true, Ordering::Release);
                Ok(cell)
            }
            Err(error) => {
                // After a fault, all later errors follow from it.
                let cause = cell.0.failure.cause.borrow().clone();
                cell.stop().await;
                Err(cause.map_or(error, OpenError::of_failure))
            }
        }
    }

    /// Stops the member without completing it.
    pub async fn stop(self) {
        self.cell.stop().await;
    }
}

impl CellConfig {
    fn peers(&self, identity: PeerIdentity) -> PeersConfig {
        PeersConfig {
            identity,
            tls: self.peer_tls.clone(),
            timeout: self.election_timeout.max(Duration::from_secs(1)),
            snapshot_bytes_per_second: SNAPSHOT_BYTES_PER_SECOND,
        }
    }
}

#[expect(clippy::type_complexity, reason = "named where it is taken apart")]
fn open_member(
    config: &CellConfig,
    options: &StartOptions,
    beginning: Beginning,
    comparisons: Comparisons,
    runtime: &tokio::runtime::Handle,
) -> Result<(Cell, Arc<Background>, Vec<(u64, Vec<String>)>), OpenError> {
    let voters = beginning.voters();
    let Beginning { identity, first } = beginning;
    let mut data_dir = DataDir::open(&config.data_dir, identity, &config.cluster_token, &first)?;
    let First { members, .. } = first;
    let disk = Disk::new(data_dir.path(), config.disk_reserve_bytes).map_err(OpenError::Disk)?;

    let RocksOptions { block_cache_bytes: cache_bytes, write_buffer_bytes, background_threads: threads } =
        config.engine;
    tracing::info!(cache_bytes, write_buffer_bytes, threads, "sizes of the engine");
    let memory = options.memory(config);
    // What kills a member is the limit of its process, whatever part of that is the member's.
    let process_bytes = config.memory().memory;
    log_memory(&memory);
    tenure_storage::watch::limit_queued_events(memory.events);

    // The data may be a copy, and is about to become the only one.
    if config.force_new_cluster && data_dir.has_state() && !config.data_checks.period.is_zero() {
        RocksEngine::verify_closed(&data_dir.state())?;
    }
    let open_engine = if options.is_embedded { RocksEngine::open_embedded } else { RocksEngine::open };
    let engine = Arc::new(open_engine(&data_dir.state(), &config.engine)?);
    // The member's own tasks share the supervisor of the engine's threads.
    let supervisor = engine.supervisor().clone();
    disk.look_with(&engine);

    let Identity { member_id, cluster_id } = identity;
    let peers = Peers::new(config.peers(PeerIdentity { member_id, cluster_id }), runtime.clone());
    peers.limit_queues(memory.log_buffer_bytes());
    peers.keep_free(disk.snapshot_kept_bytes());
    peers.set_members(&members);
    peers.set_names(bootstrap::names(config, &members));

    let lessor = Arc::new(Lessor::new(config.election_timeout));
    let background = Arc::new(Background::default());
    let failure = Failure::new(data_dir.path());
    let changes = Arc::new(TenantChanges::default());
    let logins = Arc::new(Logins::new(config.users.token_ttl));
    let comparisons = Arc::new(comparisons);
    let deaths =
        Arc::new(raft::DeathRecord::open(&data_dir.deaths(), circumstances(process_bytes)).map_err(Fault::from)?);
    let kept_states = Arc::new(KeptStates::open(&data_dir.kept()).map_err(Fault::from)?);
    let key_writes = Arc::<KeyWrites>::default();
    let observer = Arc::new(CellObserver {
        key_writes: if deaths.follows_death() { Arc::downgrade(&key_writes) } else { std::sync::Weak::new() },
        kept_states: Arc::clone(&kept_states),
        deaths: Arc::clone(&deaths),
        comparisons: Arc::clone(&comparisons),
        lessor: Arc::clone(&lessor),
        logins: Arc::clone(&logins),
        changes: Arc::clone(&changes),
        background: Arc::clone(&background),
        peers: peers.clone(),
        store: std::sync::OnceLock::new(),
        failure: failure.clone(),
    });

    let state = StateMachine::open(engine, Arc::clone(&observer) as Arc<dyn Observer>)?;
    let store = state.store();
    let known = store.membership();
    let known: Vec<_> = known.members.iter().map(|member| (member.id, member.peer_urls.clone())).collect();
    bootstrap::check_not_another(config, identity, if known.is_empty() { &members } else { &known })?;
    if config.force_new_cluster && options.is_embedded {
        // After a crash, the log may have members that the state lacks.
        let listed = members.iter().chain(&known).filter(|(id, _)| *id != member_id).flat_map(|(_, urls)| urls);
        let urls = listed.chain(&options.seeds).filter(|url| !config.names.peer_urls.contains(url));
        join::require_gone(config.peers(bootstrap::nobody()), cluster_id, urls.cloned().collect())
            .map_err(OpenError::SetUp)?;
    }

    load_leases(&store, &lessor)?;
    assert!(observer.store.set(store.clone()).is_ok(), "set once");

    let raft_config = raft::Config {
        append_paused: disk.append_paused(),
        // A reply to the host would only pass through the runtime.
        reply_runtime: (!options.serves_only_host).then(|| runtime.clone()),
        ..raft_config(config, identity, voters, &data_dir)?
    };
    let open_requests = OpenRequests::default();
    let undelivered = InFlight::within(memory.results, open_requests.clone());
    let turns = Arc::<Turns>::default();
    let of_readers = store.clone();
    let applier = CellStateMachine {
        read_ahead: ReadAhead::new(move |command| of_readers.read_ahead(command), tenure_system::disk_reads_of_thread),
        state_machine: state,
        undelivered,
        deaths: Arc::clone(&deaths),
        key_writes: observer.key_writes.clone(),
        costs: Vec::new(),
        turns: Arc::clone(&turns),
        background: Arc::clone(&background),
    };

    let is_set_up = Arc::new(AtomicBool::new(false));
    if !options.is_embedded {
        let watch = MemoryWatch {
            record: deaths,
            key_writes: Some(key_writes),
            limit_bytes: killed_at_bytes(process_bytes) as u64,
            cache_bytes: cache_bytes as u64,
            request_bytes_max: options.request_bytes_max as u64,
        };
        let of_member = Arc::downgrade(&is_set_up);
        tenure_tasks::spawn_thread("replay-memory", move || watch.run(&of_member)).map_err(OpenError::Threads)?;
    }

    data_dir.adopt_layout()?;
    let of_raft = failure.clone();
    let report =
        move |thread, cause: FaultCause| of_raft.report(FaultCause::new(cause.kind, format!("{thread}: {cause}")));
    let (raft, server) = raft::start_reporting(memory.size_raft(raft_config), applier, peers.transport(), report)?;
    raft.allow_appends(disk.allowed_append_bytes());
    peers.attach(&raft);

    let inner = Inner {
        retention: Retention::default(),
        server: Mutex::new(Some(server)),
        peers: peers.clone(),
        changing_members: tokio::sync::Mutex::default(),
        listens_for_peers: config.listens_for_peers,
        strict_reconfig_check: config.strict_reconfig_check,
        peer_healthy_after: config.peer_healthy_after,
        backup_interval: config.backup_interval,
        restore_bytes_per_second: config.restore_bytes_per_second,
        next_piece_at: Mutex::new(tokio::time::Instant::now()),
        max_learners: config.max_learners,
        promotions: Promotions::default(),
        comparisons,
        health: LastHealth::default(),
        turns_taken: 0.into(),
        full_members: FullMembers::default(),
        admin: std::sync::OnceLock::new(),
        hold: Hold::new(options.holds_version),
        attendance: Attendance::default(),
        kept_states,
        stall: watch::Sender::new(None),
        is_stopping: watch::Sender::new(false),
        opened_at: tokio::time::Instant::now(),
        is_set_up,
        was_forced: config.force_new_cluster,
        leadership: raft.leadership(),
        open_requests,
        raft,
        read_pool: ReadPool::for_this_machine(options.reading_threads_max, Arc::clone(&turns), &supervisor)
            .map_err(OpenError::Threads)?,
        backups: Arc::new(Semaphore::new(memory.backups_max())),
        turns,
        tasks: Mutex::new(JoinSet::new()),
        supervisor,
        store,
        lessor,
        logins,
        bcrypt_cost: config.users.bcrypt_cost,
        changes,
        tenants: RwLock::default(),
        defragmenter: Defragmenter::default(),
        unfinished_purge: Mutex::default(),
        compacting: Arc::default(),
        leaving: Arc::default(),
        disk,
        failure,
        request_timeout: request_timeout(config),
        election_timeout: config.election_timeout,
        data_dir,
    };

    let inner = Arc::new(inner);
    peers.answer_calls(Arc::new(Answers(Arc::downgrade(&inner))));
    Ok((Cell(inner), background, members))
}

fn log_memory(memory: &MemoryBudget) {
    tracing::info!(bytes = ?memory, connections = memory.connections_max(), "division of the memory");
    if memory.total() > memory.memory {
        tracing::warn!(
            "memory-mib" = memory.memory >> 20,
            "needed-mib" = memory.total().div_ceil(1 << 20),
            "this member has too little memory and may be killed under load: \
             give it more, or lower --engine-cache-bytes and --engine-write-buffer-bytes if they are set"
        );
    }
}

/// Returns raft-server's configuration. A read may wait as long as a request may take.
fn raft_config(
    config: &CellConfig,
    identity: Identity,
    initial_voters: Vec<u64>,
    data_dir: &DataDir,
) -> Result<raft::Config, OpenError> {
    let tick_ms = u64::try_from(config.heartbeat_interval.as_millis()).unwrap_or(u64::MAX).max(1);
    let ticks = |duration: Duration| {
        let ticks = duration.as_millis().div_ceil(u128::from(tick_ms));
        usize::try_from(ticks).map_err(|_| raft::StartError::Config(format!("{duration:?} is too long")))
    };

    let election_timeout_ticks = ticks(config.election_timeout)?;
    Ok(raft::Config {
        tick_ms,
        initial_voters,
        force_sole_voter: config.force_new_cluster,
        snapshot_dir: data_dir.snapshots(),
        election_timeout_ticks,
        election_jitter_ticks: (election_timeout_ticks / 2).max(2),
        read_timeout_ticks: ticks(request_timeout(config))?,
        pre_vote: config.pre_vote,
        flush_entries: config.snapshot_count,
        slow_apply: config.slow_apply,
        log_catchup_entries: config.snapshot_catchup_entries,
        cost_bytes: tenure_storage::command::cost_bytes,
        ..raft::Config::new(identity.member_id, data_dir.log())
    })
}

/// Returns the timeout of a request, by etcd's own formula.
fn request_timeout(config: &CellConfig) -> Duration {
    REQUEST_TIMEOUT_BASE + 2 * config.election_timeout
}

#[cfg(test)]
mod tests {
    use tenure_storage::FaultKind;

    use super::*;

    #[test]
    fn a_failed_replay_is_damage_by_its_kind_alone() {
        let damaged = OpenError::of_failure(FaultCause::new(FaultKind::Lost, "anything"));
        assert!(damaged.is_damage());
        assert_eq!(damaged.to_string(), "replay the log: anything");
        assert!(!OpenError::Failed("anything".into()).is_damage());

        let panicked = OpenError::of_failure(FaultCause::new(FaultKind::Other, "Corruption: a key"));
        assert!(!panicked.is_damage());
    }
}
