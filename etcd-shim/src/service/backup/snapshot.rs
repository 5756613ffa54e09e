//! `Maintenance.Snapshot`: sends a [`Backup`] to a client, in small messages, with its SHA-256 at
//! the end (docs/etcd-behaviour.md, "Snapshot file: stream").
//!
//! A task makes the image one step ahead of the client, and takes turns with the tenant's other
//! reads. While it runs, the engine keeps everything that the backup shows on its disk, which all
//! tenants share. So a slow client is given up: one that takes no message for [`PATIENCE`], or less
//! than [`BYTES_PER_SECOND_MIN`] on average. The task also ends when the client leaves.
//!
//! What must hold: a member makes only a few backups at a time, and fewer of one tenant
//! ([`Tenant::begin_backup`]). Each has one step and [`BLOBS_AHEAD_MAX`] messages in memory.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use crate::proto::etcdserverpb::SnapshotResponse;
use crate::service::STORAGE_VERSION;
use crate::service::backup::{Backup, BackupStep};
use tenure_cell::error::CellError;
use tenure_cell::{BackupTurn, Tenant};

/// Bytes of the image in one message. etcd's number.
const BLOB_BYTES: usize = 32 << 10;

/// Messages that may wait for the connection.
const BLOBS_AHEAD_MAX: usize = 4;

/// Time that a client gets to take one message. Also the longest wait for a slot, and for a reading
/// thread.
const PATIENCE: Duration = Duration::from_secs(60);

/// Lowest average speed of a client. Only the time that the client takes counts, not that of this
/// member.
const BYTES_PER_SECOND_MIN: u64 = 256 << 10;

/// Pause before a step is tried again that found too many reads waiting.
const PAUSE: Duration = Duration::from_millis(100);

pub(crate) type SnapshotStream = Pin<Box<dyn Stream<Item = Result<SnapshotResponse, Status>> + Send>>;

/// `None` comes after the last message. Without it, the client does not have everything.
type Messages = mpsc::Sender<Result<Option<SnapshotResponse>, Status>>;

/// Begins a backup of the tenant's current state.
///
/// # Errors
/// [`CellError::TooManyRequests`] if as many backups are being made as are allowed.
pub(in crate::service) async fn open(tenant: Tenant) -> Result<SnapshotStream, CellError> {
    let turn = timeout(PATIENCE, tenant.begin_backup()).await.unwrap_or(Err(CellError::TooManyRequests))?;
    // The backup has everything that was acknowledged before it. Without a leader, the member sends
    // what it has, because that may be all that is left.
    if tenant.leader_id() != 0
        && let Err(error) = tenant.read_barrier().await
    {
        tracing::warn!(tenant = tenant.name(), %error, "a backup may lack what was written last");
    }
    let backup = Arc::new(Mutex::new(tenant.answered(Backup::begin(tenant.reader()))?));
    let (messages, receiver) = mpsc::channel(BLOBS_AHEAD_MAX);
    tenure_tasks::spawn("snapshot", make(tenant, turn, backup, messages));
    let stream = futures::stream::unfold(Some(receiver), |receiver| async {
        let mut receiver = receiver?;
        match receiver.recv().await {
            Some(Ok(Some(message))) => Some((Ok(message), Some(receiver))),
            Some(Ok(None)) => None,
            Some(Err(status)) => Some((Err(status), None)),
            None => Some((Err(Status::unavailable("etcdserver: the client took too long for the snapshot")), None)),
        }
    });
    Ok(stream.boxed())
}

async fn make(tenant: Tenant, turn: BackupTurn, backup: Arc<Mutex<Backup>>, messages: Messages) {
    let made = tokio::select! {
        made = send_all(&tenant, &backup, &messages) => made,
        () = messages.closed() => Ok(()),
    };
    if let Err(error) = made {
        send(&messages, Err(error.into()), &mut { PATIENCE }).await;
    }
    // Off the async threads: a snapshot may have replaced the member's state meanwhile. Then this
    // backup may be the last to use the old state, and removes its files.
    let closed = tenure_tasks::spawn_blocking("snapshot", move || drop(backup)).await;
    drop((closed, turn));
}

/// Sends the whole image. Ends early, without the last message, if the client takes too long.
///
/// # Errors
/// Those of reading the tenant.
async fn send_all(tenant: &Tenant, backup: &Arc<Mutex<Backup>>, messages: &Messages) -> Result<(), CellError> {
    let (mut total_bytes, mut sent_bytes, mut left) = (0, 0, PATIENCE);
    loop {
        let (bytes, hash) = match next_step(tenant, backup).await? {
            BackupStep::Counted(None) => continue,
            BackupStep::Counted(Some(len_bytes)) => {
                total_bytes = len_bytes;
                left += Duration::from_secs(len_bytes / BYTES_PER_SECOND_MIN);
                continue;
            }
            BackupStep::Bytes(bytes) => (Bytes::from(bytes), None),
            BackupStep::Last(bytes, hash) => (Bytes::from(bytes), Some(hash)),
        };
        for at in (0..bytes.len()).step_by(BLOB_BYTES) {
            let blob = bytes.slice(at..bytes.len().min(at + BLOB_BYTES));
            sent_bytes += blob.len() as u64;
            if !send(messages, Ok(Some(message(total_bytes - sent_bytes, blob))), &mut left).await {
                return Ok(());
            }
        }
        if let Some(hash) = hash {
            let last = message(0, Bytes::copy_from_slice(&hash));
            let _ = send(messages, Ok(Some(last)), &mut left).await && send(messages, Ok(None), &mut left).await;
            return Ok(());
        }
    }
}

/// Makes the next step on a reading thread. While too many reads wait, tries again.
async fn next_step(tenant: &Tenant, backup: &Arc<Mutex<Backup>>) -> Result<BackupStep, CellError> {
    let until = Instant::now() + PATIENCE;
    loop {
        let making = Arc::clone(backup);
        match tenant.read(move |_| making.lock().step()).await {
            Ok(step) => return step.map_err(|fault| tenant.report(fault)),
            // The step was not run.
            Err(CellError::TooManyRequests) if Instant::now() < until => sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}

fn message(remaining_bytes: u64, blob: Bytes) -> SnapshotResponse {
    SnapshotResponse { header: None, remaining_bytes, blob, version: STORAGE_VERSION.to_string() }
}

/// Sends a message. Returns whether the client took it in time, and subtracts the time it took from
/// `left`.
async fn send(messages: &Messages, message: Result<Option<SnapshotResponse>, Status>, left: &mut Duration) -> bool {
    let began = Instant::now();
    let taken = timeout(PATIENCE.min(*left), messages.send(message)).await;
    *left = left.saturating_sub(began.elapsed());
    matches!(taken, Ok(Ok(())))
}
