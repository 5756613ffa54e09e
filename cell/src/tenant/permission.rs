//! The caller of a request to a tenant that has users, and whether it has permission
//! (docs/etcd-behaviour.md, "Auth: permissions").
//!
//! A [`Tenant`] acts for the cell itself, or for a client with the [`Claim`] that the client
//! presented. A write goes into the log together with its caller, and `apply` decides. A read is
//! decided here, in two steps: [`Tenant::permit`] before the read, and [`Tenant::confirm`] after
//! it, because users may have changed in between.
//!
//! If a tenant has no users, or authentication is off, the check costs two look-ups of a pointer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_storage::{Auth, AuthRefusal, Caller, Need, Refusal};
use tokio::runtime::Handle;

use crate::error::CellError;
use crate::member::logins::{Audience, SignedLogin};
use crate::tenant::handle::{Asks, Claim, Tenant};

/// Pause before checking again whether the state is still being replaced.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The users and roles by which a read was permitted; `None` if the tenant had none in force.
#[must_use = "what was read may be newer than the permission"]
pub struct Permit(Option<Arc<Auth>>);

impl Tenant {
    /// Returns the same tenant, acting for a client.
    pub fn for_client(self, claim: Claim) -> Tenant {
        Tenant(self.0, Asks::Client(claim))
    }

    /// Returns the same tenant, acting for the cell itself.
    pub fn for_cell(&self) -> Tenant {
        Tenant(Arc::clone(&self.0), Asks::Cell)
    }

    pub(crate) fn acts_for_cell(&self) -> bool {
        matches!(self.1, Asks::Cell)
    }

    /// Returns the tenant's users and roles, if authentication is on.
    pub fn enabled_auth(&self) -> Option<Arc<Auth>> {
        self.reader().auth().filter(|auth| auth.enabled)
    }

    /// Returns the user that requests act as.
    ///
    /// # Errors
    /// [`AuthRefusal::InvalidToken`], and those of [`Tenant::read_barrier`].
    pub async fn caller(&self) -> Result<Caller, CellError> {
        let Asks::Client(claim) = &self.1 else { return Ok(Caller::Cell) };
        let Some(auth) = self.enabled_auth() else { return Ok(Caller::Nobody) };
        let Some(token) = &claim.token else {
            let user = |name: &Arc<str>| Caller::User { name: name.to_string(), auth_revision: auth.revision };
            return Ok(claim.common_name.as_ref().map_or(Caller::Nobody, user));
        };
        if let Some(caller) = self.logged_in(token, &auth) {
            return Ok(caller);
        }

        // The client may have logged in on another member just now.
        self.read_barrier().await?;
        let caller = self.enabled_auth().and_then(|auth| self.logged_in(token, &auth));
        caller.ok_or_else(|| Refusal::Auth(AuthRefusal::InvalidToken).into())
    }

    /// Returns the tenant as signed tokens name it.
    pub fn audience(&self) -> Audience<'_> {
        Audience { name: self.name(), cluster_id: self.cluster_id() }
    }

    fn logged_in(&self, token: &str, auth: &Auth) -> Option<Caller> {
        if let Some(login) = self.0.cell.logins.signed().and_then(|tokens| tokens.verify(self.audience(), token)) {
            let SignedLogin { user: name, auth_revision } = login;
            return match auth_revision {
                0 => Some(Caller::Nobody),
                // This member may lag.
                _ if auth_revision > auth.revision => None,
                _ => Some(Caller::User { name, auth_revision }),
            };
        }

        let (name, login_revision) = self.0.cell.logins.find(self.id(), token, Instant::now())?;
        if !auth.is_login_valid(&name, login_revision) {
            return None;
        }
        Some(Caller::User { name, auth_revision: auth.revision })
    }

    /// Checks whether the caller has the permission that the request needs.
    ///
    /// # Errors
    /// Those of [`Auth::check`] and of [`Tenant::caller`].
    pub async fn permit(&self, need: Need<'_>) -> Result<Permit, CellError> {
        self.permit_by(|auth, caller| auth.check(caller, need)).await
    }

    /// Checks the caller with `check`, as [`Tenant::permit`] does.
    ///
    /// # Errors
    /// Those of `check` and of [`Tenant::caller`].
    pub async fn permit_by(
        &self,
        check: impl FnOnce(&Auth, &Caller) -> Result<(), AuthRefusal>,
    ) -> Result<Permit, CellError> {
        if self.enabled_auth().is_none() {
            return Ok(Permit(None));
        }

        let caller = self.caller().await?;
        // Finding the caller may have taken a while. A caller whose auth revision is outdated by
        // now is refused for that.
        let Some(auth) = self.enabled_auth() else { return Ok(Permit(None)) };
        check(&auth, &caller).map_err(Refusal::from)?;
        Ok(Permit(Some(auth)))
    }

    /// Confirms a permission after the read. The result may be sent only if the caller could not
    /// have lost the permission before the data was written.
    ///
    /// # Errors
    /// [`AuthRefusal::OldRevision`] if users or roles have changed. Asking again is safe.
    pub async fn confirm(&self, permit: Permit) -> Result<(), CellError> {
        while self.reader().is_replaced() {
            tokio::time::sleep(LOOK_AGAIN).await;
        }
        match (self.enabled_auth(), permit.0) {
            (None, _) => Ok(()),
            (Some(now), Some(before)) if Arc::ptr_eq(&now, &before) => Ok(()),
            (Some(_), _) if self.acts_for_cell() => Ok(()),
            (Some(_), _) => Err(Refusal::Auth(AuthRefusal::OldRevision).into()),
        }
    }

    /// Runs `what` for a client that has disconnected. A cell that stops waits for it, but not for
    /// long.
    pub fn leave_behind(&self, what: impl Future<Output = ()> + Send + 'static) {
        // Nothing is started in a cell that stops, or without a runtime.
        let Ok(leaving) = Arc::clone(&self.0.cell.leaving).try_read_owned() else { return };
        let Ok(runtime) = Handle::try_current() else { return };

        tenure_tasks::spawn_on(&runtime, "leave-queue", async move {
            // `what` and its references to the cell are dropped before the cell may stop.
            what.await;
            drop(leaving);
        });
    }
}
