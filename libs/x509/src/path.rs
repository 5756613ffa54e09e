//! The search for a valid path from a leaf to a trusted certificate.
//!
//! Several certificates may have the name of an issuer, for instance while a CA is renewed. So the
//! search tries each, depth first, and ends at the first path that meets all rules.

use std::sync::Arc;

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, ExtendedKeyPurpose};

use crate::certificate::{Certificate, refusal};
use crate::policies;

/// Most issuers that one search tries, as in Go. The chain is refused then.
const ISSUERS_MAX: usize = 100;

/// Most comparisons of a name with a constraint in one search. The chain is refused then, because
/// a tenant's own CA could otherwise occupy a thread for seconds.
const COMPARISONS_MAX: usize = 250_000;

/// Contents of identifiers in an extended key usage.
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 2];

/// The side of a handshake that shows a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Client,
    Server,
}

/// Returns a valid path: the leaf, any of `between`, and one of `trusted`. A leaf that is trusted
/// itself is a path alone.
pub(crate) fn find<'a>(
    leaf: &'a Arc<Certificate>,
    between: &'a [Arc<Certificate>],
    trusted: &'a [Arc<Certificate>],
    purpose: Purpose,
    now: UnixTime,
) -> Result<Vec<&'a Arc<Certificate>>, CertificateError> {
    leaf.check_valid(now)?;

    let (between, why_not_more) = descendants(trusted, between);
    let mut search = Search {
        between,
        trusted,
        purpose,
        now,
        path: vec![leaf],
        issuers_left: ISSUERS_MAX,
        comparisons_left: COMPARISONS_MAX,
    };

    let is_trusted = trusted.iter().any(|root| root.der == leaf.der);
    let completed = if is_trusted { search.check_path() } else { search.extend(leaf) };
    match completed {
        Ok(()) => Ok(search.path),
        Err(CertificateError::UnknownIssuer) => Err(why_not_more),
        Err(reason) => Err(reason),
    }
}

/// Returns the certificates to which signatures lead from a trusted one, and why a further one was
/// left out. Only they are searched, so that a stranger cannot have signatures checked with slow
/// keys of their own.
fn descendants<'a>(
    trusted: &'a [Arc<Certificate>],
    shown: &'a [Arc<Certificate>],
) -> (Vec<&'a Arc<Certificate>>, CertificateError) {
    let mut issuers: Vec<_> = trusted.iter().collect();
    let mut rest: Vec<_> = shown.iter().collect();
    let mut found = Vec::new();
    let mut reason = CertificateError::UnknownIssuer;
    let mut checks = 0..ISSUERS_MAX;

    while !rest.is_empty()
        && let Some(issuer) = issuers.pop()
    {
        for signed in rest.extract_if(.., |one| {
            one.issuer.der == issuer.subject.der
                && checks.next().is_some()
                && one.check_signature(issuer).map_err(|error| reason = error).is_ok()
        }) {
            issuers.push(signed);
            found.push(signed);
        }
    }
    (found, reason)
}

struct Search<'a> {
    between: Vec<&'a Arc<Certificate>>,
    trusted: &'a [Arc<Certificate>],
    purpose: Purpose,
    now: UnixTime,
    /// The leaf, and the issuers above it that have been accepted so far.
    path: Vec<&'a Arc<Certificate>>,
    issuers_left: usize,
    comparisons_left: usize,
}

impl<'a> Search<'a> {
    /// Completes the path, which ends at `last`. After an error it is as it was.
    fn extend(&mut self, last: &'a Arc<Certificate>) -> Result<(), CertificateError> {
        let all = self.trusted.iter().map(|root| (root, true)).chain(self.between.iter().map(|other| (*other, false)));
        let mut issuers: Vec<_> = all.filter(|(issuer, _)| issuer.subject.der == last.issuer.der).collect();
        // A key identifier is a hint alone.
        issuers.sort_by_key(|(issuer, trusted)| (!trusted, issuer.extensions.key_id != last.extensions.issuer_key_id));

        let mut reason = CertificateError::UnknownIssuer;
        for (issuer, is_trusted) in issuers {
            self.issuers_left = self.issuers_left.checked_sub(1).ok_or_else(|| refusal("the chain is too long"))?;
            if self.path.iter().any(|known| is_same_holder(known, issuer)) {
                continue;
            }

            let Err(error) = self.pass_through(last, issuer, is_trusted) else { return Ok(()) };
            // Among CAs of one name, the reason of the one that signed counts.
            if matches!(reason, CertificateError::UnknownIssuer | CertificateError::BadSignature)
                && error != CertificateError::UnknownIssuer
            {
                reason = error;
            }
        }
        Err(reason)
    }

    /// Completes the path with this issuer of `last`. After an error it is as it was.
    fn pass_through(
        &mut self,
        last: &Certificate,
        issuer: &'a Arc<Certificate>,
        is_trusted: bool,
    ) -> Result<(), CertificateError> {
        last.check_signature(issuer)?;
        issuer.check_may_sign(is_trusted, self.path.len() - 1)?;
        issuer.check_valid(self.now)?;

        self.path.push(issuer);
        let completed = if is_trusted { self.check_path() } else { self.extend(issuer) };
        if completed.is_err() {
            self.path.pop();
        }
        completed
    }

    /// Checks the rules that concern a complete path.
    fn check_path(&mut self) -> Result<(), CertificateError> {
        let (wanted, required) = match self.purpose {
            Purpose::Client => (CLIENT_AUTH, ExtendedKeyPurpose::ClientAuth),
            Purpose::Server => (SERVER_AUTH, ExtendedKeyPurpose::ServerAuth),
        };
        let allows =
            |purposes: &[Vec<u8>]| purposes.is_empty() || purposes.iter().any(|of| of == wanted || of == ANY_PURPOSE);
        if !self.path.iter().all(|link| allows(&link.extensions.purposes)) {
            return Err(CertificateError::InvalidPurposeContext { required, presented: Vec::new() });
        }

        for (at, issuer) in self.path.iter().enumerate() {
            let Some(constraints) = &issuer.extensions.constraints else { continue };
            for name in self.path.iter().take(at).flat_map(|below| &below.extensions.names) {
                let left = self.comparisons_left.checked_sub(constraints.cost(name));
                self.comparisons_left = left.ok_or_else(|| issuer.refused("has too many name constraints"))?;
                if !constraints.allow(name) {
                    return Err(issuer
                        .refused(format!("may not sign the name {:.200} (name constraints)", format!("{name:?}"))));
                }
            }
        }

        let links = self.path.iter().rev().skip(1);
        let links: Vec<_> =
            links.map(|link| (&link.extensions.policies, link.subject.der == link.issuer.der)).collect();
        if policies::allow(&links) {
            Ok(())
        } else {
            Err(refusal("the chain lacks a certificate policy that it demands"))
        }
    }
}

/// Returns whether two certificates are for the same subject, key and names. A path with both would
/// be a circle.
fn is_same_holder(one: &Certificate, other: &Certificate) -> bool {
    one.subject.der == other.subject.der
        && one.key_digest() == other.key_digest()
        && one.extensions.names == other.extensions.names
}
