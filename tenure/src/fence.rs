//! The key by which a leader shuts its predecessors out of another tenant.
//!
//! Its value is `tenure-fence TOKEN UID`. A token is a revision of the election's tenant, so it
//! says nothing in a copy whose election runs elsewhere. That tenant's UID tells such a fence.
//!
//! What must hold: the token comes first, with leading zeros. Version 0.5.0 writes no UID, and
//! compares the bytes of two values.

use bytes::Bytes;
use futures::TryFutureExt as _;
use tenure_cell::Cell;
use tenure_cell::client::{Client as CellClient, KeyValue};
use tenure_storage::{Compare, FENCE_PREFIX, PutRequest, TxnOp, TxnRequest};

use crate::client::Client;
use crate::error::{Error, Result};
use crate::followed::Followed;
use crate::full::with_headroom;

/// The fence of one leader.
pub(crate) struct Fence {
    pub(crate) key: Bytes,
    pub(crate) value: Bytes,
    /// The end of the value, which is the same for all leaders of the election.
    election: String,
}

impl Fence {
    pub(crate) fn new(key: &[u8], election_uid: u128, token: i64) -> Self {
        let election = format!(" {election_uid:032x}");
        let value = format!("{FENCE_PREFIX}{token:019}{election}");
        Fence { key: Bytes::copy_from_slice(key), value: value.into(), election }
    }

    /// Returns whether a stored value is surely that of a later leader.
    pub(crate) fn is_behind(&self, stored: &[u8]) -> bool {
        stored.ends_with(self.election.as_bytes()) && stored > &self.value[..]
    }

    /// Puts this fence, unless the key has changed since it was `found`.
    pub(crate) async fn replace(&self, tenant: &Client, found: Option<KeyValue>) -> Result<()> {
        let is_unchanged = Compare::unchanged(&self.key, found.map_or(0, |found| found.mod_revision));
        let swap = TxnRequest::when([is_unchanged]).then(TxnOp::Put(PutRequest::new(&self.key, &self.value)));
        tenant.member.call(|cell| write(cell, tenant.tenant.clone(), swap)).await
    }
}

async fn write(cell: Cell, followed: Followed, swap: TxnRequest) -> Result<()> {
    let tenant = followed.find(&cell).await?;
    let client = CellClient::new(tenant.clone());
    match with_headroom(&cell, &tenant, || client.txn(swap.clone()).map_err(Error::of)).await {
        Ok(_) => Ok(()),
        // The caller's next attempt finds the restored tenant.
        Err(error) if followed.was_restored(&cell, &tenant, &error).await => Ok(()),
        Err(error) => Err(error),
    }
}
