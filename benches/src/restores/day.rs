//! Writes a backup with a day of changes, by the cell's own writer and upkeep on a virtual clock.
//!
//! The backup ends when the writer begins the second copy of a tenant, and that copy is not
//! written. So a restore has as many changes to read as the writer ever leaves.

use std::fs::File;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use sha2::{Digest as _, Sha256};
use tenure_archive::writer::{BackupWriter, Keeper, Leader, Sizes};
use tenure_archive::{Archive, Keep, folder_name};
use tenure_storage::limits::RECLAIM_ROWS_MAX;
use tenure_storage::{
    Caller, CellTimeline, Command, Engine, Envelope, Fault, KeyRange, LifeCommand, NoObserver, PutRequest,
    RangeRequest, RocksEngine, RocksOptions, Rules, StateMachine, Store, TenantCommand, TenantId, TenantReader,
};

use super::plan::RestorePlan;
use crate::servers::server::tenant_name;

/// The objects of each tenant that do not change, and the length of one.
const OBJECTS: u32 = 300;
const OBJECT_BYTES: usize = 1024;

/// The length of a Lease object, and the seconds after which a tenant renews its own.
const LEASE_BYTES: usize = 300;
const RENEW_SECONDS: u32 = 60;

/// As in kube-apiserver.
const COMPACT_SECONDS: u32 = 300;

/// The defaults of tenured.
const INTERVAL_SECONDS: u32 = 5;
const KEEP: Keep = Keep { seconds: 7 * 24 * 60 * 60, copies: 1 };

/// A cell runs its upkeep more often, which only costs more listings.
const UPKEEP_SECONDS: u32 = 120;

pub(super) struct Day {
    pub(super) description: String,
    pub(super) folder: String,
    pub(super) until_seconds: i64,
    /// What `HashTenant` returns for each tenant at the end.
    pub(super) hashes: Vec<Vec<u8>>,
}

/// A cell whose only member applies each command at once.
#[derive(Clone)]
struct OnlyMember {
    machine: Arc<Mutex<StateMachine<RocksEngine>>>,
    store: Store<RocksEngine>,
}

impl OnlyMember {
    fn apply(&self, commands: impl IntoIterator<Item = (TenantId, Command)>) -> anyhow::Result<()> {
        let encode = |(id, command)| Envelope { caller: Caller::Cell, ..Envelope::new(id, 1, command) }.encode();
        let mut machine = self.machine.lock().expect("a panic ends the program");
        let entry = (machine.applied_index() + 1, commands.into_iter().map(encode).collect());
        Ok(machine.apply(vec![entry])?.into_iter().flatten().try_for_each(|outcome| outcome.result.map(drop))?)
    }
}

impl Leader for OnlyMember {
    type View = <RocksEngine as Engine>::View<'static>;

    fn term(&self) -> u64 {
        1
    }

    fn timeline(&self) -> Arc<CellTimeline> {
        self.store.timeline()
    }

    fn tenant(&self, name: &str) -> Option<(Arc<tenure_storage::Profile>, i64)> {
        let store = &self.store;
        store.reader(store.tenant_id(name)?).map(|tenant| (tenant.profile(), tenant.revision()))
    }

    fn first_folders(&self) -> (String, Vec<String>) {
        unreachable!("this cell begins with a timeline")
    }

    async fn fork(&self) -> Result<(), String> {
        Err("the folder has objects of another cell".to_string())
    }

    async fn propose(&self, command: Option<LifeCommand>) -> Result<(), String> {
        self.apply(command.map(|command| (TenantId(0), command.into()))).map_err(|error| error.to_string())
    }

    async fn read<T: Send + 'static>(
        &self,
        _: TenantId,
        read: impl FnOnce() -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, String> {
        read().map_err(|fault| fault.to_string())
    }
}

/// Writes into `archive`, which is the directory `bucket`. The runtime must have one thread and no
/// other task, because its tasks are taken for the writer's copies.
pub(super) async fn write(plan: &RestorePlan, archive: &Archive, bucket: &Path, data: &Path) -> anyhow::Result<Day> {
    // All virtual time lies before every real date of a file.
    let real = SystemTime::now() - Duration::from_secs(60);
    let began = real.duration_since(UNIX_EPOCH)?.as_secs() - u64::from(plan.seconds + INTERVAL_SECONDS);
    let engine = Arc::new(RocksEngine::open(data, &RocksOptions::default())?);
    let machine = StateMachine::open(engine, Arc::new(NoObserver))?;
    let member = OnlyMember { store: machine.store(), machine: Arc::new(Mutex::new(machine)) };
    let folder = folder_name(1, began.cast_signed(), Some(1));
    let tenants = create(&member, plan.tenants, &folder, began.cast_signed() * 1_000)?;
    let mut random = SmallRng::seed_from_u64(7);
    let mut put = |key: String, bytes: usize| {
        let mut value = vec![0; bytes];
        random.fill(&mut value[..]);
        Command::Put(PutRequest::new(key, value))
    };
    for tenant in &tenants {
        let key = |number| format!("/registry/pods/default/pod-{number}");
        member.apply((0..OBJECTS).map(|number| (tenant.id(), put(key(number), OBJECT_BYTES))))?;
    }

    let keeper = Arc::new(Keeper::new(archive, KEEP, Sizes::default()));
    let mut writer = BackupWriter::begin(Arc::clone(&keeper), member.clone(), false).await?;
    let is_copying = || tokio::runtime::Handle::current().metrics().num_alive_tasks() > 0;
    let (mut second, mut renewals, mut compactable) = (0, 0u64, vec![1; tenants.len()]);
    loop {
        let now = began + u64::from(second);
        keeper.sample(now.cast_signed(), true, || member.store.capture())?;
        if second % INTERVAL_SECONDS == 0 {
            writer.write().await?;
            while second == 0 && is_copying() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            if second >= plan.seconds || is_copying() {
                break;
            }
        }
        if second % UPKEEP_SECONDS == 0 {
            date_files(bucket, real, UNIX_EPOCH + Duration::from_secs(now))?;
            writer.upkeep().run().await;
        }
        let mut commands = Vec::new();
        for ((number, tenant), compactable) in (0..).zip(&tenants).zip(&mut compactable) {
            // The first tenant is in every object of the backup, which costs its restore the most.
            let (period, leases) = if number == 0 { (INTERVAL_SECONDS, 1) } else { (RENEW_SECONDS, plan.scale) };
            for lease in (0..leases).filter(|_| (second + number) % period == 0) {
                let key = format!("/registry/leases/kube-node-lease/node-{lease}");
                commands.push((tenant.id(), put(key, LEASE_BYTES)));
                renewals += 1;
            }
            if (second + number) % COMPACT_SECONDS == 0 {
                let revision = std::mem::replace(compactable, tenant.revision());
                let reclaim =
                    LifeCommand::Reclaim { until: keeper.reclaimable(tenant.id()), rows_max: RECLAIM_ROWS_MAX };
                commands.extend([(tenant.id(), Command::Compact { revision }), (tenant.id(), reclaim.into())]);
            }
        }
        member.apply(commands)?;
        second += 1;
    }
    let (status, until_seconds) = (keeper.status(), (began + u64::from(second)).cast_signed());
    ensure!(status.until_seconds == until_seconds && status.problem.is_none(), "the backup is not whole: {status:?}");
    let description = format!(
        "The backup has {} tenants with {OBJECTS} objects of {OBJECT_BYTES} bytes each, and {:.1} hours of changes \
         since their copies: {renewals} updates of {LEASE_BYTES} bytes, {:.1} a second.",
        plan.tenants,
        f64::from(second) / 3_600.0,
        renewals as f64 / f64::from(second),
    );
    Ok(Day { description, folder, until_seconds, hashes: tenants.iter().map(hash).collect::<Result<_, _>>()? })
}

/// Gives the cell its timeline and its tenants.
fn create(
    member: &OnlyMember,
    tenants: u32,
    folder: &str,
    created_at_ms: i64,
) -> anyhow::Result<Vec<TenantReader<RocksEngine>>> {
    let (folder, names) = (folder.to_string(), (0..tenants as usize).map(tenant_name));
    let rules = Command::RaiseRules { number: Rules::NEWEST.number(), members: Vec::new() };
    let fork = LifeCommand::Fork { from: 0, timeline: 1, folder, former_folders: Vec::new(), forks_tenants: false };
    let creations = names.clone().map(|name| {
        Command::Tenant(TenantCommand::Create { name, limits: <_>::default(), labels: <_>::default(), created_at_ms })
    });
    for command in [rules, fork.into()].into_iter().chain(creations) {
        member.apply([(TenantId(0), command)])?;
    }
    let reader = |name: String| member.store.reader(member.store.tenant_id(&name)?);
    names.map(reader).collect::<Option<_>>().context("a tenant was not created")
}

/// Gives each file with a real date the virtual one, because the upkeep goes by the store's dates.
fn date_files(dir: &Path, real: SystemTime, now: SystemTime) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            date_files(&entry.path(), real, now)?;
        } else if entry.metadata()?.modified()? > real {
            File::open(entry.path())?.set_modified(now)?;
        }
    }
    Ok(())
}

fn hash(tenant: &TenantReader<RocksEngine>) -> anyhow::Result<Vec<u8>> {
    let mut hash = Sha256::new();
    tenant.range(&RangeRequest::new(KeyRange::From(Bytes::from_static(b"\0"))), &mut |stored: &[u8]| {
        hash.update((stored.len() as u64).to_le_bytes());
        hash.update(stored);
        ControlFlow::Continue(())
    })?;
    Ok(hash.finalize().to_vec())
}
