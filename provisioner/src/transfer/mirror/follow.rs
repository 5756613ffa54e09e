//! Follows the tenant, with new connections to both sides after each failure.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use chrono::Utc;
use futures::FutureExt as _;
use parking_lot::Mutex;
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError, EtcdEvents, EtcdWatch};
use tokio::time::{Instant, sleep, timeout_at};

use super::compare::{Side, compare, first_difference};
use super::error::MirrorError;
use super::leases::Stamp;
use super::replica::{Replica, TXNS_TOGETHER_MAX, Waiting};
use super::status::MirrorStatus;

/// Time between two looks at the revisions of both sides.
const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// Time between two looks at the tenant's leases. The stamp is renewed as often.
const LEASES_PERIOD: Duration = Duration::from_secs(5);

/// The pause after a failure doubles between these, because each attempt hashes both sides.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(8);

/// What a running mirror tells.
#[derive(Debug)]
#[non_exhaustive]
pub enum MirrorNotice<'a> {
    /// Without a hash, the keys were compared.
    Equal {
        revision: i64,
        hash: Option<u32>,
        lag_seconds: f64,
    },
    NotCompared(&'a MirrorError),
    /// The etcd differs, and a fall-back without the cell will not know that.
    NotNoted(&'a MirrorError),
    Retrying(&'a MirrorError),
}

impl fmt::Display for MirrorNotice<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Equal { revision, hash, lag_seconds } => {
                let proof = hash.map_or_else(|| "by their keys".to_string(), |hash| format!("hash {hash}"));
                write!(f, "equal at revision {revision}, {proof}, at most {lag_seconds:.1} s behind")
            }
            Self::NotCompared(error) => write!(f, "not compared this time: {error}"),
            Self::NotNoted(error) => write!(f, "--without-cell will not warn of this difference: {error}"),
            Self::Retrying(error) => write!(f, "{error}; trying again"),
        }
    }
}

/// A tenant, and the etcd that follows it.
pub struct Mirror<'a> {
    pub name: &'a str,
    /// Is asked at each new connection, because the tenant's cell may have other members by then.
    pub from: &'a dyn Fn() -> Result<EtcdAddress, MirrorError>,
    pub to: EtcdAddress,
    pub compare_period: Duration,
    pub status: &'a Mutex<MirrorStatus>,
    pub tell: &'a dyn Fn(MirrorNotice<'_>),
}

impl Mirror<'_> {
    /// Follows until the etcd needs a new seed. Until the first comparison, a wrong flag ends the
    /// mirror too. Later the same error may pass, as when a tenant is suspended for a while.
    pub async fn follow(self) -> MirrorError {
        let mut pause = PAUSE_MIN;
        let mut told = String::new();
        let mut failures = 0;
        loop {
            let began_ms = now_ms();
            let Err(error) = self.connect_and_follow(failures).await;
            if error.is_difference()
                && let Err(unnoted) = self.note_difference().await
            {
                (self.tell)(MirrorNotice::NotNoted(&unnoted));
            }

            let has_compared = self.status.lock().agreements > 0;
            if error.is_final() || !(has_compared || error.may_pass()) {
                self.status.lock().stopped(&error);
                return error;
            }

            let has_caught_up = self.status.lock().complete_ms >= began_ms;
            let text = error.to_string();
            if has_caught_up || text != told {
                (self.tell)(MirrorNotice::Retrying(&error));
                told = text;
            }

            failures += 1;
            pause = if has_caught_up { PAUSE_MIN } else { PAUSE_MAX.min(2 * pause) };
            sleep(pause).await;
        }
    }

    async fn note_difference(&self) -> Result<(), MirrorError> {
        Replica::open(self.name, &self.to).await?.note_difference(self.name).await
    }

    async fn connect_and_follow(&self, failures: usize) -> Result<Infallible, MirrorError> {
        let from = rotated((self.from)()?, failures);
        let replica = Replica::open(self.name, &rotated(self.to.clone(), failures)).await?;
        replica.try_a_large_txn().await?;
        let etcd = replica.etcd.clone();
        self.status.lock().connected(replica.revision, replica.stamped_seconds() * 1_000);

        let tenant = Etcd::connect_as_mirror(&from).await.map_err(MirrorError::Tenant)?;
        if replica.is_same_as(&tenant).await.map_err(MirrorError::Tenant)? {
            return Err(MirrorError::OwnSource);
        }
        require_history(&tenant, &replica).await?;
        // Changes that are not read yet fill their connection, and would hold up all other calls.
        let watched = Etcd::connect_as_mirror(&from).await.map_err(MirrorError::Tenant)?;
        let watch = watched.watch(replica.revision + 1).await.map_err(MirrorError::Tenant)?;
        // Either side may be another one than before, so nothing is written until they agree.
        self.compare(&tenant, &etcd).await?;

        tokio::select! {
            failed = self.write(&tenant, watch, replica) => failed,
            error = self.compare_regularly(&tenant, &etcd) => Err(error),
        }
    }

    async fn compare(&self, tenant: &Etcd, etcd: &Etcd) -> Result<(), MirrorError> {
        let revision = self.status.lock().revision;
        let hash = compare(tenant, etcd, revision).await?;

        self.status.lock().agreed(now_ms());
        let lag_seconds = self.status.lock().lag_seconds(now_ms());
        (self.tell)(MirrorNotice::Equal { revision, hash, lag_seconds });
        Ok(())
    }

    /// A failed call leaves the watch alone, because a new one could not pass a compaction.
    async fn compare_regularly(&self, tenant: &Etcd, etcd: &Etcd) -> MirrorError {
        loop {
            sleep(self.compare_period).await;
            match self.compare(tenant, etcd).await {
                Ok(()) => {}
                Err(error) if error.is_final() => return error,
                Err(error) => (self.tell)(MirrorNotice::NotCompared(&error)),
            }
        }
    }

    async fn write(
        &self,
        tenant: &Etcd,
        mut watch: EtcdWatch,
        mut replica: Replica,
    ) -> Result<Infallible, MirrorError> {
        let mut waiting = Waiting::default();
        let mut next_look = Instant::now();
        let mut next_leases = Instant::now();
        loop {
            if Instant::now() >= next_look {
                self.look(tenant, &replica).await?;
                if Instant::now() >= next_leases {
                    self.update_leases(tenant, &mut replica).await?;
                    next_leases = Instant::now() + LEASES_PERIOD;
                }
                next_look = Instant::now() + LOOK_PERIOD;
            }

            if waiting.revisions() == 0 {
                let Ok(events) = timeout_at(next_look, watch.next()).await else { continue };
                take(events, &mut waiting, &replica)?;
            }
            while waiting.revisions() < TXNS_TOGETHER_MAX
                && let Some(events) = watch.next().now_or_never()
            {
                take(events, &mut waiting, &replica)?;
            }

            let leases = tenant.granted_ttls(replica.missing_leases(&waiting)).await.map_err(MirrorError::Tenant)?;
            replica.hold(leases).await?;
            replica.write(&mut waiting).await?;
            self.status.lock().etcd_is_at(replica.revision);
        }
    }

    /// Notices a foreign write while the tenant is idle, and a member that is cut off.
    async fn look(&self, tenant: &Etcd, replica: &Replica) -> Result<(), MirrorError> {
        replica.check_revision().await?;

        let asked_ms = now_ms();
        let revision = tenant.revision().await.map_err(MirrorError::Tenant)?;
        self.status.lock().tenant_was_at(revision, asked_ms);
        Ok(())
    }

    /// Repeats the grants and revokes that no change of a key has shown.
    async fn update_leases(&self, tenant: &Etcd, replica: &mut Replica) -> Result<(), MirrorError> {
        let present = BTreeSet::from_iter(tenant.leases().await.map_err(MirrorError::Tenant)?);
        replica.drop_other_leases(&present).await?;
        let granted = tenant.granted_ttls(replica.lacking(present)).await.map_err(MirrorError::Tenant)?;
        replica.hold(granted).await?;

        let complete_seconds = self.status.lock().complete_ms / 1_000;
        replica.stamp(Stamp::new(self.name, complete_seconds)).await
    }
}

/// Begins with another member after each failure, because one may accept connections and serve
/// nothing.
fn rotated(mut address: EtcdAddress, failures: usize) -> EtcdAddress {
    let by = failures.checked_rem(address.endpoints.len()).unwrap_or(0);
    address.endpoints.rotate_left(by);
    address
}

/// Fails unless the tenant's history has the etcd's revision.
async fn require_history(tenant: &Etcd, replica: &Replica) -> Result<(), MirrorError> {
    let present = tenant.revision().await.map_err(MirrorError::Tenant)?;
    if present < replica.revision {
        let expected = Side::tenant(tenant).keys(present);
        let key = first_difference(expected, Side::etcd(&replica.etcd).keys(replica.revision)).await?;
        return Err(MirrorError::Ahead { etcd: replica.revision, tenant: present, key });
    }

    match tenant.compact_revision().await.map_err(MirrorError::Tenant)? {
        Some(compacted) if compacted > replica.revision => {
            Err(MirrorError::Gap { etcd: replica.revision, tenant: compacted })
        }
        Some(_) | None => Ok(()),
    }
}

fn take(events: Result<EtcdEvents, EtcdError>, waiting: &mut Waiting, replica: &Replica) -> Result<(), MirrorError> {
    match events.map_err(MirrorError::Tenant)? {
        EtcdEvents::Changes(changes) => changes.into_iter().for_each(|change| waiting.push(change)),
        EtcdEvents::Compacted(revision) => return Err(MirrorError::Gap { etcd: replica.revision, tenant: revision }),
    }
    Ok(())
}

fn now_ms() -> i64 {
    Utc::now().timestamp_millis()
}
