//! Writes a tenant's history to a cell, wherever it comes from.
//!
//! Each call writes some pieces, and its response says what the cell has. So after any failure, of
//! the cell or of the source, the writer asks where to continue and reads from there.

use std::collections::HashMap;

use futures::stream::poll_fn;
use tenure_admin_api::v1 as api;
use tenure_archive::PastEnd;
use tenure_storage::profile::STOPPED_LABEL;
use tenure_storage::{HistoryEnd, Piece, Revision};
use tokio::sync::mpsc;

use super::error::TransferError;
use super::history::HistorySource;
use super::progress::{ProgressEvent, Reporter, Step, TransferNotice};
use crate::cells::{CellsError, Reached};
use crate::fleet::{AdminRefusal, CellClient, call, retry};

/// Bytes of pieces in one call, which has to end within the connection's timeout.
pub(super) const CALL_BYTES: u64 = 8 << 20;

/// Pieces that are read ahead of the connection. The source waits while there are so many.
const PIECES_AHEAD: usize = 32;

/// The tenant that a history becomes.
#[derive(Clone, Debug, Default)]
pub struct NewTenant {
    pub name: String,
    pub limits: api::Limits,
    pub labels: HashMap<String, String>,
    /// The history replaces the tenant of this name, whose settings and credentials stay.
    pub replace: bool,
}

/// Returns whether nothing was ever written to a tenant, so that a history may replace it unasked.
pub fn is_empty(tenant: &api::Tenant) -> bool {
    tenant.usage.as_ref().is_some_and(|usage| usage.revision <= 1)
}

/// Returns whether a cell has refused to begin a history because another one has its name.
pub(super) fn is_other_source(error: &CellsError) -> bool {
    error.refusal() == Some(AdminRefusal::OtherHistory)
}

/// What a tenant may do that opens with its own settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WholeOpening {
    Plain,
    /// It replaces a tenant that has data.
    ReplaceData,
    /// Its certificates count again.
    Undelete,
}

/// A history that a cell is receiving.
pub(super) struct HistoryWriter<'a> {
    pub(super) cell: &'a mut CellClient,
    pub(super) report: Reporter<'a>,
    request: api::BeginRestoreRequest,
    /// The id that the tenant will have.
    pub(super) id: u32,
    /// The last change that the cell has.
    pub(super) after: Revision,
    /// This writer began the history, and does not continue another one's.
    pub(super) is_own: bool,
}

impl<'a> HistoryWriter<'a> {
    /// Begins a history, or continues the one of the same `source`.
    pub(super) async fn begin(
        cell: &'a mut CellClient,
        new: NewTenant,
        source: Vec<u8>,
        report: Reporter<'a>,
    ) -> Result<Self, CellsError> {
        Self::begin_in_place_of(cell, new, source, None, None, report).await
    }

    /// Begins a history as [`HistoryWriter::begin`] does. `former` are the bytes by which version
    /// 0.1.0 named the source, if they differ.
    ///
    /// The cell continues a history only for the same source, and in place of the same tenant.
    /// Otherwise the one with the id `earlier` is deleted. The caller has found that id beforehand,
    /// so a history that a colleague begins meanwhile stays.
    pub(super) async fn begin_in_place_of(
        cell: &'a mut CellClient,
        new: NewTenant,
        source: Vec<u8>,
        former: Option<String>,
        earlier: Option<u32>,
        report: Reporter<'a>,
    ) -> Result<Self, CellsError> {
        report.step(Step::Begin).await;
        let NewTenant { name, limits, labels, replace } = new;
        let request = api::BeginRestoreRequest { name, source, limits: Some(limits), labels, replace };

        let (request, begun) = match (begin_by_either_name(cell, request.clone(), former.clone()).await, earlier) {
            (Err(error), Some(earlier)) if is_other_source(&error) => {
                retry!(cell, cancel(cell, earlier).await)?;
                begin_by_either_name(cell, request, former).await?
            }
            (begun, _) => begun?,
        };
        Ok(HistoryWriter { cell, report, request, id: begun.id, after: position(begun.after), is_own: begun.began })
    }

    pub(super) fn name(&self) -> String {
        self.request.name.clone()
    }

    /// Writes what the cell lacks of a history. If that can never be read to its end, what the cell
    /// has is deleted.
    pub(super) async fn write(&mut self, history: &mut impl HistorySource) -> Result<(), TransferError> {
        let mut failures = 0;
        loop {
            let before = self.after;
            let (sender, pieces) = mpsc::channel(PIECES_AHEAD);
            let read = async { Ok(history.send(before, sender).await) };
            let error = match tokio::try_join!(read, self.write_all(pieces)) {
                Ok((Ok(()), ())) => return Ok(()),
                Ok((Err(error), ())) if error.is_retryable() => TransferError::Interrupted(error.into()),
                Ok((Err(error), ())) => {
                    self.discard().await;
                    return Err(error);
                }
                Err(error) => TransferError::Unfinished(self.name(), Box::new(error.into())),
            };
            if !error.is_retryable() || !self.cell.retry.allows(&mut failures).await {
                return Err(error);
            }

            self.report.notice(TransferNotice::Retrying(error.cause().to_string()));
            tokio::join!(self.cell.reconnect(), history.reconnect());
            self.locate().await?;
            if self.after > before {
                failures = 0;
            }
        }
    }

    /// Asks the cell for the last change that it has.
    pub(super) async fn locate(&mut self) -> Result<(), TransferError> {
        let cell = &mut *self.cell;
        let begun = retry!(cell.begin_restore(self.request.clone()))?;
        self.after = position(begun.after);
        if begun.id == self.id {
            return Ok(());
        }

        // The cell has lost the beginning, which not every source can send again.
        if begun.began {
            self.id = begun.id;
            self.discard().await;
        }
        Err(TransferError::Cancelled)
    }

    async fn write_all(&mut self, mut pieces: mpsc::Receiver<Piece>) -> Result<(), CellsError> {
        while let Some(first) = pieces.recv().await {
            let id = self.id;
            let cell = &mut *self.cell;
            let mut sent = 0;

            let (to_send, mut sending) = mpsc::channel(1);
            let feed = async {
                let mut next = Some(first);
                while let Some(piece) = next {
                    let piece = piece.encode();
                    sent += piece.len() as u64;
                    let is_sent = to_send.send(api::WriteHistoryRequest { id, piece: piece.into() }).await.is_ok();
                    next = if is_sent && sent < CALL_BYTES { pieces.recv().await } else { None };
                }
                drop(to_send);
                Ok(())
            };
            let write = async { call!(cell.write_history(poll_fn(move |context| sending.poll_recv(context)))) };

            let (written, ()) = tokio::try_join!(write, feed)?;
            self.after = position(written.after).max(self.after);
            self.report.event(ProgressEvent::Written(sent));
        }
        Ok(())
    }

    /// Opens the tenant, whose history is written.
    pub(super) async fn open(&mut self, end: &HistoryEnd, keep_revisions: bool) -> Result<api::Tenant, CellsError> {
        self.report.step(Step::Open).await;
        let request =
            api::FinishRestoreRequest { name: self.name(), id: self.id, end: end.encode().into(), keep_revisions };
        let cell = &mut *self.cell;
        Ok(retry!(cell.finish_restore(request.clone()))?.tenant.unwrap_or_default())
    }

    /// Opens the tenant with the settings and the UID that it had, in one step.
    pub(super) async fn open_whole(&mut self, past: PastEnd, opening: WholeOpening) -> Result<api::Tenant, CellsError> {
        self.report.step(Step::Open).await;

        let name = self.name();
        let request = api::FinishWholeRestoreRequest {
            name: name.clone(),
            id: self.id,
            end: past.end.encode().to_vec(),
            profile: past.profile.encode().into(),
            replace_data: opening == WholeOpening::ReplaceData,
            undelete: opening == WholeOpening::Undelete,
        };
        let cell = &mut *self.cell;
        let opened = match retry!(cell.finish_whole_restore(request.clone())) {
            // Version 0.1.0 opens a tenant with its settings only as the end of a move.
            Err(error) if matches!(error.refusal(), Some(AdminRefusal::UnknownCall | AdminRefusal::OldMembers)) => {
                return self.open_as_moved(PastEnd { profile: past.profile.without_lineage(), ..past }).await;
            }
            opened => opened?,
        };

        if !opened.unsafe_ca.is_empty() {
            self.report.notice(TransferNotice::UnsafeCa(name, opened.unsafe_ca));
        }
        Ok(opened.tenant.unwrap_or_default())
    }

    /// Opens the tenant with its settings, by the two last steps of a move.
    pub(super) async fn open_as_moved(&mut self, past: PastEnd) -> Result<api::Tenant, CellsError> {
        let request = api::AwaitTenantRequest {
            name: self.name(),
            id: self.id,
            end: past.end.encode().into(),
            profile: past.profile.encode().into(),
        };

        let cell = &mut *self.cell;
        retry!(cell.await_tenant(request.clone()))?;
        let served = retry!(cell.serve_tenant(api::ServeTenantRequest { name: request.name.clone() }))?;
        Ok(served.tenant.unwrap_or_default())
    }

    /// Deletes what the cell has, and begins from nothing.
    pub(super) async fn begin_again(&mut self) -> Result<(), CellsError> {
        let cell = &mut *self.cell;
        retry!(cell, cancel(cell, self.id).await)?;

        let begun = retry!(cell.begin_restore(self.request.clone()))?;
        self.id = begun.id;
        self.after = position(begun.after);
        self.is_own = begun.began;
        Ok(())
    }

    /// Deletes what the cell has, and warns if the cell does not do it.
    pub(super) async fn discard(&mut self) {
        if let Err(error) = cancel(self.cell, self.id).await {
            self.report.notice(TransferNotice::HistoryStays(self.name(), error));
        }
    }
}

/// Returns the request that the cell has accepted, and the cell's answer.
async fn begin_by_either_name(
    cell: &mut CellClient,
    mut request: api::BeginRestoreRequest,
    former: Option<String>,
) -> Result<(api::BeginRestoreRequest, api::BeginRestoreResponse), CellsError> {
    let begun = match (retry!(cell.begin_restore(request.clone())), former) {
        (Err(error), Some(former)) if is_other_source(&error) => {
            request.source = former.into_bytes();
            retry!(cell.begin_restore(request.clone()))?
        }
        (begun, _) => begun?,
    };
    Ok((request, begun))
}

/// Returns the id of the unfinished history under a name, if its source `is_own`.
pub(super) async fn unfinished(
    cell: &mut CellClient,
    name: &str,
    is_own: impl Fn(&[u8]) -> bool,
) -> Result<Option<u32>, CellsError> {
    let all = retry!(cell, cell.restores().await)?;
    Ok(all.iter().find(|of| of.name == name && is_own(&of.source)).map(|own| own.id))
}

/// Deletes the history with this id, if it is still under way. The id is looked up first, because a
/// member of version 0.1.0 cancels by the name alone. A history that the cell has stopped stays for
/// an administrator, so that no repeated transfer ends the members again.
pub(super) async fn cancel(cell: &mut Reached, id: u32) -> Result<(), CellsError> {
    let own = cell.restores().await?.into_iter().find(|restore| restore.id == id);
    if let Some(own) = own.filter(|own| own.source != STOPPED_LABEL.as_bytes()) {
        let mut request = tonic::Request::new(api::CancelRestoreRequest { name: own.name });
        request.metadata_mut().insert(tenure_admin_api::RESTORE_ID_METADATA, id.into());
        call!(cell.cancel_restore(request))?;
    }
    Ok(())
}

fn position(at: Option<api::Position>) -> Revision {
    let at = at.unwrap_or_default();
    Revision { main: at.revision, sub: at.sub }
}
