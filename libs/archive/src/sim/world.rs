//! One seed's run: what clients, operators and misfortune do, and the checks of the promises.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use rand::{Rng as _, SeedableRng as _};
use tenure_storage::{
    AccessCommand, ArrivalCommand, AuthCommand, CellRecord, Command, DeleteRangeRequest, IssuedCertificate, KeyRange,
    LeaseId, LifeCommand, MemoryEngine, Profile, PutRequest, Rules, Store, TenantCommand, TenantId, TenantPhase,
};
use tokio::time::sleep;

use super::cell::{Disk, KEEP, SimCell};
use super::model::{self, Held, Manner, Model};
use super::store::{HARMS, Mood, Objects, SimStore};
use crate::backup::{FolderState, StoredBackup};
use crate::error::ArchiveError;
use crate::keys::OperatorKeys;
use crate::location::BackupPlace;
use crate::summary::{FolderSummary, SummaryScope};
use crate::v2::head::FolderHead;
use crate::v2::messages::Listed;
use crate::v2::names::DAMAGED;
use crate::wanted::{PastEnd, RAISED_REVISIONS, Until, batches};

const TICKS: u32 = 160;
const NAMES: [&str; 3] = ["acme", "globex", "resting"];

/// Ticks after a misfortune within which the backup is whole again.
const RECOVERY_TICKS: u32 = 14;

/// Ticks between two harms to the lists of names, and those within which a leader mends one.
const NAMES_HARM_TICKS: u32 = 31;
const NAMES_RECOVERY_TICKS: u32 = 10;

/// A name, a second and its tick.
type Restored = (String, i64, u32);

type Checked<T = ()> = Result<T, String>;

macro_rules! promise {
    ($holds:expr, $($said:tt)*) => {
        if !$holds {
            return Err(format!($($said)*));
        }
    };
}

/// The formats that the cluster version lets a run write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Formats {
    Second,
    Third,
    /// The cluster version is lowered and raised now and then.
    Changing,
}

pub(super) struct World {
    random: StdRng,
    formats: Formats,
    pub(super) steps: Vec<String>,
    tick: u32,
    /// The wall clock is so far from the tick.
    offset: i64,
    store: SimStore,
    /// The bytes of the operator's keys, the one that seals first.
    keys: Vec<u8>,
    cell: SimCell,
    cells: u64,
    /// A copy of the cell that runs beside it, until a tick.
    beside: Option<(SimCell, u32)>,
    /// An earlier state of the cell's disks.
    copy: Option<Disk>,
    /// The objects of a share that is not mounted, and the moments that were restored from them.
    unmounted: Option<(Objects, Vec<Restored>)>,
    /// A leader may know another salt than the store has.
    has_two_salts: bool,
    /// Seconds at which two cells may have written one folder. A restore may refuse those.
    shared: BTreeSet<i64>,
    model: Model,
    /// The last tick of a misfortune that may leave a gap, and of one that may lose a revocation.
    troubled: u32,
    forgot: u32,
    /// The tick of the last election.
    elected: u32,
    /// The store harms the lists of names, and has last done so at a tick.
    harms_names: bool,
    names_harmed: u32,
    /// An object may be damaged without anybody knowing it yet.
    may_rot: bool,
    /// Moments that were restored, with their ticks. They stay for the retention.
    restored: Vec<Restored>,
    /// The revisions that clients had seen of a future which is lost, and which the backup has.
    seen: BTreeMap<u128, i64>,
}

pub(super) fn place(store: &SimStore, keys: &[u8]) -> BackupPlace {
    let file: String = keys.iter().map(|key| format!("{}\n", format!("{key:02x}").repeat(32))).collect();
    let keys = Arc::new(OperatorKeys::parse(file.as_bytes()).unwrap());
    BackupPlace { store: Arc::new(store.clone()), path: "backups".into(), keys, damages: Arc::default() }
}

impl World {
    pub(super) fn new(seed: u64, formats: Formats) -> Self {
        let store = SimStore::with(BTreeMap::new());
        // Half of the stores have a retention policy, or give no right to delete.
        store.0.lock().locked_seconds = [0, 70, 0, u64::MAX][usize::try_from(seed % 4).unwrap()];
        World {
            random: StdRng::seed_from_u64(seed),
            formats,
            steps: Vec::new(),
            tick: 0,
            offset: 1_800_000_000,
            cell: SimCell::start(Disk::default(), &place(&store, &[1]), 1),
            store,
            keys: vec![1],
            cells: 1,
            beside: None,
            copy: None,
            unmounted: None,
            shared: BTreeSet::new(),
            has_two_salts: false,
            model: Model::default(),
            troubled: 0,
            forgot: 0,
            elected: 0,
            harms_names: seed % 5 < 2,
            names_harmed: 0,
            may_rot: false,
            restored: Vec::new(),
            seen: BTreeMap::new(),
        }
    }

    fn now(&self) -> i64 {
        self.offset + i64::from(self.tick)
    }

    fn say(&mut self, step: impl std::fmt::Display) {
        self.steps.push(format!("{} ({}): {step}", self.tick, self.now()));
    }

    fn state(&self) -> Store<MemoryEngine> {
        self.cell.state.lock().store()
    }

    /// Returns the backup as a reader finds it for whom the store is well.
    fn backup(&self) -> StoredBackup {
        self.cell.backup(&place(&self.store.replica(), &self.keys))
    }

    pub(super) async fn live(&mut self) -> Checked {
        let misfortunes = [0, 2, 5, 12][self.random.random_range(0..4)];
        for tick in 1..=TICKS {
            self.tick = tick;
            self.choose_format();
            self.sample();
            sleep(Duration::from_millis(400)).await;
            for _ in 0..self.random.random_range(0..5) {
                self.act(false);
            }
            if self.random.random_range(0..12) == 0 {
                self.pass_by();
            }
            if self.beside.is_some() {
                self.act(true);
            }
            if self.random.random_range(0..25) == 0 {
                self.restore_in_place().await?;
            }
            if self.store.0.lock().mood != Mood::Well || self.beside.is_some() {
                self.troubled = tick;
            }
            if self.random.random_range(0..5) == 0 {
                self.store.0.lock().mood = Mood::Well;
            }
            if let Some((objects, restored)) = self.unmounted.take_if(|_| self.random.random_range(0..4) == 0) {
                self.say("the share is mounted");
                (self.store.0.lock().objects, self.restored, self.troubled) = (objects, restored, tick);
                self.forgot = self.forgot.max(tick);
            } else if self.unmounted.is_some() {
                self.troubled = tick;
            } else if self.random.random_range(0..TICKS) < misfortunes && tick < TICKS - RECOVERY_TICKS {
                self.misfortune().await?;
            } else if self.random.random_range(0..30) == 0 {
                self.say("another leader");
                self.elected = tick;
                self.cell.elect(self.random.random_range(0..2));
            }
            if self.harms_names && tick % NAMES_HARM_TICKS == 0 {
                self.harm_names().await?;
            }
            if tick % 8 == 0 {
                self.check().await?;
            }
            sleep(Duration::from_millis(600)).await;
        }
        Ok(())
    }

    fn choose_format(&mut self) {
        let present = self.state().rules();
        let wanted = match self.formats {
            Formats::Second => Rules::CONTAINED,
            Formats::Third => Rules::NEWEST,
            Formats::Changing if self.random.random_range(0..20) != 0 => present,
            Formats::Changing if present == Rules::NEWEST => Rules::CONTAINED,
            Formats::Changing => Rules::NEWEST,
        };
        if wanted != present {
            self.say(format_args!("the cluster version is {}", wanted.number()));
            self.cell.state.lock().set_rules(wanted);
        }
        if self.formats == Formats::Changing && wanted < Rules::NEWEST {
            self.cell.keeper().ask_for_format_2();
        }
    }

    /// Creates and deletes a tenant whose name never comes again.
    fn pass_by(&mut self) {
        let name = format!("passing-{}", self.tick);
        let create = TenantCommand::Create {
            name: name.clone(),
            limits: Default::default(),
            labels: Default::default(),
            created_at_ms: self.now() * 1_000,
        };
        let mut state = self.cell.state.lock();
        state.propose(TenantId(0), Command::Tenant(create)).unwrap();
        let id = state.store().tenant_id(&name).unwrap();
        state.propose(id, Command::Tenant(TenantCommand::Delete)).unwrap();
        self.model.passing.push((self.tick, name));
    }

    /// Begins a second.
    fn sample(&mut self) {
        let now = self.now();
        self.beside.take_if(|(_, until)| *until < self.tick);
        self.model.latest.retain(|(seconds, _)| *seconds != now);
        for cell in [&mut self.cell].into_iter().chain(self.beside.as_mut().map(|(cell, _)| cell)) {
            let store = cell.state.lock().store();
            for reader in store.tenants().into_iter().filter_map(|(id, _)| store.reader(id)) {
                let held = self.model.held.entry((reader.name().to_string(), now)).or_default();
                held.push((reader.revision(), Held::of(&reader)));
                self.model.latest.insert((now, reader.name().to_string()));
            }
            cell.tick(now);
        }
        let first = std::mem::replace(&mut self.model.ended_before, self.model.ended.len());
        for (name, revision, held) in self.model.ended[first..].iter().cloned() {
            self.model.held.entry((name, now)).or_default().push((revision, held));
        }
    }

    /// Does what a client or an operator does.
    fn act(&mut self, is_beside: bool) {
        let state = Arc::clone(&self.beside.as_ref().filter(|_| is_beside).map_or(&self.cell, |(cell, _)| cell).state);
        let (store, random) = (state.lock().store(), &mut self.random);
        let name = NAMES[random.random_range(0..NAMES.len())];
        let (key, lease, number) = (random.random_range(b'a'..b'g'), random.random_range(0..4), random.random::<u32>());
        let reader = store.tenant_id(name).and_then(|id| store.reader(id));
        let command = match (&reader, random.random_range(if name == "resting" { 60..400 } else { 0..100 })) {
            (None, _) => Command::Tenant(TenantCommand::Create {
                name: name.to_string(),
                limits: Default::default(),
                labels: Default::default(),
                created_at_ms: self.now() * 1_000,
            }),
            (_, 0..45) => Command::Put(PutRequest::new(vec![key], number.to_string()).with_lease(LeaseId(lease))),
            (_, 45..54) => {
                let range = KeyRange::HalfOpen { start: vec![key].into(), end: vec![key + 2].into() };
                Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false })
            }
            (Some(reader), 54..60) => Command::Compact { revision: reader.revision() - lease },
            (_, 60..74) => Command::LeaseGrant { id: LeaseId(lease.max(1)), ttl_seconds: 100 + i64::from(key) },
            (_, 74..80) => Command::LeaseRevoke { id: LeaseId(lease) },
            (_, 80..83) => Command::Auth(AuthCommand::AddUser { name: lease.to_string(), password: None }),
            (_, 83..86) => Command::Auth(AuthCommand::DeleteUser { name: lease.to_string() }),
            (_, 86..88) => Command::Access(AccessCommand::Record(IssuedCertificate {
                serial: number.to_string().into(),
                user: String::new(),
                uri: String::new(),
                not_before_ms: 0,
                not_after_ms: i64::MAX,
            })),
            (_, 88..90) => Command::Tenant(TenantCommand::Update {
                limits: Vec::new(),
                labels: vec![("n".to_string(), Some(number.to_string()))],
            }),
            (_, 90..94) => Command::Tenant(TenantCommand::RevokeSerial {
                serial: number.to_string().into(),
                ends_at_ms: i64::MAX,
                now_ms: 0,
            }),
            (_, 94) => Command::Tenant(TenantCommand::SetPhase(TenantPhase::Suspended)),
            (_, 95..99) => Command::Tenant(TenantCommand::SetPhase(TenantPhase::Active)),
            (_, 99) => Command::Tenant(TenantCommand::Delete),
            _ => return,
        };
        match (&reader, &command) {
            (Some(reader), Command::Tenant(TenantCommand::Delete)) => {
                self.model.ended.push((name.to_string(), reader.revision(), Held::of(reader)))
            }
            (Some(reader), Command::Tenant(TenantCommand::RevokeSerial { serial, .. })) if !is_beside => {
                self.model
                    .revoked
                    .entry(reader.profile().lineage(name).uid)
                    .or_default()
                    .insert((self.tick, serial.clone()));
            }
            _ => {}
        }
        if matches!(
            command,
            Command::Tenant(TenantCommand::Create { .. } | TenantCommand::Delete) | Command::Compact { .. }
        ) {
            self.say(format_args!("{name}: {command:?}"));
        }
        // Some are refused.
        let _ = state.lock().propose(reader.map_or(TenantId(0), |reader| reader.id()), command);
    }

    fn start(&mut self, disk: Disk) -> SimCell {
        // The disks may have tenants that had ended and waited for the backup. They end again.
        (self.cells, self.model.ended_before) = (self.cells + 1, 0);
        SimCell::start(disk, &place(&self.store, &self.keys), self.cells)
    }

    async fn misfortune(&mut self) -> Checked {
        let disk = self.cell.state.lock().disk.clone();
        let is_calm = self.tick > self.troubled + RECOVERY_TICKS;
        self.troubled = self.tick;
        match self.random.random_range(0..17) {
            0..3 => {
                let mood = [Mood::Slow, Mood::Away, Mood::Late][self.random.random_range(0..3)];
                self.say(format_args!("the store is {mood:?}"));
                self.store.0.lock().mood = mood;
            }
            3..7 => self.harm_store(),
            7 => {
                self.say("all members start again, with another key");
                self.keys.insert(0, self.keys[0] + 1);
                (self.beside, self.cell) = (None, self.start(disk));
            }
            8 | 9 => {
                let jump = [-86_400, -30, 20, 30 * 86_400][self.random.random_range(0..4)];
                self.say(format_args!("the clock jumps by {jump}"));
                self.offset += jump;
                self.store.0.lock().ahead_seconds += jump.max(0).cast_unsigned();
                // A second that comes again belongs to the later moment.
                self.restored.retain(|(_, seconds, _)| {
                    !(self.offset + i64::from(self.tick)..=self.offset + i64::from(TICKS)).contains(seconds)
                });
            }
            10 => {
                let is_forced = self.random.random();
                self.say(format_args!("a copy runs beside the cell; forced: {is_forced}"));
                let beside = self.start(disk);
                if is_forced {
                    let fork = beside.state.lock().fork();
                    beside.state.lock().propose(TenantId(0), fork).unwrap();
                } else {
                    self.shared.extend(self.now() - 2..self.now() + 8);
                    // The cell may leave its folder to the copy.
                    (self.forgot, self.restored) = (u32::MAX, Vec::new());
                }
                self.beside = Some((beside, self.tick + 6));
            }
            11..14 => match self.copy.take() {
                None => self.copy = Some(disk),
                Some(copy) => self.go_back(copy, is_calm).await,
            },
            14 if is_calm => {
                self.say("all members start again, and their share is not mounted");
                let (objects, store) = (std::mem::take(&mut self.store.0.lock().objects), self.state());
                // The new catalog knows only the tenants that are there, and then the earlier ones
                // expire.
                let mut restored = std::mem::take(&mut self.restored);
                restored.retain(|(name, seconds, _)| {
                    name == "resting" && store.tenant_id(name).is_some() && !self.has_ended_since(name, *seconds)
                });
                (self.unmounted, self.has_two_salts) = (Some((objects, restored)), true);
                (self.beside, self.cell) = (None, self.start(disk));
            }
            _ => self.lose_cell(is_calm).await?,
        }
        Ok(())
    }

    fn harm_store(&mut self) {
        let (store, kind) = (self.store.clone(), self.random.random_range(0..12));
        let objects = &mut store.0.lock().objects;
        let Some(path) = objects.keys().choose(&mut self.random).cloned() else { return };
        let mut content = objects[&path].0.to_vec();
        match kind {
            0 => objects.clear(),
            1..7 => _ = objects.remove(&path),
            7 => _ = objects.insert(format!("{path}.DS_Store").into(), (Bytes::from_static(b"foreign"), 0)),
            8 | 9 => objects.get_mut(&path).unwrap().0 = content[..content.len() / 2].to_vec().into(),
            _ => {
                content.iter_mut().choose(&mut self.random).into_iter().for_each(|byte| *byte ^= 1);
                (objects.get_mut(&path).unwrap().0, self.may_rot) = (content.into(), true);
            }
        }
        // Nobody knows then that earlier copies were sealed with another salt.
        self.may_rot |= path.as_ref().contains(DAMAGED) || (self.has_two_salts && path.as_ref().contains("/keys/"));
        self.say(format_args!("harm {kind} to {path}"));
        (self.restored, self.forgot) = (Vec::new(), self.forgot.max(self.tick));
        self.seen.clear();
    }

    /// Harms all lists of names. That excuses no restore, so it counts as no misfortune.
    async fn harm_names(&mut self) -> Checked {
        let before = self.summary().await?;
        let harm = HARMS[self.random.random_range(0..HARMS.len())];
        let paths: Vec<_> = self.store.0.lock().objects.keys().cloned().collect();
        for path in paths.iter().filter(|path| path.as_ref().contains("/copies/00000000/")) {
            self.store.harm(path, harm);
        }
        self.names_harmed = self.tick;
        self.say(format_args!("the lists of names are {harm:?}"));

        let after = self.summary().await?;
        promise!(after.stays == before.stays, "2: the stays are lost with the names: {after:?}");
        let is_told = after.lacks_deleted_names || !after.has_forgotten;
        promise!(is_told || after.deleted_names == before.deleted_names, "4: names are lost in silence: {after:?}");

        if self.random.random() {
            self.say("another leader");
            self.elected = self.tick;
            self.cell.elect(self.random.random_range(0..2));
        }
        Ok(())
    }

    async fn summary(&self) -> Checked<FolderSummary> {
        let folders = vec![self.state().timeline().folder.clone()];
        let summaries = place(&self.store.replica(), &self.keys).summaries(folders, SummaryScope::default());
        let mut all: Vec<_> = summaries.try_collect().await.map_err(|error| format!("read the summary: {error}"))?;
        Ok(all.remove(0))
    }

    /// Starts the cell from an earlier state of its disks.
    async fn go_back(&mut self, copy: Disk, is_calm: bool) {
        let (is_forced, folder) = (self.random.random(), self.state().timeline().folder.clone());
        self.say(format_args!("the cell goes back to index {}; forced: {is_forced}", copy.log.len()));
        let tenants = self.backup().survey(None, false).await.unwrap_or_default();
        (self.beside, self.cell) = (None, self.start(copy));
        let (store, mut state) = (self.state(), self.cell.state.lock());
        self.seen.clear();
        if is_calm && !self.may_rot && store.timeline().folder == folder {
            self.seen.extend(tenants.iter().map(|tenant| (tenant.lineage.unwrap().uid, tenant.revision)));
            self.seen.retain(|uid, seen| {
                store
                    .tenants()
                    .iter()
                    .filter_map(|(id, _)| store.reader(*id))
                    .any(|of| Held::of(&of).uid == *uid && of.revision() < *seen)
            });
        }
        if is_forced {
            let fork = state.fork();
            state.propose(TenantId(0), fork).unwrap();
        }
        (self.restored, self.forgot) = (Vec::new(), self.forgot.max(self.tick));
    }

    /// Rebuilds the cell as `cell restore` does, from a replica that may lack recent objects.
    async fn lose_cell(&mut self, is_calm: bool) -> Checked {
        let (mut objects, lags) = (self.store.0.lock().objects.clone(), self.random.random::<bool>());
        let newest = objects.values().map(|(_, seconds)| *seconds).max().unwrap_or(0);
        objects.retain(|_, (_, seconds)| !lags || *seconds + 8 < newest || self.random.random());
        self.say(format_args!("the cell is lost; its replica lags: {lags}"));
        let (old, promised) = (self.state(), self.cell.keeper().status().until_seconds);
        let Ok(backup) = StoredBackup::open(&place(&SimStore::with(objects), &self.keys), &old.timeline().folder).await
        else {
            return Ok(());
        };
        (self.beside, self.copy, self.cell) = (None, None, self.start(Disk::default()));
        let state = Arc::clone(&self.cell.state);
        let mut cell = |tenant: TenantId, command: Command| state.lock().propose(tenant, command);
        for records in batches(backup.records().await.unwrap()) {
            cell(TenantId(0), LifeCommand::Adopt { records, are_later: false }.into()).unwrap();
        }
        for name in backup.tenants(None).await.unwrap() {
            let manner = Manner { keeps_history: false, ..self.manner() };
            let written = match backup.find(&name, Until::Newest).await {
                Ok(found) => model::write(&found, &name, manner, &mut cell).await.map(|written| (found.facts, written)),
                Err(error) => Err(error),
            };
            let is_owed = is_calm && !lags && !self.may_rot && self.model.held.contains_key(&(name.clone(), promised));
            let Ok((facts, (id, mut past))) = written else {
                // The copy of a tenant of the last seconds may be missing.
                promise!(
                    !is_owed || self.has_ended_since(&name, promised),
                    "2: {name} does not come back: {:?}",
                    written.err()
                );
                continue;
            };
            promise!(
                !is_owed || facts.seconds >= promised,
                "2: {name} comes back as of {}, before {promised}",
                facts.seconds
            );
            let revision = past.end.revision;
            facts.come_back(&mut past, true, self.now() * 1_000);
            cell(id, LifeCommand::Open { end: past.end, profile: past.profile.into(), replaces_data: false }.into())
                .unwrap();
            let reader = self.state().reader(id).unwrap();
            self.say(format_args!("{name} is back from {}", facts.source));
            self.compare(&name, facts.seconds, (revision, Held::of(&reader)))?;
            let (now, seen) =
                (reader.state(), old.tenant_id(&name).and_then(|id| old.reader(id)).map_or(0, |of| of.revision()));
            promise!(
                now.compact_revision > seen || seen > RAISED_REVISIONS.into(),
                "5: {name} gives revision {seen} out again"
            );
        }
        (self.restored, self.forgot) = (Vec::new(), self.forgot.max(self.tick));
        self.model.ended_before = self.model.ended.len();
        self.seen.clear();
        Ok(())
    }

    fn has_ended_since(&self, name: &str, seconds: i64) -> bool {
        let has_ended = |at: i64| {
            !self.model.latest.contains(&(at, name.to_string())) || self.model.held[&(name.to_string(), at)].len() > 1
        };
        seconds > self.now() || (seconds..=self.now()).any(has_ended)
    }

    fn manner(&mut self) -> Manner {
        Manner { keeps_history: self.random.random(), stops_after: self.random.random_range(0..6), replaces: None }
    }

    async fn restore_in_place(&mut self) -> Checked {
        let (name, seconds) = (NAMES[self.random.random_range(0..2)], self.now() - self.random.random_range(3..30));
        let (store, state) = (self.state(), Arc::clone(&self.cell.state));
        let (Some(present), Ok(found)) = (
            store.tenant_id(name).and_then(|id| store.reader(id)),
            self.backup().find(name, Until::Seconds(seconds)).await,
        ) else {
            return Ok(());
        };
        let (before, revision) = (Held::of(&present), present.revision());
        if before.uid != found.facts.newest.lineage(name).uid {
            return Ok(());
        }
        self.say(format_args!("{name} is restored in place to {seconds}"));
        let mut cell = |tenant: TenantId, command: Command| state.lock().propose(tenant, command);
        let manner = Manner { replaces: Some(present.id()), ..self.manner() };
        let Ok((id, PastEnd { end, .. })) = model::write(&found, name, manner, &mut cell).await else { return Ok(()) };
        cell(id, Command::Arrival(ArrivalCommand::Open { end, relist: true })).unwrap();
        let (now, timeline) = (store.reader(id).unwrap(), present.profile().lineage(name).timeline);
        promise!(
            revision == 1 || now.state().compact_revision > revision,
            "5: {name} gives revision {revision} out again"
        );
        promise!(
            Held::of(&now).uid == before.uid && now.profile().lineage(name).parent == timeline,
            "{name} is another tenant"
        );
        self.model.ended.push((name.to_string(), revision, before));
        Ok(())
    }

    fn compare(&self, name: &str, seconds: i64, restored: (i64, Held)) -> Checked {
        let had = self.model.held.get(&(name.to_string(), seconds));
        // A leader that saw an empty store has recorded a deletion again, some seconds later.
        let is_last =
            |(of, revision, held): &(String, i64, Held)| of == name && (*revision, held) == (restored.0, &restored.1);
        promise!(
            had.map_or(self.has_two_salts && self.model.ended.iter().any(is_last), |had| had.contains(&restored)),
            "1: {name} as of {seconds} is\n{restored:?}, and was\n{had:?}"
        );
        Ok(())
    }

    /// Restores a moment as a member does, and compares it with the model.
    async fn restore(
        &mut self,
        backup: &StoredBackup,
        name: &str,
        seconds: i64,
    ) -> Checked<Result<Profile, ArchiveError>> {
        let (mut backup, manner) = (backup.clone(), self.manner());
        for attempt in 1.. {
            let restored = async {
                let found = backup.find(name, Until::Seconds(seconds)).await?;
                Ok((model::restore(&found, name, manner).await?, found))
            };
            match restored.await {
                Ok(((revision, held, profile), found)) => {
                    let until = seconds + 1 + seconds % 19;
                    let follows = self.model.follows(&found, name, &held, until).await;
                    promise!(follows, "1: the changes of {name} after {seconds} do not lead to {until}");
                    let listed = backup.survey(Some(name), true);
                    return match self.compare(name, seconds, (revision, held)) {
                        Ok(()) => Ok(Ok(profile)),
                        Err(broken) => Err(format!("{broken}\nThe backup has {:?}", listed.await)),
                    };
                }
                Err(ArchiveError::Damaged(_)) if attempt < 3 => backup = backup.again(),
                Err(error) => return Ok(Err(error)),
            }
        }
        unreachable!("the third attempt returns")
    }

    /// Checks that the backup has the names that the cell has deleted up to its last second.
    async fn check_names(&self, backup: &StoredBackup, until_seconds: i64) -> Checked {
        backup.require_deleted_names().await.map_err(|error| format!("2: the status is green: {error}"))?;
        let records = backup.records().await.map_err(|error| format!("read the records: {error}"))?;
        for (tick, name) in &self.model.passing {
            let is_owed = self.offset + i64::from(*tick) < until_seconds && self.state().is_former_name(name).unwrap();
            promise!(!is_owed || records.contains(&CellRecord::Former(name.clone())), "4: the backup lacks {name}");
        }
        Ok(())
    }

    /// Checks that the catalog with its amendments has the records that the cell had then.
    async fn check_records(&self, backup: &StoredBackup) -> Checked {
        let state = backup.state(0).await.map_err(|error| format!("read the catalog: {error}"))?;
        let FolderState::Second(head) = &*state else { return Err("2: the folder has no catalog".to_string()) };
        let had = &self.cell.records[&head.applied_index];
        let differences = [had.records_beyond(&head.catalog), head.catalog.records_beyond(had)];
        promise!(differences.iter().all(|of| of.record_count() == 0), "4: the catalog lacks and adds {differences:?}");
        Ok(())
    }

    /// Checks that packs say of the cell what their objects say. A replica that ends with the
    /// newest pack is read with that pack, and without it.
    async fn check_packs(&self) -> Checked {
        let name = self.state().timeline().folder.clone();
        let mut objects = self.store.0.lock().objects.clone();
        let folder_of = |objects: &Objects| place(&SimStore::with(objects.clone()), &self.keys).folder(&name);
        let folder = folder_of(&objects);
        let links = folder.list(&[""]).await.unwrap().links;
        let Some(pack) = links.iter().map(|link| link.name).rfind(|link| link.is_pack) else { return Ok(()) };
        for later in links.iter().filter(|link| link.name.last > pack.last) {
            objects.remove(&folder.at(&later.name.place()));
        }

        let Ok(Ok(packed)) = FolderHead::read(&folder_of(&objects), &[""]).await else { return Ok(()) };
        objects.remove(&folder.at(&pack.place()));
        let Ok(Ok(loose)) = FolderHead::read(&folder_of(&objects), &[""]).await else { return Ok(()) };

        let told = |head: &FolderHead| {
            // A pack's rows may count some changes again, which only makes a copy come sooner.
            let tenants = head.tenants.values().map(|tenant| Listed { changed_bytes: 0, ..tenant.clone() });
            (Vec::from_iter(tenants), head.catalog.clone())
        };
        promise!(
            packed.last.last != loose.last.last || told(&packed) == told(&loose),
            "1: {} says\n{:?}, and its objects say\n{:?}",
            pack.place(),
            told(&packed),
            told(&loose)
        );
        Ok(())
    }

    async fn check(&mut self) -> Checked {
        let name = NAMES[self.random.random_range(0..NAMES.len())];
        let upkeep =
            self.cell.upkeep.lock().clone().filter(|_| self.store.0.lock().mood == Mood::Well && self.beside.is_none());
        // A check that waits for the store would shift the seconds.
        let is_checked = match upkeep {
            Some(upkeep) => futures::FutureExt::now_or_never(upkeep.check(Duration::ZERO)).is_some(),
            None => false,
        };
        let (backup, status) = (self.backup(), self.cell.keeper().status());
        let (is_calm, is_green) = (
            self.tick > self.troubled + RECOVERY_TICKS,
            is_checked && status.problem.is_none() && status.until_seconds != 0,
        );
        promise!(
            !is_calm
                || self.may_rot
                || !is_checked
                || self.tick < self.elected + 4
                || (self.names_harmed != 0 && self.tick < self.names_harmed + NAMES_RECOVERY_TICKS)
                || (is_green && status.behind.as_secs() < 10),
            "the backup has not recovered: {status:?}"
        );
        let exists = |seconds: i64| self.model.latest.contains(&(seconds, name.to_string()));

        let mut owed = Vec::new();
        if is_green
            && exists(status.until_seconds)
            && (is_calm || self.forgot < u32::MAX)
            && self.state().tenant_id(name).is_some()
            && !self.has_ended_since(name, status.until_seconds)
        {
            owed.push((status.until_seconds, "2: the status is green"));
        }
        let calm_ticks = i64::from(self.tick) - i64::from(self.troubled + RECOVERY_TICKS);
        let earliest = self.now() - calm_ticks.min(KEEP.seconds - 2);
        let ended =
            (earliest + 1..=status.until_seconds).filter(|at| is_green && is_calm && exists(at - 1) && !exists(*at));
        let any = (earliest..=status.until_seconds)
            .filter(|at| is_green && is_calm && exists(*at))
            .choose_multiple(&mut self.random, 2);
        owed.extend(ended.chain(any).map(|seconds| (seconds, "3: the store was well")));
        self.restored.retain(|(_, _, tick)| i64::from(self.tick - tick) < KEEP.seconds - 2);
        owed.extend(
            self.restored
                .iter()
                .filter(|(of, ..)| of == name)
                .choose(&mut self.random)
                .map(|(_, seconds, _)| (*seconds, "7: it has not expired")),
        );
        let listed = backup.survey(Some(name), true).await.map_err(|error| format!("list: {error}"))?;
        let spans: Vec<(i64, i64)> = listed.into_iter().flat_map(|tenant| tenant.restorable.unwrap()).collect();
        if let Some((from, until)) = spans.iter().choose(&mut self.random) {
            owed.push((
                [*from, *until, self.random.random_range(*from..=*until)][self.random.random_range(0..3)],
                "2: it is listed",
            ));
        }
        for (seconds, why) in owed {
            match self.restore(&backup, name, seconds).await? {
                Err(error) => {
                    promise!(
                        self.may_rot || self.shared.contains(&seconds),
                        "{why}, and {name} as of {seconds} is refused: {error}; listed: {spans:?}"
                    )
                }
                Ok(profile) => {
                    let age = u32::try_from(self.now() - seconds).ok().filter(|age| *age + self.troubled < self.tick);
                    // A later second may be one that the clock is about to show again.
                    let age = age.filter(|_| seconds <= status.until_seconds);
                    self.restored.extend(age.map(|age| (name.to_string(), seconds, self.tick - age)));
                    let revoked = self.model.revoked.get(&profile.lineage(name).uid).into_iter().flatten();
                    let mut known = revoked.filter(|(tick, _)| {
                        is_green
                            && is_calm
                            && *tick > self.forgot
                            && self.offset + i64::from(*tick) < status.until_seconds
                    });
                    promise!(
                        known.all(|(_, serial)| profile.is_revoked(serial, 0)),
                        "4: {name} as of {seconds} lacks a revocation"
                    );
                }
            }
        }
        let seconds = self.now() - self.random.random_range(0..80);
        let is_listed = spans.iter().any(|(from, until)| (*from..=*until).contains(&seconds));
        let restored = self.restore(&backup, name, seconds).await?.map(drop);
        promise!(
            is_listed == restored.is_ok() || self.may_rot || self.shared.contains(&seconds),
            "2: {name} as of {seconds} gives {restored:?}; listed: {spans:?}"
        );

        if is_green && is_calm && !self.may_rot {
            self.check_names(&backup, status.until_seconds).await?;
            self.check_records(&backup).await?;
        }
        self.check_packs().await?;

        let store = self.state();
        for reader in store.tenants().into_iter().filter_map(|(id, _)| store.reader(id)).filter(|_| is_calm) {
            let seen = self.seen.get(&reader.profile().lineage(reader.name()).uid);
            promise!(
                seen.is_none_or(|seen| reader.state().compact_revision > *seen),
                "5: {} gives revision {seen:?} out again",
                reader.name()
            );
        }
        Ok(())
    }
}
