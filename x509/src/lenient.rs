//! OpenSSL's verdict on a chain that rustls has refused.

use std::sync::Arc;

use openssl::error::ErrorStack;
use openssl::nid::Nid;
use openssl::stack::Stack;
use openssl::x509::store::X509StoreBuilder;
use openssl::x509::verify::{X509VerifyFlags, X509VerifyParam};
use openssl::x509::{X509, X509Ref, X509StoreContext, X509VerifyResult};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, OtherError};

/// OpenSSL's level of 80 bits: RSA from 1,024 bits on, and neither SHA-1 nor MD5.
const SECURITY_LEVEL: i32 = 1;

/// Most CAs between a certificate and its root, as in rustls. A longer chain is refused.
const INTERMEDIATES_MAX: i32 = 6;

/// Numbers of OpenSSL's `X509_V_ERR_*`.
const SIGNATURE_FAILURE: i32 = 7;
const NOT_YET_VALID: i32 = 9;
const HAS_EXPIRED: i32 = 10;
const SELF_SIGNED: i32 = 18;
const NO_ISSUER: i32 = 20;

/// The side of a handshake that shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Client,
    Server,
}

/// Checks that `root` vouches for `leaf`, or is that certificate itself.
pub(crate) fn verify(
    root: &CertificateDer<'_>,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let verdict = || -> Result<_, ErrorStack> {
        let (root, leaf) = (X509::from_der(root)?, X509::from_der(leaf)?);
        let mut between = Stack::new()?;
        intermediates.iter().try_for_each(|der| between.push(X509::from_der(der)?))?;
        let mut rules = X509VerifyParam::new()?;
        // A trusted CA need not have signed itself.
        rules.set_flags(X509VerifyFlags::PARTIAL_CHAIN)?;
        rules.set_auth_level(SECURITY_LEVEL);
        rules.set_depth(INTERMEDIATES_MAX);
        rules.set_time(now.as_secs().cast_signed());
        let mut store = X509StoreBuilder::new()?;
        store.set_param(&rules)?;
        store.add_cert(if is_namesake(&leaf, &root) { leaf.clone() } else { root.clone() })?;
        X509StoreContext::new()?.init(&store.build(), &leaf, &between, |context| {
            if !context.verify_cert()? {
                return Ok(Err(refusal(context.error())));
            }
            let is_for = |certificate| allows(certificate, purpose) == Some(true);
            let all_allow = context.chain().is_some_and(|chain| chain.iter().all(is_for)) && is_for(&root);
            Ok(if all_allow { Ok(()) } else { Err(CertificateError::InvalidPurpose) })
        })
    };
    verdict().unwrap_or(Err(CertificateError::BadEncoding))
}

/// Returns whether the CA `root` has signed `leaf`, of version 1, under the CA's own subject.
/// People make these by accepting all defaults of `openssl req` twice. OpenSSL takes them for
/// self-signed.
fn is_namesake(leaf: &X509Ref, root: &X509Ref) -> bool {
    let is_ca = |der: Vec<u8>| x509_parser::parse_x509_certificate(&der).is_ok_and(|(_, root)| root.is_ca());
    let digest = leaf.signature_algorithm().object().nid().signature_algorithms().map(|parts| parts.digest);
    leaf.version() == 0
        && leaf.subject_alt_names().is_none()
        && leaf.subject_name().try_cmp(root.subject_name()).is_ok_and(|order| order.is_eq())
        && matches!(digest, Some(Nid::SHA256 | Nid::SHA384 | Nid::SHA512))
        && root.to_der().is_ok_and(is_ca)
        && root.public_key().is_ok_and(|key| key.security_bits() >= 80 && leaf.verify(&key).unwrap_or(false))
}

/// Returns whether the extended key usage allows a purpose. OpenSSL's own check refuses `any`.
fn allows(certificate: &X509Ref, purpose: Purpose) -> Option<bool> {
    let der = certificate.to_der().ok()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(&der).ok()?;
    Some(parsed.extended_key_usage().ok()?.is_none_or(|usage| match purpose {
        Purpose::Client => usage.value.any || usage.value.client_auth,
        Purpose::Server => usage.value.any || usage.value.server_auth,
    }))
}

/// Returns the error of rustls whose alert says the same.
fn refusal(result: X509VerifyResult) -> CertificateError {
    match result.as_raw() {
        SIGNATURE_FAILURE => CertificateError::BadSignature,
        NOT_YET_VALID => CertificateError::NotValidYet,
        HAS_EXPIRED => CertificateError::Expired,
        SELF_SIGNED..=NO_ISSUER => CertificateError::UnknownIssuer,
        _ => CertificateError::Other(OtherError(Arc::new(result))),
    }
}
