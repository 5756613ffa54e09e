//! Histories that can be read from any of their changes on: in a file, in memory, or in a cell.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use tenure_admin_api::v1 as api;
use tenure_archive::PastEnd;
use tenure_storage::{HistoryEnd, LeaseId, Piece, Profile, Revision};
use tokio::sync::mpsc::Sender;
use tonic::Status;

use super::error::TransferError;
use crate::fleet::{AdminRefusal, CellClient};
use crate::import::pieces_of;
use crate::restore::FileHistory;

pub(super) trait HistorySource: Send {
    /// Sends the leases, and the changes after this one. Nobody takes the pieces only if this is
    /// about to be dropped, so a failure to send one need not be reported.
    fn send(
        &mut self,
        after: Revision,
        pieces: Sender<Piece>,
    ) -> impl Future<Output = Result<(), TransferError>> + Send;

    /// Prepares for another attempt.
    fn reconnect(&mut self) -> impl Future<Output = ()> + Send {
        async {}
    }
}

impl HistorySource for Arc<FileHistory> {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        let file = Arc::clone(self);
        let read = move || {
            for piece in file.pieces(after) {
                if pieces.blocking_send(piece?).is_err() {
                    break;
                }
            }
            Ok(())
        };
        tokio::task::spawn_blocking(read).await?
    }
}

/// Leases and changes of any size.
impl HistorySource for Piece {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        for piece in pieces_of(self, after) {
            let _ = pieces.send(piece).await;
        }
        Ok(())
    }
}

/// The history of a tenant that a cell serves, as it is each time when it is read.
pub(super) struct LiveHistory {
    cell: CellClient,
    tenant: String,
    /// The leases that were ever sent. One that is missing the next time has ended.
    leases: BTreeSet<LeaseId>,
    /// What was read last.
    pub(super) end: Option<PastEnd>,
    /// The last change of that history, and the revision at which it ended.
    reached: Option<(Revision, i64)>,
}

impl LiveHistory {
    pub(super) fn new(cell: &CellClient, tenant: &str) -> Self {
        LiveHistory {
            cell: cell.clone(),
            tenant: tenant.to_string(),
            leases: BTreeSet::new(),
            end: None,
            reached: None,
        }
    }

    async fn read(&mut self, mut after: Revision, pieces: &Sender<Piece>) -> Result<(), Status> {
        // A restore raises revisions without changes, and counts those as compacted. A cell refuses
        // to read from before them.
        let known = self.reached.filter(|(last, _)| *last == after && after != Revision::default());
        let from = known.map_or(after, |(_, main)| Revision { main, sub: u32::MAX });
        let request = api::ReadHistoryRequest { name: self.tenant.clone(), after: Some(wire_position(from)) };
        let messages = self.cell.client.read_history(request).await?.into_inner();
        let mut present = BTreeSet::new();
        let note = |piece: &mut Piece| {
            present.extend(piece.leases.iter().map(|(id, _)| *id));
            self.leases.extend(piece.leases.iter().map(|(id, _)| *id));
            piece.after = after;
            after = piece.last();
        };
        self.end = Some(
            relay(
                messages.map_ok(|of| {
                    [of.piece, of.end, if of.whole_profile.is_empty() { of.profile } else { of.whole_profile }]
                }),
                pieces,
                note,
            )
            .await?,
        );
        self.reached = self.end.as_ref().map(|past| (after, past.end.revision));
        let ended =
            Piece { after, leases: self.leases.difference(&present).map(|id| (*id, 0)).collect(), changes: Vec::new() };
        for piece in pieces_of(&ended, after) {
            let _ = pieces.send(piece).await;
        }
        Ok(())
    }
}

impl HistorySource for LiveHistory {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        match self.read(after, &pieces).await {
            // Its code tells a client to try again.
            Err(status) if AdminRefusal::of(&status) == AdminRefusal::TenantMoved => Err(TransferError::MovedMeanwhile),
            read => Ok(read.map_err(|status| self.cell.cell.call_error(status))?),
        }
    }

    async fn reconnect(&mut self) {
        self.cell.reconnect().await;
    }
}

pub(super) fn wire_position(at: Revision) -> api::Position {
    api::Position { revision: at.main, sub: at.sub }
}

/// Sends on the pieces that a cell sends, and returns their end. A message is a piece, an end and a
/// profile, of which the last two or the first are empty.
pub(super) async fn relay(
    mut messages: impl Stream<Item = Result<[Vec<u8>; 3], Status>> + Unpin,
    pieces: &Sender<Piece>,
    mut note: impl FnMut(&mut Piece),
) -> Result<PastEnd, Status> {
    let damaged = || Status::data_loss("the history is damaged, or of a newer version than this program");
    while let Some([piece, end, profile]) = messages.next().await.transpose()? {
        if !end.is_empty() {
            let end = HistoryEnd::decode(&end.into()).map_err(|_| damaged())?;
            return Ok(PastEnd { end, profile: Profile::decode(profile.into()).map_err(|_| damaged())? });
        }
        let mut piece = Piece::decode(&piece.into()).map_err(|_| damaged())?;
        note(&mut piece);
        let _ = pieces.send(piece).await;
    }
    Err(Status::unavailable("the connection to the cell was lost"))
}
