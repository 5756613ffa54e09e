//! The calls by which an operator frees a tenant that has used up its space, without its
//! credentials.

use tenure_admin_api::v1 as api;
use tenure_cell::error::CellError;
use tenure_storage::{Command, Refusal};
use tonic::Status;

use crate::admin::service::AdminCalls;
use crate::service::kv::reclaim;
use crate::service::write;

impl AdminCalls {
    pub(super) async fn compact(&self, request: api::CompactTenantRequest) -> Result<api::GetTenantResponse, Status> {
        let api::CompactTenantRequest { name, revision } = request;
        if revision < 1 {
            return Err(Status::invalid_argument("revision: want 1 or more"));
        }
        let tenant = self.tenant(&name).await?;
        match write(&tenant, Command::Compact { revision }).await {
            Ok(_) | Err(CellError::Refused(Refusal::Compacted { .. })) => reclaim(&tenant, revision).await?,
            Err(error) => return Err(error.into()),
        }
        Ok(api::GetTenantResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn disarm(&self, request: api::DisarmTenantRequest) -> Result<api::GetTenantResponse, Status> {
        let tenant = self.tenant(&request.name).await?;
        for alarm in tenant.reader().state().alarms.iter() {
            write(&tenant, Command::Alarm { activate: false, member_id: alarm.member_id, kind: alarm.kind }).await?;
        }
        Ok(api::GetTenantResponse { tenant: Some(self.describe(&tenant)) })
    }
}
