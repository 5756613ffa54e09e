//! The one procedure by which an etcd takes over, whatever state the tenant and its cell are in.
//!
//! 1. [`FallBack::check`] looks at the etcd, and changes nothing.
//! 2. The caller suspends the tenant, and records the fall-back.
//! 3. [`FallBack::finish`] takes the first of these ways that works:
//!
//! | way | when | what is missing |
//! |---|---|---|
//! | the running etcd goes on (`take_over.rs`) | it can get all the tenant's revisions | nothing |
//! | it restarts on a snapshot of the tenant | the cell can read it | what the tenant lost |
//! | it restarts on a snapshot of itself | otherwise | the writes after its revision |
//!
//! A tenant that lacks acknowledged writes always needs a restart, because its clients may know
//! those writes. The snapshot is then of the side that has more.
//!
//! What must hold: no data is dropped here. A snapshot is a new file, and the etcd's owner restarts
//! the etcd on it after reading what is missing.

use std::path::Path;

use tenure_admin_api::v1 as api;
use tenure_etcd_client::{Etcd, EtcdAddress};

use super::error::MirrorError;
use super::fence::{Fence, fence_in};
use super::file::{MirrorFile, rescue, rescue_tenant};
use super::replica::Replica;
use super::take_over::{TakeOver, is_last_of, revision_before_stop, revision_of};
use crate::cells::CellsError;
use crate::fleet::hosted::{Loss, RESTRICTED_LABEL, is_suspended_by_hand, stopped_because};
use crate::fleet::{CellClient, retry};
use crate::transfer::error::TransferError;

/// A tenant, and the etcd that is to take over.
pub struct FallBack<'a> {
    pub name: &'a str,
    pub to: &'a EtcdAddress,
    /// Where a snapshot is written, if the etcd needs a restart.
    pub path: &'a Path,
}

/// How a fall-back has ended.
#[derive(Debug)]
pub enum FallBackEnd {
    /// The etcd serves, with all that the tenant had at this last revision.
    TookOver { revision: i64 },
    /// The etcd serves since an earlier fall-back, with the tenant's writes up to `inherited`.
    /// `gone_on_to` is the tenant's revision, if the tenant is known to be past that.
    HadTakenOver { inherited: i64, gone_on_to: Option<i64> },
    /// The etcd must restart on a snapshot of the tenant, for this reason. `left_behind` is the
    /// etcd's state, if that may have writes that the snapshot lacks.
    RestartOnTenant { file: MirrorFile, because: String, left_behind: Option<EtcdState> },
    /// The etcd must restart on a snapshot of itself, for this reason.
    RestartOnEtcd { file: MirrorFile, because: String },
}

/// How far a mirror has brought its etcd.
#[derive(Clone, Copy, Debug)]
pub struct EtcdState {
    pub revision: i64,
    /// The etcd has every write that was acknowledged before this second.
    pub complete_seconds: i64,
}

/// What the etcd is to the tenant.
enum EtcdRole {
    Mirror(Replica),
    /// It has taken over.
    Successor(Fence),
}

impl FallBack<'_> {
    /// Fails if the etcd is not the tenant's, or cannot take writes.
    ///
    /// # Errors
    /// [`MirrorError`].
    pub async fn check(&self, tenant: &api::Tenant) -> Result<(), MirrorError> {
        match self.role().await? {
            EtcdRole::Mirror(replica) => is_closed(&replica).await.map(drop),
            EtcdRole::Successor(fence) if fence.revision > revision_of(tenant) => Ok(()),
            EtcdRole::Successor(fence) if is_last_of(tenant, fence.inherited) => Ok(()),
            // A late restore also passes the fence. Only a person knows which store is in use.
            EtcdRole::Successor(_) if is_suspended_on_purpose(tenant) => Ok(()),
            EtcdRole::Successor(_) => Err(MirrorError::Superseded(self.name.to_string())),
        }
    }

    /// Falls back from a tenant that is suspended. This can be repeated.
    ///
    /// # Errors
    /// [`MirrorError`], if the same call may succeed later, or once the etcd's flags are right.
    pub async fn finish(&self, mut cell: CellClient) -> Result<FallBackEnd, MirrorError> {
        let tenant = retry!(cell, cell.tenant(self.name).await)?;
        let tenant = tenant.ok_or_else(|| CellsError::NoTenant(self.name.to_string()))?;
        let mut take_over = TakeOver { cell: cell.clone(), name: self.name, to: self.to };

        let replica = match self.role().await? {
            EtcdRole::Mirror(replica) => replica,
            // An interrupted call may have left some leases.
            EtcdRole::Successor(fence) if is_last_of(&tenant, fence.revision - 1) => {
                return take_over.run().await.map(|revision| FallBackEnd::TookOver { revision });
            }
            EtcdRole::Successor(Fence { inherited, .. }) => {
                let gone_on_to = has_gone_on(&tenant, inherited).then_some(revision_of(&tenant));
                return Ok(FallBackEnd::HadTakenOver { inherited, gone_on_to });
            }
        };

        if Loss::of(&tenant.labels).is_some() {
            return self.after_loss(&cell, &tenant, &replica).await;
        }
        if is_closed(&replica).await? {
            return self
                .restart(&cell, &tenant, &replica, "an earlier fall-back has closed the etcd".to_string())
                .await;
        }
        let error = match take_over.run().await {
            Ok(revision) => return Ok(FallBackEnd::TookOver { revision }),
            Err(error) => error,
        };

        // A repeated call finds the etcd closed, and compares nothing.
        if matches!(error, MirrorError::Differs { .. }) {
            replica.note_difference(self.name).await?;
        }
        let obstacle = obstacle_in(error)?;
        // The attempt may have brought the etcd further.
        let replica = Replica::open(self.name, self.to).await?;
        self.restart(&cell, &tenant, &replica, obstacle).await
    }

    /// Falls back while no cell has the tenant, or answers.
    ///
    /// # Errors
    /// [`MirrorError`].
    pub async fn finish_without_cell(&self, because: String) -> Result<FallBackEnd, MirrorError> {
        match self.role().await? {
            EtcdRole::Mirror(_) => self.restart_on_etcd(because).await,
            EtcdRole::Successor(fence) => {
                Ok(FallBackEnd::HadTakenOver { inherited: fence.inherited, gone_on_to: None })
            }
        }
    }

    async fn role(&self) -> Result<EtcdRole, MirrorError> {
        match Replica::open(self.name, self.to).await {
            Err(MirrorError::TakenOver(name)) => {
                let etcd = Etcd::connect(self.to).await.map_err(MirrorError::Etcd)?;
                let fence = fence_in(&etcd, self.name).await.map_err(MirrorError::Etcd)?;
                fence.map(EtcdRole::Successor).ok_or(MirrorError::NoMirror(name))
            }
            opened => opened.map(EtcdRole::Mirror),
        }
    }

    async fn after_loss(
        &self,
        cell: &CellClient,
        tenant: &api::Tenant,
        replica: &Replica,
    ) -> Result<FallBackEnd, MirrorError> {
        let further = revision_before_stop(tenant).map_or(0, |before| replica.revision - before);
        if further > 0 && !replica.has_differed(self.name) {
            return self.restart_on_etcd(format!("the etcd has {further} revisions that the cell has skipped")).await;
        }
        self.restart(cell, tenant, replica, "clients may know writes that the cell has skipped".to_string()).await
    }

    /// Prefers the tenant's data, because the clients have seen that last.
    async fn restart(
        &self,
        cell: &CellClient,
        tenant: &api::Tenant,
        replica: &Replica,
        because: String,
    ) -> Result<FallBackEnd, MirrorError> {
        match rescue_tenant(cell, self.name, revision_of(tenant), replica, self.path).await {
            Ok((file, has_last_of_etcd)) => {
                let has_all_of_etcd = has_last_of_etcd && !replica.has_differed(self.name);
                let etcd = EtcdState { revision: replica.revision, complete_seconds: replica.stamped_seconds() };
                Ok(FallBackEnd::RestartOnTenant { file, because, left_behind: (!has_all_of_etcd).then_some(etcd) })
            }
            Err(MirrorError::History(error)) if is_unreadable(&error) => {
                self.restart_on_etcd(format!("the cell cannot read the tenant: {error}")).await
            }
            Err(error) => Err(error),
        }
    }

    async fn restart_on_etcd(&self, because: String) -> Result<FallBackEnd, MirrorError> {
        let file = rescue(self.name, self.to, self.path).await?;
        Ok(FallBackEnd::RestartOnEtcd { file, because })
    }
}

/// Returns whether the tenant may have writes after this revision.
fn has_gone_on(tenant: &api::Tenant, revision: i64) -> bool {
    // A tenant that lacks writes has stopped before them, and the stop has raised its revision.
    let before_loss = Loss::of(&tenant.labels).and(revision_before_stop(tenant));
    before_loss.unwrap_or(revision_of(tenant)) > revision && !is_last_of(tenant, revision)
}

/// Returns whether a person has suspended the tenant, and not only its cell or the operator.
fn is_suspended_on_purpose(tenant: &api::Tenant) -> bool {
    is_suspended_by_hand(tenant) && (stopped_because(tenant).is_none() || tenant.labels.contains_key(RESTRICTED_LABEL))
}

/// Returns whether an earlier fall-back has made the etcd refuse writes. Fails if the etcd refuses
/// them for another reason.
async fn is_closed(replica: &Replica) -> Result<bool, MirrorError> {
    match replica.try_a_large_txn().await {
        Err(MirrorError::Etcd(error)) if error.is_closed() => Ok(true),
        tried => tried.map(|()| false),
    }
}

/// Returns whether the fault lies in the cell's data, and not in the way there or on this machine.
fn is_unreadable(error: &TransferError) -> bool {
    error.status().is_some() && !error.is_retryable()
}

/// Returns why the running etcd cannot go on. Passes an error on that a restart would not mend.
#[expect(clippy::wildcard_enum_match_arm, reason = "all other errors have a next step of their own")]
fn obstacle_in(error: MirrorError) -> Result<String, MirrorError> {
    Ok(match error {
        MirrorError::Gap { etcd, tenant } => {
            format!("the etcd is at revision {etcd}, and the tenant's history goes on only at {tenant}")
        }
        MirrorError::Ahead { etcd, tenant, .. } => {
            format!("the etcd is at revision {etcd}, and the tenant only at {tenant}")
        }
        MirrorError::Differs { revision, .. } => format!("the etcd differs from the tenant at revision {revision}"),
        MirrorError::Users => "the etcd has other users or roles than the tenant".to_string(),
        MirrorError::Overtaken => "somebody else writes to the etcd".to_string(),
        MirrorError::Etcd(error) if error.is_unrepeatable() => "no txn can repeat one of the revisions".to_string(),
        MirrorError::Cell(error) if !error.is_retryable() => error.to_string(),
        MirrorError::History(error) if is_unreadable(&error) => error.to_string(),
        other => return Err(other),
    })
}
