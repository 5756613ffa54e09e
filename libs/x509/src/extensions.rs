//! The extensions of a certificate that Go knows. A critical one of any other kind makes the
//! certificate useless.

use std::collections::BTreeSet;

use x509_parser::extensions::X509Extension;

use crate::der::{self, BIT_STRING, BOOLEAN, INTEGER, OCTET_STRING, OID, SEQUENCE};
use crate::names::{AltName, Constraints};
use crate::policies::Policies;

/// The bit `keyCertSign` in the first byte of a key usage.
const SIGNS_CERTIFICATES: u8 = 0x04;

#[derive(Debug, Default)]
pub(crate) struct Extensions {
    /// `None`: there are no basic constraints.
    pub(crate) is_ca: Option<bool>,
    /// Most CAs between this one and a leaf.
    pub(crate) path_length: Option<usize>,
    /// There is a key usage, and it lacks `keyCertSign`.
    pub(crate) may_not_sign: bool,
    /// Contents of the identifiers in the extended key usage.
    pub(crate) purposes: Vec<Vec<u8>>,
    pub(crate) names: Vec<AltName>,
    pub(crate) constraints: Option<Constraints>,
    pub(crate) policies: Policies,
    pub(crate) key_id: Vec<u8>,
    pub(crate) issuer_key_id: Vec<u8>,
    /// The identifier of a critical extension that is not understood.
    pub(crate) unknown_critical: Option<String>,
}

impl Extensions {
    /// # Errors
    /// What is wrong, as the end of a sentence about the certificate.
    pub(crate) fn read(all: &[X509Extension<'_>]) -> Result<Self, String> {
        let mut read = Extensions::default();
        let mut seen = BTreeSet::new();
        for extension in all {
            if !der::is_oid(extension.oid.as_bytes()) {
                return Err("has an extension with a malformed identifier".to_string());
            }

            let id = extension.oid.to_id_string();
            let is_first = seen.insert(extension.oid.as_bytes());
            let is_understood = match read.add(&id, extension) {
                Some(is_understood) if is_first => is_understood,
                Some(_) | None => return Err(format!("has a malformed or repeated extension {id}")),
            };
            if !is_understood && extension.critical {
                read.unknown_critical = Some(id);
            }
        }
        Ok(read)
    }

    /// Returns whether the extension is understood. `None`: it is malformed.
    fn add(&mut self, id: &str, &X509Extension { value, critical, .. }: &X509Extension<'_>) -> Option<bool> {
        let sequences = || der::all_of(der::sequence(value)?, SEQUENCE);
        match id {
            // RFC 5280 forbids that these are critical.
            "2.5.29.14" | "2.5.29.35" | "1.3.6.1.5.5.7.1.1" if critical => return None,
            "2.5.29.14" => self.key_id = der::first(value, OCTET_STRING)?.to_vec(),
            "2.5.29.35" => self.issuer_key_id = der::field(&der::sequence(value)?, 0x80).unwrap_or_default().to_vec(),
            // Places of revocation lists and of the issuer's certificate, which nobody fetches.
            "2.5.29.31" | "1.3.6.1.5.5.7.1.1" => drop(sequences()?),
            "2.5.29.15" => {
                let (_unused_bits, bits) = der::first(value, BIT_STRING)?.split_first()?;
                let [first, second] = [0, 1].map(|at| bits.get(at).copied().unwrap_or(0));
                self.may_not_sign = (first != 0 || second & 0x80 != 0) && first & SIGNS_CERTIFICATES == 0;
            }
            "2.5.29.17" => {
                self.names = AltName::of_extension(value)?;
                return Some(!self.names.is_empty());
            }
            "2.5.29.19" => {
                let fields = der::sequence(value)?;
                self.is_ca = Some(match der::field(&fields, BOOLEAN) {
                    Some([0xff]) => true,
                    Some([0]) | None => false,
                    Some(_) => return None,
                });
                if let Some(length) = der::field(&fields, INTEGER) {
                    self.path_length = Some(count(Some(length))??);
                }
            }
            "2.5.29.30" => {
                let (constraints, are_known) = Constraints::of_extension(value)?;
                self.constraints = Some(constraints);
                return Some(are_known);
            }
            "2.5.29.32" => {
                for policy in sequences()? {
                    let is_first = self.policies.asserted.insert(der::first(policy, OID)?.to_vec());
                    if !is_first {
                        return None;
                    }
                }
            }
            "2.5.29.33" => {
                for pair in sequences()? {
                    let [(OID, from), (OID, to), ..] = der::elements(pair)?[..] else { return None };
                    self.policies.mappings.push((from.to_vec(), to.to_vec()));
                }
            }
            "2.5.29.36" => {
                let fields = der::sequence(value)?;
                self.policies.require_explicit = count(der::field(&fields, 0x80))?;
                self.policies.inhibit_mapping = count(der::field(&fields, 0x81))?;
            }
            "2.5.29.37" => {
                self.purposes = der::all_of(der::sequence(value)?, OID)?.into_iter().map(<[u8]>::to_vec).collect();
            }
            "2.5.29.54" => self.policies.inhibit_any = count(Some(der::first(value, INTEGER)?))?,
            _ => return Some(false),
        }
        Some(true)
    }
}

/// Decodes an optional number of certificates. `None`: it is malformed. Go ignores a negative one.
fn count(content: Option<&[u8]>) -> Option<Option<usize>> {
    match content {
        Some(content) => der::integer(content).map(|number| usize::try_from(number).ok()),
        None => Some(None),
    }
}
