//! Histories that can be read from any of their changes on: in a file, in memory, or in a cell.

mod backlog;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;
use tenure_admin_api::v1 as api;
use tenure_archive::PastEnd;
use tenure_storage::{HistoryEnd, LeaseId, Piece, Profile, Revision};
use tokio::sync::mpsc::Sender;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use self::backlog::Backlog;
use super::error::TransferError;
use crate::fleet::{AdminRefusal, CellClient, is_retryable};
use crate::import::pieces_of;
use crate::restore::FileHistory;

/// Least time between two reads into a backlog.
const FOLLOW_PAUSE: Duration = Duration::from_millis(200);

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
    backlog: Arc<Mutex<Backlog>>,
    /// The task that fills the backlog. It ends when this is dropped.
    follower: JoinSet<()>,
}

impl LiveHistory {
    pub(super) fn new(cell: &CellClient, tenant: &str) -> Self {
        LiveHistory {
            cell: cell.clone(),
            tenant: tenant.to_string(),
            leases: BTreeSet::new(),
            end: None,
            reached: None,
            backlog: Arc::default(),
            follower: JoinSet::new(),
        }
    }

    /// Keeps the changes after this revision until they are sent, because the cell may drop them.
    pub(super) fn keep_after(&mut self, revision: i64) {
        self.backlog.lock().continue_after(end_of(revision));
        self.follower.spawn(follow(self.cell.clone(), self.tenant.clone(), Arc::clone(&self.backlog)));
    }

    async fn read(&mut self, mut after: Revision, pieces: &Sender<Piece>) -> Result<(), Status> {
        // A restore raises revisions without changes, and counts those as compacted. A cell refuses
        // to read from before them.
        let known = self.reached.filter(|(last, _)| *last == after && after != Revision::default());
        let from = known.map_or(after, |(_, revision)| end_of(revision));
        let (mut kept, from) = self.backlog.lock().continue_after(from);
        let mut messages = read_history(&mut self.cell, &self.tenant, from).await?;

        let mut present = BTreeSet::new();
        let past = loop {
            let part = next_part(&mut messages).await?;
            // The backlog follows the leases, because its versions name them.
            if !matches!(&part, Part::Piece(piece) if piece.changes.is_empty()) {
                let kept = Piece { after, leases: Vec::new(), changes: std::mem::take(&mut kept) };
                for piece in pieces_of(&kept, after) {
                    let _ = pieces.send(piece).await;
                }
                after = kept.last();
            }

            let piece = match part {
                Part::Piece(piece) => Piece { after, ..piece },
                Part::End(past) => break *past,
            };
            present.extend(piece.leases.iter().map(|(id, _)| *id));
            self.leases.extend(piece.leases.iter().map(|(id, _)| *id));
            after = piece.last();
            let _ = pieces.send(piece).await;
        };

        self.reached = Some((after, past.end.revision));
        self.end = Some(past);

        let ended_leases = self.leases.difference(&present).map(|id| (*id, 0)).collect();
        let ended = Piece { after, leases: ended_leases, changes: Vec::new() };
        for piece in pieces_of(&ended, after) {
            let _ = pieces.send(piece).await;
        }
        Ok(())
    }
}

impl HistorySource for LiveHistory {
    async fn send(&mut self, after: Revision, pieces: Sender<Piece>) -> Result<(), TransferError> {
        // Only a panic ends the follower.
        self.follower.try_join_next().transpose()?;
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

/// Reads a tenant's new changes into a backlog, for ever. It reports no error, because the read
/// that needs the changes meets the same one.
async fn follow(mut cell: CellClient, tenant: String, backlog: Arc<Mutex<Backlog>>) {
    loop {
        let began = Instant::now();
        if fill(&mut cell, &tenant, &backlog).await.is_err_and(|status| is_retryable(&status)) {
            cell.reconnect().await;
        }
        sleep_until(began + FOLLOW_PAUSE).await;
    }
}

async fn fill(cell: &mut CellClient, tenant: &str, backlog: &Mutex<Backlog>) -> Result<(), Status> {
    let Some(after) = backlog.lock().wanted() else { return Ok(()) };
    let mut messages = read_history(cell, tenant, after).await?;
    while backlog.lock().wanted().is_some() {
        match next_part(&mut messages).await? {
            Part::Piece(piece) => {
                let until = piece.last();
                backlog.lock().extend(piece.changes, until);
            }
            Part::End(past) => {
                backlog.lock().extend(Vec::new(), end_of(past.end.revision));
                break;
            }
        }
    }
    Ok(())
}

async fn read_history(
    cell: &mut CellClient,
    tenant: &str,
    after: Revision,
) -> Result<impl Stream<Item = Result<[Vec<u8>; 3], Status>> + use<>, Status> {
    let request = api::ReadHistoryRequest { name: tenant.to_string(), after: Some(wire_position(after)) };
    let messages = cell.client.read_history(request).await?.into_inner();
    Ok(messages.map_ok(|message| {
        let profile = if message.whole_profile.is_empty() { message.profile } else { message.whole_profile };
        [message.piece, message.end, profile]
    }))
}

/// Returns the position after all changes of a revision.
fn end_of(revision: i64) -> Revision {
    Revision { main: revision, sub: u32::MAX }
}

pub(super) fn wire_position(at: Revision) -> api::Position {
    api::Position { revision: at.main, sub: at.sub }
}

/// Sends on the pieces that a cell sends, and returns their end.
pub(super) async fn relay(
    mut messages: impl Stream<Item = Result<[Vec<u8>; 3], Status>> + Unpin,
    pieces: &Sender<Piece>,
) -> Result<PastEnd, Status> {
    loop {
        match next_part(&mut messages).await? {
            Part::Piece(piece) => _ = pieces.send(piece).await,
            Part::End(past) => return Ok(*past),
        }
    }
}

enum Part {
    Piece(Piece),
    End(Box<PastEnd>),
}

/// Decodes a cell's next message. A message is a piece, an end and a profile, of which the last two
/// or the first are empty.
async fn next_part(messages: &mut (impl Stream<Item = Result<[Vec<u8>; 3], Status>> + Unpin)) -> Result<Part, Status> {
    let damaged = || Status::data_loss("the history is damaged, or of a newer version than this program");
    let lost = || Status::unavailable("the connection to the cell was lost");
    let [piece, end, profile] = messages.next().await.ok_or_else(lost)??;
    if end.is_empty() {
        return Ok(Part::Piece(Piece::decode(&piece.into()).map_err(|_| damaged())?));
    }

    let end = HistoryEnd::decode(&end.into()).map_err(|_| damaged())?;
    let profile = Profile::decode(profile.into()).map_err(|_| damaged())?;
    Ok(Part::End(Box::new(PastEnd { end, profile })))
}
