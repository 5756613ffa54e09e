//! What a member tells so that an administrator's program can work out where tenants are: the
//! folders of its store, and whether its forwarding records lead anywhere.
//!
//! The member decides nothing here, because no cell knows the others.

use std::collections::BTreeMap;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message as _;
use tenure_admin_api::v1::{self as api, get_member_report_response::Forwarding};
use tenure_archive::summary::{FolderSummary, SummaryScope};
use tenure_cell::now_ms;
use tenure_storage::{OtherCell, ReadError};
use tenure_x509::Certificate;
use tenure_x509::files::certificates_of;
use tonic::Status;

use crate::backups::status_of;
use crate::service::{AdminCalls, Messages};

/// Bytes of a summary in one message.
const PART_BYTES: usize = 1 << 20;

/// Other cells that are tried at the same time.
const PROBES_TOGETHER: usize = 16;

impl AdminCalls {
    pub(super) async fn list_folders(
        &self,
        request: api::ListFoldersRequest,
    ) -> Result<Messages<api::ListFoldersResponse>, Status> {
        let backup = self.archiving()?.backup();
        let own = backup.name().to_string();
        let former = backup.former_folders();

        let mut folders = backup.as_ref().folder_names().await.map_err(status_of)?;
        folders.retain(|folder| *folder != own && !request.skipped_folders.contains(folder));
        folders.insert(0, own.clone());

        let tenant = Some(request.tenant).filter(|tenant| !tenant.is_empty());
        let summaries = backup.as_ref().summaries(folders, SummaryScope { tenant, with_keys: request.with_keys });

        let messages = move |mut summary: FolderSummary| {
            // The folder's catalog may not have the latest fork yet.
            if summary.name == own {
                summary.former_folders.clone_from(&former);
            }
            stream::iter(in_parts(&summary.encode_to_vec())).map(Ok)
        };
        Ok(summaries.map_err(status_of).map_ok(messages).try_flatten().boxed())
    }

    pub(super) async fn get_member_report(
        &self,
        _: api::GetMemberReportRequest,
    ) -> Result<api::GetMemberReportResponse, Status> {
        // Records with the same addresses and CA fail together, and a failure takes seconds.
        let mut by_cell = BTreeMap::<_, Vec<(String, OtherCell)>>::new();
        for tenant in self.cell.tenant_names().iter().filter_map(|name| self.cell.tenant(name)) {
            if let Some(to) = tenant.profile().served_by() {
                let records = by_cell.entry((to.endpoints.clone(), to.trusted_ca.clone())).or_default();
                records.push((tenant.name().to_string(), to.clone()));
            }
        }
        let probes = stream::iter(by_cell.into_values()).map(|records| self.probe(records));
        let forwardings = probes.buffer_unordered(PROBES_TOGETHER).concat().await;

        let keys = self.host.archiving().map(|archiving| archiving.backup().key_ids()).unwrap_or_default();
        let backup_key_ids = keys.iter().map(|id| format!("{id:08x}")).collect();
        let are_deletions_refused = self.host.archiving().is_some_and(|archiving| archiving.are_deletions_refused());
        Ok(api::GetMemberReportResponse { backup_key_ids, forwardings, are_deletions_refused })
    }

    pub(super) async fn get_signed_from(
        &self,
        api::GetSignedFromRequest { name }: api::GetSignedFromRequest,
    ) -> Result<api::GetSignedFromResponse, Status> {
        let default = self.tenant("default").await?;
        let cell = self.cell.clone();
        if let Some(record) = cell.tenant(&name).filter(|tenant| tenant.profile().transit.is_some()) {
            return Ok(api::GetSignedFromResponse { signed_from_ms: record.profile().signed_from_ms() });
        }

        let former = default.read(move |_| cell.store().former_signed_from_ms(&name, now_ms())).await?;
        Ok(api::GetSignedFromResponse { signed_from_ms: default.answered(former.map_err(ReadError::from))? })
    }

    /// Connects to the cell that all these records lead to.
    async fn probe(&self, records: Vec<(String, OtherCell)>) -> Vec<Forwarding> {
        let Some((_, first)) = records.first() else { return Vec::new() };
        let error = self.host.reach(first.clone()).await.err().map(|error| error.to_string()).unwrap_or_default();
        let describe = |(tenant, to): (String, OtherCell)| Forwarding {
            tenant,
            error: error.clone(),
            not_before_ms: not_before_ms(&to.certificate).unwrap_or(0),
        };
        records.into_iter().map(describe).collect()
    }
}

fn not_before_ms(pem: &str) -> Option<i64> {
    let der = certificates_of(pem).ok()?.into_iter().next()?;
    let not_before = Certificate::read(&der).ok()?.not_before();
    i64::try_from(not_before.as_secs()).ok()?.checked_mul(1_000)
}

fn in_parts(summary: &[u8]) -> Vec<api::ListFoldersResponse> {
    let count = summary.len().div_ceil(PART_BYTES);
    let message =
        |(at, part): (usize, &[u8])| api::ListFoldersResponse { part: part.to_vec(), is_last: at + 1 == count };
    summary.chunks(PART_BYTES).enumerate().map(message).collect()
}
