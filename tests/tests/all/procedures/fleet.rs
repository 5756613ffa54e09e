//! Cells in this process, and ways to step through a procedure.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::BoxFuture;
use tempfile::TempDir;
use tenure_admin_api::v1 as api;
use tenure_etcd_client::{EtcdAddress, EtcdTls};
use tenure_etcd_shim::Tenure;
use tenure_etcd_shim::client::Client;
use tenure_etcd_shim::command_line::{Invocation, parse};
use tenure_provisioner::cell_init::{Member, Start, init};
use tenure_provisioner::cells::Cell;
use tenure_provisioner::credentials::issue;
use tenure_provisioner::fleet::{CellClient, RetryPolicy};
use tenure_provisioner::transfer::{NewTenant, Progress, Step};
use tenure_tests::cluster::{Claim, free_address};
use tokio::sync::Notify;

/// A cell of one member, with TLS and a CA of its own.
pub(crate) struct TestCell {
    pub(super) member: Tenure,
    pub(super) dir: TempDir,
    _port: Claim,
}

impl TestCell {
    /// `{}` in a flag stands for the cell's directory.
    pub(crate) async fn start(flags: &str) -> TestCell {
        // Other cells proxy to the address that this one advertises.
        let (dir, (address, _port)) = (cell_dir(), free_address());
        TestCell { member: start_member(dir.path(), address, flags).await, dir, _port }
    }

    /// Returns the cell as an administrator lists it who calls it `name`.
    pub(crate) fn named(&self, name: &str) -> Cell {
        listed(self.dir.path(), name)
    }

    pub(crate) async fn admin(&self, name: &str) -> CellClient {
        let retry = RetryPolicy { attempts: 600, pause: Duration::from_millis(100), ..RetryPolicy::default() };
        CellClient::connect(&self.named(name), None, retry).await.unwrap()
    }

    /// Returns a client of a tenant, which is created with a few changes unless it exists.
    pub(crate) async fn filled(&self, tenant: &str) -> Client {
        let client = Client::new(self.member.cell().create_tenant(tenant).await.unwrap());
        for key in ["a", "b", "a"] {
            client.put(key, tenant.to_string()).await.unwrap();
        }
        client
    }

    pub(crate) async fn tenant(&self, name: &str) -> Option<api::Tenant> {
        self.admin("any").await.tenant(name).await.unwrap()
    }

    /// Returns how a client with new credentials of a tenant reaches this cell.
    pub(super) async fn address(&self, name: &str) -> EtcdAddress {
        let (issued, dir) =
            (issue(&mut *self.admin("any").await, name, "", 0).await.unwrap(), self.dir.path().join(name));
        issued.write(&dir, true).unwrap();
        let [cacert, cert, key] = ["ca.crt", "client.crt", "client.key"].map(|file| Some(dir.join(file)));
        EtcdAddress { endpoints: issued.endpoints, tls: EtcdTls { cacert, cert, key }, user: None }
    }

    /// Returns the hash of a tenant's keys and values.
    pub(super) async fn content(&self, name: &str) -> Vec<u8> {
        let request = api::HashTenantRequest { name: name.to_string(), revision: 0 };
        self.admin("any").await.client.hash_tenant(request).await.unwrap().into_inner().sha256
    }

    /// Returns the ids of the histories that the cell is receiving.
    pub(super) async fn unfinished(&self) -> Vec<u32> {
        self.admin("any").await.restores().await.unwrap().iter().map(|restore| restore.id).collect()
    }
}

/// Returns a directory with a CA, a member's certificates and a key for backups.
pub(super) fn cell_dir() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    init(dir.path(), None, &[Member::parse("m=127.0.0.1").unwrap()], Start::New).unwrap();
    std::fs::write(dir.path().join("key"), "ab".repeat(32)).unwrap();
    dir
}

/// Starts the member of a [`cell_dir`], for which `{}` in a flag stands.
pub(super) async fn start_member(dir: &Path, address: SocketAddr, flags: &str) -> Tenure {
    let flags = format!(
        "--data-dir {{}}/data --listen-client-urls https://{address} --listen-peer-urls http://127.0.0.1:0 \
         --cert-file {{}}/m/server.crt --key-file {{}}/m/server.key --trusted-ca-file {{}}/ca.crt \
         --issuer-cert-file {{}}/ca.crt --issuer-key-file {{}}/ca.key --shared-cell {flags}"
    );
    let flags = flags.split_whitespace().map(|word| word.replace("{}", dir.to_str().unwrap()));
    let Invocation::Run(line) = parse(flags, []).unwrap() else { panic!("the flags start no member") };
    line.builder.start().await.unwrap()
}

/// Returns how an administrator reaches the member of a [`cell_dir`].
pub(super) fn listed(dir: &Path, name: &str) -> Cell {
    let endpoints = vec![format!("unix:{}/data/admin.sock", dir.display())];
    Cell { name: name.to_string(), endpoints, ..Cell::default() }
}

pub(super) fn new_tenant(name: &str) -> NewTenant {
    NewTenant { name: name.to_string(), ..NewTenant::default() }
}

/// Records the steps, and acts before the first of one kind.
#[derive(Default)]
pub(super) struct Steps<'a> {
    taken: Mutex<Vec<Step>>,
    action: Mutex<Option<(Step, BoxFuture<'a, ()>)>>,
}

impl<'a> Steps<'a> {
    pub(super) fn before(step: Step, action: impl Future<Output = ()> + Send + 'a) -> Self {
        Steps { action: Mutex::new(Some((step, Box::pin(action)))), ..Steps::default() }
    }

    pub(super) fn taken(&self) -> Vec<Step> {
        self.taken.lock().unwrap().clone()
    }
}

#[tonic::async_trait]
impl Progress for Steps<'_> {
    async fn step(&self, _: &str, step: Step) {
        self.taken.lock().unwrap().push(step);
        let action = self.action.lock().unwrap().take_if(|(before, _)| *before == step);
        if let Some((_, action)) = action {
            action.await;
        }
    }
}

/// Runs a procedure until it reaches a step, and drops it there.
pub(super) async fn stop_before<T: std::fmt::Debug>(step: Step, procedure: impl AsyncFnOnce(&dyn Progress) -> T) {
    if let Some(ended) = run_until(step, procedure).await {
        panic!("it ended before {step:?}: {ended:?}");
    }
}

/// Does the same, and returns the result of a procedure that ends without that step.
pub(super) async fn run_until<T>(step: Step, procedure: impl AsyncFnOnce(&dyn Progress) -> T) -> Option<T> {
    let reached = Notify::new();
    let steps = Steps::before(step, async {
        reached.notify_one();
        std::future::pending().await
    });
    tokio::select! {
        ended = procedure(&steps) => Some(ended),
        () = reached.notified() => None,
    }
}
