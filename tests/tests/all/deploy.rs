//! The files of `deploy/` name only metrics and flags that exist.
//!
//! Why: an alert on a renamed metric never fires, and no one notices. So this test looks for every
//! name in the expressions of the alert rules and of the dashboard among the metrics of a running
//! server. A cell with a renamed flag does not start. So this test parses the flags as `tenured`
//! does.

#![expect(deprecated, reason = "the old view of the command line has each setting in a field of its own")]

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use saphyr::{LoadableYamlNode as _, Yaml};
use serde_json::Value;
use tenure_etcd_shim::flags::{Flags, Parsed, parse};
use tenure_etcd_shim::proto::etcdserverpb as pb;
use tenure_provisioner::cell_init::{self, Member, Start};
use tenure_tests::cluster::Cluster;
use tenure_tests::server::Server;
use tenure_tests::wait::until;

use crate::cells::requests::{ask, status};

/// Words of Prometheus' query language that may stand where a metric could.
const WORDS: [&str; 10] = ["and", "or", "unless", "bool", "offset", "inf", "nan", "le", "start", "end"];

/// Returns the metrics in an expression: all words that are no function, label or keyword.
fn metrics_of(expression: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let (mut in_labels, mut in_list, mut rest) = (false, false, expression);
    while let Some(first) = rest.chars().next() {
        let is_word = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | ':');
        if first == '"' {
            let end = rest[1..].find('"').map_or(rest.len(), |at| at + 2);
            rest = &rest[end..];
        } else if first.is_ascii_digit() {
            // A number, or a duration.
            rest = rest.trim_start_matches(|c: char| is_word(c) || c == '.');
        } else if is_word(first) {
            let end = rest.find(|c| !is_word(c)).unwrap_or(rest.len());
            let word = &rest[..end];
            rest = &rest[end..];
            // An aggregation may have its labels in front of its argument.
            let next = rest.trim_start();
            let is_function = ["(", "by ", "by(", "without ", "without("].iter().any(|what| next.starts_with(what));
            if ["by", "without", "on", "ignoring", "group_left", "group_right"].contains(&word) {
                in_list = next.starts_with('(');
            } else if !in_labels && !in_list && !is_function && !WORDS.contains(&word) {
                found.insert(word.to_string());
            }
        } else {
            match first {
                '{' | '[' => in_labels = true,
                '}' | ']' => in_labels = false,
                ')' => in_list = false,
                _ => {}
            }
            rest = &rest[first.len_utf8()..];
        }
    }
    found
}

fn deploy(path: &str) -> String {
    std::fs::read_to_string(std::env::current_dir().unwrap().join("../deploy").join(path)).unwrap()
}

fn alert_expressions() -> Vec<String> {
    let text = deploy("prometheus/alerts.yaml");
    let documents = Yaml::load_from_str(&text).unwrap();
    let groups = documents[0]["groups"].as_vec().unwrap();
    let rules = groups.iter().flat_map(|group| group["rules"].as_vec().unwrap());
    rules
        .map(|rule| {
            let name = rule["alert"].as_str().unwrap();
            for annotation in ["summary", "description"] {
                assert!(rule["annotations"][annotation].as_str().is_some_and(|text| !text.is_empty()), "{name}");
            }
            rule["expr"].as_str().unwrap().to_string()
        })
        .collect()
}

fn dashboard_expressions() -> Vec<String> {
    fn collect(value: &Value, found: &mut Vec<String>) {
        match value {
            Value::Object(map) => {
                found.extend(map.get("expr").and_then(Value::as_str).map(str::to_string));
                // The form is `label_values(METRIC, LABEL)`.
                let query =
                    map.get("definition").and_then(Value::as_str).and_then(|text| text.strip_prefix("label_values("));
                found.extend(query.and_then(|text| text.split(',').next()).map(str::to_string));
                map.values().for_each(|value| collect(value, found));
            }
            Value::Array(list) => list.iter().for_each(|value| collect(value, found)),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    let mut found = Vec::new();
    collect(&serde_json::from_str(&deploy("grafana/tenure.json")).unwrap(), &mut found);
    found
}

/// Names of all metrics for which a scrape has a value.
fn scraped(answer: &str) -> BTreeSet<String> {
    let (_, body) = answer.split_once("\r\n\r\n").unwrap();
    let lines = body.lines().filter(|line| !line.starts_with('#'));
    lines.filter_map(|line| line.split(['{', ' ']).next()).map(str::to_string).collect()
}

#[test]
fn names_are_found_in_expressions() {
    let expression = r#"histogram_quantile(0.99, sum by (le, To) (rate(a_bucket{job=~"x",To!="b_total"}[5m]))) > 1e9 and c:d on (x) / (e > 0.5)"#;
    assert_eq!(metrics_of(expression).into_iter().collect::<Vec<_>>(), ["a_bucket", "c:d", "e"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_metric_that_operators_are_given_exists() {
    let dir = tempfile::tempdir().unwrap();
    // The member belongs to a cell of several, has certificates and keeps a backup, so that it has
    // metrics of all of them.
    let certificates = dir.path().join("cell");
    cell_init::init(&certificates, None, &[Member::parse("m=127.0.0.1").unwrap()], Start::New).unwrap();
    let file = |flag: &str, name: &str| format!("--peer-{flag}-file={}", certificates.join(name).display());
    let key = dir.path().join("backup.key");
    std::fs::write(&key, "5a".repeat(32)).unwrap();
    let flags = [
        file("cert", "m/peer.crt"),
        file("key", "m/peer.key"),
        file("trusted-ca", "ca.crt"),
        format!("--backup=file://{}", dir.path().join("backup").display()),
        format!("--backup-key-file={}", key.display()),
    ];
    let mut cluster = Cluster::new("https", 3, dir.path(), &flags.each_ref().map(String::as_str));
    cluster.start_all();
    status(&cluster.members[0]).await;
    // The member that writes the backup has metrics of its own.
    let mut known = BTreeSet::new();
    until("a member writes the backup", async || {
        known.extend(cluster.members.iter().flat_map(|member| scraped(&member.metrics())));
        known.contains("tenure_backup_behind_seconds").then_some(())
    })
    .await;
    let expressions: Vec<String> = alert_expressions().into_iter().chain(dashboard_expressions()).collect();
    assert!(expressions.len() > 30, "{expressions:?}");
    // These have a value only for a tenant that is stopped, or that has such clients.
    for name in [
        "tenure_tenant_stopped",
        "tenure_tenant_missing_writes",
        "tenure_client_certificate_not_after_seconds",
        "tenure_clients_refused",
        "tenure_clients_lost",
    ] {
        known.extend(cluster.members[0].metrics().contains(&format!("# TYPE {name} ")).then(|| name.to_string()));
    }
    let is_known = |name: &String| name == "up" || known.contains(name);
    for expression in &expressions {
        let missing: Vec<String> = metrics_of(expression).into_iter().filter(|name| !is_known(name)).collect();
        assert!(missing.is_empty(), "{missing:?} of {expression:?} is no metric");
    }
    assert!(!is_known(&"tenure_tenant_stored_byte".to_string()), "what is misspelt is not known");
}

// A rule must not fire for a real etcd beside Tenure. It must fire once, although several members
// report the same.
#[test]
fn alerts_are_about_tenure_and_fire_once() {
    const OURS: &str = r#"{job=~".*tenure.*""#;
    for expression in alert_expressions() {
        for name in metrics_of(&expression) {
            for (at, _) in expression.match_indices(&name) {
                // One name may begin with another.
                let rest = &expression[at + name.len()..];
                assert!(rest.starts_with(OURS) || rest.starts_with('_'), "{name} in {expression}");
            }
            if name.starts_with("tenure_tenant_") || name.starts_with("tenure_other_") {
                let times = expression.matches("without (instance, pod").count();
                assert_eq!(times, expression.matches(OURS).count(), "{expression}");
            }
        }
    }
}

/// Returns the text of each rule of a file, which begins with the alert's name.
fn rules(file: &str) -> Vec<String> {
    deploy(file).split("- alert: ").skip(1).map(str::to_string).collect()
}

// Otherwise a pager rings while `check` is green.
#[test]
fn each_critical_alert_has_a_finding_of_check() {
    let folder = std::fs::read_dir("../provisioner/src/fleet/check").unwrap();
    let sources = folder.filter_map(|entry| std::fs::read_to_string(entry.unwrap().path()).ok());
    let code: String = sources.map(|text| text.split("#[cfg(test)]").next().unwrap().to_string()).collect();
    let manual = deploy("../docs/reference/cells.md");
    let (_, findings) = manual.split_once("### Findings of check").unwrap();
    let kinds: String = findings.lines().filter_map(|line| line.split('|').nth(1)).collect();

    for rule in rules("prometheus/alerts.yaml").iter().filter(|rule| rule.contains("severity: critical")) {
        let kind = rule.lines().find_map(|line| line.trim().strip_prefix("finding: "));
        let kind = kind.unwrap_or_else(|| panic!("the annotation `finding` is missing in {rule}"));
        assert!(code.contains(&format!("{kind:?}")), "check has no finding {kind}");
        assert!(kinds.contains(&format!("`{kind}`")), "the manual has no finding {kind}");
    }
}

// `make test-alerts` evaluates the cases.
#[test]
fn each_alert_fires_in_a_case_for_promtool() {
    for (file, cases) in [
        ("prometheus/alerts.yaml", "every-alert.yaml"),
        ("prometheus/operator-alerts.yaml", "alerts.yaml"),
        ("prometheus/mirror-alerts.yaml", "mirror-alerts.yaml"),
    ] {
        let text = std::fs::read_to_string(cases).unwrap();
        for rule in rules(file) {
            let name = rule.lines().next().unwrap();
            assert!(text.contains(&format!("{{labels: '{{alertname={name:?}")), "tests/{cases} has no case for {name}");
        }
    }
}

/// Parses flags that must all be known and must all have an effect.
fn parsed(arguments: Vec<String>, environment: Vec<(String, String)>) -> Flags {
    let Ok(Parsed::Run(flags)) = parse(arguments.clone(), environment.clone()).inspect_err(|error| panic!("{error}"))
    else {
        panic!("{arguments:?} {environment:?} start nothing");
    };
    assert_eq!((&flags.unknown_variables, &flags.without_effect), (&Vec::new(), &Vec::new()));
    *flags
}

/// Checks the flags of a member of three that serves clients, members, metrics and administrators
/// over TLS, and signs certificates.
fn assert_serves_all(flags: &Flags) {
    let ports =
        [&flags.listen_client_urls, &flags.listen_peer_urls, &flags.listen_metrics_urls, &flags.listen_admin_urls]
            .map(|urls| urls.iter().map(|url| url.port().unwrap()).collect::<Vec<_>>());
    assert_eq!(ports, [[2379], [2380], [2381], [2382]]);
    assert!(flags.tls.as_ref().is_some_and(|tls| tls.client_cert_auth()) && flags.peer_tls.is_some());
    assert!(flags.issuer.is_some());
    assert_eq!(flags.initial_cluster.len(), 3);
}

#[test]
fn the_pods_of_kubernetes_are_given_flags_that_exist() {
    let text = deploy("kubernetes/base/statefulset.yaml");
    let documents = Yaml::load_from_str(&text).unwrap();
    let container = &documents[0]["spec"]["template"]["spec"]["containers"][0];
    let strings = |list: &Yaml<'_>, of: &dyn Fn(&Yaml<'_>) -> String| list.as_vec().unwrap().iter().map(of).collect();
    let args: Vec<String> = strings(&container["args"], &|arg| {
        arg.as_str().unwrap().replace("$(POD_NAME)", "tenure-1").replace("$(POD_NAMESPACE)", "cells")
    });
    assert!(args.iter().all(|arg| !arg.contains("$(")), "{args:?}");
    let flags = parsed(args.clone(), Vec::new());
    assert_serves_all(&flags);
    let ports: Vec<String> =
        strings(&container["ports"], &|port| port["containerPort"].as_integer().unwrap().to_string());
    assert_eq!(ports, ["2379", "2380", "2381", "2382"]);
    // The container can write only to its volumes, and has only their files.
    let mounts: Vec<String> = strings(&container["volumeMounts"], &|mount| mount["mountPath"].as_str().unwrap().into());
    let is_mounted = |path: &Path| mounts.iter().any(|mount| path.starts_with(mount));
    assert!(is_mounted(&flags.data_dir));
    // The CA that signs is one of the trusted CAs. There are more of them while one CA replaces
    // another.
    let trusts = |flag: &str| args.iter().find_map(|arg| arg.strip_prefix(flag)).unwrap().to_string();
    assert_eq!(trusts("--trusted-ca-file="), trusts("--peer-trusted-ca-file="));
    assert_ne!(trusts("--trusted-ca-file="), trusts("--issuer-cert-file="));
    let files = args.iter().filter_map(|arg| arg.split_once("-file=")).map(|(_, path)| PathBuf::from(path));
    files.for_each(|path| assert!(is_mounted(&path), "{path:?} is on no volume"));
}

#[test]
fn the_unit_of_systemd_is_given_flags_that_exist() {
    let (unit, environment) = (deploy("systemd/tenured.service"), deploy("systemd/tenured.env"));
    let setting = |name: &str| {
        unit.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or_else(|| panic!("{name}"))
    };
    let mut words = setting("ExecStart").split_whitespace();
    assert_eq!(words.next(), Some("/usr/local/bin/tenured"));
    let variables = environment.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let pair = |line: &str| line.split_once('=').map(|(name, value)| (name.to_string(), value.to_string())).unwrap();
    let flags = parsed(words.map(str::to_string).collect(), variables.map(pair).collect());
    assert_serves_all(&flags);
    // The rest of the machine is read-only for the service.
    assert!(flags.data_dir.starts_with(Path::new("/var/lib").join(setting("StateDirectory"))), "{:?}", flags.data_dir);
}

// Otherwise systemd would start a member that was removed while it was down every two seconds, for
// ever.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_member_is_not_started_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &["--strict-reconfig-check=false"]);
    let third = &mut cluster.members[2];
    let own = status(third).await;
    assert!(third.stop());
    let removal = pb::MemberRemoveRequest { id: own.header.unwrap().member_id };
    // The third member may have led, and the others elect first.
    let _: pb::MemberRemoveResponse = ask(&cluster.members[0], "/etcdserverpb.Cluster/MemberRemove", &removal).await;
    let third = &cluster.members[2];
    let ended = std::process::Command::new(tenure_tests::child::program("tenured"))
        .arg("--data-dir")
        .arg(&third.data_dir)
        .arg(format!("--listen-peer-urls={}", third.peer_url))
        .arg("--listen-client-urls=http://127.0.0.1:0")
        .output()
        .unwrap();
    assert!(String::from_utf8_lossy(&ended.stderr).contains("permanently removed"), "{ended:?}");
    let code = ended.status.code().unwrap().to_string();
    let unit = deploy("systemd/tenured.service");
    let prevented = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).unwrap();
    assert!(prevented.split(' ').any(|prevented| prevented == code), "{code}");
    assert_ne!(code, "1", "which is every other failure's");
}

// systemd kills a unit of `Type=notify` after a while if the unit does not report that it serves.
// Many distributions have such a unit for etcd.
#[test]
fn a_service_manager_hears_that_the_member_serves() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = std::os::unix::net::UnixDatagram::bind(&path).unwrap();
    let _server = Server::start_managed(&path, &dir.path().join("data"), &[]);
    let mut told = [0; 64];
    let length = socket.recv(&mut told).unwrap();
    assert_eq!(&told[..length], b"READY=1");
}
