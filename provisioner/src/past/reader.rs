//! Reads a tenant's changes from whichever cell has them.

use std::time::Duration;

use tenure_admin_api::v1::{self as api, KeyChange, PastMoment, changes_response::End};
use tenure_kube_data::{KeyLayout, ObjectSelection, PREFIX_MARKERS};
use tenure_storage::Revision;
use tokio::time::{Instant, sleep};
use tonic::{Code, Status, Streaming};

use super::error::PastError;
use crate::cells::{CellsError, Reached, find};
use crate::fleet::members::is_without_backup;
use crate::fleet::{AdminRefusal, CellClient, call, retry};
use crate::restore::{FileHistory, RestoreError};
use crate::transfer::backup::Until;
use crate::transfer::locate::{WantedPast, locate};
use crate::transfer::{Progress, ProgressEvent, Step};

/// Attempts to begin a read. Each may wait for the backup's store.
const ATTEMPTS: u32 = 5;

/// A member reads its backup for only a few calls at a time. This is the longest wait for a turn,
/// and the pause between two tries.
const TURN_WAIT: Duration = Duration::from_secs(300);
const TURN_PAUSE: Duration = Duration::from_millis(250);

/// kcp's keys are `/registry/GROUP/RESOURCE/WORKSPACE/NAMESPACE/NAME`. These are its Namespaces.
const WORKSPACE_MARKER: &str = "/registry/core/namespaces/";

/// What a read returns of values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Values {
    None,
    Needed,
    /// A read-only administrator gets the changes without them.
    IfAllowed,
}

/// Returns a request for the selected keys, and for those that show their prefix.
pub(super) fn request_for(
    selection: &ObjectSelection,
    from: Option<PastMoment>,
    to: PastMoment,
) -> api::ChangesRequest {
    let value_key_parts = selection.key_parts();

    let mut key_parts = selection.key_parts();
    if !key_parts.is_empty() {
        if selection.needs_layout() {
            key_parts.push(WORKSPACE_MARKER.into());
        }
        let markers = if from.is_some() { &PREFIX_MARKERS[..] } else { &PREFIX_MARKERS[..1] };
        key_parts.extend(markers.iter().map(|marker| (*marker).into()));
    }

    api::ChangesRequest { from, to: Some(to), key_parts, value_key_parts, ..Default::default() }
}

fn code_of(error: &CellsError) -> Option<Code> {
    error.status().map(Status::code)
}

/// Passes the changes of a file to `take`, each with its value beside it. It blocks, and calls
/// `progress` with the bytes of each part.
pub(super) fn scan_file(
    file: &FileHistory,
    progress: &dyn Fn(u64),
    mut take: impl FnMut(KeyChange, &[u8]) -> Result<(), PastError>,
) -> Result<(), PastError> {
    for piece in file.pieces(Revision::default()) {
        let piece = piece?;
        progress(piece.stored_bytes() as u64);

        for change in &piece.changes {
            let revision = change.at.main;
            let fields = change.fields().ok_or(RestoreError::Change(revision))?;
            let summary = KeyChange {
                key: fields.key.to_vec(),
                revision,
                is_deletion: change.is_tombstone,
                bytes: change.size_bytes(fields.key),
                ..KeyChange::default()
            };
            take(summary, fields.value)?;
        }
    }
    Ok(())
}

/// The past of one tenant. It may be in the backups of several cells, if the tenant has moved.
pub struct PastReader<'a> {
    pub(super) name: String,
    /// The one that serves the tenant comes first.
    pub(crate) cells: Vec<CellClient>,
    /// `None`: the tenant is deleted.
    pub present: Option<api::Tenant>,
    /// What the keys have shown that were read so far.
    pub(super) layout: KeyLayout,
    has_workspaces: bool,
    pub(crate) progress: &'a dyn Progress,
    spans: Option<Vec<(i64, i64)>>,
}

impl<'a> PastReader<'a> {
    /// # Errors
    /// If a cell does not answer, or several serve a tenant of this name.
    pub async fn open(mut cells: Vec<Reached>, name: &str, progress: &'a dyn Progress) -> Result<Self, CellsError> {
        let present = match find(cells.clone(), name).await {
            Ok((home, tenant)) => {
                cells.sort_by_key(|of| of.cell != home.cell);
                Some(tenant)
            }
            Err(CellsError::NoTenant(_)) => None,
            Err(error) => return Err(error),
        };

        let cells = cells.into_iter().map(CellClient::from).collect();
        Ok(PastReader {
            name: name.to_string(),
            cells,
            present,
            layout: KeyLayout::default(),
            has_workspaces: false,
            progress,
            spans: None,
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    fn uid(&self) -> String {
        self.present.as_ref().and_then(|tenant| tenant.lineage.clone()).unwrap_or_default().uid
    }

    /// Passes the changes to `take`, in their order.
    pub(super) async fn scan(
        &mut self,
        request: api::ChangesRequest,
        values: Values,
        take: &mut (dyn FnMut(KeyChange) -> Result<(), PastError> + Send),
    ) -> Result<End, PastError> {
        self.progress.step(&self.name, Step::Read).await;
        let request = api::ChangesRequest { tenant: self.name.clone(), uid: self.uid(), ..request };

        let is_busy = |error: &CellsError| code_of(error) == Some(Code::ResourceExhausted);
        let deadline = Instant::now() + TURN_WAIT;
        let (at, mut messages) = loop {
            match self.begin(request.clone(), values).await {
                Err(error) if is_busy(&error) && Instant::now() < deadline => sleep(TURN_PAUSE).await,
                Err(error) => return Err(self.with_other_moments(error).await.into()),
                Ok(begun) => break begun,
            }
        };

        loop {
            let lost = || Status::unavailable("the connection to the cell was lost: give the command again");
            let message = messages.message().await.and_then(|message| message.ok_or_else(lost));
            let message = message.map_err(|status| self.cells[at].cell.call_error(status))?;
            self.progress.event(&self.name, ProgressEvent::Written(message.read_bytes));

            for change in message.changes {
                self.layout.learn(&change.key);
                self.has_workspaces |= change.key.starts_with(WORKSPACE_MARKER.as_bytes());
                take(change)?;
            }

            if let Some(end) = message.end {
                return Ok(end);
            }
        }
    }

    /// Adds the way on to a refusal of a moment. A cell speaks only of its own backup.
    async fn with_other_moments(&self, error: CellsError) -> CellsError {
        let (Some(status), Some(cell)) = (error.status(), self.cells.first()) else { return error };
        if status.code() != Code::FailedPrecondition || AdminRefusal::of(status) != AdminRefusal::Other {
            return error;
        }

        let text = format!(
            "{}. tenurectl backup list {} shows all moments of the known cells, and the folder of a cell that is lost \
             or removed may have more: see docs/operations/look-inside.md",
            status.message(),
            self.name
        );
        cell.cell.call_error(Status::new(status.code(), text))
    }

    /// Returns the first cell that has the changes. The refusal of the first that knows the tenant
    /// counts. Only the cell that serves a tenant has its present.
    async fn begin(
        &self,
        request: api::ChangesRequest,
        values: Values,
    ) -> Result<(usize, Streaming<api::ChangesResponse>), CellsError> {
        let is_present = self.present.is_some() && request.from.or(request.to) == Some(PastMoment::default());
        let asked_cells_max = if is_present { 1 } else { usize::MAX };

        let mut refusal = None;
        for (at, cell) in self.cells.iter().enumerate().take(asked_cells_max) {
            let mut cell = cell.clone();
            cell.retry.attempts = ATTEMPTS;

            let read = if values == Values::None { None } else { Some(retry!(cell.read_changes(request.clone()))) };
            let is_denied =
                |error: &CellsError| values == Values::IfAllowed && code_of(error) == Some(Code::PermissionDenied);
            let begun = match read.filter(|read| !read.as_ref().is_err_and(is_denied)) {
                Some(read) => read,
                None => retry!(cell.list_changes(request.clone())),
            };

            match begun {
                Ok(messages) => return Ok((at, messages)),
                Err(error) if code_of(&error) == Some(Code::NotFound) && self.present.is_none() => {}
                Err(error) => refusal = refusal.or(Some(error)),
            }
        }

        let lacks_moment = |error| matches!(code_of(error), Some(Code::FailedPrecondition | Code::NotFound));
        if !is_present
            && refusal.as_ref().is_none_or(lacks_moment)
            && let Some((at, folders)) = self.other_folders(request.from.or(request.to).unwrap_or_default()).await
        {
            let mut cell = self.cells[at].clone();
            let with_values = values != Values::None;
            let request = api::ReadFolderChangesRequest { changes: Some(request), folders, with_values };
            match call!(cell.read_folder_changes(request)) {
                Err(error) if error.refusal() == Some(AdminRefusal::UnknownCall) => {}
                begun => return Ok((at, begun?)),
            }
        }

        Err(refusal.unwrap_or_else(|| CellsError::NoTenant(self.name.clone())))
    }

    /// Returns the folders of a lost or retired cell that have a moment, and the cell that reads
    /// them. Only a full administrator finds any. Without them the cells' own refusal counts.
    async fn other_folders(&self, moment: PastMoment) -> Option<(usize, Vec<String>)> {
        let until = match moment {
            PastMoment { seconds: 0, revision: 0 } => Until::Newest,
            PastMoment { seconds: 0, revision } => Until::Revision(revision),
            PastMoment { seconds, .. } => Until::Seconds(seconds),
        };
        let wanted = WantedPast { name: &self.name, until, present: self.present.as_ref() };
        let past = locate(&self.cells, None, wanted).await.ok()?;
        if past.other_folders().is_empty() {
            return None;
        }

        // The last backup of a tenant that lives on is not its present.
        if until == Until::Newest && !past.facts.is_deleted {
            return None;
        }

        let reader = past.cell()?;
        let at = self.cells.iter().position(|cell| cell.cell == reader.cell)?;
        Some((at, past.other_folders().to_vec()))
    }

    /// Returns the [`PastReader::spans`], and this second too if only another folder has it.
    pub(super) async fn spans_with(&mut self, seconds: i64) -> Result<Vec<(i64, i64)>, CellsError> {
        let mut spans = self.spans().await?;
        let is_earlier = spans.first().is_some_and(|(first, _)| seconds < *first);
        let has_existed = self.present.as_ref().is_none_or(|tenant| tenant.created_at_ms / 1_000 <= seconds);
        if is_earlier && has_existed && self.other_folders(PastMoment { seconds, revision: 0 }).await.is_some() {
            spans.insert(0, (seconds, seconds));
        }
        Ok(spans)
    }

    /// Returns the present second, or the last one of a deleted tenant. `None`: no backup has it.
    ///
    /// # Errors
    /// [`CellsError::Call`].
    pub async fn last_seconds(&mut self) -> Result<Option<i64>, CellsError> {
        let last = self.spans().await?.into_iter().map(|(_, until)| until).max();
        Ok(last.map(|last| if self.present.is_some() { self.cells[0].status.now_ms / 1_000 } else { last }))
    }

    /// Returns the first and the last second of each span that the cells' backups have, in order.
    pub(crate) async fn spans(&mut self) -> Result<Vec<(i64, i64)>, CellsError> {
        if let Some(spans) = &self.spans {
            return Ok(spans.clone());
        }

        let request = api::GetBackupRequest { tenant: self.name.clone(), without_tenants: false };
        let uid = self.uid();
        let mut spans = Vec::new();
        for cell in &mut self.cells {
            let tenants = match call!(cell.list_backup(request.clone())) {
                Err(error) if is_without_backup(&error) => continue,
                listed => listed?.tenants.into_iter(),
            };

            let own = tenants.filter(|of| uid.is_empty() || of.lineage.as_ref().is_some_and(|of| of.uid == uid));
            let own_spans = own.flat_map(|of| of.restorable.unwrap_or_default().spans);
            spans.extend(own_spans.map(|span| (span.from_seconds, span.until_seconds)));
        }

        spans.sort_unstable();
        Ok(self.spans.insert(spans).clone())
    }

    /// Looks for the prefix in all keys, if a selection needs it and no read has shown it.
    pub(super) async fn find_layout(&mut self, selection: &ObjectSelection, at: PastMoment) -> Result<(), PastError> {
        if self.layout.is_empty() && selection.needs_layout() {
            let to = Some(if self.present.is_some() { PastMoment::default() } else { at });
            let key_parts = vec![PREFIX_MARKERS[0].into(), WORKSPACE_MARKER.into()];
            let request = api::ChangesRequest { to, key_parts, ..Default::default() };
            self.scan(request, Values::None, &mut |_| Ok(())).await?;
        }
        self.check_layout(selection)
    }

    /// Refuses a selection that would find nothing in the keys that were read, whatever they hold.
    pub(super) fn check_layout(&self, selection: &ObjectSelection) -> Result<(), PastError> {
        if self.has_workspaces && self.layout.is_empty() && selection.needs_layout() {
            return Err(PastError::UnknownLayout);
        }
        Ok(())
    }
}
