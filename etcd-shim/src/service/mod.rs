//! The gRPC services of etcd, and the health service.
//!
//! Life of a call:
//!
//! 1. [`router`] finds the service by the path of the request. `grpc.rs` separates the message from
//!    the rest, which becomes a `Call` (`call.rs`).
//! 2. The method finds the [`Tenant`] of the connection (`Context::tenant_of`).
//! 3. It checks the message by etcd's rules ([`crate::wire::check`]) and converts it to storage's
//!    types.
//! 4. It reads from the tenant, or proposes a command and waits for the reply ([`write()`]). Both
//!    go on in `cell/src/tenant/handle.rs`.
//! 5. It converts the result to a message. A response of some size carries the bytes reserved for
//!    it (`respond`).
//!
//! A write is checked in this order (docs/etcd-behaviour.md, "Order of checks"): the tenant's
//! quota, the request itself, its size. All else is decided by `apply`.
//!
//! | file | service |
//! |---|---|
//! | `kv/` | Range, Put, DeleteRange, Txn, Compact, RangeStream |
//! | `watch.rs` | watch streams |
//! | `lease.rs` | leases |
//! | `cluster.rs` | the members of the cell |
//! | `maintenance.rs`, `backup/` | status, alarms, hashes; backups |
//! | `auth/` | a tenant's users and roles; signed tokens |
//! | `locks/` | locks and elections, and the queue under both |
//! | `health.rs` | `grpc.health.v1` |
//! | `slow.rs` | the log of slow calls, of all services |
//!
//! What must hold: a service has a [`Context`] and no other state. It reaches storage only through
//! the [`Tenant`] of the connection, so no code here can name another tenant's data.
//!
//! Left out: which user may do what. `apply` decides that for writes, [`Tenant::permit`] for reads.

pub(crate) mod auth;
mod backup;
pub(crate) mod call;
pub(crate) mod cluster;
mod grpc;
pub(crate) mod health;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod locks;
pub(crate) mod maintenance;
pub mod router;
pub(crate) mod slow;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod watch;

use std::pin::Pin;
use std::task::Poll;

use tenure_storage::apply::exceeds_quota;
use tenure_storage::{AlarmKind, Command, Limit, Need, Outcome, Refusal, Reply, TenantPhase};
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use crate::proto::etcdserverpb::ResponseHeader;
use crate::service::call::{Call, ResponseContext};
use crate::wire::headers::find_header;
use tenure_cell::error::{CellError, MembershipError};
use tenure_cell::fairness::answer_bytes::{InFlight, Reservation};
use tenure_cell::fairness::limits::in_force;
use tenure_cell::settings::{bytes, number};
use tenure_cell::{Cell, Claim, DEFAULT_TENANT, Tenant, settings};

/// The etcd release whose behaviour this server follows. `Status` and `/version` return it.
pub const ETCD_VERSION: &str = "3.7.1";

/// The storage version of that release.
pub const STORAGE_VERSION: &str = "3.7.0";

/// Default of `--max-request-bytes`.
pub const MAX_REQUEST_BYTES: usize = 3 << 19;

/// Default of `--max-txn-ops`.
pub const MAX_TXN_OPS: usize = 128;

/// Largest value of `--max-request-bytes`. A command of the log may have 16 MiB, including what is
/// added to the request.
pub const REQUEST_BYTES_BOUND: usize = 15 << 20;

settings! {
    /// Limits of a request from the network. The defaults are etcd's.
    #[derive(Clone, Copy, Debug)]
    pub struct Limits {
        /// Bytes that one write may have, at most 15728640.
        #[flag(Limits, "max-request-bytes", bytes())]
        pub max_request_bytes: usize = MAX_REQUEST_BYTES,
        /// Operations that one txn may have, on each level of nesting.
        #[flag(Limits, "max-txn-ops", number())]
        pub max_txn_ops: usize = MAX_TXN_OPS,
    }
}

/// The state that all services share. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    pub cell: Cell,
    pub limits: Limits,
    pub in_flight: InFlight,
}

impl Context {
    fn tenant_of_connection(&self, call: &Call) -> Result<Tenant, Status> {
        let tenant = call
            .identity()
            .and_then(|identity| identity.tenant_in(&self.cell))
            .ok_or_else(|| Status::permission_denied("etcdserver: permission denied"))?;
        Ok(tenant.for_client(claim(call)))
    }

    /// Does the same as [`Context::tenant_of`], for calls that a member without a vote may answer
    /// too (docs/etcd-behaviour.md, "Learners").
    ///
    /// # Errors
    /// As [`Context::tenant_of`].
    pub(crate) fn tenant_of_any(&self, call: &Call) -> Result<Tenant, Status> {
        let tenant = self.tenant_of_connection(call)?;
        if wants_leader(call.metadata()) && !tenant.is_led() {
            return Err(CellError::NoLeader.into());
        }
        Ok(tenant)
    }

    /// Returns the tenant of the connection on which a call came in.
    ///
    /// Methods call this first, unless a learner may answer them. So this is also where a call that
    /// requires a leader is refused while there is none (docs/etcd-behaviour.md,
    /// "Request metadata"), and where a learner refuses.
    ///
    /// # Errors
    /// `PermissionDenied` if the connection belongs to no tenant, or to one that does not exist;
    /// [`CellError::NoLeader`].
    pub(crate) fn tenant_of(&self, call: &Call) -> Result<Tenant, Status> {
        let tenant = self.tenant_of_any(call)?;
        self.check_voter()?;
        Ok(tenant)
    }

    /// Reserves `bytes` for a response that is made in one piece. Waits until they are free.
    ///
    /// # Errors
    /// [`CellError::TimeoutRead`], if they were not free for too long.
    async fn reserve(&self, tenant: &Tenant, bytes: usize) -> Result<Reservation, CellError> {
        let mut reservation = tenant.reservation(&self.in_flight);
        if !reservation.try_reach(bytes) {
            reservation.wait_for_room(bytes / 2).await?;
        }
        Ok(reservation)
    }

    /// Checks that this member has a vote.
    ///
    /// # Errors
    /// [`MembershipError::Learner`].
    pub fn check_voter(&self) -> Result<(), Status> {
        match self.cell.raft_status().is_learner {
            true => Err(CellError::from(MembershipError::Learner).into()),
            false => Ok(()),
        }
    }

    /// Checks that the caller may change the cell. Only the tenant `default` may: the operator's
    /// tenant, and that of clients that name none. If it has users, only those with the role `root`
    /// may.
    ///
    /// # Errors
    /// `PermissionDenied` for all others.
    pub async fn check_operator(&self, tenant: &Tenant) -> Result<(), Status> {
        if tenant.name() != DEFAULT_TENANT {
            return Err(Status::permission_denied("etcdserver: permission denied"));
        }
        check_root(tenant).await
    }

    /// Returns the size of the largest write of this tenant. The tenant's own limit can only lower
    /// the member's.
    pub fn request_bytes_max(&self, tenant: &Tenant) -> usize {
        let own = in_force(Limit::RequestBytes, tenant.limit(Limit::RequestBytes))
            .and_then(|bytes| usize::try_from(bytes).ok());
        own.map_or(self.limits.max_request_bytes, |own| own.min(self.limits.max_request_bytes))
    }

    /// Refuses a write whose estimated cost exceeds the tenant's quota. Raises the alarm that stops
    /// such writes until an operator clears it.
    ///
    /// This check knows the tenant's size as of the last apply batch, so `apply` checks again. A
    /// tenant that may not write at all is not refused here, so that it gets the true reason from
    /// `apply`. Neither is a tenant with headroom, because `apply` ranks its writes.
    ///
    /// # Errors
    /// [`Refusal::NoSpace`].
    pub async fn check_quota(&self, tenant: &Tenant, cost_bytes: u64) -> Result<(), CellError> {
        if !exceeds_quota(tenant.quota_bytes(), tenant.reader().db_size_bytes(), cost_bytes) {
            return Ok(());
        }
        if tenant.profile().phase != TenantPhase::Active || self.cell.store().has_headroom(tenant.reader()) {
            return Ok(());
        }
        let member_id = tenant.member_id();
        let raised = tenant
            .reader()
            .state()
            .alarms
            .iter()
            .any(|alarm| alarm.member_id == member_id && alarm.kind == AlarmKind::NOSPACE);
        if !raised {
            let alarm = Command::Alarm { activate: true, member_id, kind: AlarmKind::NOSPACE };
            // The write is refused even if the alarm could not be raised. The next write tries to
            // raise it again.
            if let Err(error) = tenant.for_cell().propose(alarm).await {
                tracing::warn!(tenant = %tenant.id(), %error, "raise the NOSPACE alarm");
            }
        }
        Err(Refusal::NoSpace.into())
    }
}

/// Checks that the caller may administrate the tenant. While the tenant's authentication is off,
/// every caller may.
///
/// # Errors
/// As [`Tenant::permit`].
async fn check_root(tenant: &Tenant) -> Result<(), Status> {
    // The permit needs no [`Tenant::confirm`] after the call: what such calls return is no secret.
    Ok(tenant.permit(Need::Root).await.map(drop)?)
}

/// Checks that the caller is a user of the tenant, if the tenant has users.
///
/// # Errors
/// As [`Tenant::permit`].
async fn check_user(tenant: &Tenant) -> Result<(), Status> {
    Ok(tenant.permit(Need::User).await.map(drop)?)
}

/// Returns the credentials that a client presented (docs/etcd-behaviour.md, "Request metadata").
fn claim(call: &Call) -> Claim {
    let headers = call.metadata().as_ref();
    let token = find_header(headers, "token").or_else(|| find_header(headers, "authorization"));
    let token = token.map(|token| String::from_utf8_lossy(token.as_bytes()));
    Claim {
        token: token.map(|token| token.strip_prefix("Bearer ").unwrap_or(&token).into()),
        common_name: call.common_name(),
    }
}

/// The responses of a streaming call.
pub(crate) type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Returns the responses of a stream, and ends it with an error when this member has
/// stalled (docs/etcd-behaviour.md, "Request metadata").
fn while_led<T: 'static>(
    tenant: Tenant,
    answers: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> Responses<T> {
    let mut answers = Box::pin(answers);
    let mut leader_lost = Box::pin(async move { tenant.leader_lost().await });
    Box::pin(futures::stream::poll_fn(move |task| match leader_lost.as_mut().poll(task) {
        Poll::Ready(()) => Poll::Ready(Some(Err(CellError::NoLeader.into()))),
        Poll::Pending => answers.as_mut().poll_next(task),
    }))
}

/// Returns whether the client requires a leader. While there is none, its requests are refused and
/// its streams end.
pub fn wants_leader(metadata: &MetadataMap) -> bool {
    find_header(metadata.as_ref(), "hasleader").is_some_and(|value| value == "true")
}

/// Returns a complete response header.
pub fn header(tenant: &Tenant, revision: i64) -> ResponseHeader {
    ResponseHeader {
        cluster_id: tenant.cluster_id(),
        member_id: tenant.member_id(),
        revision,
        raft_term: tenant.raft_term(),
    }
}

/// Proposes a command and waits until it is applied. Returns its reply, and the response header for
/// its revision.
///
/// # Errors
/// The refusal of `apply`, or the reason for which the command was not applied.
pub async fn write(tenant: &Tenant, command: Command) -> Result<(ResponseHeader, Reply), CellError> {
    let Outcome { revision, result } = tenant.propose(command).await?;
    Ok((header(tenant, revision), result?))
}

/// Returns a response that was made in one piece. It carries its reservation, which is adjusted to
/// its size.
///
/// # Errors
/// [`CellError::TimeoutApply`], if the response is larger than what was reserved, and other
/// unread responses leave no space for it.
fn respond<T: prost::Message>(message: T, mut reservation: Reservation) -> Result<Response<T>, CellError> {
    let bytes = message.encoded_len();
    if !reservation.try_reach(bytes) {
        return Err(CellError::TimeoutApply);
    }
    reservation.settle(bytes);
    Ok(with_permit(message, reservation))
}

/// Attaches the reservation to a response. It is released when the response's body has been sent.
fn with_permit<T>(message: T, reservation: Reservation) -> Response<T> {
    ResponseContext { permit: reservation.into_permit(), rest: None }.respond(message)
}
