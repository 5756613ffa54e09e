//! The keys of all tenants' own CAs, for `separation.rs`.
//!
//! What must hold: a change of one tenant reads that tenant alone, and wakes only the connections
//! whose chains have one of its keys.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use bytes::Bytes;
use tenure_cell::Cell;
use tenure_storage::TenantId;
use tenure_x509::{Certificate, KeyDigest};
use tokio::sync::watch;

#[derive(Debug, Default)]
pub(super) struct TenantCas {
    /// The count of changes at the last refresh. `None`: there was none.
    changes: Option<u64>,
    /// Only tenants that have CAs of their own are here.
    tenants: HashMap<TenantId, Trusted>,
    /// The names of the tenants that trust each key.
    owners: BTreeMap<KeyDigest, BTreeMap<TenantId, String>>,
    /// The keys in the chains of open connections, and some whose connections have ended.
    followed: HashMap<KeyDigest, watch::Sender<()>>,
    /// The keys that stayed when those without followers were last removed.
    followed_kept: usize,
}

#[derive(Debug)]
struct Trusted {
    certificates: Vec<Bytes>,
    keys: BTreeSet<KeyDigest>,
}

impl TenantCas {
    /// Reads the tenants that have changed since the last call.
    pub(super) fn refresh(&mut self, cell: &Cell) {
        // Asked first, so that a change in between is read again by the next call.
        let changed = cell.tenants_changed_since(self.changes);
        self.changes = Some(changed.count);

        let all = || self.tenants.keys().copied().chain(cell.tenant_ids()).collect();
        for tenant in changed.tenants.unwrap_or_else(all) {
            self.read(cell, tenant);
        }
    }

    /// Returns the names of the tenants that trust a key, the oldest first.
    pub(super) fn owners(&self, key: &KeyDigest) -> impl Iterator<Item = &str> + use<'_> {
        self.owners.get(key).into_iter().flat_map(|owners| owners.values().map(String::as_str))
    }

    /// Returns a receiver that a refresh wakes if the owners of this key have changed.
    pub(super) fn follow(&mut self, key: KeyDigest) -> watch::Receiver<()> {
        if self.followed.len() > 2 * self.followed_kept {
            self.followed.retain(|_, sender| sender.receiver_count() > 0);
            self.followed_kept = self.followed.len();
        }
        self.followed.entry(key).or_default().subscribe()
    }

    pub(super) fn is_followed(&self) -> bool {
        !self.followed.is_empty()
    }

    fn read(&mut self, cell: &Cell, tenant: TenantId) {
        let reader = cell.store().reader(tenant);
        let certificates = reader.as_ref().map(|reader| reader.profile().trusted_ca.clone()).unwrap_or_default();
        if self.tenants.get(&tenant).is_some_and(|known| known.certificates == certificates) {
            return;
        }

        for key in self.tenants.remove(&tenant).into_iter().flat_map(|before| before.keys) {
            let owners = self.owners.entry(key).or_default();
            owners.remove(&tenant);
            if owners.is_empty() {
                self.owners.remove(&key);
            }
            self.wake(&key);
        }

        let Some(reader) = reader else { return };
        if certificates.is_empty() {
            return;
        }

        let keys: BTreeSet<_> = certificates.iter().filter_map(key_of).collect();
        for key in &keys {
            self.owners.entry(*key).or_default().insert(tenant, reader.name().to_string());
            self.wake(key);
        }
        self.tenants.insert(tenant, Trusted { certificates, keys });
    }

    fn wake(&self, key: &KeyDigest) {
        if let Some(sender) = self.followed.get(key) {
            sender.send_replace(());
        }
    }
}

/// A certificate that cannot be read vouches for nobody. It is a tenant's data, so a panic over it
/// must not end the member.
fn key_of(der: &Bytes) -> Option<KeyDigest> {
    let read = tenure_tasks::catch("read-tenant-ca", || Certificate::read(der).map(|ca| ca.key_digest()));
    read.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;
    use crate::service::testing::TestCell;

    fn new_ca() -> (Bytes, KeyDigest) {
        let certificate = CertificateParams::default().self_signed(&KeyPair::generate().unwrap()).unwrap();
        let der = Bytes::copy_from_slice(certificate.der());
        let key = key_of(&der).unwrap();
        (der, key)
    }

    #[tokio::test]
    async fn a_new_ca_wakes_only_the_chains_that_have_its_key() {
        let test = TestCell::open().await;
        let (cell, other) = (test.context().cell, test.tenant("other"));
        let [(first, first_key), (second, second_key)] = [new_ca(), new_ca()];
        let mut cas = TenantCas::default();
        let (mut of_first, of_second) = (cas.follow(first_key), cas.follow(second_key));
        cas.refresh(&cell);

        cell.set_trusted_ca(&other, vec![first]).await.unwrap();
        cas.refresh(&cell);
        assert_eq!(Vec::from_iter(cas.owners(&first_key)), ["other"]);
        assert!(of_first.has_changed().unwrap());
        assert!(!of_second.has_changed().unwrap());

        of_first.mark_unchanged();
        cell.revoke_before(&other, 1).await.unwrap();
        cas.refresh(&cell);
        assert!(!of_first.has_changed().unwrap(), "the tenant's CAs are the same");

        cell.set_trusted_ca(&other, vec![second]).await.unwrap();
        cas.refresh(&cell);
        assert_eq!(cas.owners(&first_key).count(), 0);
        assert!(of_first.has_changed().unwrap() && of_second.has_changed().unwrap());

        cell.delete_tenant(&other).await.unwrap();
        cas.refresh(&cell);
        assert!(cas.tenants.is_empty() && cas.owners.is_empty());
    }

    #[test]
    fn keys_whose_connections_have_ended_do_not_pile_up() {
        let mut cas = TenantCas::default();
        let stays = cas.follow(new_ca().1);
        (0..20).for_each(|_| drop(cas.follow(new_ca().1)));
        assert!(cas.followed.len() <= 3);
        assert!(stays.has_changed().is_ok());
    }
}
