//! Restores of tenants: the calls that write a history which comes from elsewhere.
//!
//! The client has the history, such as a snapshot file, and sends it in pieces. The cell keeps how
//! far it has come (`cell/src/transfer/`). So a client that was interrupted asks where to continue,
//! at any member.
//!
//! What must hold: memory holds one piece of one call, however fast its client sends.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use tenure_admin_api::v1::{self as api, list_restores_response};
use tenure_cell::transfer::{BegunArrival, NewArrival};
use tenure_storage::{Arrival, HistoryEnd, Piece, Revision, TenantId};
use tokio::time::timeout;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Status, Streaming};

use crate::audit::HistoryWritten;
use crate::convert::tenant_limits;
use crate::service::{AdminCalls, check_labels};

/// How long a call waits for a copy of a tenant.
const CLONE_WAIT: Duration = Duration::from_secs(10);

/// Upper limit on the bytes that recognize a source.
const SOURCE_BYTES_MAX: usize = 256;

fn position(at: Revision) -> api::Position {
    api::Position { revision: at.main, sub: at.sub }
}

impl AdminCalls {
    pub(super) async fn begin_restore(
        &self,
        request: api::BeginRestoreRequest,
    ) -> Result<api::BeginRestoreResponse, Status> {
        check_labels(&request.labels)?;
        if request.source.len() > SOURCE_BYTES_MAX {
            return Err(Status::invalid_argument(format!("source: want up to {SOURCE_BYTES_MAX} bytes")));
        }
        let limits = tenant_limits(request.limits);
        let api::BeginRestoreRequest { name, source, labels, replace, limits: _ } = request;
        let labels = labels.into_iter().collect();
        let new = NewArrival { name, source: source.into(), limits, labels, replace };
        let BegunArrival { id, after, began } = self.cell.begin_arrival(new).await?;
        Ok(api::BeginRestoreResponse { id: id.0, after: Some(position(after)), began })
    }

    /// Writes the pieces that the client sends. Returns what was written, also if some were not.
    pub(super) async fn write_history(
        &self,
        messages: Streaming<api::WriteHistoryRequest>,
    ) -> (HistoryWritten, Result<api::WriteHistoryResponse, Status>) {
        let (pieces, bytes, mut id) = (AtomicU64::new(0), AtomicU64::new(0), 0);
        let write = |message: Result<api::WriteHistoryRequest, Status>| {
            let given = message.and_then(|api::WriteHistoryRequest { id: of, piece }| {
                id = if of == 0 { id } else { of };
                let encoded = Bytes::from(piece);
                let piece = Piece::decode(&encoded).map_err(|error| Status::invalid_argument(error.to_string()))?;
                Ok((TenantId(id), piece, encoded.len() as u64))
            });
            let (pieces, bytes) = (&pieces, &bytes);
            async move {
                let (id, piece, piece_bytes) = given?;
                let after = self.cell.write_history(id, vec![piece]).await?;
                pieces.fetch_add(1, Ordering::Relaxed);
                bytes.fetch_add(piece_bytes, Ordering::Relaxed);
                Ok::<_, Status>(after)
            }
        };
        let last = messages.then(write).try_fold(Revision::default(), async |_, after| Ok(after)).await;
        let of = self.cell.arrivals().into_iter().find(|arrival| arrival.id.0 == id);
        let written = HistoryWritten {
            tenant: of.map(|arrival| arrival.name).unwrap_or_default(),
            pieces: pieces.into_inner(),
            bytes: bytes.into_inner(),
        };
        (written, last.map(|after| api::WriteHistoryResponse { after: Some(position(after)) }))
    }

    pub(super) async fn finish_restore(
        &self,
        request: api::FinishRestoreRequest,
    ) -> Result<api::FinishRestoreResponse, Status> {
        let api::FinishRestoreRequest { name, id, end, keep_revisions } = request;
        let end = HistoryEnd::decode(&end.into()).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let tenant = self.cell.open_arrival(&name, TenantId(id), end, !keep_revisions).await?;
        Ok(api::FinishRestoreResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn cancel_restore(
        &self,
        request: api::CancelRestoreRequest,
        id: Option<MetadataValue<Ascii>>,
    ) -> Result<api::CancelRestoreResponse, Status> {
        self.cell.read_barrier().await?;
        let arrival = self.cell.arrivals().into_iter().find(|arrival| arrival.name == request.name);
        let arrival = arrival.filter(|arrival| id.is_none_or(|id| id == arrival.id.0.to_string()));
        let Some(arrival) = arrival else { return Ok(api::CancelRestoreResponse { cancelled: false }) };
        self.cell.cancel_arrival(arrival.id).await?;
        Ok(api::CancelRestoreResponse { cancelled: true })
    }

    /// Copies a tenant. Waits for the copy for a while.
    pub(super) async fn clone_tenant(
        &self,
        request: api::CloneTenantRequest,
    ) -> Result<api::CloneTenantResponse, Status> {
        check_labels(&request.labels)?;
        let from = self.tenant(&request.from).await?;
        if let Some(tenant) = self.cell.tenant(&request.name).filter(|_| !request.replace) {
            return Ok(api::CloneTenantResponse { tenant: Some(self.describe(&tenant)), created: false });
        }
        let mut outcome = self.clones.begin(&self.cell, from, request);
        let tenant = match timeout(CLONE_WAIT, outcome.wait_for(Option::is_some)).await {
            Ok(Ok(ended)) => ended.clone().transpose()?,
            // The task ended without a result, because the member stops.
            Ok(Err(_)) => return Err(Status::unavailable("etcdserver: server stopped")),
            Err(_) => None,
        };
        Ok(api::CloneTenantResponse { tenant: tenant.map(|tenant| self.describe(&tenant)), created: true })
    }

    pub(super) fn restores(&self) -> api::ListRestoresResponse {
        let restore = |Arrival { id, name, after, source: _, usage, is_replacement }| list_restores_response::Restore {
            name,
            id: id.0,
            after: Some(position(after)),
            keys: usage.live_keys,
            stored_bytes: usage.total_bytes,
            replace: is_replacement,
        };
        api::ListRestoresResponse { restores: self.cell.arrivals().into_iter().map(restore).collect() }
    }
}
