//! A cell of two members with real storage. Its log is a list, and the simulation says who leads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_storage::{
    CellTimeline, Command, Engine, Envelope, Fault, LifeCommand, MemoryEngine, NoObserver, Profile, Refusal, Reply,
    Rules, StateMachine, Store, TenantId,
};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::backup::StoredBackup;
use crate::location::BackupPlace;
use crate::v2::messages::Catalog;
use crate::v2::names::folder_name;
use crate::wanted::Keep;
use crate::writer::{BackupWriter, Keeper, Leader, Sizes, Upkeep, WriteError};

pub(super) const KEEP: Keep = Keep { seconds: 40, copies: 2 };

pub(super) const SIZES: Sizes = Sizes {
    quiet_seconds: 4,
    section_bytes: 200,
    catalog_objects: 8,
    recent_objects: 14,
    repeated_names: 2,
    pack_objects: 6,
    pack_bytes: 8 << 10,
    packed_seconds: 8,
    refusal_pause: Duration::from_secs(20),
    copy_seconds: 25,
    changes_bytes: 4 << 20,
};

type View = <MemoryEngine as Engine>::View<'static>;

/// What is on the disks of a cell.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) log: Vec<Bytes>,
    pub(super) term: u64,
}

pub(super) struct Replicated {
    pub(super) disk: Disk,
    members: [StateMachine<MemoryEngine>; 2],
    leader: usize,
    /// Gives each timeline of this cell another number.
    next_timeline: u64,
}

pub(super) fn machine() -> StateMachine<MemoryEngine> {
    StateMachine::open(Arc::new(MemoryEngine::default()), Arc::new(NoObserver)).unwrap()
}

impl Replicated {
    fn catch_up(&mut self, member: usize) {
        let (machine, log) = (&mut self.members[member], &self.disk.log);
        let entries = (1..).zip(log).skip(usize::try_from(machine.applied_index()).unwrap());
        machine.apply(entries.map(|(index, command)| (index, vec![command.clone()])).collect()).unwrap();
    }

    pub(super) fn propose(&mut self, tenant: TenantId, command: impl Into<Command>) -> Result<Reply, Refusal> {
        let command =
            Envelope { caller: tenure_storage::Caller::Cell, ..Envelope::new(tenant, 1, command.into()) }.encode();
        self.disk.log.push(command.clone());
        self.members[self.leader]
            .apply(vec![(self.disk.log.len() as u64, vec![command])])
            .unwrap()
            .remove(0)
            .remove(0)
            .result
    }

    pub(super) fn store(&self) -> Store<MemoryEngine> {
        self.members[self.leader].store()
    }

    /// Lowers or raises the cluster version, which decides the format.
    pub(super) fn set_rules(&mut self, rules: Rules) {
        let number = rules.number();
        let command = if rules < self.store().rules() {
            LifeCommand::LowerRules { number }.into()
        } else {
            Command::RaiseRules { number, members: Vec::new() }
        };
        self.propose(TenantId(0), command).unwrap();
    }

    pub(super) fn fork(&mut self) -> LifeCommand {
        self.next_timeline += 1;
        let (from, timeline) = (self.store().timeline().id, self.next_timeline);
        let folder = folder_name(1, 0, Some(timeline));
        LifeCommand::Fork { from, timeline, folder, former_folders: Vec::new(), forks_tenants: from != 0 }
    }
}

pub(super) struct SimLeader {
    cell: Arc<Mutex<Replicated>>,
    term: u64,
}

impl Leader for SimLeader {
    type View = View;

    fn term(&self) -> u64 {
        self.term
    }

    fn timeline(&self) -> Arc<CellTimeline> {
        self.cell.lock().store().timeline()
    }

    fn rules(&self) -> Rules {
        self.cell.lock().store().rules()
    }

    fn tenant(&self, name: &str) -> Option<(Arc<Profile>, i64)> {
        let store = self.cell.lock().store().clone();
        store.reader(store.tenant_id(name)?).map(|tenant| (tenant.profile(), tenant.revision()))
    }

    fn first_folders(&self) -> (String, Vec<String>) {
        unreachable!("these cells begin with a timeline")
    }

    async fn fork(&self) -> Result<(), String> {
        let fork = self.cell.lock().fork();
        self.propose(Some(fork)).await
    }

    async fn propose(&self, command: Option<LifeCommand>) -> Result<(), String> {
        let mut cell = self.cell.lock();
        if cell.disk.term != self.term {
            return Err("another term".to_string());
        }
        command
            .map_or(Ok(()), |command| cell.propose(TenantId(0), command).map(drop))
            .map_err(|refusal| refusal.to_string())
    }

    async fn read<T: Send + 'static>(
        &self,
        _: TenantId,
        read: impl FnOnce() -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, String> {
        Ok(read().unwrap())
    }
}

pub(super) struct SimCell {
    pub(super) state: Arc<Mutex<Replicated>>,
    keepers: [Arc<Keeper<View>>; 2],
    pub(super) upkeep: Arc<Mutex<Option<Upkeep<SimLeader>>>>,
    /// The tasks of the leader, and those of the leader before, which does not know it yet.
    tasks: [JoinSet<()>; 2],
    /// The cell's records and names in each sample, by the index of the log.
    pub(super) records: BTreeMap<u64, Catalog>,
}

impl SimCell {
    /// Starts the members on this disk. `number` tells the cell's timelines from those of others.
    pub(super) fn start(disk: Disk, place: &BackupPlace, number: u64) -> Self {
        SimCell::with_sizes(disk, place, number, SIZES)
    }

    pub(super) fn with_sizes(disk: Disk, place: &BackupPlace, number: u64, sizes: Sizes) -> Self {
        let is_new = disk.log.is_empty();
        let mut state = Replicated { disk, members: [machine(), machine()], leader: 0, next_timeline: number << 16 };
        state.catch_up(0);
        if is_new {
            state
                .propose(TenantId(0), Command::RaiseRules { number: Rules::NEWEST.number(), members: Vec::new() })
                .unwrap();
            let first = state.fork();
            state.propose(TenantId(0), first).unwrap();
        }
        let keepers = [(); 2].map(|()| Arc::new(Keeper::new(place, KEEP, sizes)));
        let mut cell = SimCell {
            state: Arc::new(Mutex::new(state)),
            keepers,
            upkeep: Arc::default(),
            tasks: Default::default(),
            records: BTreeMap::new(),
        };
        cell.elect(0);
        cell
    }

    pub(super) fn keeper(&self) -> &Keeper<View> {
        &self.keepers[self.state.lock().leader]
    }

    pub(super) fn backup(&self, place: &BackupPlace) -> StoredBackup {
        let timeline = self.state.lock().store().timeline();
        StoredBackup::new(place, &timeline.folder, &timeline.former_folders)
    }

    /// Lets a member lead in the next term.
    pub(super) fn elect(&mut self, member: usize) {
        let mut state = self.state.lock();
        state.catch_up(member);
        let is_other = std::mem::replace(&mut state.leader, member) != member;
        state.disk.term += 1;
        let (term, keeper, cell) = (state.disk.term, Arc::clone(&self.keepers[member]), Arc::clone(&self.state));
        self.upkeep = Arc::default();
        let (upkeep, of_writer, mut tasks) = (Arc::clone(&self.upkeep), Arc::clone(&self.upkeep), JoinSet::new());
        tasks.spawn(async move {
            let (mut writer, mut has_fled) = (None, false);
            while cell.lock().disk.term == term {
                let result = match &mut writer {
                    None => {
                        BackupWriter::begin(Arc::clone(&keeper), SimLeader { cell: Arc::clone(&cell), term }, has_fled)
                            .await
                            .map(|new| {
                                *of_writer.lock() = Some(writer.insert(new).upkeep());
                            })
                    }
                    Some(writer) => writer.write().await,
                };
                if matches!(result, Err(WriteError::Forked)) {
                    (writer, has_fled, *of_writer.lock()) = (None, true, None);
                }
                keeper.note(result.err().map(|error| error.to_string()));
                sleep(Duration::from_millis(if writer.is_some() { 1_990 } else { 500 })).await;
            }
            of_writer.lock().take();
        });
        tasks.spawn(async move {
            loop {
                sleep(Duration::from_millis(6_010)).await;
                let Some(upkeep) = upkeep.lock().clone() else { continue };
                upkeep.run().await;
            }
        });
        let before = std::mem::replace(&mut self.tasks[0], tasks);
        self.tasks[1] = if is_other { before } else { JoinSet::new() };
    }

    /// Lets the members sample, and the leader do what a cell does in the background.
    pub(super) fn tick(&mut self, seconds: i64) {
        let mut state = self.state.lock();
        for (member, keeper) in self.keepers.iter().enumerate() {
            state.catch_up(member);
            let store = state.members[member].store();
            let capture = || {
                let (capture, journal) = store.capture();
                self.records.entry(capture.index().unwrap()).or_insert_with(|| Catalog::of_cell(&capture).unwrap());
                (capture, journal)
            };
            keeper.sample(seconds, member == state.leader, capture).unwrap();
        }
        let (store, keeper) = (state.store(), &self.keepers[state.leader]);
        for (id, _) in store.states().into_iter().filter(|(_, of)| of.reclaimed_revision < of.compact_revision) {
            state.propose(id, LifeCommand::Reclaim { until: keeper.reclaimable(id), rows_max: 20 }).unwrap();
        }
        for id in
            store.deleted_tenants().into_keys().filter(|id| store.is_retired(*id).unwrap() && keeper.has_all_of(*id))
        {
            state.propose(id, LifeCommand::Release).unwrap();
        }
    }
}
