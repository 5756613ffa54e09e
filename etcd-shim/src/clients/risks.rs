//! Which clients of a tenant are shut out, or will be when they next connect.
//!
//! What must hold: a client that is revoked or suspended on purpose has no risk.

use std::net::IpAddr;
use std::sync::Arc;

use http::uri::Authority;
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use tenure_admin_api::v1::known_client::{Risk, Way};
use tenure_admin_api::{ENDS_SOON_MS, OBJECT_NAME_LABEL, v1 as api};
use tenure_cell::{Tenant, now_ms};
use tenure_storage::{Profile, TenantPhase};
use tenure_x509::{Certificate, reason_of};
use x509_parser::oid_registry::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER;

use super::{CLIENTS_MAX, Clients, REFUSED_MS};
use crate::known_client::{ClientState, ClientWay, KnownClient, RefusalCause, Refusals};
use crate::tls::listener::Tls;

/// A client that leaves within this time is a command that has ended, and is not missed.
const BRIEF_MS: i64 = 10_000;

/// A program that renews certificates has done so before the last fifth of their lives.
const LAST_PART: i64 = 5;

/// Returns why a chain is refused, as a cause and in words.
pub(crate) fn cause_of(error: &rustls::Error) -> (RefusalCause, String) {
    use CertificateError::{BadSignature, Expired, ExpiredContext, NotValidForName, Revoked, UnknownIssuer};

    let rustls::Error::InvalidCertificate(why) = error else { return (RefusalCause::Invalid, error.to_string()) };
    if matches!(why, Expired | ExpiredContext { .. }) {
        (RefusalCause::Expired, "its certificate or its CA has expired".to_string())
    } else if matches!(why, UnknownIssuer | BadSignature) {
        (RefusalCause::OtherCa, "the CA of its certificate is not trusted".to_string())
    } else if matches!(why, Revoked | NotValidForName) {
        (RefusalCause::Revoked, reason_of(why))
    } else {
        (RefusalCause::Invalid, reason_of(why))
    }
}

/// The clients of one tenant at one moment.
pub(crate) struct ClientsNow<'a> {
    clients: Vec<(Arc<KnownClient>, ClientState)>,
    profile: Arc<Profile>,
    tls: Option<&'a Tls>,
    distrusting: Vec<IpAddr>,
    now_ms: i64,
}

impl Clients {
    pub(crate) fn now(&self, tenant: &Tenant) -> ClientsNow<'_> {
        let listed = self.of(tenant.name());
        let clients = listed.iter().map(|client| (Arc::clone(client), client.state.lock().clone())).collect();
        ClientsNow {
            clients,
            profile: tenant.profile(),
            tls: self.tls.get(),
            distrusting: self.distrusting_hosts(),
            now_ms: now_ms(),
        }
    }
}

impl ClientsNow<'_> {
    /// Returns when the first certificate of a connected client ends.
    pub(crate) fn first_end_ms(&self) -> Option<i64> {
        let connected = self.clients.iter().filter(|(_, state)| state.connections > 0);
        connected.filter_map(|(client, state)| self.end_ms(client, state)).min()
    }

    /// Returns the cause for each client that is refused, and not on purpose.
    pub(crate) fn refused(&self) -> impl Iterator<Item = RefusalCause> {
        self.clients.iter().filter_map(|(client, state)| Some(self.refusals(client, state)?.cause))
    }

    /// Describes all clients. That verifies the chain of each connected one.
    pub(crate) fn describe(&self) -> api::TenantClients {
        api::TenantClients {
            clients: self.clients.iter().map(|(client, state)| self.describe_one(client, state)).collect(),
            is_partial: self.clients.len() == CLIENTS_MAX,
            ..Default::default()
        }
    }

    /// Returns whether this cell should let a client in. That of a tenant which has left is judged
    /// by the tenant's present cell.
    fn is_wanted(&self, client: &KnownClient) -> bool {
        let is_revoked = client.id.certificate.iter().any(|of| self.profile.is_revoked(&of.serial, of.not_before_ms));
        !is_revoked && self.profile.phase != TenantPhase::Suspended && self.profile.served_by().is_none()
    }

    fn is_operated(&self) -> bool {
        self.profile.labels.contains_key(OBJECT_NAME_LABEL)
    }

    /// Returns when the certificate ends with which a client would connect again.
    ///
    /// The operator or a tenant's own CA may sign for days or hours, and a connection outlives many
    /// such certificates. So one of those counts only if it was still shown at the end of its life.
    fn end_ms(&self, client: &KnownClient, state: &ClientState) -> Option<i64> {
        let end_ms = client.not_after_ms?;
        if !self.is_wanted(client) {
            return None;
        }

        let last_part_ms = (end_ms - client.id.certificate.as_ref()?.not_before_ms) / LAST_PART;
        let is_renewed = last_part_ms < ENDS_SOON_MS && (self.is_operated() || !self.profile.trusted_ca.is_empty());
        if is_renewed && state.admitted_at_ms <= end_ms - last_part_ms {
            return None;
        }
        Some(end_ms)
    }

    /// Returns the refusals of a client that is still shut out.
    fn refusals<'s>(&self, client: &KnownClient, state: &'s ClientState) -> Option<&'s Refusals> {
        let refusals = state.refusals.as_ref().filter(|last| self.now_ms - last.at_ms < REFUSED_MS)?;

        let is_back = self.clients.iter().any(|(other, its)| {
            let is_same_user = other.id.user() == client.id.user() || refusals.cause == RefusalCause::Nameless;
            is_same_user && other.id.host == client.id.host && its.connected_since_ms > refusals.at_ms
        });
        let is_shut_out = self.is_wanted(client) && !refusals.cause.is_on_purpose() && !is_back;
        if is_shut_out { Some(refusals) } else { None }
    }

    /// Returns why this member would refuse the certificate of an open connection now.
    fn next_refusal(&self, client: &KnownClient, state: &ClientState) -> Option<String> {
        let has_ended = self.end_ms(client, state)? < self.now_ms;
        // A proxy may vouch for a CA that this cell does not know. And the operator replaces a CA
        // only once pods have the files of the next one.
        if !has_ended && (matches!(client.id.way, ClientWay::Proxied(_)) || self.is_operated()) {
            return None;
        }

        let refusal = self.tls?.refusal(&self.profile, &state.chain)?;
        let (cause, reason) = cause_of(&refusal);
        if cause.is_on_purpose() { None } else { Some(reason) }
    }

    /// Returns whether a client has left, and somebody at its host refuses this member.
    fn stays_away(&self, client: &KnownClient, state: &ClientState) -> bool {
        let mut same =
            self.clients.iter().filter(|(of, _)| of.id.host == client.id.host && of.id.user() == client.id.user());
        let distrusts = client.id.host.is_some_and(|host| self.distrusting.contains(&host));
        let is_last = same.all(|(_, other)| other.connections == 0 && other.admitted_at_ms <= state.admitted_at_ms);
        distrusts && is_last && self.is_wanted(client) && state.left_at_ms - state.admitted_at_ms > BRIEF_MS
    }

    /// Returns why a client may refuse a certificate that this member has got since it connected.
    fn distrust(&self, client: &KnownClient, state: &ClientState) -> Option<(Risk, String)> {
        let accepted = state.accepted.as_ref()?;
        if state.connections == 0 && !self.stays_away(client, state) {
            return None;
        }
        let shown = self.tls?.own_certificate().filter(|shown| shown != accepted)?;

        if let Ok(called) = state.called.parse::<Authority>() {
            let host = called.host().trim_matches(['[', ']']);
            if Certificate::read(accepted).ok()?.is_for(host) && !Certificate::read(&shown).ok()?.is_for(host) {
                return Some((Risk::HostNotNamed, format!("the member's new certificate does not name {host}")));
            }
        }

        if issuer_of(accepted) == issuer_of(&shown) {
            None
        } else if state.connections == 0 {
            Some((Risk::Refused, "it distrusts the member's new CA, until it restarts with a new ca.crt".to_string()))
        } else if self.is_operated() {
            None
        } else {
            Some((Risk::UntriedCa, String::new()))
        }
    }

    /// Returns the worst risk of a client, with its reason.
    fn risk(&self, client: &KnownClient, state: &ClientState) -> (Risk, String) {
        let ends_soon = self.end_ms(client, state).is_some_and(|end_ms| end_ms < self.now_ms + ENDS_SOON_MS);
        let risks = [
            self.refusals(client, state).map(|last| (Risk::Refused, last.reason.clone())),
            self.next_refusal(client, state).map(|reason| (Risk::CannotReconnect, reason)),
            if ends_soon { Some((Risk::EndsSoon, String::new())) } else { None },
            self.distrust(client, state),
        ];
        risks.into_iter().flatten().max().unwrap_or_default()
    }

    fn describe_one(&self, client: &KnownClient, state: &ClientState) -> api::KnownClient {
        let certificate = client.id.certificate.clone().unwrap_or_default();
        let (way, proxy_cluster_id) = match &client.id.way {
            ClientWay::Direct => (Way::Direct, 0),
            ClientWay::Nameless => (Way::Nameless, 0),
            ClientWay::OwnListener => (Way::OwnListener, 0),
            ClientWay::Proxied(entrance) => (Way::Proxied, entrance.cluster_id),
        };
        let (risk, reason) = self.risk(client, state);
        let refusals = state.refusals.as_ref();

        api::KnownClient {
            serial: certificate.serial.iter().map(|byte| format!("{byte:02x}")).collect(),
            user: certificate.user,
            not_before_ms: certificate.not_before_ms,
            not_after_ms: client.not_after_ms.unwrap_or(0),
            host: client.id.host.map(|host| host.to_string()).unwrap_or_default(),
            way: way.into(),
            called: state.called.clone(),
            proxy_cluster_id,
            connections: state.connections,
            connected_since_ms: state.connected_since_ms,
            admitted_at_ms: state.admitted_at_ms,
            refusals: refusals.map_or(0, |last| last.count),
            refusal_cause: refusals.map_or("", |last| last.cause.name()).to_string(),
            refused_at_ms: refusals.map_or(0, |last| last.at_ms),
            risk: risk.into(),
            reason,
            chain: state.chain.iter().map(|der| der.to_vec()).collect(),
        }
    }
}

/// Returns the name of a certificate's CA, and the identifier of that CA's key.
fn issuer_of(der: &CertificateDer<'_>) -> Option<(Vec<u8>, Option<Vec<u8>>)> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let key = certificate.get_extension_unique(&OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER).ok()?;
    Some((certificate.issuer().as_raw().to_vec(), key.map(|key| key.value.to_vec())))
}
