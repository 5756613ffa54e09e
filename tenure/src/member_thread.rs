//! The thread on which a member runs with a runtime of its own, from its start until its directory
//! is free.
//!
//! What must hold: only [`MemberThread::parts`] and the tasks of that runtime own anything of the
//! member. So no handle or future that the host keeps can hold the directory open. And no member
//! outlives the beginning of the host's `exit`, which destroys what the engine's threads use.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt as _;
use parking_lot::{Condvar, Mutex, RwLock};
use tenure_cell::Cell;
use tenure_cell::data_dir::DataDir;
use tenure_cell::error::CellError;
use tenure_durable::Throwaway;
use tenure_etcd_shim::builder::embedded::{Embedded, InProcess};
use tenure_etcd_shim::builder::runtime;
use tenure_storage::RocksEngine;
use tokio::runtime::Handle;
use tokio::sync::SetOnce;

use crate::ends;
use crate::error::{End, Error, ErrorKind, Result};
use crate::majority::await_own_copy;
use crate::parked::ParkedCalls;
use crate::start_notes::{say_if_held, warn_of_other_backups};
use crate::waits::{self, saying_why};

/// Workers of a member without network clients. The host's own threads do most of a call.
const WORKERS_WITHOUT_LISTENERS: usize = 2;

/// Longest time for which a drop blocks. A member whose disk hangs goes on closing by itself.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time for which an exit waits, because a member's disk may hang.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);

/// How often and after which pause a start is repeated whose directory or port is in use. A child
/// process of the host holds both between its `fork` and its `exec`.
const IN_USE_RETRIES: usize = 10;
const IN_USE_PAUSE: Duration = Duration::from_millis(50);

/// The members of this process that are not closed yet.
static OPEN: Mutex<Vec<Arc<MemberThread>>> = Mutex::new(Vec::new());
static ONE_HAS_CLOSED: Condvar = Condvar::new();

/// The id of the process that has those members, and whether it has called `exit`.
static HOST_ID: AtomicU32 = AtomicU32::new(0);
static HOST_EXITS: AtomicBool = AtomicBool::new(false);

/// What calls work with.
pub(crate) struct Parts {
    pub(crate) cell: Cell,
    pub(crate) services: InProcess,
    pub(crate) parked: Arc<ParkedCalls>,
    runtime: Handle,
}

impl Drop for Parts {
    fn drop(&mut self) {
        self.parked.close();
    }
}

#[derive(Default)]
pub(crate) struct MemberThread {
    data_dir: PathBuf,
    /// How long the start waits for a majority before the member serves its own copy.
    pub(crate) patience: Option<Duration>,
    pub(crate) member_id: OnceLock<u64>,
    pub(crate) addresses: OnceLock<Vec<SocketAddr>>,
    /// `None` until the member serves, and after its end.
    parts: RwLock<Option<Parts>>,
    pub(crate) serves: SetOnce<()>,
    /// Why the member has ended. Setting it makes the member close.
    pub(crate) end: SetOnce<Error>,
    /// The host has dropped all handles, and waits.
    abandoned: SetOnce<()>,
    pub(crate) closed: SetOnce<()>,
}

impl MemberThread {
    /// Starts the member's thread. It removes `temporary` at its end.
    pub(crate) async fn begin(
        settings: Embedded,
        temporary: Option<Throwaway>,
        patience: Option<Duration>,
    ) -> Result<Arc<MemberThread>> {
        let member =
            Arc::new(MemberThread { data_dir: settings.data_dir.clone(), patience, ..MemberThread::default() });
        for earlier in member.others_in_directory() {
            if earlier.end.initialized() {
                earlier.closed.wait().await;
            }
        }

        member.claim_directory()?;
        let own = Arc::clone(&member);
        let thread = tenure_tasks::spawn_thread("tenure", move || {
            if let Err(panicked) = tenure_tasks::catch("tenure", || own.run(&settings)) {
                own.end_with(Error::ended(End::Fault, panicked));
            }
            drop((settings, temporary));
            own.release_directory();
        });
        thread.inspect_err(|_| member.release_directory()).map_err(no_threads)?;
        Ok(member)
    }

    fn others_in_directory(&self) -> Vec<Arc<MemberThread>> {
        let is_other = |other: &&Arc<MemberThread>| other.data_dir == self.data_dir && !std::ptr::eq(&***other, self);
        OPEN.lock().iter().filter(is_other).cloned().collect()
    }

    fn claim_directory(self: &Arc<Self>) -> Result<()> {
        HOST_ID.store(std::process::id(), Ordering::SeqCst);

        // In this order, because an exit must also wait for the first use of RocksDB.
        OPEN.lock().push(Arc::clone(self));
        RocksEngine::before_exit(close_all);

        if HOST_EXITS.load(Ordering::SeqCst) {
            self.release_directory();
            return Err(Error::of(CellError::Stopped));
        }
        Ok(())
    }

    fn release_directory(&self) {
        OPEN.lock().retain(|other| !std::ptr::eq(&**other, self));
        ONE_HAS_CLOSED.notify_all();
        let _ = self.closed.set(());
    }

    fn run(&self, settings: &Embedded) {
        let runtime = match runtime(if settings.has_listeners() { usize::MAX } else { WORKERS_WITHOUT_LISTENERS }) {
            Ok(runtime) => runtime,
            Err(error) => return self.end_with(no_threads(error)),
        };
        runtime.block_on(async {
            let founds_cell = settings.founds_cell();
            let opened = SetOnce::new();
            let say_why = || {
                if let Some(why) = opened.get().map(|services: &InProcess| waits::of_start(services.cell())) {
                    tracing::warn!("this member {why}");
                }
            };
            let started = tokio::select! {
                biased;
                why = self.end.wait() => Err(why.clone()),
                started = saying_why(start(settings, &opened), say_why) => started,
                never = self.open_without_majority(&opened) => match never {},
            };
            match started {
                Ok(member) => {
                    let services = opened.wait().await;
                    say_if_held(services.cell());
                    if founds_cell {
                        tenure_tasks::spawn("other-backups", warn_of_other_backups(services.clone()));
                    }
                    self.publish(services);
                    self.serve(member).await;
                }
                Err(error) => self.end_start(error, opened.get().map(InProcess::cell)),
            }
        });
    }

    /// Lets calls reach a member that still starts, if the host has asked for that.
    async fn open_without_majority(&self, opened: &SetOnce<InProcess>) -> Infallible {
        if let Some(patience) = self.patience {
            tokio::time::sleep(patience).await;
            let services = opened.wait().await;
            await_own_copy(services.cell()).await;
            self.publish(services);
        }
        std::future::pending().await
    }

    fn end_start(&self, error: Error, cell: Option<&Cell>) {
        let mut error = self.explain_start(error, cell);
        if error.end().is_none() {
            let end = if error.kind() == ErrorKind::Invalid { End::Refused } else { End::Fault };
            // A host that has the member already sees its calls fail, and not its start.
            error = if self.serves.initialized() { Error::ended(end, error) } else { error.with_end(end) };
        }
        self.end_with(error);
        *self.parts.write() = None;
    }

    /// `cell` is there if the member had opened its data.
    fn explain_start(&self, error: Error, cell: Option<&Cell>) -> Error {
        let is_marked = DataDir::is_marked(&self.data_dir);
        if let Some(cause) = cell.and_then(|cell| cell.failure().now_or_never()) {
            return ends::of_fault(&cause, is_marked);
        }

        // The cell gets past a tenant's fatal command by itself, but not past one of its own.
        let needs_order = cell.and_then(Cell::blockage).is_some_and(|blockage| blockage.tenant.is_none());
        match error.end() {
            Some(End::Fault) if is_marked => ends::damaged(error),
            Some(End::Fault) if needs_order => Error::ended(End::Refused, error),
            Some(End::InUse) if !self.others_in_directory().is_empty() => {
                let dir = self.data_dir.display();
                Error::ended(End::InUse, format!("another member in this program has {dir} open: stop it first"))
            }
            Some(_) | None => error,
        }
    }

    /// Lets calls reach the member.
    fn publish(&self, services: &InProcess) {
        let cell = services.cell().clone();
        self.member_id.get_or_init(|| cell.member_id());
        self.addresses.get_or_init(|| services.addresses.clone());

        // A member without a majority is published twice, and calls may wait in between.
        self.parts.write().get_or_insert_with(|| {
            let runtime = Handle::current();
            Parts { cell, services: services.clone(), parked: ParkedCalls::new(runtime.clone()), runtime }
        });
        let _ = self.serves.set(());
    }

    async fn serve(&self, member: tenure_etcd_shim::Tenure) {
        let cell = member.cell().clone();
        tokio::select! {
            _ = self.end.wait() => {}
            error = self.failure(&cell) => self.end_with(error),
        }
        *self.parts.write() = None;
        let is_sound = matches!(self.end.wait().await.end(), Some(End::Stopped | End::Removed));
        if is_sound && !self.abandoned.initialized() {
            member.stop_hurried_by(self.abandoned.wait().map(drop)).await;
        } else {
            // The runtime's end would wait for a compaction.
            cell.store().stop_compacting();
        }
    }

    /// Waits until the member ends by itself.
    async fn failure(&self, cell: &Cell) -> Error {
        tokio::select! {
            biased;
            cause = cell.failure() => ends::of_fault(&cause, DataDir::is_marked(&self.data_dir)),
            () = cell.removed() => Error::removed(),
        }
    }

    /// Ends the member, unless it has ended before.
    pub(crate) fn end_with(&self, why: Error) {
        let _ = self.end.set(why);
    }

    fn end_at_once(&self) {
        let _ = self.abandoned.set(());
        self.end_with(Error::of(CellError::Stopped));
    }

    /// Ends the member at once, and blocks until it is closed. The host may be about to exit or to
    /// remove the directory, and the engine must not be writing then.
    pub(crate) fn abandon(&self) {
        self.end_at_once();
        let is_open = |open: &mut Vec<Arc<MemberThread>>| open.iter().any(|other| std::ptr::eq(&**other, self));
        ONE_HAS_CLOSED.wait_while_for(&mut OPEN.lock(), is_open, DROP_TIMEOUT);
    }

    /// Runs `work` on this thread, with the timers and the tasks of the member's runtime.
    pub(crate) fn enter<T>(&self, work: impl FnOnce(&Parts) -> T) -> Result<T> {
        let parts = self.parts.read();
        match (self.end.get(), &*parts) {
            (None, Some(parts)) => {
                let _entered = parts.runtime.enter();
                tenure_tasks::catch("call", || work(parts)).map_err(Error::of)
            }
            (end, _) => Err(end.cloned().unwrap_or_else(|| Error::of(CellError::Stopped))),
        }
    }

    /// Returns the member's end in place of an error that only follows from it.
    pub(crate) fn explain(&self, error: Error) -> Error {
        if let Ok(Some(failure)) = self.enter(|parts| self.failure(&parts.cell).now_or_never()) {
            self.end_with(failure);
        }
        self.end.get().cloned().unwrap_or(error)
    }
}

/// Ends all members because the host exits, and blocks until they are closed.
extern "C" fn close_all() {
    // The child of a `fork` has the list of the members, but none of their threads.
    let is_host = HOST_ID.load(Ordering::SeqCst) == std::process::id();
    if !is_host || HOST_EXITS.swap(true, Ordering::SeqCst) {
        return;
    }

    let members = OPEN.lock().clone();
    for member in members {
        // This wakes the host's tasks, on a thread whose thread-local values are gone.
        let _ = tenure_tasks::catch("exit", || member.end_at_once());
    }
    ONE_HAS_CLOSED.wait_while_for(&mut OPEN.lock(), |open| !open.is_empty(), EXIT_TIMEOUT);
}

async fn start(settings: &Embedded, opened: &SetOnce<InProcess>) -> Result<tenure_etcd_shim::Tenure> {
    let mut retries = 0..IN_USE_RETRIES;
    let member = loop {
        match settings.start(opened).await.map_err(ends::of_start) {
            Err(error) if error.end() == Some(End::InUse) && retries.next().is_some() => {
                tokio::time::sleep(IN_USE_PAUSE).await;
            }
            started => break started?,
        }
    };
    // Otherwise a new store would decide by the rules of the first release for a second, which is
    // the whole life of a test's store.
    if member.cell().membership().members.len() == 1 {
        member.cell().expect_timeline().await;
    }
    Ok(member)
}

fn no_threads(error: std::io::Error) -> Error {
    Error::ended(End::Fault, format!("start threads: {error}"))
}
