//! Restores of tenants: the calls that write a history which comes from elsewhere.
//!
//! The client has the history, such as a snapshot file, and sends it in pieces. The cell keeps how
//! far it has come (`cell/src/transfer/`). So a client that was interrupted asks where to continue,
//! at any member.
//!
//! What must hold: memory holds a megabyte of one call, however fast its client sends.

use std::pin::Pin;

use bytes::Bytes;
use futures::StreamExt as _;
use tenure_admin_api::v1::{self as api, list_restores_response};
use tenure_archive::PastEnd;
use tenure_cell::check_tenant_name;
use tenure_cell::transfer::{BegunArrival, NewArrival, NewClone};
use tenure_storage::{Arrival, CellRecord, HistoryEnd, Piece, Profile, Revision, TenantId};
use tonic::metadata::{Ascii, MetadataValue};
use tonic::{Status, Streaming};

use crate::audit::HistoryWritten;
use crate::convert::tenant_limits;
use crate::service::AdminCalls;
use crate::tenants::check_labels;

/// Upper limit on the bytes that recognize a source.
const SOURCE_BYTES_MAX: usize = 256;

fn position(at: Revision) -> api::Position {
    api::Position { revision: at.main, sub: at.sub }
}

fn is_named_well(record: &CellRecord) -> bool {
    match record {
        CellRecord::Former(name) | CellRecord::Issued(name, _) | CellRecord::Tenant(name, _) => {
            check_tenant_name(name).is_ok()
        }
        CellRecord::Defaults(_) | CellRecord::Access(_) | CellRecord::Folder(_) | _ => true,
    }
}

fn describe_restore(arrival: Arrival) -> list_restores_response::Restore {
    let Arrival { id, name, after, source, usage, is_replacement } = arrival;
    list_restores_response::Restore {
        name,
        id: id.0,
        after: Some(position(after)),
        keys: usage.live_keys,
        stored_bytes: usage.total_bytes,
        replace: is_replacement,
        source: source.into(),
    }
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
        if replace {
            self.check_unprotected(&name, None).await?;
        }

        let labels = labels.into_iter().collect();
        let new = NewArrival { name, source: source.into(), limits, labels, replace };
        let BegunArrival { id, after, began } = self.cell.begin_arrival(new).await?;
        Ok(api::BeginRestoreResponse { id: id.0, after: Some(position(after)), began })
    }

    /// Writes the pieces that the client sends. Returns what has arrived, also if some was not
    /// written.
    pub(super) async fn write_history(
        &self,
        messages: Streaming<api::WriteHistoryRequest>,
    ) -> (HistoryWritten, Result<api::WriteHistoryResponse, Status>) {
        let mut messages = messages.peekable();
        let mut id = 0;
        if let Some(Ok(first)) = Pin::new(&mut messages).peek().await {
            id = first.id;
        }

        let mut pieces = 0;
        let mut bytes = 0;
        let decoded = messages.map(|message| {
            let message = message?;
            if message.id != id {
                return Err(Status::invalid_argument("id: want the same in all messages of a call"));
            }

            let encoded = Bytes::from(message.piece);
            let piece = Piece::decode(&encoded).map_err(|error| Status::invalid_argument(error.to_string()))?;
            pieces += 1;
            bytes += encoded.len() as u64;
            Ok::<_, Status>(piece)
        });
        let last = self.cell.write_pieces(TenantId(id), decoded).await;

        let of = self.cell.arrivals().into_iter().find(|arrival| arrival.id.0 == id);
        let written = HistoryWritten { tenant: of.map(|arrival| arrival.name).unwrap_or_default(), pieces, bytes };
        (written, last.map(|after| api::WriteHistoryResponse { after: Some(position(after)) }))
    }

    pub(super) async fn finish_restore(
        &self,
        request: api::FinishRestoreRequest,
    ) -> Result<api::FinishRestoreResponse, Status> {
        let api::FinishRestoreRequest { name, id, end, keep_revisions } = request;
        let end = HistoryEnd::decode(&end.into()).map_err(|error| Status::invalid_argument(error.to_string()))?;

        self.check_unprotected(&name, Some(id)).await?;
        let tenant = self.cell.open_arrival(&name, TenantId(id), end, !keep_revisions).await?;
        Ok(api::FinishRestoreResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn finish_whole_restore(
        &self,
        request: api::FinishWholeRestoreRequest,
    ) -> Result<api::FinishWholeRestoreResponse, Status> {
        let api::FinishWholeRestoreRequest { name, id, end, profile, replace_data, undelete } = request;
        let end = HistoryEnd::decode(&end.into()).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let profile = Profile::decode(profile.into())
            .map_err(|_| Status::invalid_argument("profile: want that of RestoreFromBackup"))?;
        check_labels(&profile.labels)?;

        self.check_unprotected(&name, Some(id)).await?;
        // Without its CAs, the cell's CA would open the tenant. So it gets them in any case.
        let unsafe_ca = self.check_ca(&name, &profile.trusted_ca).err().unwrap_or_default();

        let past = PastEnd { end, profile };
        let tenant = if undelete {
            self.cell.undelete(&name, TenantId(id), past).await?
        } else {
            self.cell.open_whole(&name, TenantId(id), past, replace_data).await?
        };
        Ok(api::FinishWholeRestoreResponse { tenant: Some(self.describe(&tenant)), unsafe_ca })
    }

    pub(super) async fn adopt_cell(&self, request: api::AdoptCellRequest) -> Result<api::AdoptCellResponse, Status> {
        let records =
            request.records.into_iter().map(|record| CellRecord::decode(record.into()).ok().filter(is_named_well));
        let records = records
            .collect::<Option<_>>()
            .ok_or_else(|| Status::invalid_argument("records: want those of a backup's catalog"))?;
        self.cell.adopt(records).await?;
        Ok(api::AdoptCellResponse {})
    }

    pub(super) async fn compact_restore(
        &self,
        request: api::CompactRestoreRequest,
    ) -> Result<api::CompactRestoreResponse, Status> {
        self.cell.compact_arrival(TenantId(request.id), request.revision).await?;
        Ok(api::CompactRestoreResponse {})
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

        if request.replace {
            self.check_unprotected(&request.name, None).await?;
        } else if let Some(tenant) = self.cell.tenant(&request.name) {
            return Ok(api::CloneTenantResponse { tenant: Some(self.describe(&tenant)), created: false });
        }

        let api::CloneTenantRequest { name, at_revision, limits, labels, replace, from: _ } = request.clone();
        let at_revision = Some(at_revision).filter(|revision| *revision != 0);
        let labels = labels.into_iter().collect();
        let new = NewClone { name, at_revision, limits: tenant_limits(limits), labels, replace };
        let cell = self.cell.clone();
        let copy = async move { Ok(cell.clone_tenant(&from, new).await?) };

        // A copy that was deleted or replaced since is no answer.
        let tenant = self.clones.run(request, |copy| !copy.is_deleted(), copy).await?;
        Ok(api::CloneTenantResponse { tenant: tenant.map(|tenant| self.describe(&tenant)), created: true })
    }

    pub(super) fn restores(&self) -> api::ListRestoresResponse {
        api::ListRestoresResponse { restores: self.cell.arrivals().into_iter().map(describe_restore).collect() }
    }
}
