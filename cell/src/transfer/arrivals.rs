//! The steps by which the history of a tenant arrives, for whoever has that history.

use std::time::Duration;

use bytes::Bytes;
use tenure_storage::engine::Pacing;
use tenure_storage::{
    Arrival, ArrivalCommand, ArrivalRefusal, Command, HistoryEnd, Labels, Outcome, Piece, Refusal, Reply, Revision,
    Rules, TenantId, TenantLimits,
};
use tokio::time::{Instant, sleep};

use crate::administration::now_ms;
use crate::cell::Cell;
use crate::error::CellError;
use crate::tenant::handle::Tenant;
use crate::tenant_name::{CreateTenantError, check_tenant_name};

/// Pause after a piece, in multiples of the time that it took, while others write too.
const PAUSES_BESIDE_OTHERS: u32 = 4;

/// Highest rates of one history while clients write: a third of what the engine writes then, and
/// less while the engine is behind.
const EVEN_BYTES_PER_SECOND: u32 = 8 << 20;
const BEHIND_BYTES_PER_SECOND: u32 = 2 << 20;

/// Longest pause between two pieces.
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A tenant whose history is to arrive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewArrival {
    pub name: String,
    /// Recognizes the source when the transfer is repeated, so that it continues.
    pub source: Bytes,
    /// Limits and labels of a new tenant. A replaced one keeps its own.
    pub limits: TenantLimits,
    pub labels: Labels,
    /// Replaces the tenant of this name, which serves until the history is whole.
    pub replace: bool,
}

/// An arrival that has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BegunArrival {
    /// Id that the tenant will have.
    pub id: TenantId,
    /// The next piece continues after this change.
    pub after: Revision,
    /// False if the arrival had begun earlier.
    pub began: bool,
}

impl Cell {
    /// Begins to write the history of a tenant, or continues what the same source began.
    ///
    /// # Errors
    /// [`CreateTenantError`]; `Refusal::TenantNotFound` if there is no tenant to replace,
    /// [`ArrivalRefusal`].
    pub async fn begin_arrival(&self, new: NewArrival) -> Result<BegunArrival, CreateTenantError> {
        let NewArrival { name, source, limits, labels, replace } = new;
        check_tenant_name(&name)?;
        self.know_rules(Rules::have_arrivals, ArrivalRefusal::NotCapable.into()).await?;
        self.read_barrier().await?;
        let replaces = match (replace, self.tenant(&name)) {
            (false, _) => None,
            (true, Some(tenant)) => Some(tenant.id()),
            (true, None) => return Err(CellError::from(Refusal::TenantNotFound).into()),
        };
        let begin = ArrivalCommand::Begin { name, source, limits, labels, created_at_ms: now_ms(), replaces };
        Ok(self.arrive(TenantId(0), begin).await?)
    }

    /// Adds pieces, each of which continues the one before. Returns the position after the last.
    ///
    /// # Errors
    /// [`ArrivalRefusal`], or if it is not known which pieces were written. Begin again then, which
    /// returns the position.
    pub async fn write_history(&self, id: TenantId, pieces: Vec<Piece>) -> Result<Revision, CellError> {
        let mut after = Revision::default();
        for piece in pieces {
            // Others' writes wait while a piece is written. So there is one at a time, and then a
            // pause, which is short if nobody else writes.
            let of_bytes = Duration::from_secs(piece.stored_bytes() as u64);
            let shortest = match self.0.store.pacing() {
                Pacing::Free => Duration::ZERO,
                Pacing::Even => of_bytes / EVEN_BYTES_PER_SECOND,
                Pacing::Behind => of_bytes / BEHIND_BYTES_PER_SECOND,
            };
            let (began, before) = (Instant::now(), self.0.raft.status().commit_index);
            after = self.arrive(id, ArrivalCommand::Write(piece)).await?.after;
            let others = self.0.raft.status().commit_index.saturating_sub(before + 1);
            let pause = if others > 0 { began.elapsed() * PAUSES_BESIDE_OTHERS } else { began.elapsed() / 4 };
            sleep(pause.max(shortest.saturating_sub(began.elapsed())).min(PAUSE_MAX)).await;
        }
        Ok(after)
    }

    /// Makes a tenant of what has arrived. With `relist`, clients of the replaced tenant have to
    /// read everything again.
    ///
    /// # Errors
    /// [`ArrivalRefusal`].
    pub async fn open_arrival(
        &self,
        name: &str,
        id: TenantId,
        end: HistoryEnd,
        relist: bool,
    ) -> Result<Tenant, CellError> {
        self.open_with(name, id, ArrivalCommand::Open { end, relist }).await
    }

    /// Makes a tenant of what has arrived, by this command.
    pub(super) async fn open_with(&self, name: &str, id: TenantId, open: ArrivalCommand) -> Result<Tenant, CellError> {
        match self.arrive(id, open).await {
            // The reply to an earlier call may have been lost.
            Err(CellError::Refused(Refusal::Arrival(ArrivalRefusal::NotFound))) => {}
            opened => drop(opened?),
        }
        let opened = self.tenant(name).filter(|tenant| tenant.id() == id);
        opened.ok_or_else(|| Refusal::from(ArrivalRefusal::NotFound).into())
    }

    /// Deletes what has arrived.
    ///
    /// # Errors
    /// [`ArrivalRefusal::NotFound`].
    pub async fn cancel_arrival(&self, id: TenantId) -> Result<(), CellError> {
        self.arrive(id, ArrivalCommand::Cancel).await.map(drop)
    }

    /// Returns the tenants whose history arrives.
    pub fn arrivals(&self) -> Vec<Arrival> {
        self.0.store.arrivals()
    }

    async fn arrive(&self, id: TenantId, command: ArrivalCommand) -> Result<BegunArrival, CellError> {
        let Outcome { result, .. } = self.0.propose(id, Command::Arrival(command)).await?;
        let Reply::Arrival { id, after, began } = result? else { unreachable!("the reply to a step of an arrival") };
        Ok(BegunArrival { id, after, began })
    }
}
