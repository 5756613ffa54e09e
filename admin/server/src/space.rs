//! The calls by which an operator frees a tenant that has used up its space, without its
//! credentials.

use tenure_admin_api::v1 as api;
use tenure_cell::error::CellError;
use tenure_storage::{Command, Refusal};
use tonic::Status;

use crate::service::AdminCalls;

impl AdminCalls {
    pub(super) async fn compact(&self, request: api::CompactTenantRequest) -> Result<api::GetTenantResponse, Status> {
        let api::CompactTenantRequest { name, revision } = request;
        if revision < 1 {
            return Err(Status::invalid_argument("revision: want 1 or more"));
        }

        let tenant = self.served(&name).await?;
        match tenant.propose(Command::Compact { revision }).await?.result {
            Ok(_) | Err(Refusal::Compacted { .. }) => tenant.reclaim(revision).await?,
            Err(refusal) => return Err(CellError::from(refusal).into()),
        }
        Ok(api::GetTenantResponse { tenant: Some(self.describe(&tenant)) })
    }

    pub(super) async fn disarm(&self, request: api::DisarmTenantRequest) -> Result<api::GetTenantResponse, Status> {
        let tenant = self.served(&request.name).await?;
        for alarm in tenant.reader().state().alarms.iter() {
            let disarm = Command::Alarm { activate: false, member_id: alarm.member_id, kind: alarm.kind };
            tenant.propose(disarm).await?.result.map_err(CellError::from)?;
        }
        Ok(api::GetTenantResponse { tenant: Some(self.describe(&tenant)) })
    }
}
