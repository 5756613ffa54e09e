//! Leases of one tenant.
//!
//! They are granted and revoked through the log. The leader renews them and knows the time that
//! they have left, so a member that does not lead asks it.
//!
//! What must hold: a renewal counts only if this member led the whole time. A leader that was
//! replaced without noticing must not promise time on a lease that the new leader ends. So the
//! leader confirms its term with the other members before it answers. That waits until the leader
//! has applied its log. If the leader is slow at that, the member that asks confirms the term in
//! its place.

use rand::Rng;
use tenure_storage::{Command, LeaseId, Outcome, Refusal, TenantId};

use crate::error::CellError;
use crate::member::inner::Inner;
use crate::member::lessor::{Remaining, Renewed};
use crate::proto::peer_call::Call;
use crate::proto::{Lease, PeerAnswer};
use crate::tenant::handle::Tenant;

/// Ids drawn for a lease until one is free. There are 2^63, so the first one is.
const LEASE_ID_DRAWS_MAX: usize = 3;

/// A lease that was granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Granted {
    /// The tenant's revision. A grant does not change it.
    pub revision: i64,
    pub id: LeaseId,
    /// The TTL in force, which may be longer than requested.
    pub ttl_seconds: i64,
}

/// Returns a random id for a lease. It is positive, so that clients may print and parse it in any
/// way.
fn draw_lease_id() -> LeaseId {
    LeaseId(rand::rng().random_range(1..=i64::MAX))
}

impl Tenant {
    /// Returns the shortest TTL that is granted, in seconds. It is one and a half election
    /// timeouts, so that no change of leaders takes longer than a lease.
    pub fn lease_ttl_seconds_min(&self) -> i64 {
        let timeout = self.0.cell.election_timeout;
        i64::try_from((timeout + timeout / 2).as_millis().div_ceil(1_000)).unwrap_or(i64::MAX)
    }

    /// Ends a lease and deletes its keys, in one revision. Returns the tenant's revision after
    /// that.
    ///
    /// # Errors
    /// [`Refusal::LeaseNotFound`].
    pub async fn revoke_lease(&self, id: LeaseId) -> Result<i64, CellError> {
        let Outcome { revision, result } = self.propose(Command::LeaseRevoke { id }).await?;
        result.map(|_| revision).map_err(CellError::from)
    }

    /// Grants a lease. For [`LeaseId::NONE`] the server chooses an id. A shorter TTL is raised to
    /// [`Tenant::lease_ttl_seconds_min`].
    ///
    /// # Errors
    /// [`Refusal::LeaseExists`] if the id is taken.
    pub async fn grant_lease(&self, id: LeaseId, ttl_seconds: i64) -> Result<Granted, CellError> {
        let ttl_seconds = ttl_seconds.max(self.lease_ttl_seconds_min());
        let drawn = id == LeaseId::NONE;
        let mut draws_left = LEASE_ID_DRAWS_MAX;
        loop {
            let id = if drawn { draw_lease_id() } else { id };
            let Outcome { revision, result } = self.propose(Command::LeaseGrant { id, ttl_seconds }).await?;
            draws_left -= 1;
            match result {
                Ok(_) => return Ok(Granted { revision, id, ttl_seconds }),
                Err(Refusal::LeaseExists(_)) if drawn && draws_left > 0 => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
    }

    /// Renews a lease of this tenant, whichever member leads. Returns its TTL in seconds; 0 if
    /// there is no such lease.
    ///
    /// # Errors
    /// [`CellError::NoLeader`] if no leader decides that in time. [`CellError::Moved`] if the
    /// tenant itself is not here any more. Its lease may live elsewhere.
    pub async fn renew_lease(&self, id: LeaseId) -> Result<i64, CellError> {
        let decided = async {
            loop {
                if let Some(ttl_seconds) = self.0.cell.renew_lease_as_leader(self.id(), id).await? {
                    return Ok(ttl_seconds);
                }
                let call = Call::LeaseRenew(self.lease_of(id));
                if let Some(answer) = self.0.cell.ask_leader(call).await {
                    return Ok(if answer.missing { 0 } else { answer.ttl_seconds });
                }
            }
        };
        let decided = async {
            tokio::select! {
                decided = decided => decided,
                ttl_seconds = self.renew_beside_slow_leader(id) => Ok(ttl_seconds),
            }
        };

        let decided = tokio::time::timeout(self.0.cell.request_timeout, decided).await;
        let ttl_seconds = decided.unwrap_or(Err(CellError::NoLeader))?;

        if ttl_seconds == 0 {
            // The leader may know more about the tenant than this member.
            self.0.cell.read_barrier().await?;
            if self.is_deleted() || self.reader().is_elsewhere() {
                return Err(CellError::Moved);
            }
        }
        Ok(ttl_seconds)
    }

    /// Renews a lease when the leader has not answered for a while, and returns its TTL in seconds.
    /// It does here what [`Inner::renew_lease_as_leader`] does there, so it needs only the leader's
    /// clock. It never returns for a lease that the leader or this member lacks.
    async fn renew_beside_slow_leader(&self, id: LeaseId) -> i64 {
        let cell = &self.0.cell;
        let extend = || cell.ask_leader(Call::LeaseExtend(self.lease_of(id)));
        let renew = async || {
            let first = extend().await?;
            cell.read_barrier().await.ok()?;
            // The leader may not have applied a revoke that was acknowledged.
            let granted_seconds = cell.lessor.remaining(self.id(), id)?.granted_seconds;
            let is_confirmed = cell.raft.status().term == first.term;
            if is_confirmed && extend().await?.term == first.term { Some(granted_seconds) } else { None }
        };

        loop {
            tokio::time::sleep(cell.election_timeout / 4).await;
            // Boxed, because every keep-alive stream has this future, and few get this far.
            if let Some(ttl_seconds) = Box::pin(renew()).await {
                return ttl_seconds;
            }
        }
    }

    /// Returns the time that a lease has left, as the leader knows it; `None` if there is no such
    /// lease. Wait at the read barrier first.
    ///
    /// # Errors
    /// [`CellError::NoLeader`] if no leader answers in time.
    pub async fn lease_remaining(&self, id: LeaseId) -> Result<Option<Remaining>, CellError> {
        let told = async {
            loop {
                if self.0.cell.lessor.leads() {
                    return self.0.cell.lessor.remaining(self.id(), id);
                }
                if let Some(answer) = self.0.cell.ask_leader(Call::LeaseRemaining(self.lease_of(id))).await {
                    let PeerAnswer { ttl_seconds: seconds, granted_seconds, missing, .. } = answer;
                    return if missing { None } else { Some(Remaining { seconds, granted_seconds }) };
                }
            }
        };
        tokio::time::timeout(self.0.cell.request_timeout, told).await.map_err(|_| CellError::NoLeader)
    }

    fn lease_of(&self, id: LeaseId) -> Lease {
        Lease { tenant: self.id().0, id: id.0 }
    }

    /// Returns the tenant's leases in the order in which they end.
    pub fn leases(&self) -> Vec<LeaseId> {
        self.0.cell.lessor.list(self.id())
    }
}

impl Inner {
    /// Renews a lease and returns its TTL in seconds; 0 if there is no such lease. Returns `None`
    /// if this member does not decide about leases.
    pub(crate) async fn renew_lease_as_leader(&self, tenant: TenantId, id: LeaseId) -> Result<Option<i64>, CellError> {
        loop {
            let Some(term) = self.lessor.led_term() else { return Ok(None) };
            match self.lessor.renew(tenant, id).await {
                Renewed::For { .. } => {
                    // The term must be confirmed before the client may rely on the renewal.
                    if !self.leads_still(term).await? {
                        return Ok(None);
                    }
                    // The confirmation may have taken longer than the lease had left, and the lease
                    // may be gone.
                    match self.lessor.renew(tenant, id).await {
                        Renewed::For { ttl_seconds } if self.lessor.led_term() == Some(term) => {
                            return Ok(Some(ttl_seconds));
                        }
                        Renewed::For { .. } | Renewed::Missing => {}
                        Renewed::NotLeader => return Ok(None),
                    }
                }
                Renewed::NotLeader => return Ok(None),
                // An earlier leader may have granted the lease, and this member may not have
                // applied that yet.
                Renewed::Missing => {
                    self.read_barrier().await?;
                    if self.lessor.remaining(tenant, id).is_none() {
                        return Ok(Some(0));
                    }
                }
            }
        }
    }
}
