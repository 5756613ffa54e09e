//! Admission of a connection, and the end of it.
//!
//! First [`identify`] finds the tenant that a connection belongs to. Then [`Guest::admit`] checks
//! whether that tenant accepts it: the tenant is not suspended, the certificate is signed by the
//! right CA and not revoked, and a slot for the connection is free. The [`Guest`] holds that slot
//! while the connection is open. [`Guest::expelled`] follows the changes of that tenant, and ends
//! when the tenant accepts the connection no longer.
//!
//! A connection whose tenant does not exist is admitted too, in small numbers. Its requests are
//! refused one by one. It never reaches a tenant that gets the name later: it is closed then, so
//! that the client reconnects and that tenant checks it.
//!
//! Administrators and readers of metrics have no tenant. [`check_administrator`] and
//! [`check_monitor`] decide about them, again on every change of a tenant.
//!
//! What must hold: changes are followed from before each check, so that none is missed. A change of
//! another tenant does not wake a tenant's connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use rustls::pki_types::CertificateDer;
use tenure_admin::AuditedCaller;
use tenure_cell::fairness::usage::{OpenCount, TenantUse};
use tenure_cell::{Cell, DEFAULT_TENANT, Tenant};
use tenure_storage::{OtherCell, Profile, TenantPhase};
use tenure_x509::KeyDigest;
use tonic::Code;

use crate::http::dispatch::NO_TENANT;
use crate::http::services::Serves;
use crate::identity::{
    ConnectionIdentity, NoTenant, PeerCertificate, Sharing, check_admin, is_served, resolve, sole_tenant_of,
    tenant_of_server_name,
};
use crate::known_client::{ClientConnection, Entrance, shortened};
use crate::net::io::send_rate::Receiver;
use crate::net::pass_on::Vouching;
use crate::net::terms::{ListenerServices, Terms};
use crate::tls::authorities::is_trusted;
use crate::tls::separation::until_refused;

/// Most connections open at a time whose tenant does not exist. There are such clients, because
/// certificates outlive their tenants. They may wait for a tenant of that name, but must not use up
/// the slots of others.
const GUESTS_MAX: usize = 256;

/// What the operating system knows about a client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OtherEnd {
    pub(crate) address: Option<SocketAddr>,
    /// The user that opened a socket file.
    pub(crate) user: Option<u32>,
}

/// What is known about a client once it has connected.
#[derive(Debug, Default)]
pub(crate) struct Shown {
    pub(crate) certificate: Option<PeerCertificate>,
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The name by which the client calls the server.
    pub(crate) server_name: Option<String>,
    pub(crate) end: OtherEnd,
    /// CAs in the chain that may become a tenant's (`tls/separation.rs`).
    pub(crate) foreign: Vec<KeyDigest>,
    /// The certificate of another cell that passes the client on.
    pub(crate) passed_on_by: Option<Arc<PeerCertificate>>,
    /// Set if that cell has verified the client's certificate. Otherwise it has sent the chain.
    pub(crate) vouching: Option<Vouching>,
    /// Set if another cell passes the client on.
    pub(crate) entrance: Option<Box<Entrance>>,
}

impl ListenerServices {
    /// Writes a line about a refused administrator into the audit log, with the reason. Anybody who
    /// can connect may cause such lines, so their rate is limited. Otherwise a full disk, or a log
    /// that is cut, would hide what administrators do.
    pub(crate) fn refuse_administrator(&self, caller: &AuditedCaller, code: Code, reason: impl std::fmt::Display) {
        if let Some(left_out) = self.refused_administration.line(Instant::now()) {
            caller.refused(code, reason, left_out);
        }
    }

    /// Logs a refused connection with the reason.
    pub(crate) fn refuse_connection(&self, shown: &Shown, reason: impl std::fmt::Display) {
        self.log_refusal(self.refused.line(Instant::now()), shown, reason);
    }

    /// Logs a client that its tenant does not admit.
    pub(crate) fn refuse_guest(&self, shown: &Shown, reason: &NoTenant) {
        if matches!(reason, NoTenant::Suspended) {
            return self.log_refusal(self.refused_suspended.line(Instant::now()), shown, reason);
        }
        self.refuse_connection(shown, reason);
    }

    /// `line` is the answer of a log's limit.
    fn log_refusal(&self, line: Option<u64>, shown: &Shown, reason: impl std::fmt::Display) {
        let Some(left_out) = line else { return };

        let address = shown.end.address.map(|address| address.to_string()).unwrap_or_default();
        let common_name = shown.certificate.as_ref().and_then(|certificate| certificate.common_name.as_deref());
        tracing::warn!(
            "remote-addr" = address,
            "server-name" = shown.server_name.as_deref().unwrap_or_default(),
            "common-name" = shortened(common_name.unwrap_or_default()),
            tenant = shown.certificate.as_ref().and_then(sole_tenant_of).map(shortened),
            %reason,
            left_out,
            "rejected connection on client endpoint"
        );
    }
}

/// Returns whether a client has nothing but a certificate that names nobody. It counts as `default`
/// until the cell is shared.
pub(super) fn is_nameless(terms: &Terms, shown: &Shown) -> bool {
    // A listener for metrics is `default`'s, but shows all tenants.
    let is_common = terms.tenant.is_none() || terms.serves == Serves::Metrics;
    is_common && shown.certificate.as_ref().is_some_and(|certificate| !is_served(certificate))
}

/// Checks that a client whose certificate names nobody is welcome still.
pub(crate) fn check_named(terms: &Terms, shown: &Shown, sharing: Sharing, cell: &Cell) -> Result<(), NoTenant> {
    if is_nameless(terms, shown) && sharing.is_on(cell) { Err(NoTenant::Shared) } else { Ok(()) }
}

pub(crate) fn identify(terms: &Terms, shown: &Shown) -> Result<ConnectionIdentity, NoTenant> {
    let certificate = if terms.client_cert_auth { shown.certificate.as_ref() } else { None };
    let domain = terms.cell_domain.as_deref();
    let named = shown.server_name.as_deref().zip(domain).and_then(|(name, domain)| tenant_of_server_name(name, domain));
    let of_listener = if is_nameless(terms, shown) { Some(DEFAULT_TENANT) } else { terms.tenant.as_deref() };
    let tenant = resolve(of_listener, certificate, named)?;

    let common_name = certificate.and_then(|certificate| certificate.common_name.as_deref());
    Ok(ConnectionIdentity::new(&tenant, common_name))
}

/// Checks that a client may use the admin API. Over TLS it needs an administrator's certificate
/// that is not revoked. On a socket file, the mode of the file has decided already.
pub(crate) fn check_administrator(cell: &Cell, shown: &Shown) -> Result<(), NoTenant> {
    match (&shown.certificate, shown.end.user) {
        (Some(certificate), _) => {
            check_admin(certificate)?;
            // Administrators belong to the operator, whose tenant is `default`. So that tenant's
            // profile has the serial numbers of their revoked certificates.
            let operators = cell.tenant(DEFAULT_TENANT).map(|tenant| tenant.profile());
            let is_revoked = operators.is_some_and(|profile| profile.revoked.contains_key(&certificate.serial[..]));
            if is_revoked { Err(NoTenant::Revoked) } else { Ok(()) }
        }
        (None, Some(_)) => Ok(()),
        (None, None) => Err(NoTenant::NotAdmin),
    }
}

/// Checks that a client may read the metrics of all tenants. Where it shows a certificate, that
/// must be one of `default` that is not revoked. Monitoring goes on while `default` is suspended.
pub(crate) fn check_monitor(
    terms: &Terms,
    shown: &Shown,
    sharing: Sharing,
    cell: &Cell,
) -> Result<ConnectionIdentity, NoTenant> {
    check_named(terms, shown, sharing, cell)?;
    let identity = identify(terms, shown)?;

    match shown.certificate.as_ref().zip(identity.tenant_in(cell)) {
        Some((shown, tenant)) if tenant.profile().is_revoked(&shown.serial, shown.not_before_ms) => {
            Err(NoTenant::Revoked)
        }
        Some(_) | None => Ok(identity),
    }
}

/// Any admitted connection, until it has to be closed. [`GUESTS_MAX`] limits only those whose
/// tenant does not exist.
pub(crate) struct Guest {
    pub(crate) identity: ConnectionIdentity,
    certificate: Option<PeerCertificate>,
    passed_on_by: Option<Arc<PeerCertificate>>,
    /// `None`: no such tenant exists. Requests are refused one by one.
    tenant: Option<Tenant>,
    /// Sharing the cell would shut this client out; see [`is_nameless`].
    is_nameless: bool,
    /// The tenant's own CAs at the time of admission.
    trusted_ca: Vec<Bytes>,
    /// The cell that serves the tenant, at the time of admission. `None`: this one.
    pub(crate) served_by: Option<Box<OtherCell>>,
    /// `None`: nobody has verified the certificate yet, so the client may only be proxied.
    pub(crate) vouching: Option<Vouching>,
    /// What the tenant uses of this member. Connections without a tenant are counted together.
    pub(crate) used: Arc<TenantUse>,
    _counted: OpenCount,
    _listed: Option<ClientConnection>,
}

impl Guest {
    pub(crate) fn admit(
        terms: &Terms,
        services: &ListenerServices,
        mut identity: ConnectionIdentity,
        shown: &Shown,
    ) -> Result<Self, NoTenant> {
        let Shown { certificate, chain, passed_on_by, .. } = shown;
        let certificate = certificate.clone();
        check_named(terms, shown, services.sharing, &services.http.cell)?;

        let tenant = services.http.cell.tenant(identity.tenant());
        let profile = tenant.as_ref().map(Tenant::profile);
        let trusted_ca = profile.as_ref().map(|profile| profile.trusted_ca.clone()).unwrap_or_default();
        let served_by = profile.as_ref().and_then(|profile| profile.served_by()).cloned().map(Box::new);

        let vouching = match (&certificate, &shown.vouching) {
            (None, _) => Some(Vouching::default()),
            // Only the cell that serves the tenant knows its present CAs.
            (_, Some(said)) => {
                let counts =
                    served_by.is_some() || said.signer.as_ref().is_none_or(|signer| is_trusted(&trusted_ca, signer));
                if counts { Some(said.clone()) } else { None }
            }
            // The certificate is verified again, now that the tenant is known. The tenant may have
            // been found by the listener or by the server name. Or the tenant may have removed the
            // CA that verified it during the handshake.
            (Some(certificate), None) => {
                let signer = terms.tls.as_ref().and_then(|tls| tls.signer(profile.as_deref(), certificate, chain));
                signer.map(|signer| Vouching { signer: Some(signer) })
            }
        };
        if vouching.is_none() && served_by.is_none() {
            return Err(NoTenant::OtherAuthority);
        }

        let (used, counted) = match &tenant {
            Some(tenant) => {
                check_welcome(tenant, certificate.as_ref(), &trusted_ca)?;
                if passed_on_by.as_ref().is_some_and(|of_cell| is_cell_revoked(&tenant.profile(), of_cell)) {
                    return Err(NoTenant::Revoked);
                }
                if tenant.reader().is_elsewhere() && served_by.is_none() {
                    return Err(NoTenant::Awaited);
                }

                let used = services.http.metrics.rpc.connected(&services.http.cell, tenant.id());
                identity.admit(Some(tenant.charged_to(Arc::clone(&used))));

                // A tenant gets at most three quarters of a shared listener's connections. On its
                // own listener, or as the only tenant, it takes a slot from nobody.
                let is_alone = terms.tenant.is_some() || !services.sharing.is_on(&services.http.cell);
                let most = if is_alone { usize::MAX } else { (services.slots.listener_max / 4 * 3).max(1) };
                let counted = used.connect(&tenant.profile(), most);
                (used, counted)
            }
            None => {
                identity.admit(None);
                let used = services.http.metrics.rpc.used(NO_TENANT);
                let counted = used.connect(&Profile::default(), GUESTS_MAX.min(services.slots.listener_max / 4).max(1));
                (used, counted)
            }
        };
        let counted = counted.ok_or(NoTenant::TooManyConnections)?;

        let listed = tenant.as_ref().map(|tenant| services.note_admitted(terms, shown, tenant.name()));
        identity.client = listed.as_ref().map(|listed| Arc::clone(listed.client()));
        let passed_on_by = passed_on_by.clone();
        Ok(Guest {
            identity,
            certificate,
            passed_on_by,
            tenant,
            is_nameless: is_nameless(terms, shown),
            trusted_ca,
            served_by,
            vouching,
            used,
            _counted: counted,
            _listed: listed,
        })
    }

    pub(crate) fn receiver(&self) -> Option<Receiver> {
        Some(Receiver { tenant: self.tenant.clone()?, used: Arc::clone(&self.used) })
    }

    /// Ends when this cell has no tenant of that name any more. Until then the connection counts
    /// for whichever has it, because a tenant gets another id when it becomes a forwarding record.
    pub(crate) async fn deleted(&self, services: &ListenerServices) {
        let mut counted = (self.tenant.as_ref().map(Tenant::id), None);
        while let Some(tenant) = services.http.cell.tenant(self.identity.tenant()) {
            let change = tenant.next_change();
            if counted.0 != Some(tenant.id()) {
                let used = services.http.metrics.rpc.used(tenant.id());
                counted = (Some(tenant.id()), used.connect(&tenant.profile(), usize::MAX));
            }
            drop(tenant);
            change.await;
        }
    }

    /// Ends when the connection has to be closed, with the reason.
    pub(crate) async fn expelled(&self, cell: &Cell) -> NoTenant {
        let tenant = match &self.tenant {
            Some(tenant) if !self.is_nameless => tenant,
            // The others depend on other tenants too. They are few, or the cell has one tenant.
            Some(_) | None => return Box::pin(until_refused(cell, || self.check_again(cell))).await,
        };

        loop {
            let change = tenant.next_change();
            if let Err(reason) = self.check_again(cell) {
                return reason;
            }
            change.await;
        }
    }

    /// Checks that the connection may go on.
    fn check_again(&self, cell: &Cell) -> Result<(), NoTenant> {
        if self.is_nameless && cell.store().is_shared() {
            return Err(NoTenant::Shared);
        }

        let tenant = match (cell.tenant(self.identity.tenant()), &self.tenant) {
            // Ids are compared, because another tenant may have got the name.
            (Some(tenant), Some(admitted)) if tenant.id() == admitted.id() => tenant,
            (None, None) => return Ok(()),
            _ if self.identity.is_left_behind() => return Err(NoTenant::Moved),
            (Some(_) | None, _) => return Err(NoTenant::Gone),
        };

        check_welcome(&tenant, self.certificate.as_ref(), &self.trusted_ca)?;
        if self.passed_on_by.as_ref().is_some_and(|of_cell| is_cell_revoked(&tenant.profile(), of_cell)) {
            return Err(NoTenant::Revoked);
        }
        if tenant.reader().is_elsewhere() != self.served_by.is_some() {
            return Err(NoTenant::Moved);
        }
        Ok(())
    }
}

/// Returns whether the certificate of a cell that passes clients on counts no longer. It may have
/// been signed in the second in which all others were revoked.
pub(crate) fn is_cell_revoked(profile: &Profile, of_cell: &PeerCertificate) -> bool {
    let signed_ms = of_cell.not_before_ms.saturating_add(1_000);
    profile.is_revoked(&of_cell.serial, signed_ms) || signed_ms < profile.signed_from_ms()
}

/// Checks that a tenant accepts a connection. `trusted_ca`: the tenant's own CAs by which the
/// certificate was verified.
pub(crate) fn check_welcome(
    tenant: &Tenant,
    certificate: Option<&PeerCertificate>,
    trusted_ca: &[Bytes],
) -> Result<(), NoTenant> {
    let profile = tenant.profile();
    // The cell that serves the tenant may have resumed it since.
    if profile.phase == TenantPhase::Suspended && profile.served_by().is_none() {
        return Err(NoTenant::Suspended);
    }

    match certificate.filter(|certificate| certificate.not_before_ms != PeerCertificate::NONE_MS) {
        None if !profile.trusted_ca.is_empty() => Err(NoTenant::NoCertificate),
        Some(certificate) if profile.is_revoked(&certificate.serial, certificate.not_before_ms) => {
            Err(NoTenant::Revoked)
        }
        Some(_) if profile.trusted_ca != trusted_ca => Err(NoTenant::OtherAuthority),
        Some(_) | None => Ok(()),
    }
}
