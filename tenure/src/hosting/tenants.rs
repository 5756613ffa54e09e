//! The limits and the state of a tenant.

use tenure_admin_api::limits::TENANT_LIMITS;
use tenure_admin_api::v1 as api;

use super::admin::refused;
use crate::error::Result;
use crate::store::Tenure;

/// A limit of a tenant, for [`Tenure::set_limit`]. The first three also bind a
/// [`Client`](crate::Client). The others bind only network clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Limit {
    /// Stored bytes, history included. [`Tenure::set_quota`] sets the same.
    StoredBytes,
    /// Leases that exist.
    Leases,
    /// Open watches, at each member. A mirror has one, and so has each candidate of an election.
    Watchers,
    /// Open connections, at each member.
    Connections,
    /// Open requests and streams, at each member.
    Streams,
    /// Requests in a second, at each member.
    RequestsPerSecond,
    /// Bytes of one write.
    RequestBytes,
    /// Bytes that each member receives in a second.
    RequestBytesPerSecond,
    /// Bytes that each member sends in a second.
    ResponseBytesPerSecond,
    /// Bytes of responses that wait at each member.
    ResponseBytesInFlight,
}

impl Limit {
    /// Returns the storage's enum, which cannot grow.
    fn stored(self) -> tenure_storage::Limit {
        use tenure_storage::Limit as Stored;
        match self {
            Limit::StoredBytes => Stored::StoredBytes,
            Limit::Leases => Stored::Leases,
            Limit::Watchers => Stored::Watchers,
            Limit::Connections => Stored::Connections,
            Limit::Streams => Stored::Streams,
            Limit::RequestsPerSecond => Stored::RequestsPerSecond,
            Limit::RequestBytes => Stored::RequestBytes,
            Limit::RequestBytesPerSecond => Stored::RequestBytesPerSecond,
            Limit::ResponseBytesPerSecond => Stored::ResponseBytesPerSecond,
            Limit::ResponseBytesInFlight => Stored::ResponseBytesInFlight,
        }
    }
}

/// These need the feature `hosting`.
impl Tenure {
    /// Sets a limit of a tenant. `Some(0)` means no limit, and `None` the cell's default.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.set_limit("acme", tenure::hosting::Limit::RequestsPerSecond, Some(500)).await?;
    /// # Ok(()) }
    /// ```
    pub async fn set_limit(&self, tenant: &str, limit: Limit, value: Option<u64>) -> Result<()> {
        let mut request = api::UpdateTenantRequest { name: tenant.into(), ..Default::default() };
        let row = TENANT_LIMITS.iter().find(|row| row.name == limit.stored().name()).expect("the table has all limits");
        match value {
            Some(_) => (row.set)(request.limits.get_or_insert_default(), value),
            None => request.reset_limits.push(row.name.into()),
        }
        self.administer(|mut cell| async move { cell.client.update_tenant(request).await.map(drop).map_err(refused) })
            .await
    }

    /// Shuts a tenant's network clients out, and refuses all its writes. Its data and its leases
    /// stay, and a [`Client`](crate::Client) still reads them.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.suspend("acme").await?;
    /// // Once the bill is paid:
    /// store.resume("acme").await?;
    /// # Ok(()) }
    /// ```
    pub async fn suspend(&self, tenant: &str) -> Result<()> {
        self.set_state(tenant, api::State::Suspended).await
    }

    /// Undoes [`Tenure::suspend`]. It refuses a tenant that has fallen back to an etcd.
    pub async fn resume(&self, tenant: &str) -> Result<()> {
        self.set_state(tenant, api::State::Active).await
    }

    async fn set_state(&self, tenant: &str, state: api::State) -> Result<()> {
        let request = api::SetTenantStateRequest { name: tenant.into(), state: state.into() };
        self.administer(
            |mut cell| async move { cell.client.set_tenant_state(request).await.map(drop).map_err(refused) },
        )
        .await
    }
}
