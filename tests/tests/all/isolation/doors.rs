//! Every door of a member, tried with every kind of credential.
//!
//! One CA signs for clients, administrators and members, and it has no path length. That is the
//! worst case, and kubeadm's. Each credential lists what it opens, and all else must stay shut.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, SanType, SerialNumber};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;
use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_etcd_shim::Tenure;
use tenure_etcd_shim::builder::{ADMIN_SOCKET, Builder};
use tenure_etcd_shim::issuer::IssuerFiles;
use tenure_etcd_shim::tls::files::{PeerTlsFiles, TlsFiles};
use tonic::transport::Channel;

use super::PATIENCE;

/// The doors over TCP, in the order of the member's addresses, and then those that share one.
const DOORS: [&str; 9] =
    ["common", "of acme", "of globex", "cleartext of acme", "metrics", "admin", "peer", "named acme", "named globex"];

/// Tenants by the values of their key `k`, in base64.
const TENANTS: [(&str, &str); 4] =
    [("default", "ZGVmYXVsdA=="), ("acme", "YWNtZQ=="), ("globex", "Z2xvYmV4"), ("initech", "aW5pdGVjaA==")];

/// A certificate with its key, and the CAs above it without the root.
struct Holder {
    params: CertificateParams,
    key: KeyPair,
    chain: Vec<rcgen::Certificate>,
    is_root: bool,
}

/// Signs a certificate. Names that begin with `tenure:` are URIs, and `CA` makes it one.
fn sign(issuer: Option<&Holder>, common_name: &str, names: &[&str]) -> Holder {
    sign_key(issuer, common_name, names, KeyPair::generate().unwrap())
}

fn sign_key(issuer: Option<&Holder>, common_name: &str, names: &[&str], key: KeyPair) -> Holder {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.serial_number = Some(SerialNumber::from_slice(common_name.as_bytes()));
    for name in names {
        match *name {
            "CA" => params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained),
            uri if uri.starts_with("tenure:") => params.subject_alt_names.push(SanType::URI(uri.try_into().unwrap())),
            host => params.subject_alt_names.push(SanType::DnsName(host.try_into().unwrap())),
        }
    }
    let signed = match issuer {
        Some(issuer) => params.signed_by(&key, &Issuer::from_params(&issuer.params, &issuer.key)),
        None => params.self_signed(&key),
    };
    let above = issuer.filter(|issuer| !issuer.is_root).map(|issuer| issuer.chain.clone()).unwrap_or_default();
    Holder { params, key, chain: [vec![signed.unwrap()], above].concat(), is_root: issuer.is_none() }
}

impl Holder {
    fn pem(&self) -> String {
        self.chain[0].pem()
    }
}

trait Stream: Read + Write {}
impl<S: Read + Write> Stream for S {}

/// A member in this process, with all kinds of doors.
struct House {
    tenure: Tenure,
    addresses: Vec<SocketAddr>,
    admin: AdminClient<Channel>,
    ca: Holder,
    _dir: TempDir,
}

impl House {
    /// Starts a member that trusts `ca` and `also`, on its client ports and on its peer port.
    async fn start(ca: Holder, also: &[&Holder], change: impl FnOnce(Builder, &TempDir) -> Builder) -> House {
        let dir = tempfile::tempdir().unwrap();
        let own = sign(Some(&ca), "member", &["cell.test", "*.cell.test"]);
        let trusted: String = [&&ca].into_iter().chain(also).map(|ca| ca.pem()).collect();
        let [cert_file, key_file, trusted] = [("crt", own.pem()), ("key", own.key.serialize_pem()), ("ca", trusted)]
            .map(|(name, pem)| (std::fs::write(dir.path().join(name), pem).unwrap(), dir.path().join(name)).1);
        // The member does not tell the port of its peers. No other test has this host.
        let [_, _, high, low] = std::process::id().to_be_bytes();
        let peer = TcpListener::bind(SocketAddr::from(([127, 38, high, low.max(1)], 0))).unwrap().local_addr().unwrap();
        let (secure, trusted_ca_file) = ("https://127.0.0.1:0", Some(trusted));
        // As the manual has it, the issuer's file is the file of trusted CAs.
        std::fs::write(dir.path().join("ca.key"), ca.key.serialize_pem()).unwrap();
        let builder = Tenure::builder()
            .issuer(IssuerFiles { cert_file: dir.path().join("ca"), key_file: dir.path().join("ca.key") })
            .data_dir(dir.path().join("data"))
            .name("m1")
            .admin_socket()
            .cell_domain("cell.test")
            .listen(secure)
            .tls(TlsFiles::Files {
                cert_file: cert_file.clone(),
                key_file: key_file.clone(),
                trusted_ca_file: trusted_ca_file.clone(),
            })
            .peer_tls(PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file, client: None })
            .peer_listen(format!("https://{peer}"));
        let tenure = change(builder, &dir).metrics_listen(secure).admin_listen(secure).start().await.unwrap();
        let addresses = [tenure.addresses(), &[peer]].concat();
        let admin = tenure_tests::admin::connect(&dir.path().join("data").join(ADMIN_SOCKET));
        House { tenure, addresses, admin, ca, _dir: dir }
    }

    /// Starts a member with the tenants and their listeners.
    async fn with_tenants(ca: Holder, also: &[&Holder]) -> House {
        let house = House::start(ca, also, |builder, _| {
            let builder =
                builder.tenant_listen("acme", "https://127.0.0.1:0").tenant_listen("globex", "https://127.0.0.1:0");
            builder.tenant_listen("acme", "http://127.0.0.1:0").tenant("initech")
        })
        .await;
        for (tenant, _) in TENANTS {
            house.tenure.client(tenant).unwrap().put("k", tenant).await.unwrap();
        }
        house
    }

    /// Gives a tenant CAs as the admin API does not: as if it had arrived with them.
    async fn arrives_with(&self, tenant: &str, authorities: &[&Holder]) {
        let (cell, certificates) = (self.tenure.cell(), authorities.iter().map(|ca| ca.chain[0].der().to_vec().into()));
        cell.set_trusted_ca(&cell.tenant(tenant).unwrap(), certificates.collect()).await.unwrap();
    }

    async fn revoke(&self, tenant: &str, common_name: &'static str) {
        let cell = self.tenure.cell();
        cell.revoke_serial(&cell.tenant(tenant).unwrap(), common_name.into(), i64::MAX).await.unwrap();
    }

    fn connect(&self, door: &str, holder: Option<&Holder>) -> Box<dyn Stream> {
        let from_end = ["peer", "admin", "metrics"].iter().position(|last| *last == door);
        let at = from_end.map(|at| self.addresses.len() - 1 - at).or(DOORS[..4].iter().position(|of| *of == door));
        let stream = TcpStream::connect(self.addresses[at.unwrap_or(0)]).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_nodelay(true).unwrap();
        if door.starts_with("cleartext") {
            return Box::new(stream);
        }
        let mut roots = RootCertStore::empty();
        roots.add(self.ca.chain[0].der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match holder {
            Some(Holder { chain, key, .. }) => {
                let chain: Vec<CertificateDer<'_>> = chain.iter().map(|link| link.der().clone()).collect();
                config.with_client_auth_cert(chain, PrivateKeyDer::Pkcs8(key.serialize_der().into())).unwrap()
            }
            None => config.with_no_client_auth(),
        };
        let name = door.strip_prefix("named ").map_or("cell.test".to_string(), |tenant| format!("{tenant}.cell.test"));
        Box::new(StreamOwned::new(ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap(), stream))
    }

    /// Returns a connection of HTTP/2, if the door admits it.
    fn enter(&self, door: &str, holder: Option<&Holder>) -> Option<Box<dyn Stream>> {
        let mut stream = self.connect(door, holder);
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").ok()?;
        stream.read_exact(&mut [0]).ok().map(|()| stream)
    }

    /// Returns the tenant that a credential reaches at a door, or `open` where there are none.
    fn reaches(&self, door: &str, holder: Option<&Holder>) -> Option<&'static str> {
        if ["metrics", "admin", "peer"].contains(&door) {
            return self.enter(door, holder).map(|_| "open");
        }
        let (mut stream, mut answer) = (self.connect(door, holder), Vec::new());
        let request = b"POST /v3/kv/range HTTP/1.0\r\nHost: localhost\r\nContent-Length: 14\r\n\r\n{\"key\":\"aw==\"}";
        let _ = stream.write_all(request).and_then(|()| stream.read_to_end(&mut answer));
        let answer = String::from_utf8_lossy(&answer);
        TENANTS.iter().find(|(_, value)| answer.contains(value)).map(|(tenant, _)| *tenant)
    }
}

/// Waits until the member closes a connection that [`House::enter`] has returned.
#[track_caller]
fn is_closed(mut stream: Box<dyn Stream>) {
    const PING: u8 = 6;
    let began = std::time::Instant::now();
    let mut answer_frame = || {
        // The first byte of a frame has been read.
        let mut head = [0; 8];
        stream.read_exact(&mut head)?;
        let mut body = vec![0; usize::from(u16::from_be_bytes([head[0], head[1]]))];
        stream.read_exact(&mut body)?;
        // The peer port would also close a connection that answers no pings.
        if head[2] == PING {
            stream.write_all(&[&[0, 0, 8, PING, 1, 0, 0, 0, 0][..], &body].concat())?;
        }
        stream.read_exact(&mut [0])
    };
    while answer_frame().is_ok() && began.elapsed() < PATIENCE {}
    assert!(began.elapsed() < PATIENCE, "the connection stays open");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_credential_opens_its_own_doors_alone() {
    const ACME: &str = "tenure://tenant/acme";
    const GLOBEX: &str = "tenure://tenant/globex";
    const INITECH: &str = "tenure://tenant/initech";
    const DEFAULT: &str = "tenure://tenant/default";
    const ADMIN: &str = "tenure://admin";
    let ca = sign(None, "cell", &["CA"]);
    let own = sign(None, "own", &["CA"]);
    let in_file = sign(None, "in the file", &["CA"]);
    let below_cell = sign(Some(&ca), "below the cell", &["CA"]);
    let between = sign(Some(&ca), "between", &["CA"]);
    let far_below = sign(Some(&between), "far below", &["CA"]);
    let crossed = sign_key(Some(&ca), "crossed", &["CA"], KeyPair::from_pem(&own.key.serialize_pem()).unwrap());
    let of_initech = sign(None, "of initech", &["CA"]);
    let below_initech = sign(Some(&of_initech), "below initech", &["CA"]);
    let house = House::with_tenants(ca, &[&in_file]).await;
    house.arrives_with("acme", &[&own, &in_file, &below_cell, &far_below, &below_initech]).await;
    // A tenant that trusts the cell's CA must not shut out those whom that CA has signed.
    house.arrives_with("initech", &[&of_initech, &house.ca]).await;
    house.revoke("globex", "revoked").await;
    house.revoke("default", "revoked").await;

    let tenant = |name| [("common", name)];
    let acme = [("common", "acme"), ("of acme", "acme"), ("named acme", "acme")];
    let globex = [("common", "globex"), ("of globex", "globex"), ("named globex", "globex")];
    let (nameless, member) = ([("of globex", "globex")], [("of globex", "globex"), ("peer", "open")]);
    let mut table = vec![(None, Vec::new())];
    let mut add = |issuer: &Holder, name: &str, names: &[&str], opens: &[(&'static str, &'static str)]| {
        table.push((Some(sign(Some(issuer), name, names)), opens.to_vec()));
    };
    for of_cell in [&house.ca, &between] {
        add(of_cell, "globex", &[GLOBEX], &globex);
        add(of_cell, "operator", &[DEFAULT], &[("common", "default"), ("metrics", "open")]);
        add(of_cell, "admin", &[ADMIN], &[("admin", "open")]);
        add(of_cell, "viewer", &["tenure://admin/read-only"], &[("admin", "open")]);
        add(of_cell, "member", &["m2.test"], &member);
        add(of_cell, "m1", &[], &member);
        add(of_cell, "member", &[], &member);
        add(of_cell, "old client", &[], &nameless);
        add(of_cell, "empty host", &[""], &nameless);
        add(of_cell, "acme", &[ACME], &[]);
        add(of_cell, "two tenants", &[GLOBEX, DEFAULT], &[]);
        add(of_cell, "no such tenant", &["tenure://tenant/nobody"], &[]);
        for revoked in [GLOBEX, DEFAULT, ADMIN] {
            add(of_cell, "revoked", &[revoked], &[]);
        }
    }
    add(&of_initech, "initech", &[INITECH], &tenant("initech"));
    add(&house.ca, "initech", &[INITECH], &tenant("initech"));
    let stranger = sign(None, "stranger", &["CA"]);
    let (client, deeper) = (sign(Some(&house.ca), "client", &[GLOBEX]), sign(Some(&below_cell), "deeper", &["CA"]));
    for issuer in [&own, &in_file, &below_cell, &far_below, &below_initech, &deeper, &crossed, &stranger, &client] {
        let is = |any: &[&Holder]| any.iter().any(|one| std::ptr::eq(*one, issuer));
        add(issuer, "acme", &[ACME], if is(&[&crossed, &stranger, &client]) { &[] } else { &acme });
        // A tenant's listener takes any certificate that does not name another tenant, if
        // the CAs of both vouch for it.
        let of_both = is(&[&in_file, &below_cell, &far_below, &deeper]);
        for names in [&[][..], &["m2.test"], &[ACME, ADMIN]] {
            add(issuer, "of acme", names, if of_both { &[("of acme", "acme")] } else { &[] });
        }
        for names in [&[GLOBEX][..], &[INITECH], &[DEFAULT], &[ADMIN], &["tenure://passes-on/globex"]] {
            add(issuer, "impostor", names, &[]);
        }
    }
    table.push((Some(sign_key(Some(&house.ca), "the CA itself", &["CA", "m2.test"], below_cell.key)), Vec::new()));

    let mut wrong = Vec::new();
    for (holder, opens) in &table {
        let opened = DOORS.into_iter().filter_map(|door| Some((door, house.reaches(door, holder.as_ref())?)));
        let (opened, opens) = (BTreeMap::from_iter(opened), BTreeMap::from_iter(opens.iter().copied()));
        if opened != opens {
            let (_, leaf) =
                x509_parser::parse_x509_certificate(holder.as_ref().unwrap_or(&house.ca).chain[0].der()).unwrap();
            let names = holder.as_ref().map(|holder| &holder.params.subject_alt_names);
            wrong.push(format!("{} {names:?} by {}: {opened:?}, want {opens:?}", leaf.subject(), leaf.issuer()));
        }
    }
    assert!(wrong.is_empty(), "{} of {} credentials:\n{}", wrong.len(), table.len(), wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_is_given_no_ca_that_opens_more() {
    let (also, own) = (sign(None, "also", &["CA"]), sign(None, "own", &["CA"]));
    let house = House::with_tenants(sign(None, "cell", &["CA"]), &[&also]).await;
    let trust = async |tenant: &str, ca_pem: String, is_restored: bool| {
        let mut request = tonic::Request::new(api::SetTrustedCaRequest { tenant: tenant.to_string(), ca_pem });
        if is_restored {
            request.metadata_mut().insert(tenure_admin_api::RESTORED_METADATA, 1.into());
        }
        house.admin.clone().set_trusted_ca(request).await.err().map(|status| status.message().to_string())
    };
    assert_eq!(trust("globex", own.pem(), false).await, None);
    let below = |issuer| sign(Some(issuer), "below", &["CA"]).pem();
    for (ca_pem, refusal) in [
        (house.ca.pem(), "is a CA of the cell"),
        (also.pem(), "is a CA of the cell"),
        (sign(None, "good", &["CA"]).pem() + &below(&house.ca), "is signed by the cell's CA"),
        (below(&also), "is signed by the cell's CA"),
        (below(&own), "is signed by the CA of tenant globex"),
    ] {
        let refused = trust("acme", ca_pem, false).await.unwrap_or_default();
        assert!(refused.contains(refusal), "{refused}");
    }
    assert_eq!(trust("acme", below(&house.ca), true).await, None, "a restore gives back what the tenant had");
}

#[tokio::test(flavor = "multi_thread")]
async fn open_connections_end_with_their_credential() {
    let house = House::with_tenants(sign(None, "cell", &["CA"]), &[]).await;
    let enter = |door, issuer, name, names: &[&str]| house.enter(door, Some(&sign(Some(issuer), name, names))).unwrap();

    let monitor = enter("metrics", &house.ca, "monitor", &["tenure://tenant/default"]);
    house.revoke("default", "monitor").await;
    is_closed(monitor);

    let between = sign(Some(&house.ca), "between", &["CA"]);
    let open = [("common", "tenure://tenant/globex"), ("admin", "tenure://admin"), ("peer", "m2.test")]
        .map(|(door, name)| enter(door, &between, "through", &[name]));
    let cleartext = house.enter("cleartext of acme", None).unwrap();
    house.arrives_with("acme", &[&between]).await;
    open.into_iter().chain([cleartext]).for_each(is_closed);
}

#[tokio::test(flavor = "multi_thread")]
async fn sharing_shuts_old_clients_out_of_every_door() {
    let house = House::start(sign(None, "cell", &["CA"]), &[], |builder, _| builder).await;
    let old = sign(Some(&house.ca), "old client", &[]);
    let doors = ["common", "metrics", "peer"];
    let open = doors.map(|door| house.enter(door, Some(&old)).expect(door));
    house.tenure.cell().create_tenant("acme").await.unwrap();
    open.into_iter().for_each(is_closed);
    assert!(doors.iter().all(|door| house.enter(door, Some(&old)).is_none()));
}

/// Members may connect with certificates that name no host.
#[tokio::test(flavor = "multi_thread")]
async fn members_without_a_host_stay_members_in_a_shared_cell() {
    for how in ["allowed by name", "as this member", "of another CA"] {
        let (ca, of_members) = (sign(None, "cell", &["CA"]), sign(None, "members", &["CA"]));
        let issuer = if how == "of another CA" { &of_members } else { &ca };
        let (member, own) = (sign(Some(issuer), "peer-2", &[]), sign(Some(issuer), "peer-1", &[]));
        let trusted = issuer.pem();
        let house = House::start(ca, &[], |builder, dir| {
            let path = |name: &str| dir.path().join(name);
            std::fs::write(path("own"), own.pem() + &own.key.serialize_pem()).unwrap();
            std::fs::write(path("members"), trusted).unwrap();
            let mut filter = tenure_etcd_shim::tls::CertificateFilter::default();
            filter.common_names.extend((how == "allowed by name").then(|| "peer-2".to_string()));
            let client = (how == "as this member").then(|| (path("own"), path("own")));
            let (cert_file, key_file, trusted_ca_file) = (path("crt"), path("key"), Some(path("members")));
            builder.shared_cell().peer_filter(filter).peer_tls(PeerTlsFiles::Files {
                cert_file,
                key_file,
                trusted_ca_file,
                client,
            })
        })
        .await;
        assert!(house.enter("peer", Some(&member)).is_some(), "{how}");
    }
}
