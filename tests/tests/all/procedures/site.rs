//! Cells, an administrator with the real `tenurectl`, and clients that stay connected.

use std::path::PathBuf;
use std::process::Output;
use std::sync::Arc;

use serde_json::Value;
use tempfile::TempDir;
use tenure_admin_api::v1::ListClientsRequest;
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError, EtcdTls};
use tenure_provisioner::cells::{Cells, find};
use tenure_provisioner::credentials::issue;
use tenure_tests::wait::until;
use tenure_x509::dial::{Dialer, read_own, read_roots};
use tenure_x509::sign::{Bearer, Certified};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::{Builder, Runtime};

use super::machines::Machines;
use crate::tenurectl::tenurectl;

pub(super) const CELLS: [&str; 2] = ["west", "east"];

pub(super) struct Site {
    pub(super) runtime: Runtime,
    pub(super) cells: Vec<Machines>,
    home: TempDir,
}

/// A client as a kube-apiserver is one: it keeps a connection to each address that it started with.
pub(super) struct Plane {
    pub(super) tenant: String,
    pub(super) address: EtcdAddress,
    connections: Vec<Etcd>,
    _files: TempDir,
}

impl Plane {
    pub(super) fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// Puts the client behind a firewall, so that no member sees it or its attempts.
    pub(super) fn cut_off(&mut self) {
        self.disconnect();
        self.address.endpoints.clear();
    }
}

impl Site {
    /// Starts cells of these sizes. The administrator knows each by its first member alone.
    pub(super) fn new(sizes: &[usize]) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let cells = sizes.iter().map(|size| Machines::new(*size)).collect();
        let site = Site { runtime, cells, home: tempfile::tempdir().unwrap() };
        for (name, cell) in CELLS.iter().zip(&site.cells) {
            site.must(&format!("cell add {name} {}", Site::flags_of(cell)));
        }
        site.await_green();
        site
    }

    pub(super) fn flags_of(cell: &Machines) -> String {
        let [ca, cert, key] = ["ca.crt", "admin.crt", "admin.key"].map(|file| cell.path(file).display().to_string());
        format!("--endpoint https://{} --cacert {ca} --cert {cert} --key {key}", cell.all[0].admin)
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    pub(super) fn run(&self, line: &str) -> Output {
        tenurectl(self.home.path(), line)
    }

    pub(super) fn must(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(super) fn data(&self, line: &str) -> Value {
        serde_json::from_slice(&self.run(&format!("{line} -o json")).stdout).expect(line)
    }

    /// Returns the findings for which `check` exits with 1.
    pub(super) fn problems(&self) -> Vec<Value> {
        let checked = self.run("check -o json");
        let reports: Vec<Value> = serde_json::from_slice(&checked.stdout).unwrap();
        let findings = reports.iter().flat_map(|report| report["findings"].as_array().unwrap().clone());
        let problems = Vec::from_iter(findings.filter(|finding| finding["is_problem"] == true));
        assert_eq!(checked.status.success(), problems.is_empty());
        problems
    }

    /// Waits for a condition that is costly to ask.
    pub(super) fn wait(&self, what: &str, is_met: impl Fn() -> bool) {
        self.runtime.block_on(async {
            let mut pace = tokio::time::interval(std::time::Duration::from_millis(300));
            until(what, async || {
                pace.tick().await;
                is_met().then_some(())
            })
            .await;
        });
    }

    pub(super) fn await_green(&self) {
        self.wait("check passes", || self.problems().iter().inspect(|problem| eprintln!("{problem}")).count() == 0);
    }

    /// Creates a tenant, and starts its client.
    pub(super) fn host(&self, tenant: &str, cell: &str) -> Plane {
        self.must(&format!("tenant create {tenant} --cell {cell}"));
        self.must(&format!("tenant credentials {tenant} --out credentials/{tenant}"));
        self.start(tenant)
    }

    /// Has a client write and watch, until its cell knows that the tenant is in use.
    pub(super) fn settle(&self, plane: &Plane) {
        let [ca, cert, key] = [&plane.address.tls.cacert, &plane.address.tls.cert, &plane.address.tls.key];
        let [ca, cert, key] = [ca, cert, key].map(|file| file.as_ref().unwrap());
        let config = tenure_x509::client_config(read_roots(ca).unwrap(), Some(read_own(cert, key).unwrap()));
        let host = plane.address.endpoints[0].strip_prefix("https://").unwrap();
        self.runtime.block_on(async {
            let mut stream = Dialer::new(host).unwrap().tls(Arc::new(config)).await.unwrap();
            let put =
                format!("POST /v3/kv/put HTTP/1.0\r\nHost: {host}\r\nContent-Length: 14\r\n\r\n{{\"key\":\"YQ==\"}}");
            stream.write_all(put.as_bytes()).await.unwrap();
            stream.read_to_end(&mut Vec::new()).await.unwrap();

            let _watch = plane.connections[0].watch(1).await.unwrap();
            let known = Cells::read(&self.path("cells.json")).unwrap().cells;
            let cells = futures::future::try_join_all(known.iter().map(|cell| cell.reach())).await.unwrap();
            let (mut cell, _) = find(cells, &plane.tenant).await.unwrap();
            until("the cell expects clients", async || {
                let request = ListClientsRequest { tenant: plane.tenant.clone() };
                let listed = cell.client.list_clients(request).await.unwrap().into_inner();
                listed.tenants[0].expects_clients.then_some(())
            })
            .await;
        });
    }

    /// Starts a client with a copy of the tenant's present credentials.
    pub(super) fn start(&self, tenant: &str) -> Plane {
        let mut plane = self.unconnected(tenant);
        self.reconnect(&mut plane);
        plane
    }

    fn unconnected(&self, tenant: &str) -> Plane {
        let (from, files) = (self.path("credentials").join(tenant), tempfile::tempdir().unwrap());
        let [cacert, cert, key] = ["ca.crt", "client.crt", "client.key"].map(|file| {
            std::fs::copy(from.join(file), files.path().join(file)).unwrap();
            Some(files.path().join(file))
        });
        let flags = std::fs::read_to_string(from.join("apiserver-flags")).unwrap();
        let endpoints = flags.split([' ', '=']).nth(1).unwrap().split(',').map(str::to_string).collect();
        let address = EtcdAddress { endpoints, tls: EtcdTls { cacert, cert, key }, user: None };
        Plane { tenant: tenant.to_string(), address, connections: Vec::new(), _files: files }
    }

    /// Starts a client, and returns when its certificate has ended under its open connections.
    pub(super) fn start_expired(&self, tenant: &str) -> Plane {
        for seconds in (2..).step_by(2) {
            let issued = self.runtime.block_on(async {
                let known = Cells::read(&self.path("cells.json")).unwrap().cells;
                let cells = futures::future::try_join_all(known.iter().map(|cell| cell.reach())).await.unwrap();
                issue(&mut find(cells, tenant).await.unwrap().0, tenant, "", seconds).await.unwrap()
            });
            issued.write(&self.path("credentials").join(tenant), true).unwrap();
            let plane = self.start(tenant);
            if plane.connections.len() == issued.endpoints.len() {
                self.wait("the certificate ends", || tenure_cell::now_ms() / 1_000 > issued.not_after_ms / 1_000);
                return plane;
            }
        }
        unreachable!("a certificate lasts for a start")
    }

    /// Somebody tries a certificate of their own that names the tenant.
    pub(super) fn intrude(&self, tenant: &str) {
        let own =
            Certified::self_signed(Bearer::Client { uri: &format!("tenure://tenant/{tenant}"), user: tenant }).unwrap();
        let stranger = self.unconnected(tenant);
        std::fs::write(stranger.address.tls.cert.as_ref().unwrap(), &own.pem).unwrap();
        std::fs::write(stranger.address.tls.key.as_ref().unwrap(), own.key.pem().unwrap()).unwrap();
        assert!(!self.gets_in(&stranger));
    }

    /// Keeps the connections that work, and tries the other addresses again.
    pub(super) fn reconnect(&self, plane: &mut Plane) {
        plane.connections.retain(|etcd| self.runtime.block_on(etcd.revision()).is_ok());
        for endpoint in &plane.address.endpoints {
            if plane.connections.iter().all(|etcd| etcd.endpoint() != endpoint) {
                let one = EtcdAddress { endpoints: vec![endpoint.clone()], ..plane.address.clone() };
                plane.connections.extend(self.runtime.block_on(Etcd::connect(&one)));
            }
        }
    }

    /// Returns whether a client can connect anew. A member without a leader has let it in.
    pub(super) fn gets_in(&self, plane: &Plane) -> bool {
        plane.address.endpoints.iter().any(|endpoint| {
            let one = EtcdAddress { endpoints: vec![endpoint.clone()], ..plane.address.clone() };
            matches!(self.runtime.block_on(Etcd::connect(&one)), Ok(_) | Err(EtcdError::NoLeader { .. }))
        })
    }
}
