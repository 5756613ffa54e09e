//! Keeps each tenant's own CA from opening anything but that tenant.
//!
//! A chain may be valid and still pass through a tenant's CA, because a CA of the cell or of
//! another tenant has signed that CA. Its holder could then sign for any tenant, for an
//! administrator, or for a member. Two rules prevent that:
//!
//! - A tenant is not given such a CA ([`Separation::check_for_tenant`]).
//! - Every listener refuses a chain through a tenant's CA ([`Separation::check`]). The first rule
//!   is not enough, because tenants arrive from other cells and backups, and the cell's CAs change.
//!
//! CAs are compared by their keys, because one key may have several certificates.
//!
//! What must hold: a CA on which the member itself relies is never refused. Otherwise a tenant
//! that trusts the cell's CA would shut out all administrators and members.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::future::select_all;
use parking_lot::Mutex;
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;
use tenure_cell::Cell;
use tenure_x509::{Certificate, KeyDigest, Roots, refusal};
use tokio::runtime::Handle;

use crate::tls::authorities::signers_of;
use crate::tls::certificates::{Expiries, TlsError};
use crate::tls::files::{PeerTlsFiles, TlsFiles};
use crate::tls::reload::Reloaded;
use crate::tls::tenant_cas::TenantCas;

/// The CAs of the cell and those of its tenants. By default it knows none.
#[derive(Debug, Default)]
pub(crate) struct Separation {
    of_cell: Option<Arc<Reloaded<OfCell>>>,
    /// Weak, because the cell holds the TLS between members, which holds this.
    cell: OnceLock<Weak<Cell>>,
    /// Collected only where a chain has a CA on which the member does not rely.
    of_tenants: Mutex<TenantCas>,
}

/// What the member's files say.
struct OfCell {
    /// All certificates that the member trusts, shows, or signs with.
    all: Vec<Certificate>,
    /// Keys of those among them on which the member itself relies.
    relied_on: BTreeSet<KeyDigest>,
    /// The CAs of clients.
    of_clients: Option<Roots>,
}

impl Separation {
    /// Reads the files of a member. `issuer` has the CA that signs for tenants.
    pub(crate) fn new(
        tls: Option<&TlsFiles>,
        peer_tls: Option<&PeerTlsFiles>,
        issuer: Option<PathBuf>,
    ) -> Result<Self, TlsError> {
        let mut shown = Vec::new();
        let mut of_clients = None;
        let mut of_members = None;
        if let Some(TlsFiles::Files { cert_file, trusted_ca_file, .. }) = tls.cloned() {
            shown.push(cert_file);
            of_clients = trusted_ca_file;
        }
        if let Some(PeerTlsFiles::Files { cert_file, trusted_ca_file, client, .. }) = peer_tls.cloned() {
            shown.extend([cert_file].into_iter().chain(client.map(|(cert_file, _)| cert_file)));
            of_members = trusted_ca_file;
        }

        let paths = shown.iter().chain(&of_clients).chain(&of_members).chain(&issuer).cloned().collect();
        let of_cell = Reloaded::new(paths, move |files: &mut Expiries| {
            // A member starts although it cannot read its issuer.
            let of_issuer = issuer.as_ref().and_then(|path| files.read(path).ok()).unwrap_or_default();
            let mut own = vec![parsed(of_issuer)];
            let mut read = |path: &PathBuf| files.read(path).map(parsed);
            own.extend(shown.iter().map(&mut read).collect::<Result<Vec<_>, _>>()?);
            let trusted = of_clients.iter().chain(&of_members).map(&mut read).collect::<Result<Vec<_>, _>>()?;

            let relied_on = relied_on(&own, &trusted);
            let all = own.into_iter().chain(trusted).flatten().collect();
            let of_clients = of_clients.as_ref().map(|path| files.read(path)).transpose()?;
            Ok(OfCell { all, relied_on, of_clients: of_clients.and_then(|all| Roots::new(all).ok()) })
        })?;
        Ok(Separation { of_cell: Some(of_cell), ..Separation::default() })
    }

    /// Follows the tenants of a cell, for as long as the caller keeps it.
    pub(crate) fn follow(self: &Arc<Self>, cell: &Arc<Cell>) {
        self.cell.get_or_init(|| Arc::downgrade(cell));

        let mut changed = cell.tenants_changed();
        let mut made = cell.tenants_made();
        let separation = Arc::downgrade(self);
        cell.supervisor().needed_on(&Handle::current(), "tenant-cas", async move {
            loop {
                // The counters end with the cell.
                let change = tokio::select! {
                    change = changed.changed() => change,
                    change = made.changed() => change,
                };
                let (Ok(()), Some(separation)) = (change, separation.upgrade()) else { return };
                separation.wake_followers();
            }
        });
    }

    fn wake_followers(&self) {
        let mut of_tenants = self.of_tenants.lock();
        if of_tenants.is_followed()
            && let Some(cell) = self.cell()
        {
            of_tenants.refresh(&cell);
        }
    }

    /// Makes a check now, and whenever one of these [`foreign`](Separation::foreign) signers
    /// becomes a tenant's CA or stops being one. Ends when the check fails.
    pub(crate) async fn until_refused<E>(&self, foreign: &[KeyDigest], check: impl Fn() -> Result<(), E>) -> E {
        let mut followers = Vec::from_iter(foreign.iter().map(|key| self.of_tenants.lock().follow(*key)));
        loop {
            if let Err(reason) = check() {
                return reason;
            }
            if followers.is_empty() {
                return std::future::pending().await;
            }
            // A key's sender stays while the key has a follower.
            let _ = select_all(followers.iter_mut().map(|follower| Box::pin(follower.changed()))).await;
        }
    }

    /// Returns the cell. `None`: it is not open yet, or it has stopped.
    pub(crate) fn cell(&self) -> Option<Arc<Cell>> {
        self.cell.get()?.upgrade()
    }

    /// Returns whether a chain is signed by a CA of clients.
    pub(crate) fn is_of_clients(&self, chain: &[CertificateDer<'_>]) -> bool {
        let of_cell = self.of_cell.as_ref().map(|of_cell| of_cell.current());
        of_cell.is_some_and(|of_cell| of_cell.of_clients.as_ref().and_then(|roots| signers_of(roots, chain)).is_some())
    }

    /// Returns the signers of a chain that may be a tenant's. Most chains have none.
    pub(crate) fn foreign(&self, mut signers: Vec<KeyDigest>) -> Vec<KeyDigest> {
        if !signers.is_empty()
            && let Some(of_cell) = &self.of_cell
        {
            let of_cell = of_cell.current();
            signers.retain(|key| !of_cell.relied_on.contains(key));
        }
        signers
    }

    /// Checks that none of the [`foreign`](Separation::foreign) signers is a tenant's CA. On a
    /// tenant's own listener, the CAs of that tenant pass.
    pub(crate) fn check(&self, foreign: &[KeyDigest], listener: Option<&str>) -> Result<(), CertificateError> {
        if foreign.is_empty() {
            return Ok(());
        }
        let Some(cell) = self.cell() else { return Ok(()) };

        let mut of_tenants = self.of_tenants.lock();
        of_tenants.refresh(&cell);

        for key in foreign {
            let is_of_listener = of_tenants.owners(key).any(|name| Some(name) == listener);
            if !is_of_listener && let Some(owner) = of_tenants.owners(key).next() {
                return Err(refusal(format!(
                    "its chain passes through the CA of tenant {owner}, which signs for that tenant alone"
                )));
            }
        }
        Ok(())
    }

    /// Checks that a tenant may get these CAs.
    ///
    /// # Errors
    /// One of them is the cell's, or is signed by a CA of the cell or of another tenant.
    pub(crate) fn check_for_tenant(&self, cell: &Cell, tenant: &str, authorities: &[Bytes]) -> Result<(), String> {
        for der in authorities {
            let Ok(ca) = Certificate::read(der) else { continue };
            if let Some(what) = self.tie_to_cell(der).or_else(|| tie_to_other_tenant(cell, tenant, der, &ca)) {
                return Err(format!(
                    "{:?} {what}: give the tenant a self-signed CA that serves it alone",
                    ca.subject()
                ));
            }
        }
        Ok(())
    }

    /// Returns how a CA belongs to the cell's, if it does.
    fn tie_to_cell(&self, der: &[u8]) -> Option<String> {
        let ca = Certificate::read(der).ok()?;
        let of_cell = self.of_cell.as_ref()?.current();
        if of_cell.all.iter().any(|of| of.key_digest() == ca.key_digest()) {
            return Some("is a CA of the cell".to_string());
        }

        let signer = of_cell.all.iter().find(|of| ca.is_signed_by(of) && may_sign(der))?;
        Some(format!("is signed by the cell's CA {:?}", signer.subject()))
    }

    /// Logs each tenant whose CA belongs to the cell's.
    pub(crate) fn warn_of_tenants(&self, cell: &Cell) {
        for (tenant, der) in of_tenants(cell) {
            if let Some(what) = self.tie_to_cell(&der) {
                tracing::warn!(
                    tenant,
                    "the tenant's own CA {what}: shut it out of the cell before you replace it or delete the tenant \
                     (docs/operations/tenants.md)"
                );
            }
        }
    }
}

/// Returns how a CA belongs to that of another tenant, if it does. `ca` is what `der` says.
fn tie_to_other_tenant(cell: &Cell, tenant: &str, der: &[u8], ca: &Certificate) -> Option<String> {
    // Only its own key has signed a self-signed CA, so most CAs need no search.
    if !may_sign(der) || ca.is_signed_by(ca) {
        return None;
    }

    let has_signed = |der: &Bytes| Certificate::read(der).is_ok_and(|signer| ca.is_signed_by(&signer));
    let (other, _) = of_tenants(cell).find(|(other, der)| other != tenant && has_signed(der))?;
    Some(format!("is signed by the CA of tenant {other}"))
}

/// Makes a check now and whenever a tenant changes or is created. Ends when it fails.
pub(crate) async fn until_refused<E>(cell: &Cell, check: impl Fn() -> Result<(), E>) -> E {
    let mut changed = cell.tenants_changed();
    let mut made = cell.tenants_made();
    loop {
        if let Err(reason) = check() {
            return reason;
        }
        tokio::select! {
            // The counters live as long as the cell.
            _ = changed.changed() => {}
            _ = made.changed() => {}
        }
    }
}

/// Returns the keys on which a member relies: that of the first certificate in each of its `own`
/// files, and those of the CAs above. The rest of a file does not count, because the issuer's file
/// is often the file of trusted CAs.
fn relied_on(own: &[Vec<Certificate>], trusted: &[Vec<Certificate>]) -> BTreeSet<KeyDigest> {
    let mut reached: Vec<_> = own.iter().filter_map(|file| file.first()).collect();
    let mut keys: BTreeSet<_> = reached.iter().map(|first| first.key_digest()).collect();
    while let Some(below) = reached.pop() {
        let all = own.iter().chain(trusted).flatten();
        reached.extend(all.filter(|ca| below.is_signed_by(ca) && keys.insert(ca.key_digest())));
    }

    // Where no CA of a file stands out as the member's own, any of them may be.
    let unclear = trusted.iter().filter(|file| !file.iter().any(|ca| keys.contains(&ca.key_digest())));
    let unclear: Vec<_> = unclear.flatten().map(Certificate::key_digest).collect();
    keys.extend(unclear);
    keys
}

/// Tells a tenant's CA from a client's certificate that the tenant trusts beside its CAs.
fn may_sign(der: &[u8]) -> bool {
    x509_parser::parse_x509_certificate(der).map_or(true, |(_, certificate)| certificate.is_ca())
}

/// Parses certificates. One that cannot be read vouches for nobody, so it is left out.
fn parsed(all: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<Certificate> {
    all.into_iter().flat_map(|der| Certificate::read(der.as_ref())).collect()
}

/// Returns each CA of each tenant, with the tenant's name.
fn of_tenants(cell: &Cell) -> impl Iterator<Item = (String, Bytes)> {
    cell.store().tenants().into_iter().flat_map(|(id, name)| {
        let authorities = cell.store().reader(id).map(|reader| reader.profile().trusted_ca.clone());
        authorities.unwrap_or_default().into_iter().map(move |der| (name.clone(), der))
    })
}
