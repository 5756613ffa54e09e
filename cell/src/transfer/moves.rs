//! The steps by which a tenant moves to another cell while it serves.
//!
//! `storage/src/tenant/transit.rs` has the order of the steps, and why one cell serves the tenant
//! at any time. Whoever moves a tenant takes steps at both cells. If it stops on the way, the old
//! cell goes on serving by itself ([`resume_stuck`]).

use std::collections::HashMap;
use std::sync::Weak;
use std::time::Duration;

use tenure_storage::{
    ArrivalCommand, HistoryEnd, LifeCommand, MoveRefusal, OtherCell, Profile, Refusal, Rules, TenantCommand, TenantId,
    Transit,
};
use tokio::time::{Instant, interval};

use crate::administration::check_no_loss;
use crate::cell::Cell;
use crate::error::CellError;
use crate::member::inner::Inner;
use crate::tenant::handle::Tenant;

/// Longest time for which writes wait for a move. Clients give up after some seconds.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Time between two looks for tenants whose writes wait.
const LOOK_PERIOD: Duration = Duration::from_millis(500);

impl Cell {
    /// Lets a tenant's writes wait for the move with this number. If the move is not decided in
    /// some seconds, they go on here.
    ///
    /// # Errors
    /// [`MoveRefusal`]; `Refusal::Moved` if another cell serves the tenant.
    pub async fn pause_tenant(&self, tenant: &Tenant, number: u64) -> Result<(), CellError> {
        self.know_rules(Rules::have_moves, MoveRefusal::NotCapable.into()).await?;
        check_no_loss(tenant, "moved")?;
        self.0.change_tenant(tenant.id(), TenantCommand::Pause { number }).await.map(drop)
    }

    /// Gives a move up, so that the tenant's writes go on.
    ///
    /// # Errors
    /// [`CellError`].
    pub async fn resume_tenant(&self, tenant: &Tenant, number: u64) -> Result<(), CellError> {
        self.0.change_tenant(tenant.id(), TenantCommand::Resume { number }).await.map(drop)
    }

    /// Lets a tenant go to the other cell. From now on its clients are passed on.
    ///
    /// # Errors
    /// [`MoveRefusal::GivenUp`] if the tenant's writes do not wait for this move any more.
    pub async fn let_tenant_go(&self, tenant: &Tenant, number: u64, to: OtherCell) -> Result<(), CellError> {
        self.0.change_tenant(tenant.id(), TenantCommand::Leave { number, to: Box::new(to) }).await.map(drop)
    }

    /// Changes what is left of a tenant that another cell serves ([`LifeCommand::Forward`]).
    ///
    /// # Errors
    /// [`MoveRefusal::GivenUp`] if this cell serves it.
    pub async fn forward_tenant(&self, id: TenantId, to: Option<OtherCell>, drops_data: bool) -> Result<(), CellError> {
        self.know_timeline().await?;
        let forward = LifeCommand::Forward { to: to.map(Box::new), drops_data };
        Ok(self.0.propose(id, forward.into()).await?.result.map(drop)?)
    }

    /// Makes a tenant of what has arrived. It serves nobody until the other cell lets it go.
    ///
    /// # Errors
    /// [`ArrivalRefusal`](tenure_storage::ArrivalRefusal).
    pub async fn await_tenant(
        &self,
        name: &str,
        id: TenantId,
        end: HistoryEnd,
        profile: Profile,
    ) -> Result<Tenant, CellError> {
        self.know_rules(Rules::have_moves, MoveRefusal::NotCapable.into()).await?;
        // Members without timelines could not read the command.
        let profile = if self.0.store.rules().have_timelines() { profile } else { profile.without_lineage() };
        let is_move = matches!(profile.transit, Some(Transit::Paused { .. }));
        let open = ArrivalCommand::Await { end, profile: Box::new(profile) }.into();

        if !is_move {
            return self.open_with(name, id, open).await;
        }

        // A tenant that was made of this history already is of another pause, and may be stale.
        self.arrive(id, open).await?;
        Ok(self.tenant(name).ok_or(Refusal::TenantNotFound)?)
    }

    /// Serves a tenant that the other cell has let go.
    ///
    /// # Errors
    /// `Refusal::Moved` if it has left for yet another cell.
    pub async fn serve_tenant(&self, tenant: &Tenant) -> Result<(), CellError> {
        self.0.change_tenant(tenant.id(), TenantCommand::Serve).await.map(drop)
    }
}

/// Lets the writes of tenants go on here whose move is not decided in time, while this member
/// leads. The clock decides what is proposed. The log decides what comes first, this or the move.
pub(crate) async fn resume_stuck(cell: Weak<Inner>) {
    let mut look = interval(LOOK_PERIOD);
    let mut since: HashMap<(TenantId, u64), Instant> = HashMap::new();
    loop {
        look.tick().await;
        let Some(cell) = cell.upgrade() else { return };

        let paused = cell.store.paused();
        since.retain(|paused_before, _| paused.contains(paused_before));
        if cell.lessor.led_term().is_none() {
            continue;
        }

        for (tenant, number) in paused {
            let paused_at = *since.entry((tenant, number)).or_insert_with(Instant::now);
            if paused_at.elapsed() < PAUSE_MAX {
                continue;
            }
            match cell.change_tenant(tenant, TenantCommand::Resume { number }).await {
                Ok(_) => tracing::warn!(%tenant, "a move was not decided in time: the tenant stays in this cell"),
                Err(error) => tracing::debug!(%tenant, %error, "give a move up"),
            }
        }
    }
}
