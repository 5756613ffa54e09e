//! The reasons for which members cannot reach each other. Both sides log the reason, once, and both
//! blame the same certificate.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, SanType};
use tenure_etcd_shim::Tenure;
use tenure_etcd_shim::cell::ClusterState;
use tenure_etcd_shim::tls::{MemberTls, PeerTlsFiles};
use tenure_etcd_shim::tls_protocol::TlsProtocol;
use tenure_raft_server::transport::peers::{PeerIdentity, PeerStats, PeerTls, Peers, PeersConfig, serve};
use tenure_tests::wait;
use tokio::net::TcpListener;

use crate::client::{Authority, write};
use crate::scene::Log;

const DAY: Duration = Duration::from_secs(86_400);

fn named(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (SystemTime::now() - 10 * DAY).into();
    params
}

/// What is wrong with a member's certificate.
#[derive(Clone, Copy)]
enum Certificate {
    Good,
    Expired,
    /// Signed by another CA.
    Foreign,
    /// Signed by a CA that has expired.
    OfExpired,
    /// For another address.
    Elsewhere,
    /// A tenant's certificate.
    Tenants,
}

/// The CAs of a cell.
struct Authorities {
    trusted: Authority,
    foreign: Authority,
    expired: Authority,
}

impl Authorities {
    fn new() -> Self {
        let now = SystemTime::now();
        Authorities {
            trusted: Authority::with(named("trusted"), now + DAY),
            foreign: Authority::with(named("foreign"), now + DAY),
            expired: Authority::with(named("expired"), now - DAY),
        }
    }

    /// Writes the files of a member.
    fn write(&self, dir: &Path, name: &str, certificate: Certificate) -> PeerTlsFiles {
        let mut params = named(name);
        let address = if matches!(certificate, Certificate::Elsewhere) { [10, 0, 0, 7] } else { [127, 0, 0, 1] };
        params.subject_alt_names.push(SanType::IpAddress(address.into()));
        if matches!(certificate, Certificate::Tenants) {
            params.subject_alt_names.push(SanType::URI("tenure://tenant/acme".try_into().unwrap()));
        }
        if matches!(certificate, Certificate::Expired) {
            params.not_after = (SystemTime::now() - DAY).into();
        }
        let authority = match certificate {
            Certificate::Foreign => &self.foreign,
            Certificate::OfExpired => &self.expired,
            Certificate::Good | Certificate::Expired | Certificate::Elsewhere | Certificate::Tenants => &self.trusted,
        };
        let key = KeyPair::generate().unwrap();
        let pem = params.signed_by(&key, &authority.issuer).unwrap().pem();
        let file = |kind: &str, text: &str| write(dir, &format!("{name}.{kind}"), text);
        PeerTlsFiles::Files {
            cert_file: file("crt", &pem),
            key_file: file("key", &key.serialize_pem()),
            trusted_ca_file: Some(file(
                "ca",
                &format!("{}{}", self.trusted.certificate.pem(), self.expired.certificate.pem()),
            )),
            client: None,
        }
    }
}

impl Log {
    /// Returns the errors of all lines with this message.
    fn errors(&self, message: &str) -> Vec<String> {
        let lines = self.lines.lock();
        let with_message = lines.iter().filter(|line| line.get("message") == message);
        with_message.map(|line| line.0["error"].clone()).collect()
    }

    /// Returns the errors of the member that connects.
    fn connecting(&self) -> Vec<String> {
        self.errors("cannot reach a peer")
    }

    /// Returns the errors of the member that accepts.
    fn accepting(&self) -> Vec<String> {
        self.errors("a peer cannot connect")
    }
}

fn peers(member_id: u64, cluster_id: u64, files: PeerTlsFiles) -> (Peers, Arc<dyn PeerTls>) {
    let tls: Arc<dyn PeerTls> = Arc::new(MemberTls::new(files, TlsProtocol::default(), &[]).unwrap());
    let config = PeersConfig {
        identity: PeerIdentity { member_id, cluster_id },
        tls: Some(Arc::clone(&tls)),
        timeout: Duration::from_secs(10),
        snapshot_bytes_per_second: 1 << 20,
    };
    (Peers::new(config, tokio::runtime::Handle::current()), tls)
}

/// Serves as a member of cluster 7. Returns its address.
async fn listening(member_id: u64, files: Option<PeerTlsFiles>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (tls, files) = (files.is_some(), files.unwrap_or(PeerTlsFiles::Auto));
    let (peers, of_member) = peers(member_id, 7, files);
    tokio::spawn(serve(vec![listener], tls.then_some(of_member), peers, std::future::pending()));
    address
}

/// Begins to connect to member 2 at this URL.
fn connect(sender: &Peers, url: String) -> Arc<PeerStats> {
    sender.set_members(&[(2, vec![url])]);
    sender.set_names([(2, "m2")]);
    sender.stats().remove(0).1
}

async fn until(mut is_so: impl FnMut() -> bool) {
    wait::until("the condition becomes true", async || is_so().then_some(())).await;
}

#[tokio::test]
async fn both_sides_say_once_what_is_wrong_with_a_certificate() {
    use Certificate::{Elsewhere, Expired, Foreign, Good, OfExpired, Tenants};
    let dir = tempfile::tempdir().unwrap();
    let authorities = Authorities::new();
    let expired = "it has expired or is not valid yet, or its CA is so";
    let unknown = "the CA that signed it is not trusted there";
    let foreign = "is signed by CN=foreign, a CA that --peer-trusted-ca-file does not have";
    let of_tenant = "it is a tenant's or an administrator's, not a member's";
    let misnamed = "it does not have the name or address that was dialled, or none that is allowed there";
    // The certificates of m1, which connects, and of m2, which accepts. Then what each of them must
    // say about the wrong one.
    let cases = [
        ((Expired, Good), expired, "expired on "),
        ((OfExpired, Good), expired, "is signed by CN=expired, a CA that expired on "),
        ((Foreign, Good), unknown, foreign),
        ((Tenants, Good), of_tenant, "is a tenant's or an administrator's, not a member's"),
        ((Good, Expired), "expired on ", expired),
        ((Good, OfExpired), "is signed by CN=expired, a CA that expired on ", expired),
        ((Good, Foreign), foreign, unknown),
        ((Good, Elsewhere), "does not have the name or address 127.0.0.1, it has: 10.0.0.7", misnamed),
    ];
    for ((connects, accepts), told_by_first, told_by_second) in cases {
        let (log, _guard) = Log::begin(None);
        let url = format!("https://{}", listening(2, Some(authorities.write(dir.path(), "m2", accepts))).await);
        let (sender, _) = peers(1, 7, authorities.write(dir.path(), "m1", connects));
        let stats = connect(&sender, url.clone());
        until(|| stats.sent_failures() >= 8).await;
        sender.stop();
        let [first, second] = [log.connecting(), log.accepting()];
        assert_eq!((first.len(), second.len()), (1, 1), "once for many attempts: {first:?} {second:?}");
        let [own, other] = ["it refuses our certificate", "its certificate"];
        let (subject, [by_first, by_second]) =
            if matches!(accepts, Good) { ("CN=m1", [own, other]) } else { ("CN=m2", [other, own]) };
        let colon = |said: &str| if said == own { ":" } else { "" };
        let told_by_first = format!("{by_first} ({subject}){} {told_by_first}", colon(by_first));
        let told_by_second = format!("{by_second} ({subject}){} {told_by_second}", colon(by_second));
        assert!(first[0].starts_with(&format!("connect to {url}: {told_by_first}")), "{first:?}");
        assert!(second[0].starts_with(&told_by_second), "{second:?}");
        assert_eq!(stats.unreachable_reason().as_ref(), first.first());
    }
}

#[tokio::test]
async fn a_new_reason_is_told_and_none_is_left_when_a_member_is_reached() {
    let (log, _guard) = Log::begin(None);
    let dir = tempfile::tempdir().unwrap();
    let authorities = Authorities::new();
    let url = format!("https://{}", listening(2, Some(authorities.write(dir.path(), "m2", Certificate::Good))).await);
    let (sender, _) = peers(1, 7, authorities.write(dir.path(), "m1", Certificate::Expired));
    // Nothing listens at port 1.
    let stats = connect(&sender, "https://127.0.0.1:1".to_string());
    until(|| stats.sent_failures() >= 8).await;
    assert_eq!(log.connecting(), ["connect to https://127.0.0.1:1: connection refused"]);
    sender.set_members(&[(2, vec![url])]);
    until(|| log.connecting().len() == 2).await;
    // The files of a running member change.
    authorities.write(dir.path(), "m1", Certificate::Foreign);
    until(|| log.connecting().len() == 3).await;
    let reasons = log.connecting();
    assert!(reasons[1].contains("it has expired") && reasons[2].contains("is not trusted there"), "{reasons:?}");
    assert_eq!(log.accepting().len(), 2);
    authorities.write(dir.path(), "m1", Certificate::Good);
    until(|| stats.unreachable_reason().is_none()).await;
    let lines = log.lines.lock();
    let of_peer = lines.iter().filter(|line| line.0.contains_key("peer"));
    assert!(of_peer.map(|line| (&*line.0["peer"], &*line.0["name"])).all(|named| named == ("2", "m2")), "{lines:?}");
}

#[tokio::test]
async fn what_is_no_matter_of_certificates_is_told_too() {
    let dir = tempfile::tempdir().unwrap();
    let authorities = Authorities::new();
    let files = |name| authorities.write(dir.path(), name, Certificate::Good);
    let cases = [
        ("https", 7, 3, true, "this is member 3", "refused as member 1: this is member 3"),
        ("https", 8, 2, true, "cluster ID mismatch", "refused as member 1: cluster ID mismatch"),
        (
            "https",
            7,
            2,
            false,
            "it does not speak TLS",
            "it speaks TLS, this member does not: its URLs have to begin with http",
        ),
        ("http", 7, 2, true, "it speaks TLS: its URL has to begin with https", "it does not speak TLS"),
    ];
    for (scheme, cluster, listener, secure, told_by_first, told_by_second) in cases {
        let (log, _guard) = Log::begin(None);
        let url = format!("{scheme}://{}", listening(listener, secure.then(|| files("m2"))).await);
        let (sender, _) = peers(1, cluster, files("m1"));
        let stats = connect(&sender, url.clone());
        until(|| stats.sent_failures() >= 8).await;
        sender.stop();
        let (first, second) = (log.connecting(), log.accepting());
        assert!(first.iter().any(|told| told.contains(&url) && told.ends_with(told_by_first)), "{first:?}");
        // Without TLS, the end of the connection may overtake what a TLS server says. Then two
        // reasons take turns.
        assert!(first.len() <= if scheme == "http" { 2 } else { 1 }, "{first:?}");
        assert_eq!(second, [told_by_second]);
    }
}

// The error must name the wrong certificate. Without that, it would say only that the member's name
// was not found, or that a connection was closed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_member_that_is_not_trusted_says_so() {
    let dir = tempfile::tempdir().unwrap();
    let authorities = Authorities::new();
    let foreign = Authorities::new();
    let url = format!("https://{}", listening(2, Some(authorities.write(dir.path(), "m2", Certificate::Good))).await);
    let own = "https://127.0.0.1:1".to_string();
    let (begun, added) = (vec![("m2".to_string(), vec![url.clone()])], ("m1".to_string(), vec![own.clone()]));
    let with_own = [begun.clone(), vec![added]].concat();
    // Members that have the wrong certificate themselves, or trust the wrong CA.
    let own_foreign = authorities.write(dir.path(), "m1", Certificate::Foreign);
    std::fs::create_dir(dir.path().join("foreign")).unwrap();
    let trusts_foreign = foreign.write(&dir.path().join("foreign"), "m1", Certificate::Good);
    for (files, wrong) in [
        (own_foreign, "it refuses our certificate (CN=m1): the CA that signed it is not trusted there"),
        (trusts_foreign, "its certificate (CN=m2) is signed by another CA than the CN=trusted"),
    ] {
        for (members, state, said) in [
            (&with_own, ClusterState::Existing, "could not retrieve cluster information from the given URLs"),
            (&begun, ClusterState::New, "couldn't find local name \"m1\" in the initial cluster configuration"),
            (&begun, ClusterState::Existing, "couldn't find local name \"m1\" in the initial cluster configuration"),
        ] {
            let builder = Tenure::builder().data_dir(dir.path().join("data")).name("m1");
            let builder = builder.bootstrap(vec![own.clone()], "token").initial_cluster(members.clone(), state);
            let error = builder.peer_tls(files.clone()).start().await.map(drop).unwrap_err().to_string();
            assert!(error.starts_with(said) && error.contains(&format!("connect to {url}: {wrong}")), "{error}");
        }
    }
}
