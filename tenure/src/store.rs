//! The handle of a running member, and the calls about tenants.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use tenure_cell::{Tenant, TenantUpdate, may_be_deleted};
use tenure_storage::Limit;

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::running::SharedMember;

/// A running member of the store, with all tenants. It is cheap to clone.
///
/// The member runs until [`Tenure::stop`], or until all its handles are dropped, including clients
/// and watchers. Only when they are dropped can its data directory be opened again.
#[derive(Clone)]
pub struct Tenure(Arc<SharedMember>);

impl Tenure {
    pub(crate) fn new(member: tenure_etcd_shim::Tenure) -> Self {
        Tenure(Arc::new(SharedMember::new(member)))
    }

    /// Returns the client of a tenant that exists. The tenant `default` always does.
    pub async fn client(&self, tenant: &str) -> Result<Client> {
        Ok(Client::new(self.tenant(tenant).await?, Arc::clone(&self.0)))
    }

    /// Creates a tenant unless it exists, and returns its client. A name has 1 to 63 characters:
    /// `a` to `z`, digits and inner hyphens.
    pub async fn create_tenant(&self, name: &str) -> Result<Client> {
        self.catch_up().await?;
        Ok(Client::new(self.0.call(self.0.cell.create_tenant(name)).await?, Arc::clone(&self.0)))
    }

    /// Deletes a tenant with all its data. Its clients and watchers fail from then on, even if
    /// another tenant takes the name. `default` cannot be deleted.
    pub async fn delete_tenant(&self, name: &str) -> Result<()> {
        if !may_be_deleted(name) {
            return Err(Error::new(ErrorKind::Invalid, format!("the tenant {name:?} cannot be deleted")));
        }
        self.0.call(self.0.cell.delete_tenant(&self.tenant(name).await?)).await
    }

    /// Returns the names of all tenants, oldest first.
    pub async fn tenants(&self) -> Result<Vec<String>> {
        self.catch_up().await?;
        Ok(self.0.cell.tenant_names())
    }

    /// Sets how many bytes a tenant may hold, including its history. The default is 2 GiB, and 0
    /// means no limit. A write beyond it fails with [`ErrorKind::Exhausted`].
    pub async fn set_quota(&self, tenant: &str, bytes: u64) -> Result<()> {
        let update = TenantUpdate { limits: vec![(Limit::StoredBytes, Some(bytes))], labels: Vec::new() };
        self.0.call(self.0.cell.update_tenant(&self.tenant(tenant).await?, update)).await
    }

    /// Returns the TCP addresses on which clients are served, in the order in which they were
    /// added. For port 0 they have the port that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.0.addresses
    }

    /// Waits until the member ends, and returns why: [`ErrorKind::Stopped`] or
    /// [`ErrorKind::Failed`]. A member does not recover from a failure, so watch for it.
    pub async fn ended(&self) -> Error {
        self.0.ended().await
    }

    /// Stops the member. Calls and watches of all its handles fail with [`ErrorKind::Stopped`] at
    /// once, and network clients get some seconds to finish.
    ///
    /// A leader hands over first, so that the others need no election. A program that exits
    /// without this call loses no write.
    pub async fn stop(self) {
        self.0.stop().await;
    }

    /// Waits until this member knows of the tenants that were changed at other members.
    async fn catch_up(&self) -> Result<()> {
        self.0.call(self.0.cell.read_barrier()).await
    }

    async fn tenant(&self, name: &str) -> Result<Tenant> {
        self.catch_up().await?;
        self.0.cell.tenant(name).ok_or_else(|| Error::new(ErrorKind::TenantNotFound, format!("no tenant {name:?}")))
    }
}

impl fmt::Debug for Tenure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tenure({:x})", self.0.cell.member_id())
    }
}
