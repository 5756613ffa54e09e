//! The clients of each tenant at this member: who is connected, and who was refused.
//!
//! `net/known.rs` enters each admitted connection, and each refusal of a client that provably is a
//! tenant's. `risks.rs` judges the entries for the admin API and for metrics.
//!
//! What must hold: a stranger never gets an entry of a tenant. A tenant has at most
//! [`CLIENTS_MAX`] entries, and one without clients has none.
//!
//! Left out: a record on disk. After a restart a member knows the clients that come back.

pub(crate) mod risks;

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tenure_cell::now_ms;

use crate::known_client::{
    ClientConnection, ClientId, KnownClient, MemberSlowLimit, RefusalCause, Refusals, SlowLog, shortened,
};
use crate::tls::listener::Tls;

/// Entries of one tenant. Beyond that, clients that have left give way, and then those whose
/// certificates end last.
const CLIENTS_MAX: usize = 64;

/// Hosts of one certificate that have entries of their own. Further hosts share one.
const HOSTS_MAX: usize = 8;

/// A longer chain is not kept, and so is not verified again while its client is connected.
const CHAIN_BYTES_MAX: usize = 16 << 10;

/// Time for which a client stays listed after it has left, and time between two looks for such.
const KEPT_MS: i64 = 86_400_000;
const SWEEP_PERIOD_MS: i64 = 600_000;

/// Time for which a refusal counts. A gRPC client tries again within about two minutes.
const REFUSED_MS: i64 = 300_000;

/// Hosts that are remembered for refusing this member. The one that did so longest ago gives way.
const DISTRUSTING_MAX: usize = 256;

/// How full the member's fullest listener for clients is.
#[derive(Clone, Copy, Default)]
pub(crate) struct ConnectionUse {
    pub(crate) open: usize,
    pub(crate) most: usize,
    /// What sets the limit, with the next step.
    pub(crate) bound: &'static str,
}

#[derive(Default)]
pub(crate) struct Clients {
    tenants: Mutex<Tenants>,
    refusals: [AtomicU64; RefusalCause::ALL.len()],
    /// With the time at which each last refused this member, in that order.
    distrusting: Mutex<Vec<(IpAddr, i64)>>,
    slow_threshold: Duration,
    /// That of the listeners for clients, once one of them has admitted a client.
    pub(crate) tls: OnceLock<Tls>,
    pub(crate) connection_use: OnceLock<Box<dyn Fn() -> ConnectionUse + Send + Sync>>,
}

#[derive(Default)]
struct Tenants {
    by_name: HashMap<String, TenantClients>,
    swept_at_ms: i64,
    slow_lines: Arc<MemberSlowLimit>,
}

struct TenantClients {
    listed: Vec<Arc<KnownClient>>,
    slow_log: Arc<SlowLog>,
}

impl Clients {
    /// A request that takes longer than `slow_threshold` is logged.
    pub(crate) fn new(slow_threshold: Duration) -> Self {
        Clients { slow_threshold, ..Clients::default() }
    }

    pub(crate) fn connect(&self, tenant: &str, id: ClientId, chain: &[CertificateDer<'static>]) -> ClientConnection {
        // Under the lock, so that the new entry is not taken for one whose client has left.
        let mut tenants = self.tenants.lock();
        let clients = tenants.of(tenant, self.slow_threshold);
        let connection = ClientConnection::open(clients.entry(id, chain));

        let is_listed = clients.listed.iter().any(|listed| Arc::ptr_eq(listed, connection.client()));
        if is_listed && chain_bytes(chain) <= CHAIN_BYTES_MAX {
            connection.client().state.lock().chain = chain.to_vec();
        }
        connection
    }

    pub(crate) fn refuse(
        &self,
        tenant: &str,
        id: ClientId,
        chain: &[CertificateDer<'static>],
        cause: RefusalCause,
        reason: &str,
    ) {
        self.count_refusal(cause);

        let mut tenants = self.tenants.lock();
        let client = tenants.of(tenant, self.slow_threshold).entry(id, chain);

        let mut state = client.state.lock();
        let count = state.refusals.as_ref().map_or(0, |before| before.count) + 1;
        state.left_at_ms = now_ms();
        state.refusals = Some(Refusals { count, cause, reason: shortened(reason), at_ms: state.left_at_ms });
    }

    pub(crate) fn count_refusal(&self, cause: RefusalCause) {
        self.refusals[cause as usize].fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn note_distrust(&self, host: Option<IpAddr>) {
        self.count_refusal(RefusalCause::Distrust);

        let mut distrusting = self.distrusting.lock();
        distrusting.retain(|(other, _)| Some(*other) != host);
        if let Some(host) = host {
            distrusting.push((host, now_ms()));
        }
        if distrusting.len() > DISTRUSTING_MAX {
            distrusting.remove(0);
        }
    }

    pub(crate) fn distrusting_hosts(&self) -> Vec<IpAddr> {
        let since_ms = now_ms() - REFUSED_MS;
        self.distrusting.lock().iter().filter(|(_, at_ms)| *at_ms > since_ms).map(|(host, _)| *host).collect()
    }

    pub(crate) fn refusals(&self) -> Vec<(&'static str, u64)> {
        RefusalCause::ALL.map(|cause| (cause.name(), self.refusals[cause as usize].load(Ordering::Relaxed))).to_vec()
    }

    pub(crate) fn connection_use(&self) -> ConnectionUse {
        self.connection_use.get().map(|read| read()).unwrap_or_default()
    }

    /// Returns the names of the tenants that have entries.
    pub(crate) fn tenant_names(&self) -> Vec<String> {
        self.tenants.lock().by_name.keys().cloned().collect()
    }

    pub(crate) fn of(&self, tenant: &str) -> Vec<Arc<KnownClient>> {
        let mut tenants = self.tenants.lock();
        tenants.sweep(now_ms());
        tenants.by_name.get(tenant).map(|clients| clients.listed.clone()).unwrap_or_default()
    }
}

impl Tenants {
    fn of(&mut self, tenant: &str, threshold: Duration) -> &mut TenantClients {
        self.sweep(now_ms());
        self.by_name.entry(tenant.to_string()).or_insert_with(|| TenantClients {
            listed: Vec::new(),
            slow_log: Arc::new(SlowLog { threshold, of_member: Arc::clone(&self.slow_lines), ..SlowLog::default() }),
        })
    }

    fn sweep(&mut self, now_ms: i64) {
        if (now_ms - self.swept_at_ms).abs() < SWEEP_PERIOD_MS {
            return;
        }

        self.swept_at_ms = now_ms;
        self.by_name.retain(|_, clients| {
            clients.listed.retain(|client| gone_since_ms(client).is_none_or(|since_ms| now_ms - since_ms < KEPT_MS));
            !clients.listed.is_empty()
        });
    }
}

impl TenantClients {
    /// Returns the entry of a client. A new one is listed if it has a place.
    fn entry(&mut self, mut id: ClientId, chain: &[CertificateDer<'static>]) -> Arc<KnownClient> {
        if self.find(&id).is_none() && self.connected_holders(&id) >= HOSTS_MAX {
            id.host = None;
        }
        if let Some(client) = self.find(&id) {
            return client;
        }

        let slow_log = Arc::clone(&self.slow_log);
        let client = Arc::new(KnownClient { id, not_after_ms: end_ms(chain), slow_log, state: Mutex::default() });
        if self.listed.len() < CLIENTS_MAX {
            self.listed.push(Arc::clone(&client));
        } else if let Some(at) = self.place_for(&client) {
            self.listed[at] = Arc::clone(&client);
        }
        client
    }

    fn find(&self, id: &ClientId) -> Option<Arc<KnownClient>> {
        self.listed.iter().find(|client| client.id == *id).cloned()
    }

    /// Counts the connected clients that have the certificate of `id`.
    fn connected_holders(&self, id: &ClientId) -> usize {
        let holders = self.listed.iter().filter(|client| client.id.certificate == id.certificate);
        holders.filter(|client| gone_since_ms(client).is_none()).count()
    }

    fn place_for(&self, new: &KnownClient) -> Option<usize> {
        let end_ms = |client: &KnownClient| client.not_after_ms.unwrap_or(i64::MAX);
        let listed = || self.listed.iter().enumerate();
        let longest_gone = listed().filter_map(|(at, client)| Some((gone_since_ms(client)?, at))).min();
        let last_to_end = listed().map(|(at, client)| (end_ms(client), at)).max();

        let ends_after_new = last_to_end.filter(|(end, _)| *end > end_ms(new));
        longest_gone.or(ends_after_new).map(|(_, at)| at)
    }
}

/// `None`: the client is connected.
fn gone_since_ms(client: &KnownClient) -> Option<i64> {
    let state = client.state.lock();
    if state.connections == 0 { Some(state.left_at_ms) } else { None }
}

fn chain_bytes(chain: &[CertificateDer<'_>]) -> usize {
    chain.iter().map(|der| der.len()).sum()
}

/// Returns when a chain ends. A CA in it that has ended already is one that the chain does without.
fn end_ms(chain: &[CertificateDer<'_>]) -> Option<i64> {
    let parsed = chain.iter().filter_map(|der| x509_parser::parse_x509_certificate(der).ok());
    let mut ends = parsed.map(|(_, certificate)| certificate.validity().not_after.timestamp().saturating_mul(1_000));

    let of_leaf = ends.next()?;
    Some(ends.filter(|end| *end > now_ms()).fold(of_leaf, i64::min))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;
    use crate::known_client::CertificateId;

    /// Connects with a certificate that ends in the year 2100 + `number`.
    fn connect(clients: &Clients, number: u8, host: u8) -> ClientConnection {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(2100 + i32::from(number), 1, 1);
        let chain = [params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().clone()];
        let certificate = Some(CertificateId { serial: vec![number], ..CertificateId::default() });
        let id = ClientId { certificate, host: Some([10, 0, 0, host].into()), ..ClientId::default() };
        clients.connect("acme", id, &chain)
    }

    #[test]
    fn of_too_many_certificates_those_are_listed_that_end_first() {
        let clients = Clients::default();
        let _open = Vec::from_iter((50..150).chain(0..50).map(|number| connect(&clients, number, 1)));
        let mut listed =
            Vec::from_iter(clients.of("acme").iter().map(|of| of.id.certificate.clone().unwrap().serial[0]));
        listed.sort_unstable();
        assert_eq!(listed, Vec::from_iter((0..).take(CLIENTS_MAX)));
    }

    #[test]
    fn many_hosts_of_one_certificate_share_an_entry() {
        let clients = Clients::default();
        let _open = Vec::from_iter((0..100).map(|host| connect(&clients, 1, host)));
        let counts = Vec::from_iter(clients.of("acme").iter().map(|client| client.state.lock().connections));
        assert_eq!((counts.len(), counts.iter().sum::<u64>()), (HOSTS_MAX + 1, 100));
    }

    #[test]
    fn a_stall_of_all_tenants_writes_few_lines_and_counts_the_rest() {
        let (clients, now) = (Clients::default(), std::time::Instant::now());
        let open =
            Vec::from_iter((0..1_000).map(|number| clients.connect(&format!("t{number}"), ClientId::default(), &[])));
        let logs = || open.iter().map(|connection| &connection.client().slow_log);

        let written = logs().filter_map(|log| log.line(now)).count();
        assert_eq!(written, 200);

        let next_minute = now + Duration::from_secs(60);
        assert_eq!(logs().next().unwrap().line(next_minute), Some(800));
    }

    #[test]
    fn a_tenant_is_forgotten_a_day_after_its_last_client() {
        let clients = Clients::default();
        let open = connect(&clients, 1, 1);
        clients.tenants.lock().sweep(now_ms() + 2 * KEPT_MS);
        assert_eq!(clients.tenant_names(), ["acme"]);
        drop(open);
        clients.tenants.lock().sweep(now_ms() + KEPT_MS);
        assert!(clients.tenant_names().is_empty());
    }
}
