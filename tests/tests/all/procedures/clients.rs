//! What `tenurectl` says of real clients, and which changes it refuses for their sake.

use std::net::SocketAddr;
use std::sync::Arc;

use serde_json::{Value, json};
use tenure_etcd_shim::proto::etcdserverpb::PutResponse;
use tenure_etcd_shim::wire::RangeResponse;
use tenure_tests::client::Connection;
use tenure_tests::cluster::free_address;
use tenure_tests::requests;
use tenure_tests::server::Server;
use tenure_x509::dial::{Dialer, read_own, read_roots};
use tenure_x509::sign::{Bearer, Certified, DAY_SECONDS, PrivateKey};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::site::{Plane, Site};

impl Site {
    fn await_problem(&self, text: &str) {
        self.wait(text, || self.problems().iter().any(|problem| problem["what"].as_str().unwrap().contains(text)));
    }

    /// Checks that a command refuses for the sake of acme's client.
    fn spares(&self, line: &str) {
        let output = self.run(&format!("{line} --detailed-exit-codes"));
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            said.contains(r#"user "acme" of "acme" at 127.0.0.1"#) && said.contains("--allow-lockout"),
            "{line}: {said}"
        );
        assert_eq!(output.status.code(), Some(6));
    }

    /// Sends a request of HTTP to the client's first address, and returns the body of the response.
    fn http(&self, Plane { address, .. }: &Plane, request: &str) -> String {
        let [ca, cert, key] = [&address.tls.cacert, &address.tls.cert, &address.tls.key].map(|of| of.as_ref().unwrap());
        let config = tenure_x509::client_config(read_roots(ca).unwrap(), Some(read_own(cert, key).unwrap()));
        let (host, mut response) = (address.endpoints[0].strip_prefix("https://").unwrap(), String::new());
        self.runtime.block_on(async {
            let mut stream = Dialer::new(host).unwrap().tls(Arc::new(config)).await.unwrap();
            let request = format!("{request} HTTP/1.0\r\nHost: {host}\r\nContent-Length: 2\r\n\r\n{{}}");
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.read_to_string(&mut response).await.unwrap();
        });
        response.split_once("\r\n\r\n").unwrap().1.to_string()
    }

    fn assert_member_list_fits(&self, plane: &Plane) {
        let list: Value = serde_json::from_str(&self.http(plane, "POST /v3/cluster/member/list")).unwrap();
        assert_eq!(list["members"][0]["clientURLs"], json!(plane.address.endpoints));
    }

    /// Starts a load balancer in front of the first member. Its connections end with it.
    fn balance(&self, address: SocketAddr) -> tokio::task::AbortHandle {
        let (listener, member) =
            (self.runtime.block_on(tokio::net::TcpListener::bind(address)).unwrap(), self.cells[0].all[0].client);
        let balancer = self.runtime.spawn(async move {
            let mut connections = tokio::task::JoinSet::new();
            while let (Ok((mut from, _)), Ok(mut to)) =
                (listener.accept().await, tokio::net::TcpStream::connect(member).await)
            {
                connections.spawn(async move { tokio::io::copy_bidirectional(&mut from, &mut to).await });
            }
        });
        balancer.abort_handle()
    }

    /// Renews all credentials, and returns the result for each directory.
    fn rotate_all(&self) -> Vec<Value> {
        let rows = self.data("tenant rotate --all --out credentials --days 365");
        rows.as_array().unwrap().iter().map(|row| row["result"].clone()).collect()
    }
}

#[test]
fn the_socket_of_any_member_answers_for_the_cell() {
    let mut site = Site::new(&[3]);
    let _plane = site.host("acme", "west");
    let sockets =
        ["m1", "m2", "m3"].map(|name| format!("--endpoint unix:{}/admin.sock", site.cells[0].path(name).display()));
    for socket in &sockets {
        site.wait("check has no finding", || site.data(&format!("check {socket}"))[0]["findings"] == json!([]));
        site.must(&format!("backup status {socket}"));
        assert_eq!(
            site.data(&format!("tenant clients acme {socket}"))[0]["clients"][0]["members"],
            json!(["m1", "m2", "m3"])
        );
        let top = site.data(&format!("top --once --interval 0.05 {socket}"));
        assert_eq!(top.as_array().unwrap().iter().filter_map(|row| row["connections"].as_u64()).sum::<u64>(), 3);
    }
    assert_eq!(site.data("cell list")[0]["endpoints"].as_array().unwrap().len(), 3, "check has followed the members");
    site.must(&format!("cell add west {}", Site::flags_of(&site.cells[0])));
    site.cells[0].all[2].stop();
    site.await_problem(r#"member "m3" is down"#);
    assert!(site.data("cell retire west")["needs"].to_string().contains("a member may have clients"));
}

#[test]
fn only_a_tenants_own_clients_count_as_refused() {
    let site = Site::new(&[1]);
    let (operator, revoked) = (site.host("default", "west"), site.host("globex", "west"));
    site.must("tenant revoke globex --all");
    assert!(!site.gets_in(&revoked));
    site.host("acme", "west");
    site.intrude("acme");
    site.wait("the stranger is counted", || site.data("tenant clients")[0]["refusals"]["stranger"].as_u64() > Some(0));
    assert!(!site.http(&operator, "GET /metrics").contains("tenure_clients_refused{"));
    site.await_green();

    let expired = site.start_expired("acme");
    site.await_problem("cannot connect again, because its certificate or its CA has expired");
    assert!(!site.gets_in(&expired));
    site.await_problem("is refused");
    let metrics = site.http(&operator, "GET /metrics");
    assert!(metrics.contains(r#"tenure_clients_refused{tenant="acme",cause="expired"}"#), "{metrics}");
    assert!(metrics.contains(r#"tenure_client_certificate_not_after_seconds{tenant="acme"}"#));

    assert_eq!(site.rotate_all(), ["renewed", "current", "skipped"]);
    assert!(!site.problems().is_empty(), "new files alone help nobody");
    drop(expired);
    let _renewed = site.start("acme");
    site.await_green();
}

#[test]
fn a_tenant_that_has_lost_its_clients_is_a_problem_until_it_is_suspended_or_idle() {
    let mut site = Site::new(&[3]);
    let (plane, mut visitor) = (site.host("acme", "west"), site.host("globex", "west"));
    site.settle(&plane);
    assert_eq!(site.data("tenant get acme")["labels"], json!({}));
    visitor.disconnect();
    drop(plane);
    site.cells[0].restart();
    site.await_problem(r#"have lost all their clients: "acme". "#);

    site.must("tenant credentials default --out credentials/default");
    let mut operator = site.start("default");
    let leader = site.cells[0].all.iter().find(|machine| machine.leads()).unwrap();
    operator.address.endpoints = vec![format!("https://{}", leader.client)];
    site.wait("the metric", || {
        let metrics = tokio::task::block_in_place(|| site.http(&operator, "GET /metrics"));
        metrics.contains(r#"tenure_clients_lost{tenant="acme"} 1"#)
    });

    for (change, back) in
        [("suspend acme", "resume acme"), ("labels acme tenure.dev/idle=true", "labels acme tenure.dev/idle-")]
    {
        site.must(&format!("tenant {change}"));
        site.await_green();
        site.must(&format!("tenant {back}"));
        site.await_problem("have lost all their clients");
    }

    let most = Vec::from_iter((0..64).map(|number| format!("label-{number}=1"))).join(" ");
    site.must(&format!("tenant labels acme {most}"));
}

#[test]
fn a_restore_says_that_the_leaders_clock_was_off() {
    let site = Site::new(&[3]);
    site.must("tenant create acme");
    let created_seconds = tenure_cell::now_ms() / 1_000;
    let restore = format!("tenant restore acme --at {} --as copy --dry-run", created_seconds + 2);
    site.wait("the backup has acme", || site.run(&restore).status.success());
    let warns = || String::from_utf8_lossy(&site.run(&restore).stderr).contains("the cell's leader was wrong near");
    assert!(!warns());

    site.cells[0].all.iter().find(|machine| machine.leads()).unwrap().set_clock(-120_000);
    site.await_problem("the members' clocks differ");
    site.wait("the restore warns", warns);
}

#[test]
fn no_change_shuts_out_a_connected_client() {
    let site = Site::new(&[1, 1]);
    let plane = site.host("acme", "west");
    let (balancer, _claim) = free_address();
    site.spares(&format!("cell access west --address {balancer}"));
    site.spares(&format!("tenant trusted-ca acme --file {}", site.cells[1].path("ca.crt").display()));
    assert!(site.gets_in(&plane));

    site.balance(balancer);
    site.must(&format!("cell access west --address {balancer}"));
    assert_eq!(site.rotate_all(), ["renewed"]);
    let mut planes = [plane, site.start("acme")];
    site.spares("cell access west --no-address");
    planes.iter().for_each(|plane| site.assert_member_list_fits(plane));

    site.must("tenant move acme --to-cell east");
    planes.iter().for_each(|plane| site.assert_member_list_fits(plane));
    planes.iter_mut().for_each(|plane| site.reconnect(plane));
    let _expired = site.start_expired("acme");
    site.spares("tenant move acme --to-cell west");
    site.must("cell remove west");
    site.spares("tenant revoke acme --all");
    site.must("tenant revoke acme --all --allow-lockout");
}

#[test]
fn a_tenant_gets_its_own_ca_while_its_client_runs() {
    let site = Site::new(&[1]);
    let (mut old, _other) = (site.host("acme", "west"), site.host("globex", "west"));
    let now_seconds = tenure_cell::now_ms() / 1_000;
    let ca = Certified::new_ca(&[("CN", "own")], PrivateKey::generate().unwrap(), now_seconds).unwrap();
    let write = |file: &str, text: &str| std::fs::write(site.path(file), text).unwrap();
    let held = |tenant: &str| std::fs::read_to_string(site.path(&format!("credentials/{tenant}/client.crt"))).unwrap();
    write("own.crt", &ca.pem);
    write("both.crt", &(held("acme") + &ca.pem));
    write("foreign.crt", &(held("acme") + &held("globex") + &ca.pem));
    site.must("tenant rotate acme --out credentials/acme");
    assert!(!site.run("tenant trusted-ca acme --file foreign.crt").status.success());

    site.must("tenant trusted-ca acme --file both.crt");
    assert!(site.gets_in(&old));
    assert!(
        String::from_utf8_lossy(&site.run("cell downgrade west --to 8").stderr).contains("trusts single certificates")
    );
    assert!(!site.gets_in(&site.start("acme")), "no other certificate of the cell's CA counts");
    old.disconnect();
    site.reconnect(&mut old);
    site.spares("tenant trusted-ca acme --file own.crt");

    let own = ca.sign(Bearer::Client { uri: "tenure://tenant/acme", user: "acme" }, now_seconds, DAY_SECONDS).unwrap();
    write("credentials/acme/client.crt", &own.pem);
    write("credentials/acme/client.key", &own.key.pem().unwrap());
    let new = site.start("acme");
    site.spares("tenant trusted-ca acme --of-cell");
    old.disconnect();
    site.wait("the old client has left", || site.run("tenant trusted-ca acme --file own.crt").status.success());
    assert!(site.gets_in(&new) && !site.gets_in(&old));
}

#[test]
fn a_renewal_fails_if_a_client_stays_away() {
    let site = Site::new(&[1]);
    let idle = site.host("acme", "west");
    let output = site.run("tenant rotate acme --out credentials/acme --revoke-old");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(r#"not back with the new certificate: user "acme""#), "{said}");
    assert!(!site.gets_in(&idle));
    site.wait("a note", || site.data("check").to_string().contains("for a revoked certificate"));
}

#[test]
fn an_address_that_the_members_certificate_lacks_is_a_problem() {
    let site = Site::new(&[1]);
    let _plane = site.host("acme", "west");
    let balancer = SocketAddr::from(([127, 0, 0, 3], site.cells[0].all[0].client.port()));
    site.balance(balancer);
    let line = format!("cell access --address {balancer}");
    site.spares(&line);
    site.must(&format!("{line} --allow-lockout"));
    site.await_problem("Add that host to the members' certificates");
    assert_eq!(site.data("tenant clients")[0]["refusals"]["distrust"], 0);
}

#[test]
fn a_dead_balancer_is_a_problem() {
    let site = Site::new(&[1]);
    let (address, _claim) = free_address();
    let balancer = site.balance(address);
    site.must(&format!("cell access --address {address}"));
    let plane = site.host("acme", "west");
    site.await_green();
    balancer.abort();
    site.await_problem("Look at its load balancer");
    assert!(!site.gets_in(&plane));
}

#[test]
fn a_wrong_advertised_url_is_a_problem() {
    let mut site = Site::new(&[3]);
    let (wrong, _claim) = free_address();
    site.cells[0].restart_with(2, &format!("--advertise-client-urls https://{wrong}"));
    site.await_problem(&format!(r#"member "m3" tells clients https://{wrong}, which fails"#));
    site.cells[0].restart_with(2, "");
    site.await_green();
}

#[test]
fn a_renewal_tells_the_default_tenants_of_two_cells_apart() {
    let site = Site::new(&[1, 1]);
    for cell in ["east", "west"] {
        site.must(&format!("tenant credentials default --cell {cell} --out credentials/{cell}"));
    }
    let said = site.must("tenant rotate --all --force --out credentials");
    assert!(said.contains("east  default  credentials/east  renewed"), "{said}");
    assert!(said.contains("west  default  credentials/west  renewed"), "{said}");
}

#[test]
fn check_guards_each_step_to_a_new_ca() {
    let site = Site::new(&[1]);
    let (cell, mut plane) = (&site.cells[0], site.host("acme", "west"));
    site.must(&format!("cell add west --endpoint unix:{}", cell.path("m1/admin.sock").display()));
    let signed_seconds = tenure_cell::now_ms() / 1_000;
    site.wait("the next second", || tenure_cell::now_ms() / 1_000 > signed_seconds);
    site.must("cell init --out next --member m=127.0.0.1");
    let [old, new] = [cell.path("ca.crt"), site.path("next/ca.crt")].map(|file| std::fs::read_to_string(file).unwrap());
    let install = |authorities: &[&str]| std::fs::write(cell.path("ca.crt"), authorities.concat()).unwrap();
    let renew = |plane: &mut Plane| {
        assert_eq!(site.rotate_all(), ["renewed"]);
        *plane = site.start("acme");
        site.await_green();
    };
    let may_install = |authorities: &[&str]| {
        std::fs::write(site.path("asked.crt"), authorities.concat()).unwrap();
        let output = site.run("cell check-ca --file asked.crt");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_ne!(output.status.success(), said.contains(r#"user "acme" of "acme""#), "{said}");
        output.status.success()
    };
    assert!(may_install(&[&old, &new]) && !may_install(&[&new, &old]));
    install(&[&old, &new]);
    site.await_problem("from before the cell's next CA");
    assert!(!may_install(&[&new, &old]));
    renew(&mut plane);
    assert!(may_install(&[&new, &old]));

    for file in ["m/server.key", "m/server.crt", "ca.key"] {
        std::fs::copy(site.path("next").join(file), cell.path(file)).unwrap();
    }
    site.await_problem("cannot sign certificates");
    install(&[&new, &old]);
    site.await_problem("has not connected since a member got a certificate of another CA");
    assert!(site.gets_in(&plane));
    site.await_problem("has a certificate of the cell's old CA");

    // The last step comes too early.
    assert!(!may_install(&[&new]));
    install(&[&new]);
    site.await_problem("cannot connect again, because the CA of its certificate is not trusted");
    renew(&mut plane);
}

#[tokio::test]
async fn slow_requests_are_logged_without_values_and_at_a_bounded_rate() {
    let dir = tempfile::tempdir().unwrap();
    let flags = ["--warning-unary-request-duration=1ns", "--warning-apply-duration=1ns"];
    let server = Server::start_with_flags(&flags, dir.path(), &["loud", "quiet"]);
    let (loud, quiet) = (Connection::open(server.address(0)).await, Connection::open(server.address(1)).await);
    for _ in 0..30 {
        let _: PutResponse = loud.unary("/etcdserverpb.KV/Put", &requests::put("/pods/a\n", "secret")).await.unwrap();
    }
    let _: RangeResponse = quiet.unary("/etcdserverpb.KV/Range", &requests::everything()).await.unwrap();

    let (mut puts, mut applies) = (0, 0);
    for line in server.said() {
        assert!(!line.contains("secret"), "{line}");
        let line: Value = serde_json::from_str(&line).unwrap();
        applies += usize::from(line["msg"] == "apply took too long" && line["tenant"] == "loud");
        if line["call"] == "put" {
            assert_eq!([&line["tenant"], &line["from"], &line["key"]], ["loud", "127.0.0.1", "/pods/a\\n"]);
            assert!(line["request_bytes"] == 18 && line["commit_ms"].is_u64(), "{line}");
            puts += 1;
        } else if line["call"] == "range" {
            assert_eq!([&line["tenant"], &line["range_end"]], ["quiet", "\\x00"]);
            break;
        }
    }
    assert!(puts == 10 && applies >= 30, "{puts} {applies}");
}
