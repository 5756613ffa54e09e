//! `v3lockpb.Lock`: locks for clients that have no code of their own for them
//! (docs/etcd-behaviour.md, "Lock and Election").
//!
//! etcdctl and etcd's Go client make their locks themselves. Both kinds of lock exclude each other,
//! because they use the same keys (`queue.rs`).

use bytes::Bytes;
use tonic::{Response, Status};

use super::queue::{queue_for, refused};
use crate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::service::call::Call;
use crate::service::{Context, header};

/// The Lock service.
#[derive(Clone)]
pub(crate) struct LockService {
    context: Context,
}

impl LockService {
    pub(crate) fn new(context: Context) -> Self {
        LockService { context }
    }
}

impl LockService {
    /// Returns when the key of the client's lease holds the lock.
    pub(crate) async fn lock(&self, call: Call, request: LockRequest) -> Result<Response<LockResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let queue = queue_for(&self.context, &tenant, &request, &request.name)?;
        let lease = request.lease;
        drop(request);

        let place = queue.join(lease, Bytes::new()).await?;
        let revision = if place.is_first {
            place.revision
        } else {
            match queue.wait(&place).await {
                Ok(held) => held.ok_or_else(|| refused("mutex: session is expired"))?,
                Err(error) => {
                    // The place is given up before the client gets the error. Otherwise the client
                    // might try again at once, find this place, and hold a lock that is then taken
                    // away.
                    queue.give_up(place.key, place.create_revision).await;
                    return Err(error.into());
                }
            }
        };
        Ok(Response::new(LockResponse { header: Some(header(&tenant, revision)), key: place.key }))
    }

    pub(crate) async fn unlock(&self, call: Call, request: UnlockRequest) -> Result<Response<UnlockResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let revision = queue_for(&self.context, &tenant, &request, b"")?.delete(request.key).await?;
        Ok(Response::new(UnlockResponse { header: Some(header(&tenant, revision)) }))
    }
}
