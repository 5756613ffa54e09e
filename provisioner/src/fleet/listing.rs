//! Lists that take one call, however many tenants a cell has.
//!
//! A member of version 0.4.0 or older lacks these calls. It is asked page by page, or tenant by
//! tenant.

use std::collections::BTreeMap;

use futures::TryStreamExt as _;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::list_credentials_response::Certificate;
use tonic::{Code, Status, Streaming};

use super::cell::Reached;
use super::error::CellsError;
use super::features::empty_if_unknown;
use super::retry::call;

impl Reached {
    /// Returns the cell's tenants. An older member returns all of them, whatever is asked.
    pub(super) async fn all_tenants(
        &mut self,
        request: api::ListAllTenantsRequest,
    ) -> Result<Vec<api::Tenant>, CellsError> {
        let messages = match call!(self.list_all_tenants(request)) {
            Err(error) if may_be_unknown(&error) => return self.tenants(api::ListTenantsRequest::default()).await,
            answer => self.read_all(answer?).await?,
        };
        Ok(messages.into_iter().flat_map(|message| message.tenants).collect())
    }

    /// Returns the certificates that the cell has signed for each of these tenants. A tenant that
    /// was deleted meanwhile has none.
    pub(super) async fn certificates(
        &mut self,
        tenants: Vec<String>,
    ) -> Result<BTreeMap<String, Vec<Certificate>>, CellsError> {
        let request = api::ListManyCredentialsRequest { tenants: tenants.clone() };
        let messages = match call!(self.list_many_credentials(request)) {
            Err(error) if may_be_unknown(&error) => return self.certificates_one_by_one(tenants).await,
            answer => self.read_all(answer?).await?,
        };
        Ok(messages.into_iter().map(|message| (message.tenant, message.certificates)).collect())
    }

    async fn certificates_one_by_one(
        &mut self,
        tenants: Vec<String>,
    ) -> Result<BTreeMap<String, Vec<Certificate>>, CellsError> {
        let mut all = BTreeMap::new();
        for tenant in tenants {
            let request = api::ListCredentialsRequest { tenant: tenant.clone() };
            let certificates = match call!(self.list_credentials(request)) {
                Err(error) if error.status().is_some_and(|status| status.code() == Code::NotFound) => Vec::new(),
                listed => empty_if_unknown(listed)?.certificates,
            };
            all.insert(tenant, certificates);
        }
        Ok(all)
    }

    async fn read_all<T>(&self, messages: Streaming<T>) -> Result<Vec<T>, CellsError> {
        messages.try_collect().await.map_err(|status| self.cell.call_error(status))
    }
}

/// Returns whether a member may lack the call. It refuses an unknown call with another code if it
/// is relayed, or a read-only administrator's. Any true refusal repeats itself in the older call.
fn may_be_unknown(error: &CellsError) -> bool {
    let code = error.status().map(Status::code);
    matches!(code, Some(Code::Unimplemented | Code::InvalidArgument | Code::PermissionDenied))
}
