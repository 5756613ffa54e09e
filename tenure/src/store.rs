//! The handle of a running member, and the calls about tenants.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use tenure_cell::error::CellError;
use tenure_cell::{Cell, Tenant, TenantUpdate, may_be_deleted};
use tenure_storage::{Arrival, ArrivalRefusal, Limit, Refusal};

use crate::client::Client;
use crate::error::{Error, ErrorKind, Result};
use crate::followed::Followed;
use crate::majority::is_cut_off;
use crate::running::SharedMember;
use crate::sources::is_restore;

/// A running member of the store, with all tenants. It is cheap to clone.
///
/// The member runs until [`Tenure::stop`], until it fails, or until all its handles are dropped,
/// including clients and watchers. The last drop blocks while the member closes its files. After
/// each of these ends, the data directory can be opened again at once.
#[derive(Clone)]
pub struct Tenure(pub(crate) Arc<SharedMember>);

impl Tenure {
    /// Returns the client of a tenant that exists. The tenant `default` always does.
    pub async fn client(&self, tenant: &str) -> Result<Client> {
        let tenant = match self.read_own_copy(|cell| cell.tenant(tenant).as_ref().map(Followed::new))?.flatten() {
            Some(known) => known,
            None => self.on_tenant(tenant, |_, tenant| async move { Ok(Followed::new(&tenant)) }).await?,
        };
        Ok(Client { tenant, member: Arc::clone(&self.0) })
    }

    /// Creates a tenant unless it exists, and returns its client. A name has 1 to 63 characters:
    /// `a` to `z`, digits and inner hyphens.
    pub async fn create_tenant(&self, name: &str) -> Result<Client> {
        Ok(self.create(name).await?.0)
    }

    /// Does the same for a new customer, who must not get another one's data. If the name is in
    /// use, it fails with [`ErrorKind::TenantExists`].
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.create_new_tenant("acme").await?;
    /// let again = store.create_new_tenant("acme").await;
    /// assert_eq!(again.unwrap_err().kind(), tenure::ErrorKind::TenantExists);
    /// # Ok(()) }
    /// ```
    pub async fn create_new_tenant(&self, name: &str) -> Result<Client> {
        match self.create(name).await? {
            (client, true) => Ok(client),
            (_, false) => Err(Error::new(ErrorKind::TenantExists, format!("a tenant {name:?} exists already"))),
        }
    }

    /// Deletes a tenant with all its data. Its clients and watchers fail from then on, even if
    /// another tenant takes the name. `default` cannot be deleted.
    pub async fn delete_tenant(&self, name: &str) -> Result<()> {
        if !may_be_deleted(name) {
            return Err(Error::new(ErrorKind::Invalid, format!("the tenant {name:?} cannot be deleted")));
        }
        self.on_tenant(name, delete).await
    }

    /// Returns the names of all tenants, oldest first. A restore makes a tenant the newest.
    pub async fn tenants(&self) -> Result<Vec<String>> {
        if let Some(names) = self.read_own_copy(Cell::tenant_names)? {
            return Ok(names);
        }
        self.0.call(|cell| async move { catch_up(&cell).await.map(|()| cell.tenant_names()) }).await
    }

    /// Sets how many bytes a tenant may hold, including its history. The default is 2 GiB, and 0
    /// means no limit. A write beyond it fails with [`ErrorKind::Exhausted`].
    pub async fn set_quota(&self, tenant: &str, bytes: u64) -> Result<()> {
        let update = TenantUpdate { limits: vec![(Limit::StoredBytes, Some(bytes))], labels: Vec::new() };
        self.on_tenant(
            tenant,
            |cell, tenant| async move { cell.update_tenant(&tenant, update).await.map_err(Error::of) },
        )
        .await
    }

    /// Returns the TCP addresses on which clients are served, in the order in which they were
    /// added. For port 0 they have the port that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.0.thread.addresses.get().map_or(&[], Vec::as_slice)
    }

    /// Waits until the member ends, and returns an error whose [`end`](Error::end) says why. A
    /// member that fails closes its ports and its files, and does not recover. So watch for it.
    pub async fn ended(&self) -> Error {
        self.0.ended().await
    }

    /// Stops the member. Calls and watches of all its handles fail with [`ErrorKind::Stopped`] at
    /// once, and network clients get some seconds to finish.
    ///
    /// A leader hands over first, so that the others need no election. A program that exits
    /// without this call loses no write: `exit` ends the member, and waits until it is closed.
    pub async fn stop(self) {
        self.0.stop(Error::of(CellError::Stopped)).await;
    }

    /// Returns `None` if the majority is to be asked instead.
    fn read_own_copy<T>(&self, read: impl FnOnce(&Cell) -> T) -> Result<Option<T>> {
        self.0.thread.enter(|parts| (self.0.serves_own_copy() && is_cut_off(&parts.cell)).then(|| read(&parts.cell)))
    }

    /// Also returns whether the tenant is new.
    async fn create(&self, name: &str) -> Result<(Client, bool)> {
        let name = name.to_string();
        let create = |cell: Cell| async move {
            catch_up(&cell).await?;
            let created = cell.create_tenant_with(&name, Default::default(), Default::default()).await;
            created.map(|(tenant, is_new)| (Followed::new(&tenant), is_new)).map_err(Error::of)
        };
        let (tenant, is_new) = self.0.call(create).await?;
        Ok((Client { tenant, member: Arc::clone(&self.0) }, is_new))
    }

    /// Makes a call about the tenant that has this name now.
    async fn on_tenant<T, F>(&self, name: &str, call: impl FnOnce(Cell, Tenant) -> F + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let name = name.to_string();
        let find_and_call = |cell: Cell| async move {
            catch_up(&cell).await?;
            let tenant = cell
                .tenant(&name)
                .ok_or_else(|| Error::new(ErrorKind::TenantNotFound, format!("no tenant {name:?}")))?;
            call(cell, tenant).await
        };
        self.0.call(find_and_call).await
    }
}

/// Waits until this member knows of the tenants that were changed at other members.
async fn catch_up(cell: &Cell) -> Result<()> {
    cell.read_barrier().await.map_err(Error::of)
}

async fn delete(cell: Cell, tenant: Tenant) -> Result<()> {
    if tenant.profile().is_protected() {
        return Err(Error::new(ErrorKind::Denied, tenure_admin_api::protected(tenant.name())));
    }
    cell.delete_tenant(&tenant).await.map_err(Error::of)?;

    // An unfinished restore has a copy of the data, and can no longer replace the tenant.
    let is_of_tenant = |arrival: &Arrival| arrival.is_replacement && arrival.name == tenant.name();
    let unfinished = cell.arrivals().into_iter().find(is_of_tenant);
    let Some(arrival) = unfinished.filter(|arrival| is_restore(&arrival.source)) else { return Ok(()) };
    match cell.cancel_arrival(arrival.id).await {
        Err(CellError::Refused(Refusal::Arrival(ArrivalRefusal::NotFound))) => Ok(()),
        cancelled => cancelled.map_err(Error::of),
    }
}

impl fmt::Debug for Tenure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tenure({:x})", self.0.thread.member_id.get().unwrap_or(&0))
    }
}
