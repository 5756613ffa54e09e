//! A served cell with everything that an operator has, for the tests of several files.
//!
//! A [`Scene`] creates tenants, issues their certificates and connects as their clients. A [`Log`]
//! collects what the cell logs.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_admin_api::v1::{self as api, State};
use tenure_etcd_shim::Tenure;
use tenure_etcd_shim::builder::{ADMIN_SOCKET, Builder};
use tenure_etcd_shim::flags::TlsFiles;
use tenure_etcd_shim::issuer::IssuerFiles;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Notify;
use tonic::transport::Channel;
use tracing::field::{Field, Visit};
use tracing::subscriber::{DefaultGuard, set_default, set_global_default};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::registry;

use crate::client::{Authority, Identity, Secured, connect, put, signing_request, write};

/// A cell with TLS, a CA that signs for tenants, and the admin socket. It listens for clients, for
/// administrators and for monitoring, in this order.
pub(crate) struct Scene {
    pub(crate) dir: tempfile::TempDir,
    pub(crate) tenure: Tenure,
    pub(crate) authority: Authority,
    pub(crate) admin: AdminClient<Channel>,
}

/// Describes a member with a certificate of `server` that trusts the clients of `clients`.
pub(crate) fn tls_builder(dir: &Path, server: &Authority, clients: Option<&Authority>) -> Builder {
    let identity = server.sign(&[]);
    let files = TlsFiles::Files {
        cert_file: write(dir, "server.crt", &identity.pem),
        key_file: write(dir, "server.key", &identity.key.serialize_pem()),
        trusted_ca_file: clients.map(|ca| write(dir, "ca.crt", &ca.certificate.pem())),
    };
    Tenure::builder().data_dir(dir.join("data")).tls(files)
}

/// Tells whether a client with this certificate can write through the first listener.
pub(crate) async fn gets_in(tenure: &Tenure, authority: &Authority, identity: &Identity) -> bool {
    match connect(tenure.addresses()[0], authority, Some(identity), b"h2").await {
        Ok(stream) => put(stream, "k").await.is_ok(),
        Err(_) => false,
    }
}

impl Scene {
    pub(crate) async fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::new();
        let cert_file = write(dir.path(), "ca.crt", &authority.certificate.pem());
        let key_file = write(dir.path(), "ca.key", &authority.issuer.key().serialize_pem());
        let builder = tls_builder(dir.path(), &authority, None).issuer(IssuerFiles { cert_file, key_file });
        let builder = builder
            .listen("https://127.0.0.1:0")
            .admin_listen("https://127.0.0.1:0")
            .admin_socket()
            .cell_domain("cell.example");
        let tenure = builder.metrics_listen("http://127.0.0.1:0").start().await.unwrap();
        let admin = tenure_tests::admin::connect(&dir.path().join("data").join(ADMIN_SOCKET));
        Scene { dir, tenure, authority, admin }
    }

    pub(crate) async fn create(&mut self, name: &str) -> api::Tenant {
        let request = api::CreateTenantRequest { name: name.to_string(), ..Default::default() };
        self.admin.create_tenant(request).await.unwrap().into_inner().tenant.unwrap()
    }

    /// Creates a tenant, and returns an identity that opens it.
    pub(crate) async fn enroll(&mut self, name: &str) -> Identity {
        self.create(name).await;
        self.credentials(name).await.0
    }

    /// Stops the cell once the space of deleted tenants is released. After that, nothing writes to
    /// its directory.
    pub(crate) async fn close(self) {
        let mut changes = self.tenure.cell().tenants_changed();
        while !self.tenure.cell().deleted_tenants().is_empty() {
            changes.changed().await.unwrap();
        }
        self.tenure.stop().await;
    }

    /// Sets limits of a tenant. Those that are not mentioned stay as they are. 0: no limit.
    pub(crate) async fn limit(&mut self, name: &str, limits: api::Limits) {
        let update = api::UpdateTenantRequest { name: name.to_string(), limits: Some(limits), ..Default::default() };
        self.admin.update_tenant(update).await.unwrap();
    }

    /// Returns the row of a tenant in `Top`.
    pub(crate) async fn top(&mut self, tenant: &str) -> api::top_response::Row {
        let top = self.admin.top(api::TopRequest { limit: 0 }).await.unwrap().into_inner();
        top.rows.into_iter().find(|row| row.tenant == tenant).unwrap()
    }

    pub(crate) async fn set_state(&mut self, name: &str, state: State) {
        let request = api::SetTenantStateRequest { name: name.to_string(), state: state.into() };
        self.admin.set_tenant_state(request).await.unwrap();
    }

    pub(crate) async fn credentials(&mut self, tenant: &str) -> (Identity, api::IssueCredentialsResponse) {
        let (key, csr_der) = signing_request();
        let request = api::IssueCredentialsRequest { tenant: tenant.to_string(), csr_der, ..Default::default() };
        let issued = self.admin.issue_credentials(request).await.unwrap().into_inner();
        (Identity::issued(issued.certificate_pem.clone(), key), issued)
    }

    pub(crate) async fn connect(&self, identity: &Identity) -> std::io::Result<Secured> {
        connect(self.tenure.addresses()[0], &self.authority, Some(identity), b"h2").await
    }

    /// Connects, and waits until the server has admitted the connection. In TLS 1.3 the client's
    /// handshake ends before the server has checked the client's certificate.
    pub(crate) async fn admitted(&self, identity: &Identity) -> Secured {
        let mut stream = self.connect(identity).await.unwrap();
        stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
        stream.read_exact(&mut [0; 9]).await.unwrap();
        stream
    }

    pub(crate) async fn gets_in(&self, identity: &Identity) -> bool {
        gets_in(&self.tenure, &self.authority, identity).await
    }
}

/// Waits until the server closes the connection.
pub(crate) async fn closed(mut stream: Secured) {
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest).await;
}

/// The fields of a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Line(pub(crate) BTreeMap<&'static str, String>);

impl Line {
    pub(crate) fn get(&self, field: &str) -> &str {
        self.0.get(field).map_or("", String::as_str)
    }
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_string());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}

/// The log lines of this thread. The server's tasks run on the test's own thread.
#[derive(Clone, Default)]
pub(crate) struct Log {
    target: Option<&'static str>,
    pub(crate) lines: Arc<Mutex<Vec<Line>>>,
    pub(crate) written: Arc<Notify>,
}

impl<S: tracing::Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if self.target.is_none_or(|target| event.metadata().target() == target) {
            let mut line = Line::default();
            event.record(&mut line);
            self.lines.lock().push(line);
            self.written.notify_one();
        }
    }
}

impl Log {
    /// Collects the lines of one target, or all of them, until the guard is dropped.
    pub(crate) fn begin(target: Option<&'static str>) -> (Self, DefaultGuard) {
        // `tracing` switches a line off for all threads if the first thread to reach it has no
        // subscriber. Under `cargo test` that may be another test's thread.
        let _ = set_global_default(registry());
        let log = Log { target, ..Log::default() };
        (log.clone(), set_default(registry().with(log)))
    }
}
