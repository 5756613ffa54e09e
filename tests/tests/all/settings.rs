//! Settings as an administrator gives them to real programs: each counts, is refused, or is named
//! in a warning.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use serde_json::{Value, json};
use tenure_tests::cluster::free_address;
use tenure_tests::server::Server;

use crate::tenurectl::tenurectl;

/// Returns the output and the warnings of a command that succeeds.
fn run(dir: &Path, line: &str) -> (String, String) {
    let output = tenurectl(dir, line);
    assert!(output.status.success(), "{line}: {output:?}");
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

fn data(dir: &Path, line: &str) -> Value {
    serde_json::from_str(&run(dir, &format!("{line} -o json")).0).unwrap()
}

/// Starts a member with these further lines in its file, in which `DIR` is the directory. Also
/// returns the log of its start.
fn start(dir: &Path, lines: &str) -> (Server, String) {
    let file = format!("data-dir: DIR/default.tenure\nlog-outputs: [stderr, DIR/log]\n{lines}");
    std::fs::write(dir.join("tenured.yaml"), file.replace("DIR", dir.to_str().unwrap())).unwrap();
    let flag = format!("--config-file={}", dir.join("tenured.yaml").display());
    let server = Server::start_with_flags(&[&flag], &dir.join("unused"), &[]);
    (server, std::fs::read_to_string(dir.join("log")).unwrap())
}

const PLAIN: &str = "listen-client-urls: http://127.0.0.1:0\n";

#[test]
fn the_log_warns_of_a_repeated_key_and_has_no_password() {
    let dir = tempfile::tempdir().unwrap();
    let lines = "quota-backend-bytes: 1Gi\nquota-backend-bytes: 3Gi\nadvertise-client-urls: http://u:s3cr3t@h\n";
    let (_server, log) = start(dir.path(), &format!("{PLAIN}{lines}"));
    assert!(log.contains("has quota-backend-bytes more than once"), "{log}");
    assert!(log.contains("http://u:xxxxx@h") && !log.contains("s3cr3t"), "{log}");
    assert_eq!(data(dir.path(), "cell limits")["default_limits"]["stored_bytes"], 3_u64 << 30);
}

#[test]
fn backup_status_finds_the_local_member_and_warns_of_a_short_retention() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("key"), "07".repeat(32)).unwrap();
    let lines = "backup: file://DIR/store\nbackup-key-file: DIR/key\nbackup-retention: 1m\n";
    let (_server, log) = start(dir.path(), &format!("{PLAIN}{lines}"));
    assert!(log.contains("keeps only the last 60 s"), "{log}");
    // The first copy may be under way, so the status may be 1.
    let status = tenurectl(dir.path(), "backup status");
    assert!(String::from_utf8_lossy(&status.stdout).contains("\nlocal "), "{status:?}");
    assert!(String::from_utf8_lossy(&status.stderr).contains("keeps only the last 60 s"), "{status:?}");
    run(dir.path(), "tenant disarm default --cell local");
}

#[test]
fn limits_and_labels_are_shown_as_they_count() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, _) = start(dir.path(), PLAIN);
    run(dir.path(), "tenant create acme --label tenure.dev/history-seconds=5m --label team=5m --stored-bytes 1.5Gi");
    for (line, field) in [("tenant limits acme", "effective_limits"), ("cell limits", "default_limits")] {
        let given = "--request-bytes 8MiB --watchers 2M --response-bytes-in-flight 1Ti";
        let (_, warnings) = run(dir.path(), &format!("{line} {given}"));
        assert!(warnings.contains("request_bytes is set to 8388608, but the member allows only 1572864"), "{warnings}");
        assert!(warnings.contains("bounds hold for connections, leases:"), "{warnings}");
        assert!(!warnings.contains("a flood is not slowed"), "{warnings}");
        let (_, warnings) = run(dir.path(), &format!("{line} --requests-per-second none"));
        assert!(warnings.contains("a flood is not slowed"), "{warnings}");
        let shown = &data(dir.path(), line)[field];
        assert_eq!([&shown["request_bytes"], &shown["watchers"]], [1_572_864, 1_000_000]);
        assert!(shown["response_bytes_in_flight"].as_u64().unwrap() <= 1 << 30, "{shown}");
    }
    let acme = data(dir.path(), "tenant get acme");
    assert_eq!([&acme["limits"]["stored_bytes"], &acme["limits"]["request_bytes"]], [3 << 29, 8 << 20]);
    // A member of 0.2.0 reads only seconds.
    assert_eq!(acme["labels"], json!({ "tenure.dev/history-seconds": "300", "team": "5m" }));
    let refused = tenurectl(dir.path(), "tenant labels acme tenure.dev/history-seconds=soon");
    assert!(!refused.status.success() && String::from_utf8_lossy(&refused.stderr).contains("want seconds"));

    let (_, said) = run(dir.path(), "tenant revoke acme --all --before -10m");
    assert!(said.contains("that moment is"), "{said}");
    run(dir.path(), "top --once --interval 10ms");
}

#[test]
fn a_load_balancer_that_cannot_work_is_named() {
    let dir = tempfile::tempdir().unwrap();
    run(dir.path(), "cell init --out cell --member m1=127.0.0.1,named.example");
    let lines = "cert-file: DIR/cell/m1/server.crt\nkey-file: DIR/cell/m1/server.key\n\
                 issuer-cert-file: DIR/cell/ca.crt\nissuer-key-file: DIR/cell/ca.key\n";
    // The member list must have the port, so it is chosen before the start.
    let (address, _claim) = free_address();
    let (server, _) = start(dir.path(), &format!("{lines}listen-client-urls: https://{address}\n"));

    let mut proxied = TcpStream::connect(address).unwrap();
    proxied.write_all(b"PROXY TCP4 192.0.2.1 192.0.2.2 40000 2379\r\n").unwrap();
    let _ = proxied.read_to_end(&mut Vec::new());
    assert!(server.said().find(|line| line.contains("TLS handshake")).unwrap().contains("PROXY protocol"));

    let (_, warnings) = run(dir.path(), "cell access --address named.example,other.example --allow-lockout");
    assert!(warnings.contains("clients of https://other.example:2379 will refuse default"), "{warnings}");
    assert!(!warnings.contains("named.example"), "{warnings}");
}
