//! What a procedure tells its caller while it runs.

use std::time::Duration;

use tenure_archive::wrong_clock::ClockFaults;

use super::error::TransferError;
use crate::cells::{CellsError, Reached};
use crate::fleet::life::{Evidence, has_ca_of};
use crate::import::FollowError;
use crate::output::moment;

/// Whom a shared cell shuts out, and what they need.
pub const SHUT_OUT: &str = "client certificates that name no tenant, such as kubeadm's, are refused: give such \
    clients a listener with --tenant-listen default=URL, or `tenurectl tenant credentials default` if the members have \
    an issuer";

/// A step of a procedure. Each procedure's `STEPS` has their order. A retry may repeat some.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// Refuses what cannot succeed, before anything is written.
    Check,
    /// Begins the history in the cell, or finds where it continues.
    Begin,
    FetchSnapshot,
    /// Writes the history.
    Write,
    /// Writes what the etcd changes.
    Follow,
    /// Completes the history, once nothing writes to the etcd any more.
    CutOver,
    /// Opens the tenant for its clients.
    Open,
    /// Gives a rebuilt cell the state that the lost one had beside its tenants.
    Adopt,
    /// Gets from the new cell what the old one needs to proxy clients to it.
    Prepare,
    /// Lets the tenant's writes wait.
    Pause,
    WriteRest,
    /// Makes the history a tenant that serves nobody yet.
    Await,
    /// Decides the move, with one command in the old cell's log.
    LetGo,
    /// Tells the new cell that the move is decided.
    Serve,
    /// Updates what earlier cells keep of a tenant.
    Forward,
    /// Marks a cell, so that no new tenant is placed in it.
    Mark,
    /// Finds who still uses a drained cell.
    Count,
    Compare,
    DeleteCopy,
    /// Makes a database of a packed file.
    Unpack,
    /// Reads a tenant's changes.
    Read,
}

/// What happens within a step.
#[derive(Debug)]
pub enum ProgressEvent {
    /// So many bytes of about so many are done.
    Bytes {
        done: u64,
        total: u64,
    },
    /// So many more bytes are written.
    Written(u64),
    /// The state of a step that has no end in sight.
    State(String),
    TransferNotice(TransferNotice),
    /// A procedure for several tenants is done with this one.
    Ended,
}

/// Something that an administrator should know, and that does not end the procedure.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferNotice {
    #[error(
        "warning: a second tenant makes cell {0:?} a shared one, where {SHUT_OUT}. To go back, delete that tenant, and \
         run tenurectl cell access --shared=false"
    )]
    Shares(String),
    #[error(
        "warning: {0} has no hash, so it was not checked that its keys and values are as the etcd wrote them: compare \
         both with etcdctl endpoint hashkv, or restore a file of etcdctl snapshot save"
    )]
    Unchecked(String),
    #[error("warning: {1}; delete what was written with tenurectl tenant restore {0} --cancel")]
    HistoryStays(String, CellsError),
    #[error(
        "warning: {0:?} gets back a CA that it would not be given today ({1}); read docs/operations/tenants.md before \
         you replace that CA or delete the tenant"
    )]
    UnsafeCa(String, String),
    #[error("the data passes through this program, because the cell cannot read it: {0}")]
    PassesThrough(String),
    #[error("{0:?} is back already, and stays as it is")]
    IsBack(String),
    #[error("{0:?} was deleted or moved, or had another tenant in its place: it needs new credentials")]
    NeedsCredentials(String),
    #[error(
        "{0:?} is suspended, because the backup lacks its last state and its last CAs: check them, and run \
         tenurectl tenant resume {0}"
    )]
    InDoubt(String),
    #[error("warning: cell {0:?} keeps no backup, so it is not known whether a later tenant had the name there")]
    MayHaveHadName(String),
    #[error("warning: the folder {0} may have later states, and cannot be read: {1}")]
    Unreadable(String, String),
    #[error(
        "warning: cell {0:?} has another CA than the folder {1}, so no client gets in until it has new credentials: \
         see \"A lost CA\" in docs/operations/disaster-recovery.md"
    )]
    OtherCa(String, String),
    #[error("cell {0:?} serves other tenants, so it keeps its own default limits, address, cordon and capacity")]
    KeepsSettings(String),
    #[error("{0:?} is not restored, because {1}")]
    Skipped(String, &'static str),
    #[error(
        "{0:?} had moved, and its earlier cells may proxy it no more: clients that still have their addresses need \
         those of cell {1:?}, which tenurectl tenant credentials {0} --out {0}-credentials --force writes"
    )]
    NotProxied(String, String),
    #[error(
        "cell {1:?} has an older state of {0:?}, which is suspended now: tenurectl check shows it until it is deleted"
    )]
    TwinSuspended(String, String),
    #[error("{0:?} was created after that moment, and is not restored")]
    CreatedLater(String),
    #[error("{0:?} had moved to another cell: its clients are proxied there again")]
    Forwarded(String),
    #[error("warning: this cell cannot compare the copy with the etcd, because a member runs version 0.1.0")]
    NotCompared,
    #[error("{0}: the import begins again")]
    OtherHistory(String),
    #[error("warning: {0:?} is the copy of another verification, and stays; if none runs, {how}", how = how_to_delete(.0))]
    OtherCopy(String),
    #[error("warning: {1}; {how}", how = how_to_delete(.0))]
    CopyStays(String, CellsError),
    #[error("{tenant:?} is served by {cell:?}; its writes waited {} ms", .pause.as_millis())]
    Moved { tenant: String, cell: String, pause: Duration },
    #[error(
        "warning: an earlier cell of {0:?} may keep its old data, or an old address of its cell: {1}. Later, move the \
         tenant to the cell that it is in, which changes nothing else"
    )]
    NotSettled(String, Box<TransferError>),
    #[error("warning: cell {1:?} has a member of version 0.1.0, so {0:?} may get another UID there")]
    LosesUid(String, String),
    #[error("cell {1:?} has nothing of {0:?} any more, and proxies none of its clients")]
    RemnantDeleted(String, String),
    #[error("{0}; trying again")]
    Retrying(String),
    #[error("{0}: the import begins again")]
    BeginsAgain(FollowError),
    #[error("the copy has caught up: stop what writes the copied keys, and give the command with --cut-over")]
    CaughtUp,
    #[error("the copy has caught up: it ends when nothing is written to the etcd any more")]
    AwaitsSilence,
    #[error("the etcd does not send what was written to it: the import goes on when it does")]
    WatchLags,
    #[error("the etcd was written to again: the import waits until nothing writes any more")]
    WrittenAgain,
    /// Something that works at the source, and will not work in the cell.
    #[error("warning: {0}")]
    WillNotWork(String),
    #[error("warning: a cell still writes the folder {0}, so this is a rehearsal: give no client the new cell")]
    Rehearsal(String),
    #[error("checking that no cell still writes {0}")]
    ChecksRest(String),
    #[error("warning: {0:?} is restored, and tenurectl check will still call it behind its backup: {1}")]
    StaysMarked(String, CellsError),
    #[error("warning: {0:?} is restored, and may still lack acknowledged writes: tenurectl check says what to do")]
    StillMissesWrites(String),
    #[error(
        "warning: the clock of the cell's leader was wrong near {}, and the backup has that clock's times. So a restore \
         may give the state of another moment, or none: look first with tenant log, or at a copy that --as restores",
        moment(.seconds.saturating_mul(1_000))
    )]
    ClockWasOff { seconds: i64, ahead_seconds: i64 },
}

impl TransferNotice {
    /// Returns a warning if a cell's label of wrong clocks covers this second.
    pub(super) fn of_clock(label: Option<&String>, seconds: i64) -> Option<Self> {
        let fault = ClockFaults::of_label(label).at(seconds)?;
        Some(TransferNotice::ClockWasOff { seconds, ahead_seconds: fault.ahead_seconds })
    }

    /// Returns what may be wrong with bringing tenants of a folder back in a cell.
    pub(super) fn of_evidence(evidence: &Evidence, cell: &str, folder: &str) -> impl Iterator<Item = Self> {
        let has_ca =
            evidence.cell(cell).zip(evidence.folder(folder)).and_then(|(cell, folder)| has_ca_of(cell, folder));
        let unreadable =
            evidence.unreadable().map(|other| Self::Unreadable(other.name.clone(), other.unreadable.clone()));
        let other_ca =
            if has_ca == Some(false) { Some(Self::OtherCa(cell.to_string(), folder.to_string())) } else { None };
        unreadable.chain(other_ca)
    }
}

fn how_to_delete(copy: &str) -> String {
    format!("run tenurectl tenant restore {copy} --cancel, and tenurectl tenant delete {copy}")
}

/// Follows procedures. Both methods do nothing by default.
#[tonic::async_trait]
pub trait Progress: Sync {
    /// Is called before each step. The step begins when this returns.
    async fn step(&self, _tenant: &str, _step: Step) {}

    fn event(&self, _tenant: &str, _event: ProgressEvent) {}
}

/// A [`Progress`] that ignores everything.
pub struct Silent;

impl Progress for Silent {}

/// A [`Progress`] together with the tenant that it is told of.
#[derive(Clone, Copy)]
pub(super) struct Reporter<'a>(pub(super) &'a dyn Progress, pub(super) &'a str);

impl Reporter<'_> {
    pub(super) async fn step(self, step: Step) {
        self.0.step(self.1, step).await;
    }

    pub(super) fn event(self, event: ProgressEvent) {
        self.0.event(self.1, event);
    }

    pub(super) fn bytes(self, done: u64, total: u64) {
        self.event(ProgressEvent::Bytes { done, total });
    }

    /// Does work on a thread. The work tells how many bytes of how many are done.
    pub(super) async fn with_bytes<T: Send + 'static>(
        self,
        work: impl FnOnce(&mut dyn FnMut(u64, u64)) -> T + Send + 'static,
    ) -> Result<T, TransferError> {
        let (tell, mut told) = tokio::sync::watch::channel((0, 0));
        let result = tokio::task::spawn_blocking(move || work(&mut |done, total| _ = tell.send((done, total))));
        while told.changed().await.is_ok() {
            let (done, total) = *told.borrow_and_update();
            self.bytes(done, total);
        }
        Ok(result.await?)
    }

    pub(super) fn notice(self, notice: TransferNotice) {
        self.event(ProgressEvent::TransferNotice(notice));
    }
}

/// Warns if a new tenant of this name will make the cell a shared one.
pub async fn warn_of_sharing(cell: &mut Reached, tenant: &str, progress: &dyn Progress) {
    if tenant != "default" && cell.would_shut_out().await {
        Reporter(progress, tenant).notice(TransferNotice::Shares(cell.cell.name.clone()));
    }
}
