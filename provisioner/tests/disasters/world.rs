//! Cells, their folders, and what is true of each tenant.

use std::collections::{BTreeMap, BTreeSet};

use rand::Rng as _;
use rand::rngs::StdRng;
use tenure_admin_api::v1 as api;
use tenure_archive::RAISED_REVISIONS;
use tenure_archive::summary::{FolderSummary, ForwardedName, Stay, StayEnd};
use tenure_provisioner::fleet::life::{CellEvidence, Evidence};
use tenure_storage::Profile;

use crate::Checked;

pub(crate) const NAMES: [&str; 3] = ["acme", "globex", "hooli"];
pub(crate) const DAY: i64 = 86_400;
const RETENTION: i64 = 7 * DAY;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CellState {
    Known,
    /// It serves and writes its folder, and the administrator takes it for lost.
    CutOff,
    Lost,
}

/// A tenant under one id in one cell.
#[derive(Clone, Debug)]
pub(crate) struct Instance {
    pub(crate) stay: Stay,
    /// Serial numbers.
    pub(crate) revoked: BTreeSet<u64>,
    /// The certificates that it refuses for their age have serial numbers below this.
    valid_from: u64,
    /// Counts the places of service of all tenants, so it tells which state is really the later.
    pub(crate) generation: u64,
}

/// What a cell has, or what its folder has of that.
#[derive(Clone, Default)]
pub(crate) struct Contents {
    pub(crate) instances: Vec<Instance>,
    /// The names that the cell proxies.
    pub(crate) records: BTreeSet<String>,
    deleted_names: BTreeSet<String>,
    pub(crate) former_folders: Vec<String>,
    has_forgotten: bool,
    oldest_seconds: i64,
    pub(crate) until_seconds: i64,
}

#[derive(Clone)]
pub(crate) struct ModelCell {
    pub(crate) state: CellState,
    clock_offset: i64,
    pub(crate) backs_up: bool,
    pub(crate) live: Contents,
    pub(crate) folder: Contents,
}

/// What has reached a folder of one UID.
#[derive(Clone, Default)]
pub(crate) struct Durable {
    revoked: BTreeSet<u64>,
    /// The generation and the revision of its newest state.
    newest: (u64, i64),
    pub(crate) is_deleted: bool,
    /// Two cells have served it, so no state is the newest one.
    pub(crate) has_split: bool,
}

#[derive(Clone)]
pub(crate) struct World {
    now: i64,
    pub(crate) skew_max: i64,
    counter: u64,
    pub(crate) cells: Vec<ModelCell>,
    pub(crate) durable: BTreeMap<String, Durable>,
    pub(crate) log: Vec<String>,
}

/// The names of a cell and of its folder. No folder's name begins with another's.
pub(crate) fn cell_name(cell: usize) -> String {
    format!("c{cell:03}")
}

impl Instance {
    fn is_held(&self) -> bool {
        matches!(self.stay.end(), StayEnd::Open | StayEnd::Awaited)
    }

    fn profile(&self) -> Profile {
        let mut profile = Profile::default();
        profile.credentials_valid_from_ms = self.valid_from.cast_signed();
        profile.revoked = self.revoked.iter().map(|serial| (serial.to_be_bytes().to_vec().into(), i64::MAX)).collect();
        profile
    }

    /// Lets a function change whom the tenant refuses.
    pub(crate) fn guard(&mut self, change: impl FnOnce(&mut Profile)) {
        let mut profile = self.profile();
        change(&mut profile);
        self.valid_from = profile.credentials_valid_from_ms.cast_unsigned();
        self.revoked =
            profile.revoked.keys().map(|serial| u64::from_be_bytes(serial[..].try_into().unwrap())).collect();
    }

    fn described(&self) -> api::Tenant {
        let Stay { name, id, uid, revision, timeline, parent, fork_revision, restored_seconds, .. } = self.stay.clone();
        let [timeline, parent] = [timeline, parent].map(|timeline| format!("{timeline:016x}"));
        api::Tenant {
            name,
            id,
            lineage: Some(api::Lineage { uid, timeline, parent, fork_revision, restored_seconds }),
            usage: Some(api::Usage { revision, ..Default::default() }),
            credentials_valid_from_ms: self.valid_from.cast_signed(),
            revoked_serials: self.revoked.iter().map(|serial| format!("{serial:016x}")).collect(),
            is_elsewhere: self.stay.end() == StayEnd::Awaited,
            is_awaited: self.stay.end() == StayEnd::Awaited,
            ..Default::default()
        }
    }
}

impl Contents {
    pub(crate) fn held(&self, name: &str) -> Option<&Instance> {
        self.instances.iter().find(|instance| instance.stay.name == name && instance.is_held())
    }

    fn held_mut(&mut self, name: &str) -> &mut Instance {
        self.instances.iter_mut().find(|instance| instance.stay.name == name && instance.is_held()).unwrap()
    }

    fn summary(&self, name: String) -> FolderSummary {
        let stay = |instance: &Instance| Stay { profile: instance.profile().encode(), ..instance.stay.clone() };
        let is_free = |name: &&String| self.held(name).is_none() && !self.records.contains(*name);
        let listed = self.instances.iter().map(|instance| &instance.stay.name).filter(|_| self.has_forgotten);
        let deleted: BTreeSet<_> = self.deleted_names.iter().filter(is_free).chain(listed).cloned().collect();
        FolderSummary {
            name,
            former_folders: self.former_folders.clone(),
            oldest_seconds: self.oldest_seconds,
            until_seconds: self.until_seconds,
            stays: self.instances.iter().map(stay).collect(),
            has_forgotten: self.has_forgotten,
            deleted_names: deleted.into_iter().collect(),
            forwardings: self.records.iter().map(|name| ForwardedName { name: name.clone(), urls: vec![] }).collect(),
            ..FolderSummary::default()
        }
    }
}

impl World {
    pub(crate) fn new(skew_max: i64) -> Self {
        World { now: 1_000 * DAY, skew_max, counter: 0, cells: vec![], durable: BTreeMap::new(), log: vec![] }
    }

    fn next(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    fn clock(&self, cell: usize) -> i64 {
        self.now + self.cells[cell].clock_offset
    }

    pub(crate) fn note(&mut self, what: String) {
        self.log.push(format!("  {}: {what}", self.now - 1_000 * DAY));
    }

    pub(crate) fn add_cell(&mut self, random: &mut StdRng) -> usize {
        let clock_offset = random.random_range(-self.skew_max..=self.skew_max);
        let live = Contents { oldest_seconds: self.now + clock_offset, ..Contents::default() };
        self.cells.push(ModelCell {
            state: CellState::Known,
            clock_offset,
            backs_up: true,
            live,
            folder: Contents::default(),
        });
        self.note(format!("cell {} starts, with its clock {clock_offset} s ahead", self.cells.len() - 1));
        self.cells.len() - 1
    }

    pub(crate) fn cells_in(&self, state: CellState) -> Vec<usize> {
        (0..self.cells.len()).filter(|cell| self.cells[*cell].state == state).collect()
    }

    pub(crate) fn set_state(&mut self, cell: usize, state: CellState) {
        self.note(format!("cell {cell} is {state:?}"));
        self.cells[cell].state = state;
    }

    pub(crate) fn set_backup(&mut self, cell: usize, works: bool) {
        self.note(format!("the backup of cell {cell} works: {works}"));
        self.cells[cell].backs_up = works;
    }

    /// Returns the running cells that serve a name.
    pub(crate) fn homes(&self, name: &str) -> Vec<usize> {
        let serves = |cell: &ModelCell| {
            cell.state != CellState::Lost && cell.live.held(name).is_some_and(|held| held.stay.end() == StayEnd::Open)
        };
        (0..self.cells.len()).filter(|cell| serves(&self.cells[*cell])).collect()
    }

    /// Returns the only known cell that serves a name, as a command finds it.
    fn home(&self, name: &str) -> Option<usize> {
        let known: Vec<_> =
            self.homes(name).into_iter().filter(|cell| self.cells[*cell].state == CellState::Known).collect();
        (known.len() == 1).then(|| known[0])
    }

    /// Lets time pass. Cells write their folders in the first second and in the last one.
    pub(crate) fn pass(&mut self, seconds: i64) {
        for step in [1, seconds - 1].into_iter().filter(|step| *step > 0) {
            self.now += step;
            for cell in 0..self.cells.len() {
                if self.cells[cell].state != CellState::Lost && self.cells[cell].backs_up {
                    self.back_up(cell);
                }
            }
        }
    }

    fn back_up(&mut self, cell: usize) {
        let now = self.clock(cell);
        let ModelCell { live, folder, .. } = &mut self.cells[cell];
        for instance in &mut live.instances {
            if instance.is_held() {
                instance.stay.until_seconds = now;
            }
            if instance.stay.end() == StayEnd::Awaited {
                continue;
            }
            let durable = self.durable.entry(instance.stay.uid.clone()).or_default();
            durable.revoked.extend(&instance.revoked);
            if (instance.generation, instance.stay.revision) >= durable.newest {
                durable.newest = (instance.generation, instance.stay.revision);
                durable.is_deleted = instance.stay.end() == StayEnd::Deleted;
            }
        }
        // The retention counts only seconds that the folder has.
        let expired = folder.until_seconds.max(live.oldest_seconds).min(now - RETENTION);
        let before = live.instances.len();
        live.instances.retain(|instance| instance.is_held() || instance.stay.until_seconds >= expired);
        live.has_forgotten |= live.instances.len() < before;
        live.oldest_seconds = live.oldest_seconds.max(expired);
        live.until_seconds = now;
        *folder = live.clone();
    }

    /// Returns what the administrator's cells and the store say.
    pub(crate) fn evidence(&self) -> Evidence {
        let said = |cell: usize| CellEvidence {
            name: cell_name(cell),
            folder: Some(cell_name(cell)),
            tenants: self.cells[cell]
                .live
                .instances
                .iter()
                .filter(|held| held.is_held())
                .map(Instance::described)
                .collect(),
            now_seconds: self.clock(cell),
            ..CellEvidence::default()
        };
        let summary = |(at, cell): (usize, &ModelCell)| {
            let mut summary = cell.folder.summary(cell_name(at));
            if cell.state == CellState::Known {
                summary.former_folders.clone_from(&cell.live.former_folders);
            }
            summary
        };
        let cells = self.cells_in(CellState::Known).into_iter().map(said).collect();
        Evidence { cells, folders: self.cells.iter().enumerate().map(summary).collect() }
    }

    /// Puts a tenant into a cell, in the place of a record or of an unfinished copy.
    fn open(&mut self, cell: usize, mut instance: Instance, end: StayEnd) {
        instance.generation = self.next();
        instance.stay.id = u32::try_from(instance.generation).unwrap();
        instance.stay.since_seconds = self.clock(cell);
        instance.stay.until_seconds = self.clock(cell);
        instance.stay.set_end(end);
        let live = &mut self.cells[cell].live;
        live.instances.retain(|other| other.stay.name != instance.stay.name || !other.is_held());
        live.records.remove(&instance.stay.name);
        live.instances.push(instance);
    }

    fn end(&mut self, cell: usize, name: &str, end: StayEnd) {
        let now = self.clock(cell);
        let stay = &mut self.cells[cell].live.held_mut(name).stay;
        stay.until_seconds = now;
        stay.set_end(end);
    }

    pub(crate) fn create(&mut self, name: &str, cell: usize) {
        let has_name = |cell: &ModelCell| cell.live.held(name).is_some() || cell.live.records.contains(name);
        if self.cells.iter().any(|cell| cell.state == CellState::Known && has_name(cell)) {
            return;
        }
        let number = self.next();
        self.note(format!("{name} is created in cell {cell}, as u{number}"));
        let stay = Stay {
            name: name.to_string(),
            uid: format!("u{number}"),
            timeline: number,
            revision: 2,
            ..Stay::default()
        };
        self.open(cell, Instance { stay, revoked: BTreeSet::new(), valid_from: 0, generation: 0 }, StayEnd::Open);
    }

    pub(crate) fn write(&mut self, name: &str) {
        for cell in self.homes(name) {
            self.note(format!("{name} is written in cell {cell}"));
            self.cells[cell].live.held_mut(name).stay.revision += 1;
        }
    }

    pub(crate) fn revoke(&mut self, name: &str) {
        let Some(cell) = self.home(name) else { return };
        let serial = self.next();
        self.note(format!("{name} revokes {serial} in cell {cell}"));
        self.cells[cell].live.held_mut(name).revoked.insert(serial);
    }

    /// Returns the tenant and its cell, if a move to another cell would begin.
    fn movable(&self, name: &str, to: usize) -> Option<(usize, Instance)> {
        let from = self.home(name).filter(|from| *from != to)?;
        let tenant = self.cells[from].live.held(name)?.clone();
        self.cells[to].live.held(name).is_none_or(|copy| copy.stay.uid == tenant.stay.uid).then_some((from, tenant))
    }

    pub(crate) fn move_to(&mut self, name: &str, to: usize) {
        let Some((from, tenant)) = self.movable(name, to) else { return };
        self.note(format!("{name} moves from cell {from} to {to}"));
        self.end(from, name, StayEnd::Moved);
        self.cells[from].live.records.insert(name.to_string());
        self.open(to, tenant, StayEnd::Open);
    }

    pub(crate) fn abandon_move(&mut self, name: &str, to: usize) {
        let Some((from, tenant)) = self.movable(name, to) else { return };
        self.note(format!("a move of {name} from cell {from} to {to} is abandoned"));
        self.open(to, tenant, StayEnd::Awaited);
    }

    pub(crate) fn delete(&mut self, name: &str) {
        let Some(home) = self.home(name) else { return };
        self.note(format!("{name} is deleted in cell {home}"));
        self.end(home, name, StayEnd::Deleted);
        for cell in self.cells_in(CellState::Known) {
            let live = &mut self.cells[cell].live;
            let had = live.records.remove(name) || live.held(name).is_some();
            live.instances.retain(|copy| copy.stay.name != name || !copy.is_held());
            live.deleted_names.extend((had || cell == home).then(|| name.to_string()));
        }
    }

    /// Brings a state of a folder back in a cell, on another timeline.
    pub(crate) fn restore(&mut self, cell: usize, mut instance: Instance, revision: i64, has_ended: bool) {
        self.note(format!("{} comes back in cell {cell} from generation {}", instance.stay.name, instance.generation));
        let stay = &mut instance.stay;
        stay.parent = std::mem::replace(&mut stay.timeline, self.next());
        stay.fork_revision = stay.revision;
        stay.restored_seconds = stay.until_seconds;
        stay.revision = stay.revision.max(revision) + i64::from(RAISED_REVISIONS);
        if has_ended {
            instance.valid_from = self.next();
        }
        let end = if instance.stay.end() == StayEnd::Awaited { StayEnd::Awaited } else { StayEnd::Open };
        self.open(cell, instance, end);
    }

    pub(crate) fn serve(&mut self, cell: usize, copy: Instance) {
        self.note(format!("cell {cell} takes {} over", copy.stay.name));
        let generation = self.next();
        let served = self.cells[cell].live.held_mut(&copy.stay.name);
        *served = Instance { generation, ..copy };
        served.stay.set_end(StayEnd::Open);
    }

    /// Checks that a state which is about to be served refuses every certificate that a folder has
    /// known as revoked.
    pub(crate) fn check_guards(&self, instance: &Instance) -> Checked {
        let revoked = self.durable.get(&instance.stay.uid).into_iter().flat_map(|durable| &durable.revoked);
        let mut open = revoked.filter(|serial| **serial >= instance.valid_from && !instance.revoked.contains(serial));
        open.next().map_or(Ok(()), |serial| Err(format!("{serial} gets in again: {instance:?}")))
    }

    /// Checks that no folder has had a later state than this one.
    pub(crate) fn check_newest(&self, instance: &Instance) -> Checked {
        let Some(Durable { newest, has_split: false, .. }) = self.durable.get(&instance.stay.uid) else {
            return Ok(());
        };
        // A tenant that rests has the same data in each cell that it passes.
        if instance.generation >= newest.0 || instance.stay.revision == newest.1 {
            return Ok(());
        }
        Err(format!("{instance:?} is older than {newest:?}"))
    }
}

impl World {
    /// Returns whether no folder has had a later state than this one, in any sense.
    pub(crate) fn is_durable_end(&self, instance: &Instance) -> bool {
        self.durable
            .get(&instance.stay.uid)
            .is_some_and(|durable| !durable.has_split && !durable.is_deleted && durable.newest.0 == instance.generation)
    }
}
