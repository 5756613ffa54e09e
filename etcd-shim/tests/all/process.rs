//! `tenured` as a process: its output, its refusals, its end, and the separation of tenants over
//! HTTP.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tenure_tests::child::program;
use tenure_tests::client::http;
use tenure_tests::server::Server;

/// Time that running requests get after a signal. etcd's own.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(7);

fn tenured() -> Command {
    Command::new(program("tenured"))
}

/// Opens an HTTP/2 connection with a watch, and waits for the watch's response. The client
/// never ends it.
fn open_watch(server: &Server) -> TcpStream {
    let mut stream = TcpStream::connect(server.addresses[0]).unwrap();
    stream.write_all(WATCH).unwrap();
    let mut received = Vec::new();
    while !received.windows(CREATED.len()).any(|bytes| bytes == CREATED) {
        let mut buffer = [0; 4096];
        let len = stream.read(&mut buffer).unwrap();
        assert!(len > 0, "closed: {}", received.escape_ascii());
        received.extend_from_slice(&buffer[..len]);
    }
    stream
}

fn get(server: &Server, listener: usize, path: &str) -> String {
    http(server.addresses[listener], "GET", path, "")
}

#[test]
fn serves_health_on_every_listener_and_ends_on_sigterm() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::spawn(tenured(), &dir.path().join("d"), &["acme", "globex"]);
    assert_eq!(server.addresses.len(), 3);
    for listener in 0..3 {
        assert!(get(&server, listener, "/health").ends_with(r#"{"health":"true","reason":""}"#));
        assert!(get(&server, listener, "/readyz?verbose").contains("[+]linearizable_read ok\n"));
        assert!(get(&server, listener, "/metrics").contains("etcd_debugging_mvcc_current_revision 1\n"));
    }
    assert!(get(&server, 0, "/nope").contains("404 page not found"));
    server.signal(Signal::TERM);
    assert!(server.ends_well(), "SIGTERM ends cleanly");
}

/// Preface, empty SETTINGS, HEADERS of `POST /etcdserverpb.Watch/Watch` with the content type of
/// gRPC, and DATA that creates a watch on the key `k`.
const WATCH: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00\
    \x00\x00\x40\x01\x04\x00\x00\x00\x01\
    \x83\x86\x04\x19/etcdserverpb.Watch/Watch\x01\x01h\x0f\x10\x10application/grpc\x00\x02te\x08trailers\
    \x00\x00\x0a\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x05\x0a\x03\x0a\x01k";

/// The field `created` of the response.
const CREATED: &[u8] = b"\x18\x01";

#[test]
fn a_watch_that_goes_on_does_not_hold_up_the_end_for_ever() {
    let dir = tempfile::tempdir().unwrap();
    let mut server = Server::spawn(tenured(), &dir.path().join("d"), &[]);
    let mut watch = open_watch(&server);
    server.signal(Signal::TERM);
    assert!(server.ends_well());
    let mut rest = Vec::new();
    // The kernel may report the end as a reset.
    let _ = watch.read_to_end(&mut rest);
}

#[test]
fn metrics_are_served_until_the_clients_have_left() {
    loop {
        let (dir, mut command) = (tempfile::tempdir().unwrap(), tenured());
        command.arg("--listen-metrics-urls=http://127.0.0.1:0");
        let mut server = Server::spawn(command, &dir.path().join("d"), &[]);
        let _watch = open_watch(&server);
        let began = Instant::now();
        server.signal(Signal::TERM);
        while TcpStream::connect(server.addresses[0]).is_ok() {}

        let mut metrics = String::new();
        let asked = TcpStream::connect(server.addresses[1]).and_then(|mut stream| {
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
            stream.read_to_string(&mut metrics)
        });
        if metrics.contains("etcd_server_has_leader") {
            server.signal(Signal::INT);
            assert!(server.ends_well());
            return;
        }
        // On a machine that stalled, the watch was cut first.
        assert!(began.elapsed() >= DRAIN_TIMEOUT, "{asked:?}");
    }
}

#[test]
fn whoever_asks_twice_does_not_wait_for_clients() {
    loop {
        let dir = tempfile::tempdir().unwrap();
        let mut server = Server::spawn(tenured(), &dir.path().join("d"), &[]);
        let _watch = open_watch(&server);
        let began = Instant::now();
        server.signal(Signal::INT);
        // The server has handled the first signal and waits for the second.
        assert!(server.said().any(|line| line.contains("stopping")));
        server.signal(Signal::TERM);
        assert!(server.ends_well());
        let took = began.elapsed();
        let log: Vec<String> = server.said().collect();
        if log.iter().any(|line| line.contains("cut the requests that still run")) {
            return;
        }
        // On a machine that stalled, the server may have cut the requests after its own timeout.
        // Then this run proves nothing, and the test starts over.
        assert!(took >= DRAIN_TIMEOUT, "{took:?}: {log:#?}");
    }
}

#[test]
fn flags_come_from_the_environment_too() {
    let (dir, mut command) = (tempfile::tempdir().unwrap(), tenured());
    command.args(["--pre-vote=false", "-experimental-watch-progress-notify-interval=1s"]);
    command.envs([("ETCD_QUOTA_BACKEND_BYTES", "123456"), ("ETCD_BCRYPT_COST", "4")]);
    let server = Server::spawn(command, &dir.path().join("d"), &[]);
    assert!(get(&server, 0, "/metrics").contains("etcd_server_quota_backend_bytes 123456\n"));
}

#[test]
fn what_is_wrong_is_one_line_and_exit_1() {
    let scratch = tempfile::tempdir().unwrap();
    for arguments in [
        &["--nope"][..],
        &["--max-txn-ops=many"],
        &["--tenant-listen=Bad=http://127.0.0.1:0"],
        &["--listen-client-urls=ftp://127.0.0.1:0"],
        &["--discovery-srv=example"],
        &["--election-timeout=1"],
    ] {
        let output = tenured().args(arguments).current_dir(scratch.path()).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{arguments:?}");
        assert_eq!(String::from_utf8_lossy(&output.stderr).lines().count(), 1, "{arguments:?}");
    }
}

#[test]
fn version_is_printed_as_etcd_prints_it() {
    let output = tenured().arg("--version").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.starts_with("etcd Version: 3."), "{printed}");
}
