//! What the writer of the backup needs of the member that leads.

use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_archive::going_back::{BEHIND_BACKUP_LABEL, LostWrites};
use tenure_archive::loss::KeptBackup;
use tenure_archive::writer::Leader;
use tenure_storage::missing::KEPT_BACKUP_LABEL;
use tenure_storage::{CellTimeline, Engine, Fault, LifeCommand, Profile, RocksEngine, Rules, TenantCommand, TenantId};

use crate::administration::now_ms;
use crate::error::CellError;
use crate::member::inner::Inner;

/// Pause before a read is tried again that found too many reads waiting.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct CellLeader {
    cell: Weak<Inner>,
    term: u64,
    /// What holds once the cell has closed.
    timeline: Arc<CellTimeline>,
    first_folders: (String, Vec<String>),
}

impl CellLeader {
    pub(super) fn new(cell: &Arc<Inner>, term: u64) -> Self {
        CellLeader {
            cell: Arc::downgrade(cell),
            term,
            timeline: cell.store.timeline(),
            first_folders: cell.first_folders(),
        }
    }

    fn cell(&self) -> Result<Arc<Inner>, String> {
        // After a fault this member's data must not reach the backup.
        self.cell
            .upgrade()
            .filter(|cell| cell.failure.cause.borrow().is_none())
            .ok_or_else(|| CellError::Stopped.to_string())
    }

    async fn commit(&self, command: Option<LifeCommand>) -> Result<(), String> {
        let cell = self.cell()?;
        let committed = match command {
            Some(command) => {
                cell.propose_in(Some(self.term), TenantId(0), command.into()).await.map(|of| of.result.is_ok())
            }
            None => cell.leads_still(self.term).await,
        };

        match committed {
            Ok(true) => Ok(()),
            Ok(false) => Err(CellError::LeaderChanged.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Labels a tenant of which the backup has a later state, that of the second `seconds`.
    async fn mark(&self, name: &str, seconds: i64, label: &str, value: String) -> Result<(), String> {
        let cell = self.cell()?;
        let Some(id) = cell.store.tenant_id(name) else { return Ok(()) };
        let until = tenure_archive::show_time(seconds);
        tracing::warn!(tenant = name, until, "the backup has a later state of the tenant: see tenurectl check");

        let labels = vec![(label.to_string(), Some(value))];
        match cell.change_tenant(id, TenantCommand::Update { limits: Vec::new(), labels }).await {
            // A tenant without room for a label must not keep the cell from serving.
            Ok(_) | Err(CellError::Refused(_)) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Leader for CellLeader {
    type View = <RocksEngine as Engine>::View<'static>;

    fn term(&self) -> u64 {
        self.term
    }

    fn timeline(&self) -> Arc<CellTimeline> {
        self.cell.upgrade().map_or_else(|| Arc::clone(&self.timeline), |cell| cell.store.timeline())
    }

    fn was_forced(&self) -> bool {
        self.cell.upgrade().is_none_or(|cell| cell.was_forced)
    }

    fn now_ms(&self) -> i64 {
        now_ms()
    }

    fn rules(&self) -> Rules {
        self.cell.upgrade().map_or(Rules::LOWEST, |cell| cell.store.rules())
    }

    async fn mark_behind(&self, name: &str, lost: LostWrites) -> Result<(), String> {
        self.mark(name, lost.seconds, BEHIND_BACKUP_LABEL, lost.to_label()).await
    }

    async fn mark_skipped(&self, name: &str, kept: KeptBackup) -> Result<(), String> {
        self.mark(name, kept.seconds, KEPT_BACKUP_LABEL, kept.to_label()).await
    }

    fn tenant(&self, name: &str) -> Option<(Arc<Profile>, i64)> {
        let store = &self.cell.upgrade()?.store;
        store.reader(store.tenant_id(name)?).map(|tenant| (tenant.profile(), tenant.revision()))
    }

    fn first_folders(&self) -> (String, Vec<String>) {
        self.first_folders.clone()
    }

    async fn propose(&self, command: Option<LifeCommand>) -> Result<(), String> {
        self.commit(command).await
    }

    async fn fork(&self) -> Result<(), String> {
        let cell = self.cell()?;
        if !cell.store.rules().have_timelines() {
            return Err("the backup is another cell's, and some members run a release without timelines or do not \
                        answer: upgrade or start them"
                .to_string());
        }

        self.commit(Some(cell.fork(true))).await
    }

    async fn read<T: Send + 'static>(
        &self,
        tenant: TenantId,
        read: impl FnOnce() -> Result<T, Fault> + Send + 'static,
    ) -> Result<T, String> {
        let cell = self.cell()?;
        let read = Arc::new(Mutex::new(Some(read)));

        loop {
            let read = Arc::clone(&read);
            let job = move || read.lock().take().expect("a read that was refused has not run")();
            match cell.read_pool.run(tenant, job).await {
                Ok(read) => return read.map_err(|fault| cell.report(fault).to_string()),
                Err(CellError::TooManyRequests) => tokio::time::sleep(PAUSE).await,
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}
