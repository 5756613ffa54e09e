//! The tenant of a connection.
//!
//! A tenant is never a field of a request. It is decided once, when a connection is accepted, from
//! the listener, the client's certificate and the server name that the client asked for
//! ([`resolve`]). Every request of the connection carries the resulting [`ConnectionIdentity`]
//! (`service/call.rs`). Nothing that a client sends later can change it.
//!
//! Certificates name a tenant or an administrator by a URI SAN that begins with `tenure:`. Another
//! cell that passes the clients of a tenant on has a certificate that says so. It vouches for whom
//! it has let in.
//!
//! Left out: whether the tenant accepts the connection (`net/admission.rs`), and which CA may sign
//! for whom (`tls/authorities.rs`).

use std::sync::Arc;

pub(crate) use tenure_admin::Sharing;
pub(crate) use tenure_admin_api::{ADMIN_URI, TENANT_URI_PREFIX};
use tenure_admin_api::{MOVE_NAME_PREFIX, PASSES_ON_URI_PREFIX, READ_ONLY_ADMIN_URI};

use tenure_cell::fairness::waits::Waits;
use tenure_cell::{Cell, DEFAULT_TENANT, Tenant};

use crate::known_client::KnownClient;

/// Beginning of every URI that has a meaning here.
const OUR_URIS: &str = "tenure:";

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectionIdentity {
    tenant: Arc<str>,
    admitted: Admitted,
    /// The common name of the client's certificate. It names a user of the tenant, if the tenant
    /// has users.
    pub common_name: Option<Arc<str>>,
    /// Set once a tenant has admitted the connection.
    pub(crate) client: Option<Arc<KnownClient>>,
}

/// The tenant that has admitted a connection. Another tenant may get the same name later, and does
/// not get the connection.
#[derive(Clone, Debug)]
enum Admitted {
    /// No tenant has been asked. That is so during the handshake, and for readers of metrics.
    NotAsked,
    By(Tenant),
    /// There was no tenant of that name.
    ByNone,
}

impl ConnectionIdentity {
    pub(crate) fn new(tenant: &str, common_name: Option<&str>) -> Self {
        ConnectionIdentity {
            tenant: tenant.into(),
            admitted: Admitted::NotAsked,
            common_name: common_name.map(Into::into),
            client: None,
        }
    }

    /// Binds the connection for good to the tenant that admitted it, or to none.
    pub(crate) fn admit(&mut self, tenant: Option<Tenant>) {
        self.admitted = tenant.map_or(Admitted::ByNone, Admitted::By);
    }

    /// Returns the tenant, if it exists. After admission it is the one that admitted, or none.
    pub(crate) fn tenant_in(&self, cell: &Cell) -> Option<Tenant> {
        match &self.admitted {
            Admitted::NotAsked => cell.tenant(&self.tenant),
            Admitted::By(tenant) if !tenant.is_deleted() => Some(tenant.clone()),
            Admitted::By(_) | Admitted::ByNone => None,
        }
    }

    /// Returns [`Tenant::is_left_behind`] of the tenant that admitted the connection.
    pub(crate) fn is_left_behind(&self) -> bool {
        matches!(&self.admitted, Admitted::By(tenant) if tenant.is_left_behind())
    }

    /// Returns the waits of the tenant that admitted the connection.
    pub(crate) fn waits(&self) -> Option<&Waits> {
        match &self.admitted {
            Admitted::By(tenant) => tenant.waits(),
            Admitted::NotAsked | Admitted::ByNone => None,
        }
    }

    /// Returns the tenant's name.
    pub(crate) fn tenant(&self) -> &str {
        &self.tenant
    }

    #[cfg(test)]
    pub(crate) fn for_tests(tenant: &str) -> Self {
        ConnectionIdentity::new(tenant, None)
    }
}

/// The fields of a client's certificate that matter here. The TLS library has verified it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerCertificate {
    /// Every URI SAN, and that of the tenant which the issuer's name stands for.
    pub uris: Vec<String>,
    pub common_name: Option<String>,
    /// The serial number as it stands in the certificate, big endian.
    pub serial: Vec<u8>,
    /// Start of its validity, in milliseconds since 1970. Certificates have whole seconds.
    pub not_before_ms: i64,
}

impl PeerCertificate {
    /// The start of validity of what stands in for a certificate, where another cell passes on a
    /// client that showed none. Such a client cannot have been revoked.
    pub(crate) const NONE_MS: i64 = i64::MAX;
}

/// The reason for which a connection gets no tenant. The connection is closed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NoTenant {
    #[error("the client certificate names no tenant (URI SAN {TENANT_URI_PREFIX}<name>)")]
    CertificateWithout,
    #[error("the client certificate names no tenant (URI SAN {TENANT_URI_PREFIX}<name>), and the cell is shared")]
    Shared,
    #[error("the client certificate names several tenants")]
    Several,
    #[error("the client certificate is tenant {certificate:?}, the listener is tenant {listener:?}")]
    Disagree { certificate: String, listener: String },
    #[error(
        "the client asks for the server name of tenant {name:?}, its certificate or the listener is tenant {other:?}"
    )]
    NameDisagrees { name: String, other: String },
    #[error("the tenant is suspended")]
    Suspended,
    #[error("the tenant has moved to another cell")]
    Moved,
    #[error("the tenant is about to arrive from another cell")]
    Awaited,
    #[error("the tenant is no more the one that it was")]
    Gone,
    #[error("the client certificate was revoked")]
    Revoked,
    #[error("the client certificate is not signed by a CA of the tenant's")]
    OtherAuthority,
    #[error("the tenant has a CA of its own, and the client shows no certificate: see --trusted-ca-file")]
    NoCertificate,
    #[error(
        "the tenant has as many connections as it may, by its own limit, by the member's memory or by that of open files (ulimit -Hn)"
    )]
    TooManyConnections,
    #[error("the client certificate is no administrator's (URI SAN {ADMIN_URI})")]
    NotAdmin,
}

/// Returns the tenant that a server name stands for: `acme` for `acme.etcd.example`, if
/// `etcd.example` is the cell's domain.
pub(crate) fn tenant_of_server_name<'a>(server_name: &'a str, cell_domain: &str) -> Option<&'a str> {
    let name = server_name.strip_suffix(cell_domain)?.strip_suffix('.')?;
    if name.contains('.') { None } else { Some(name) }
}

/// Returns the tenant that a certificate names, if that is its only URI that begins with `tenure:`.
pub(crate) fn sole_tenant_of(certificate: &PeerCertificate) -> Option<&str> {
    let mut ours = certificate.uris.iter().filter(|uri| uri.starts_with(OUR_URIS));
    let name = ours.next()?.strip_prefix(TENANT_URI_PREFIX)?;
    if ours.next().is_none() { Some(name) } else { None }
}

/// Returns the tenant whose clients another cell passes on with this certificate.
pub(crate) fn passed_on_tenant(certificate: &PeerCertificate) -> Option<&str> {
    let mut ours = certificate.uris.iter().filter(|uri| uri.starts_with(OUR_URIS));
    let name = ours.next()?.strip_prefix(PASSES_ON_URI_PREFIX)?;
    if ours.next().is_none() { Some(name) } else { None }
}

/// Returns whether another cell's certificate was signed for the move that brings this tenant. A
/// cell that the tenant has left earlier has one too, and knows nothing of that move. Version
/// 0.1.0 names no move, so such a certificate counts only while that version `may_sign` here.
pub(crate) fn is_of_move(certificate: &PeerCertificate, tenant: &Tenant, may_sign: bool) -> bool {
    let id = certificate.common_name.as_deref().and_then(|name| name.strip_prefix(MOVE_NAME_PREFIX));
    id.map_or(may_sign, |id| id.parse() == Ok(tenant.id().0))
}

/// Returns whether a certificate names a tenant or an administrator. The certificates of members
/// name neither.
pub(crate) fn is_served(certificate: &PeerCertificate) -> bool {
    // The case of a scheme means nothing. A misspelled tenant must not pass for nobody.
    let is_ours = |uri: &String| uri.get(..OUR_URIS.len()).is_some_and(|scheme| scheme.eq_ignore_ascii_case(OUR_URIS));
    certificate.uris.iter().any(is_ours)
}

/// Returns whether a certificate is a read-only administrator's, whatever else it names.
pub(crate) fn is_read_only(certificate: &PeerCertificate) -> bool {
    certificate.uris.iter().any(|uri| uri == READ_ONLY_ADMIN_URI)
}

/// Checks that a certificate is an administrator's.
///
/// # Errors
/// [`NoTenant::NotAdmin`].
pub(crate) fn check_admin(certificate: &PeerCertificate) -> Result<(), NoTenant> {
    let is_admin = is_read_only(certificate) || certificate.uris.iter().any(|uri| uri == ADMIN_URI);
    if is_admin { Ok(()) } else { Err(NoTenant::NotAdmin) }
}

/// Returns the tenant of a connection.
///
/// It is the first of these that there is:
///
/// 1. the tenant of the listener (`listener`);
/// 2. the tenant that the certificate names;
/// 3. the tenant that the server name stands for (`server_name`);
/// 4. `default`.
///
/// If several of the first three name a tenant, it must be the same one. A shared listener that
/// asks for certificates refuses one that names no tenant. On a tenant's own listener a certificate
/// without any URI of ours will do, because the operator chose the CA of that listener.
///
/// # Errors
/// [`NoTenant`]. The connection is closed without a response.
pub(crate) fn resolve(
    listener: Option<&str>,
    certificate: Option<&PeerCertificate>,
    server_name: Option<&str>,
) -> Result<String, NoTenant> {
    let named = certificate.map(tenant_of_certificate).transpose()?.flatten();
    let other = listener.or(named.as_deref());
    if let (Some(name), Some(other)) = (server_name, other)
        && name != other
    {
        return Err(NoTenant::NameDisagrees { name: name.to_string(), other: other.to_string() });
    }

    match (listener, certificate, named) {
        (Some(listener), _, Some(named)) if named != listener => {
            Err(NoTenant::Disagree { certificate: named, listener: listener.to_string() })
        }
        // Such as an administrator's certificate.
        (Some(_), Some(certificate), None) if is_served(certificate) => Err(NoTenant::CertificateWithout),
        (Some(listener), _, _) => Ok(listener.to_string()),
        (None, _, Some(named)) => Ok(named),
        (None, Some(_), None) => Err(NoTenant::CertificateWithout),
        (None, None, None) => Ok(server_name.unwrap_or(DEFAULT_TENANT).to_string()),
    }
}

fn tenant_of_certificate(certificate: &PeerCertificate) -> Result<Option<String>, NoTenant> {
    let mut names = certificate.uris.iter().filter_map(|uri| uri.strip_prefix(TENANT_URI_PREFIX));
    let first = names.next();
    if names.any(|other| Some(other) != first) {
        return Err(NoTenant::Several);
    }
    Ok(first.map(str::to_string))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(uris: &[&str]) -> PeerCertificate {
        PeerCertificate { uris: uris.iter().map(ToString::to_string).collect(), ..PeerCertificate::default() }
    }

    #[test]
    fn cleartext_is_the_listeners_tenant_or_default() {
        assert_eq!(resolve(None, None, None).unwrap(), "default");
        assert_eq!(resolve(Some("acme"), None, None).unwrap(), "acme");
    }

    #[test]
    fn a_certificate_decides_and_must_name_exactly_one_tenant() {
        let resolve = |certificate: &PeerCertificate| resolve(None, Some(certificate), None);
        assert_eq!(resolve(&certificate(&["https://x", "tenure://tenant/acme"])).unwrap(), "acme");
        assert_eq!(resolve(&certificate(&["https://x"])), Err(NoTenant::CertificateWithout));
        let two = certificate(&["tenure://tenant/a", "tenure://tenant/b"]);
        assert_eq!(resolve(&two), Err(NoTenant::Several));
    }

    #[test]
    fn listener_and_certificate_must_agree() {
        let acme = certificate(&["tenure://tenant/acme"]);
        assert_eq!(resolve(Some("acme"), Some(&acme), None).unwrap(), "acme");
        assert!(matches!(resolve(Some("globex"), Some(&acme), None), Err(NoTenant::Disagree { .. })));
        assert_eq!(resolve(Some("acme"), Some(&certificate(&[])), None).unwrap(), "acme");
        let admin = certificate(&["tenure://admin"]);
        assert_eq!(resolve(Some("acme"), Some(&admin), None), Err(NoTenant::CertificateWithout));
    }

    #[test]
    fn a_server_name_stands_for_a_tenant_and_must_agree() {
        assert_eq!(tenant_of_server_name("acme.etcd.example", "etcd.example"), Some("acme"));
        for other in ["etcd.example", "acme.example", "a.b.etcd.example", "acmeetcd.example"] {
            assert_eq!(tenant_of_server_name(other, "etcd.example"), None, "{other}");
        }
        let acme = certificate(&["tenure://tenant/acme"]);
        assert_eq!(resolve(None, None, Some("acme")).unwrap(), "acme");
        assert_eq!(resolve(None, Some(&acme), Some("acme")).unwrap(), "acme");
        assert!(matches!(resolve(None, Some(&acme), Some("globex")), Err(NoTenant::NameDisagrees { .. })));
        assert!(matches!(resolve(Some("acme"), None, Some("globex")), Err(NoTenant::NameDisagrees { .. })));
        // A server name gives no tenant to a certificate that names none.
        assert_eq!(resolve(None, Some(&certificate(&[])), Some("acme")), Err(NoTenant::CertificateWithout));
    }

    // A tenant's CA may sign anything. If a certificate names more than its tenant, the CA must not
    // be able to vouch for it.
    #[test]
    fn a_certificate_that_names_more_is_no_tenants_own() {
        let sole = |uris: &[&str]| sole_tenant_of(&certificate(uris)).map(str::to_string);
        assert_eq!(sole(&["spiffe://x/y", "tenure://tenant/acme"]).as_deref(), Some("acme"));
        for more in [
            &["tenure://tenant/acme", "tenure://admin"][..],
            &["tenure://admin", "tenure://tenant/acme"],
            &["tenure://tenant/acme", "tenure://tenant/globex"],
            &["tenure://tenant/acme", "tenure://tenant/acme"],
            &["tenure://admin"],
            &["https://x"],
            &[],
        ] {
            assert_eq!(sole(more), None, "{more:?}");
        }
    }

    // Whoever passes clients on says who they are. A certificate that anybody else may get must not
    // allow that.
    #[test]
    fn only_a_cell_passes_clients_on() {
        let passes_on = |uris: &[&str]| passed_on_tenant(&certificate(uris)).map(str::to_string);
        assert_eq!(passes_on(&["tenure://passes-on/acme"]).as_deref(), Some("acme"));
        for other in [
            &["tenure://tenant/acme"][..],
            &["tenure://admin"],
            &["tenure://tenant/acme", "tenure://passes-on/acme"],
            &["tenure://passes-on/acme", "tenure://passes-on/globex"],
            &["https://x"],
            &[],
        ] {
            assert_eq!(passes_on(other), None, "{other:?}");
        }
        assert_eq!(sole_tenant_of(&certificate(&["tenure://passes-on/acme"])), None, "the cell's CA signs it");
        assert_eq!(
            resolve(None, Some(&certificate(&["tenure://passes-on/acme"])), None),
            Err(NoTenant::CertificateWithout)
        );
    }

    #[test]
    fn an_administrator_says_so() {
        assert_eq!(check_admin(&certificate(&["tenure://admin"])), Ok(()));
        assert_eq!(check_admin(&certificate(&["tenure://tenant/admin"])), Err(NoTenant::NotAdmin));
    }
}
