//! Writing a tenant's history to a cell, wherever it comes from.
//!
//! The history is sent in pieces. Each call writes some of them, and its response says what the
//! cell has. So the transfer goes on after a member or the connection was lost, and a command that
//! was interrupted goes on when it is given again.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use futures::stream::poll_fn;
use indicatif::ProgressBar;
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::restore::{FileHistory, RestoreError};
use tenure_storage::{HistoryEnd, Piece, Revision};
use tokio::sync::mpsc;
use tonic::Code;

/// Bytes of pieces in one call. Progress is what the responses confirm.
const CALL_BYTES: u64 = 8 << 20;

/// Pieces that are read ahead of the connection.
const PIECES_AHEAD: usize = 8;

/// Failed calls in a row, without a change written between them, after which the command ends.
pub(super) const FAILURES_MAX: u32 = 30;

/// Pause after a failed call.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// Why a history could not be read to its end.
#[derive(Debug)]
pub(super) enum Unread {
    /// No repetition completes it.
    ForGood(anyhow::Error),
    ForNow(anyhow::Error),
}

/// A history that can be read from any of its changes on.
pub(super) trait HistorySource: Clone + Send + 'static {
    /// Sends the pieces after this change, until the end or until nobody takes them.
    ///
    /// # Errors
    /// [`Unread`].
    fn send(self, after: Revision, pieces: mpsc::Sender<Piece>) -> impl Future<Output = Result<(), Unread>> + Send;
}

impl HistorySource for Arc<FileHistory> {
    async fn send(self, after: Revision, pieces: mpsc::Sender<Piece>) -> Result<(), Unread> {
        let reading = tokio::task::spawn_blocking(move || {
            for piece in self.pieces(after) {
                if pieces.blocking_send(piece?).is_err() {
                    break;
                }
            }
            Ok::<_, RestoreError>(())
        });
        let read = reading.await.context("read the file").and_then(|read| Ok(read?));
        read.map_err(Unread::ForGood)
    }
}

/// Begins a restore, or continues the one of the same source.
pub(super) async fn begin_or_continue(
    cell: &mut Reached,
    begin: &api::BeginRestoreRequest,
    failures: &mut u32,
) -> anyhow::Result<api::BeginRestoreResponse> {
    loop {
        match cell.client.begin_restore(begin.clone()).await {
            Ok(begun) => return Ok(begun.into_inner()),
            Err(status) => again(cell, status, failures).await?,
        }
    }
}

/// Writes the whole history. Returns the id that the tenant will have.
pub(super) async fn write(
    cell: &mut Reached,
    begin: &api::BeginRestoreRequest,
    history: &impl HistorySource,
    bar: &ProgressBar,
) -> anyhow::Result<u32> {
    let (mut failures, mut reached) = (0, None);
    loop {
        let begun = begin_or_continue(cell, begin, &mut failures).await?;
        let after = begun.after.unwrap_or_default();
        let mut after = Revision { main: after.revision, sub: after.sub };
        if reached.is_some_and(|reached| reached < after) {
            failures = 0;
        }
        // Leases come before the first change, so each call after an interruption sends them again.
        let (pieces, mut read) = mpsc::channel(PIECES_AHEAD);
        let reader = tokio::spawn(history.clone().send(after, pieces));
        let written = loop {
            match write_some(cell, begun.id, &mut read, bar).await {
                Ok(Some(at)) => after = at.max(after),
                Ok(None) => break Ok(()),
                Err(status) => break Err(status),
            }
        };
        reached = Some(after);
        drop(read);
        let read = reader.await.context("read the history")?;
        match written {
            Ok(()) => {
                return match read {
                    Ok(()) => Ok(begun.id),
                    Err(Unread::ForNow(error)) => Err(error.context("the same command goes on from here")),
                    Err(Unread::ForGood(error)) => {
                        discard(cell, &begin.name, begun.id).await;
                        Err(error)
                    }
                };
            }
            Err(status) => {
                let failed = again(cell, status, &mut failures).await;
                let name = &begin.name;
                failed.map_err(|error| {
                    anyhow!("{error:#}; tenurectl tenant restore {name} --cancel deletes what was written")
                })?;
            }
        }
    }
}

/// Opens a tenant whose history is written.
pub(super) async fn finish(
    cell: &mut Reached,
    name: &str,
    id: u32,
    end: &HistoryEnd,
    keep_revisions: bool,
) -> anyhow::Result<Option<api::Tenant>> {
    let finish = api::FinishRestoreRequest { name: name.to_string(), id, end: end.encode().into(), keep_revisions };
    let mut failures = 0;
    loop {
        match cell.client.finish_restore(finish.clone()).await {
            Ok(answer) => return Ok(answer.into_inner().tenant),
            Err(status) => again(cell, status, &mut failures).await?,
        }
    }
}

/// Deletes what the restore with this id has written, if it is still under way. The id is looked up
/// first, because a member of an earlier release cancels by the name alone.
pub(super) async fn cancel(cell: &mut Reached, id: u32) -> Result<(), tonic::Status> {
    let restores = cell.client.list_restores(api::ListRestoresRequest {}).await?.into_inner().restores;
    if let Some(own) = restores.into_iter().find(|restore| restore.id == id) {
        let mut request = tonic::Request::new(api::CancelRestoreRequest { name: own.name });
        request.metadata_mut().insert(tenure_admin_api::RESTORE_ID_METADATA, id.into());
        cell.client.cancel_restore(request).await?;
    }
    Ok(())
}

/// Does the same as [`cancel`], and warns if the cell does not do it.
pub(super) async fn discard(cell: &mut Reached, name: &str, id: u32) {
    if let Err(status) = cancel(cell, id).await {
        let error = cell.cell.call_error(status);
        eprintln!("tenurectl: warning: {error}; delete what was written with tenurectl tenant restore {name} --cancel");
    }
}

/// Writes the pieces of one call. Returns the position that the cell has confirmed, or `None` if
/// there was none left.
async fn write_some(
    cell: &mut Reached,
    id: u32,
    pieces: &mut mpsc::Receiver<Piece>,
    bar: &ProgressBar,
) -> Result<Option<Revision>, tonic::Status> {
    let Some(first) = pieces.recv().await else { return Ok(None) };
    let (mut first, mut sent) = (Some(first), 0);
    let (to_send, mut sending) = mpsc::channel(1);
    let feed = async {
        while sent < CALL_BYTES
            && let Some(piece) = match first.take() {
                Some(piece) => Some(piece),
                None => pieces.recv().await,
            }
        {
            let piece = piece.encode();
            sent += piece.len() as u64;
            if to_send.send(api::WriteHistoryRequest { id, piece: piece.into() }).await.is_err() {
                break;
            }
        }
        drop(to_send);
    };
    let call = cell.client.write_history(poll_fn(move |context| sending.poll_recv(context)));
    let (answer, ()) = tokio::join!(call, feed);
    let after = answer?.into_inner().after.unwrap_or_default();
    bar.inc(sent);
    Ok(Some(Revision { main: after.revision, sub: after.sub }))
}

/// Waits, and connects to a member that answers.
///
/// # Errors
/// The status, if a repetition would end the same.
pub(super) async fn again(cell: &mut Reached, status: tonic::Status, failures: &mut u32) -> anyhow::Result<()> {
    let may_pass = matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted | Code::Unknown | Code::Internal
    );
    *failures += 1;
    if !may_pass || *failures >= FAILURES_MAX {
        return Err(cell.cell.call_error(status).into());
    }
    tokio::time::sleep(PAUSE).await;
    if let Ok(reached) = cell.cell.reach().await {
        *cell = reached;
    }
    Ok(())
}
