//! The history of a tenant that another cell serves.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::Reached;
use tenure_storage::{HistoryEnd, LeaseId, Piece, Profile, Revision};
use tokio::sync::mpsc;
use tonic::{Code, Status};

use crate::commands::history::{FAILURES_MAX, HistorySource, PAUSE, Unread};

/// A tenant's history as it is each time when it is read.
#[derive(Clone)]
pub(super) struct LiveHistory {
    cell: Reached,
    tenant: String,
    seen: Arc<Mutex<LastRead>>,
}

/// What was read last.
#[derive(Clone, Default)]
pub(super) struct LastRead {
    pub(super) end: Option<(HistoryEnd, Profile)>,
    /// The tenant's leases then. One that is missing the next time has ended.
    leases: BTreeSet<LeaseId>,
    /// The cell has compacted what comes next.
    pub(super) is_compacted: bool,
}

impl LiveHistory {
    pub(super) fn new(cell: &Reached, tenant: &str) -> Self {
        LiveHistory { cell: cell.clone(), tenant: tenant.to_string(), seen: Arc::default() }
    }

    pub(super) fn seen(&self) -> LastRead {
        self.seen.lock().clone()
    }

    /// Sends the pieces after `after`, which it moves on.
    async fn send_some(&mut self, after: &mut Revision, pieces: &mpsc::Sender<Piece>) -> Result<(), Status> {
        let position = Some(api::Position { revision: after.main, sub: after.sub });
        let request = api::ReadHistoryRequest { name: self.tenant.clone(), after: position };
        let mut messages = self.cell.client.read_history(request).await?.into_inner();
        let mut leases = BTreeSet::new();
        let torn = || Status::data_loss("the history is damaged");
        while let Some(api::ReadHistoryResponse { piece, end, profile }) = messages.message().await? {
            if end.is_empty() {
                let piece = Piece::decode(&piece.into()).map_err(|_| torn())?;
                leases.extend(piece.leases.iter().map(|(id, _)| *id));
                let last = piece.last();
                if pieces.send(piece).await.is_err() {
                    return Ok(());
                }
                *after = last;
                continue;
            }
            let end = HistoryEnd::decode(&end.into()).map_err(|_| torn())?;
            let profile = Profile::decode(profile.into()).map_err(|_| torn())?;
            let ended: Vec<_> = self.seen.lock().leases.difference(&leases).map(|id| (*id, 0)).collect();
            if !ended.is_empty() {
                let _ = pieces.send(Piece { after: *after, leases: ended, changes: Vec::new() }).await;
            }
            *self.seen.lock() = LastRead { end: Some((end, profile)), leases, is_compacted: false };
            return Ok(());
        }
        Err(Status::unavailable("the connection to the cell was lost"))
    }
}

impl HistorySource for LiveHistory {
    async fn send(mut self, mut after: Revision, pieces: mpsc::Sender<Piece>) -> Result<(), Unread> {
        let mut failures = 0;
        loop {
            let before = after;
            let Err(status) = self.send_some(&mut after, &pieces).await else { return Ok(()) };
            let may_pass = matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::ResourceExhausted
            );
            self.seen.lock().is_compacted = status.code() == Code::OutOfRange;
            failures = if after > before { 1 } else { failures + 1 };
            if !may_pass || failures >= FAILURES_MAX {
                let error = self.cell.cell.call_error(status).into();
                return Err(if may_pass { Unread::ForNow(error) } else { Unread::ForGood(error) });
            }
            tokio::time::sleep(PAUSE).await;
            if let Ok(reached) = self.cell.cell.reach().await {
                self.cell = reached;
            }
        }
    }
}
