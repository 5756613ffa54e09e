//! Reads one key of a tenant for an administrator.

use std::ops::ControlFlow;

use tenure_admin_api::v1 as api;
use tenure_storage::key_value::KeyValue;
use tenure_storage::{KeyRange, RangeRequest};
use tonic::Status;

use crate::service::AdminCalls;

impl AdminCalls {
    pub(crate) async fn read_key(&self, request: api::ReadKeyRequest) -> Result<api::ReadKeyResponse, Status> {
        let tenant = self.served(&request.tenant).await?;

        let mut stored = None;
        let read = tenant.reader().range(&RangeRequest::new(KeyRange::key(&request.key)), &mut |version: &[u8]| {
            stored = Some(version.to_vec());
            ControlFlow::Continue(())
        });
        tenant.answered(read)?;

        let id = tenant.id().0;
        let Some(stored) = stored else { return Ok(api::ReadKeyResponse { id, ..Default::default() }) };
        let KeyValue { create_revision, mod_revision, value, .. } =
            KeyValue::decode(&stored).map_err(|fault| Status::data_loss(fault.to_string()))?;
        Ok(api::ReadKeyResponse { id, create_revision, revision: mod_revision, value: value.to_vec() })
    }
}
