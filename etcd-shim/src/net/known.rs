//! Enters admitted and refused connections into the member's list of clients (`clients/`).
//!
//! What must hold: anybody can make a certificate that names a tenant. So a refusal counts for the
//! tenant only if one of its CAs has signed the certificate, or the member knows its serial number.

use tenure_cell::Tenant;

use crate::clients::risks::cause_of;
use crate::identity::{NoTenant, PeerCertificate, sole_tenant_of};
use crate::known_client::{CertificateId, ClientConnection, ClientId, ClientWay, RefusalCause, shortened};
use crate::net::admission::{Shown, identify, is_nameless};
use crate::net::terms::{ListenerServices, Terms};

/// Bytes that are kept of a serial number. X.509 allows 20.
const SERIAL_BYTES_MAX: usize = 32;

fn id_of(terms: &Terms, shown: &Shown) -> ClientId {
    let certificate = shown.certificate.as_ref().filter(|of| of.not_before_ms != PeerCertificate::NONE_MS);
    let certificate = certificate.map(|of| CertificateId {
        serial: of.serial.iter().copied().take(SERIAL_BYTES_MAX).collect(),
        user: shortened(of.common_name.as_deref().unwrap_or_default()),
        not_before_ms: of.not_before_ms,
    });

    let way = match &shown.entrance {
        Some(entrance) => ClientWay::Proxied(entrance.clone()),
        None if is_nameless(terms, shown) => ClientWay::Nameless,
        None if terms.tenant.is_some() => ClientWay::OwnListener,
        None => ClientWay::Direct,
    };
    ClientId { certificate, host: shown.end.address.map(|address| address.ip()), way }
}

impl ListenerServices {
    pub(super) fn note_admitted(&self, terms: &Terms, shown: &Shown, tenant: &str) -> ClientConnection {
        let clients = &self.http.metrics.clients;
        let connection = clients.connect(tenant, id_of(terms, shown), &shown.chain);

        let tls = terms.tls.as_ref().map(|tls| clients.tls.get_or_init(|| tls.clone()));
        // A proxied client sees the certificate of its proxy.
        let accepted = if shown.entrance.is_none() { tls.and_then(|tls| tls.own_certificate()) } else { None };

        let mut state = connection.client().state.lock();
        state.accepted = accepted;
        if let Some(name) = shown.server_name.as_ref().filter(|name| !state.called.starts_with(*name)) {
            state.called = shortened(name);
        }
        drop(state);
        connection
    }

    /// Notes a refused connection. [`NoTenant::OtherAuthority`] stands for any chain that does not
    /// count.
    pub(super) fn note_refused(&self, terms: &Terms, shown: &Shown, reason: &NoTenant) {
        let clients = &self.http.metrics.clients;
        let cell = &self.http.cell;
        let tenant = match identify(terms, shown) {
            Ok(identity) => identity.tenant_in(cell),
            Err(_) => shown.certificate.as_ref().and_then(sole_tenant_of).and_then(|name| cell.tenant(name)),
        };

        // A cell that proxies a tenant has not verified the certificate.
        let Some(tenant) = tenant.filter(|tenant| tenant.profile().served_by().is_none()) else {
            return clients.count_refusal(RefusalCause::Stranger);
        };

        let id = id_of(terms, shown);
        let text = reason.to_string();
        let (cause, text) = match reason {
            // The client gets in at its next attempt.
            NoTenant::Moved | NoTenant::Awaited | NoTenant::Gone => return,
            NoTenant::Shared => (RefusalCause::Nameless, text),
            NoTenant::Suspended => (RefusalCause::Suspended, text),
            NoTenant::Revoked => (RefusalCause::Revoked, text),
            NoTenant::TooManyConnections => (RefusalCause::TooManyConnections, text),
            NoTenant::Disagree { .. } | NoTenant::NameDisagrees { .. } => (RefusalCause::Invalid, text),
            NoTenant::OtherAuthority if self.is_client_of(&tenant, &id, terms, shown) => {
                let refusal = terms.tls.as_ref().and_then(|tls| tls.refusal(&tenant.profile(), &shown.chain));
                refusal.as_ref().map_or((RefusalCause::OtherCa, text), cause_of)
            }
            NoTenant::OtherAuthority
            | NoTenant::CertificateWithout
            | NoTenant::Several
            | NoTenant::NoCertificate
            | NoTenant::NotAdmin => return clients.count_refusal(RefusalCause::Stranger),
        };
        clients.refuse(tenant.name(), id, &shown.chain, cause, &text);
    }

    /// Returns whether a certificate that does not count was made for this tenant.
    fn is_client_of(&self, tenant: &Tenant, id: &ClientId, terms: &Terms, shown: &Shown) -> bool {
        let Some(certificate) = &id.certificate else { return false };
        let listed = self.http.metrics.clients.of(tenant.name());
        let issued = || self.http.cell.store().issued_certificates(tenant.name()).unwrap_or_default();
        listed.iter().any(|client| client.id.certificate == id.certificate)
            || terms.tls.as_ref().is_some_and(|tls| tls.was_valid(&tenant.profile(), &shown.chain))
            || issued().iter().any(|issued| issued.serial == certificate.serial)
    }
}
