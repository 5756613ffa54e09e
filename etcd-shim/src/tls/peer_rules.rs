//! Which certificates of a trusted CA count as those of members.
//!
//! Often one CA signs for members and for clients, and a client that passed for a member would get
//! the data of all tenants. So these certificates are refused:
//!
//! - one that names a tenant or an administrator;
//! - one whose chain passes through a tenant's CA (`separation.rs`);
//! - in a shared cell, one of the clients' CA that names no host, such as a kube-apiserver's.
//!
//! Members may connect with certificates like the last (`--peer-client-cert-file`). So that rule
//! spares the name of a member, and the common name of this member's own certificate. It is off
//! where the operator has listed the allowed names, or where this member connects with such a
//! certificate itself.

use std::sync::Arc;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use tenure_x509::{Certificate, KeyDigest, Purpose, Roots, refusal};

use crate::identity::{PeerCertificate, Sharing, is_served};
use crate::tls::certificates::read_certificate;
use crate::tls::filter::OpenFilter;
use crate::tls::separation::Separation;

/// The rules for the other end of a connection between members. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerRules {
    pub(crate) filter: OpenFilter,
    pub(crate) separation: Arc<Separation>,
    pub(crate) sharing: Sharing,
}

/// What a change of the tenants may come to refuse in a chain that was accepted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Doubts {
    foreign: Vec<KeyDigest>,
    /// The common name, if the certificate may be a client's.
    client: Option<String>,
}

impl PeerRules {
    /// Returns whether nothing tells a certificate from that of a client.
    pub(super) fn may_be_clients(&self, chain: &[CertificateDer<'_>]) -> bool {
        let names_no_host = |leaf: &CertificateDer<'_>| Certificate::read(leaf).is_ok_and(|it| it.hosts().is_empty());
        !self.filter.has_names() && chain.first().is_some_and(names_no_host) && self.separation.is_of_clients(chain)
    }

    /// Verifies the chain of the other end. `own` is the chain with which this member connects.
    pub(super) fn verify(
        &self,
        roots: &Roots,
        chain: &[CertificateDer<'_>],
        own: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<Doubts, rustls::Error> {
        let (leaf, between) = chain.split_first().ok_or(rustls::Error::NoCertificatesPresented)?;
        let signers = roots.signers(leaf, between, purpose, now)?;
        let mut doubts = Doubts { foreign: self.separation.foreign(signers), client: None };

        if purpose == Purpose::Client {
            let named = read_certificate(leaf).filter(|named| !is_served(named));
            let named = named.ok_or(CertificateError::ApplicationVerificationFailure)?;
            let is_doubtful = self.may_be_clients(chain) && !self.may_be_clients(own) && !is_called_as(&named, own);
            if is_doubtful {
                doubts.client = Some(named.common_name.unwrap_or_default());
            }
        }

        self.filter.check(leaf, between)?;
        self.check(&doubts)?;
        Ok(doubts)
    }

    /// Checks the rules that depend on the tenants.
    pub(super) fn check(&self, doubts: &Doubts) -> Result<(), CertificateError> {
        self.separation.check(&doubts.foreign, None)?;

        let Some((name, cell)) = doubts.client.as_ref().zip(self.separation.cell()) else { return Ok(()) };
        let is_members = || !name.is_empty() && cell.membership().members.iter().any(|member| member.name == *name);
        if self.sharing.is_on(&cell) && !is_members() {
            return Err(refusal(
                "it names no host, so in a shared cell it counts as a client's: if it is a member's, list the members' \
                 common names in --peer-cert-allowed-cn",
            ));
        }
        Ok(())
    }
}

/// Returns whether a certificate has the common name of the first one in `chain`.
fn is_called_as(certificate: &PeerCertificate, chain: &[CertificateDer<'_>]) -> bool {
    let common_name = chain.first().and_then(read_certificate).and_then(|first| first.common_name);
    common_name.is_some() && common_name == certificate.common_name
}
