//! Locks. A lock is an election whose leader is called its holder, as in etcd.

use std::fmt;
use std::time::Duration;

use tenure_cell::client::TxnResult;
use tenure_storage::TxnRequest;

use crate::client::Client;
use crate::election::Leader;
use crate::error::{Error, Result};

impl Client {
    /// Waits until this call holds the lock `name`, however long the member is cut off. Callers get
    /// the lock in the order of their arrival, also those of one program. If the holder dies or its
    /// member stops, the next one gets the lock after `ttl`.
    ///
    /// Dropping the future leaves the queue, so a `timeout` limits the wait. `etcdctl lock NAME`
    /// and etcd's `concurrency.Mutex` wait in the same queue. All that [`Client::campaign`] says of
    /// keys, full tenants and restores holds here too.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> tenure::Result<()> {
    /// # let client = tenure::Tenure::temporary().await?.client("default").await?;
    /// use tenure::{PutRequest, TxnOp, TxnRequest};
    ///
    /// let lock = client.lock("/locks/schema", std::time::Duration::from_secs(10)).await?;
    /// let migrate = TxnOp::Put(PutRequest::new("/schema", "2"));
    /// lock.txn(TxnRequest::default().then(migrate)).await?;
    /// lock.unlock().await?;
    /// # Ok(()) }
    /// ```
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock> {
        self.campaign(name, "", ttl).await.map(Lock)
    }
}

/// A held lock, from [`Client::lock`]. The member keeps it, even while your own task hangs.
/// Dropping it unlocks in the background.
///
/// A paused program learns too late that it has lost the lock. So write through [`Lock::txn`], and
/// send [`Lock::token`] with work outside the store.
#[must_use = "dropping it unlocks"]
pub struct Lock(Leader);

impl Lock {
    /// Returns the fencing token, which is higher than that of each earlier holder. See
    /// [`Leader::token`].
    pub fn token(&self) -> i64 {
        self.0.token()
    }

    /// Waits until the lock is lost or may be, and returns why. See [`Leader::lost`].
    pub async fn lost(&self) -> Error {
        self.0.lost().await
    }

    /// Runs a transaction only if the lock is still held, and fails otherwise.
    pub async fn txn(&self, txn: TxnRequest) -> Result<TxnResult> {
        self.0.txn(txn).await
    }

    /// Does the same in another tenant. See [`Leader::txn_in`].
    pub async fn txn_in(&self, other: &Client, fence: impl AsRef<[u8]>, txn: TxnRequest) -> Result<TxnResult> {
        self.0.txn_in(other, fence, txn).await
    }

    /// Lets the next caller have the lock. Call it before you stop the member.
    pub async fn unlock(self) -> Result<()> {
        self.0.resign().await
    }
}

impl fmt::Debug for Lock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Lock").field(self.0.key()).finish()
    }
}
