//! The command line of `tenured`: what it takes, as etcd does, and what it says of a mistake.

#![expect(deprecated, reason = "the old view of the command line has each setting in a field of its own")]

use std::time::Duration;

use tenure_etcd_shim::cell::ClusterState;
use tenure_etcd_shim::cell::background::auto_compaction::AutoCompaction;
use tenure_etcd_shim::cell::member::logins::Users;
use tenure_etcd_shim::flags::{Flags, Parsed, TlsFiles, parse};
use tenure_etcd_shim::help::usage;
use tenure_etcd_shim::tls::PeerTlsFiles;

fn run(arguments: &[&str], environment: &[(&str, &str)]) -> Result<Flags, String> {
    let environment = environment.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    match parse(arguments.iter().map(ToString::to_string), environment) {
        Ok(Parsed::Run(flags)) => Ok(*flags),
        Ok(other) => Err(format!("{other:?}")),
        Err(error) => Err(error.to_string()),
    }
}

#[test]
fn a_file_on_which_etcd_starts_is_taken() {
    let of_file = |text: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        run(&["--config-file", file.path().to_str().unwrap()], &[])
    };
    let flags = of_file(
        "name: no\nsocket-options: {reuse-port: true}\nenable-pprof: Off\nstrict-reconfig-check: yes\n\
         log-level: WARN\nmax-request-bytes: 33554432\nnotes: {owner: a}\n",
    )
    .unwrap();
    assert_eq!((&flags.name[..], flags.max_request_bytes), ("no", 15 << 20));
    assert!(of_file("name: {a: b}").unwrap_err().contains("the value of name is neither"));
    assert!(of_file("discovery-config: {discovery-token: a}").unwrap_err().contains("not supported"));
}

#[test]
fn all_spellings_of_a_flag_are_one() {
    for arguments in [&["--name", "a"][..], &["-name", "a"], &["--name=a"], &["-name=b", "--name=a"]] {
        assert_eq!(run(arguments, &[]).unwrap().name, "a");
    }
    assert_eq!(run(&[], &[("ETCD_NAME", "env")]).unwrap().name, "env");
    assert_eq!(run(&[], &[("ETCD_NAME", ""), ("ETCD_CIPHER_SUITES", "")]).unwrap().name, "default");
    assert_eq!(run(&["--name=flag"], &[("ETCD_NAME", "env")]).unwrap().name, "flag");
    let alias = ["--experimental-watch-progress-notify-interval", "1s"];
    assert_eq!(run(&alias, &[]).unwrap().progress_period, Duration::from_secs(1));
    let retention = |text| run(&["--auto-compaction-retention", text], &[]).unwrap().auto_compaction;
    assert_eq!(["0", "0s", ""].map(retention), [None; 3]);
    let hours = Some(AutoCompaction::Periodic(Duration::from_secs(7_200)));
    assert_eq!(["2", "2h", "120m"].map(retention), [hours; 3]);
    let flags = ["--auto-compaction-mode=revision", "--auto-compaction-retention=2"];
    assert_eq!(run(&flags, &[]).unwrap().auto_compaction, Some(AutoCompaction::Revisions(2)));
    assert!(run(&["--listen-client-urls=http://h:80,https://h:443", "--cert-file=c", "--key-file=k"], &[]).is_ok());
    assert_eq!(run(&[], &[("ETCD_NOPE", "1")]).unwrap().unknown_variables, ["ETCD_NOPE"]);
}

#[test]
fn tenants_collect_and_are_checked() {
    let flags = run(&["--tenant-listen", "a=http://127.0.0.1:1", "-tenant-listen=b=unix:///tmp/b"], &[]).unwrap();
    assert_eq!(flags.tenant_listen.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    assert!(run(&["--tenant-listen", "A=http://127.0.0.1:1"], &[]).unwrap_err().contains("invalid tenant name"));
    assert!(run(&["--tenant-listen", "nourl"], &[]).unwrap_err().contains("want NAME=URL"));
}

#[test]
fn what_is_wrong_is_one_line() {
    for (arguments, text) in [
        (&["--nope"][..], "flag provided but not defined: -nope"),
        (&["--name"], "flag needs an argument: -name"),
        (&["serve"], "'serve' is not a valid flag"),
        (
            &["--auto-compaction-retention=a"],
            "invalid value \"a\" for flag -auto-compaction-retention: want hours, or a duration such as 5m or 10h",
        ),
        (
            &["--auto-compaction-mode=revision", "--auto-compaction-retention=1h"],
            "invalid value \"1h\" for flag -auto-compaction-retention: want a number of revisions",
        ),
        (&["--auto-tls", "--client-cert-auth"], "--client-cert-auth needs --cert-file and --key-file"),
        (&["--auto-tls", "--trusted-ca-file=c"], "--trusted-ca-file needs --cert-file and --key-file"),
        (&["--config-file=/nonexistent/a.yaml"], "configuration file: read /nonexistent/a.yaml: No such file"),
        (&["--disk-reserve-bytes=-1"], "invalid value \"-1\" for flag -disk-reserve-bytes: want a number"),
        (&["--initial-cluster=nonsense"], "invalid value \"nonsense\" for flag -initial-cluster: want NAME=URL"),
        (&["--initial-cluster=a=ftp://h:1"], "URL scheme must be http, https, unix, or unixs: ftp://h:1"),
        (&["--initial-cluster=a=http://h"], "URL address does not have the form \"host:port\": http://h"),
        (&["--initial-advertise-peer-urls=http://h:1/p"], "URL must not contain a path: http://h:1/p"),
        (&["--listen-peer-urls=unixs://a:1"], "TLS needs --peer-cert-file"),
        (
            &["--initial-cluster=a=http://h:1,b=http://h:2", "--name=a", "--initial-advertise-peer-urls=http://h:1"],
            "--listen-peer-urls is needed where --initial-cluster names several members",
        ),
        (&["--cipher-suites=RC5"], "unexpected TLS cipher suite \"RC5\""),
        (&["--tls-min-version=TLS1.1"], "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)"),
        (&["--peer-cert-allowed-cn=a"], "--peer-cert-allowed-cn needs --peer-trusted-ca-file"),
        (
            &["--peer-cert-file=c", "--peer-key-file=k", "--peer-client-cert-file=c"],
            "--peer-client-cert-file and --peer-client-key-file must both be given, or neither",
        ),
        (&["--listen-admin-urls=http://h:1"], "DATA-DIR/admin.sock is there for this machine"),
        (
            &["--listen-admin-urls=https://h:1", "--cert-file=c", "--key-file=k"],
            "administrators are known by certificates of --trusted-ca-file",
        ),
        (&["--issuer-key-file=k"], "--issuer-cert-file and --issuer-key-file must both be given, or neither"),
        (&["--initial-cluster-state=old"], "for flag -initial-cluster-state: want new or existing"),
        (&["--peer-key-file=k"], "--peer-cert-file and --peer-key-file must both be given, or neither"),
        (&["--listen-peer-urls=https://127.0.0.1:1"], "TLS needs --peer-cert-file and --peer-key-file"),
        (&["--peer-client-cert-auth"], "--peer-client-cert-auth needs --peer-cert-file and --peer-key-file"),
        (
            &["--peer-auto-tls", "--peer-trusted-ca-file=c"],
            "--peer-trusted-ca-file needs --peer-cert-file and --peer-key-file",
        ),
        (
            &["--peer-cert-file=c", "--peer-key-file=k", "--peer-client-cert-auth"],
            "--peer-client-cert-auth needs --peer-trusted-ca-file",
        ),
        (&["--max-txn-ops=x"], "invalid value \"x\" for flag -max-txn-ops: want a number"),
        (&["--client-cert-auth=maybe"], "invalid value \"maybe\" for flag -client-cert-auth: want true or false"),
        (&["--cert-file=c"], "--cert-file and --key-file must both be given, or neither"),
        (&["--listen-client-urls=https://127.0.0.1:1"], "TLS needs --cert-file and --key-file"),
        (&["--listen-client-urls=http://127.0.0.1"], "want host:port"),
        (&["--log-level=loud"], "want debug, info, warn, error, panic or fatal"),
        (&["--log-format=xml"], "invalid value \"xml\" for flag -log-format: want json or console"),
        (&["--log-outputs=systemd/journal"], "want default, stderr, stdout or a file"),
        (&["--cors=nonsense"], "invalid value \"nonsense\" for flag -cors"),
        (&["--pre-vote=maybe"], "invalid value \"maybe\" for flag -pre-vote: want true or false"),
        (&["--snapshot-count=x"], "invalid value \"x\" for flag -snapshot-count: want a number"),
        (&["--warning-apply-duration=5"], "want a duration such as 5s or 10m"),
        (&["--auth-token=jwt,pub-key=k"], "--auth-token=jwt: sign-method: want"),
    ] {
        let error = run(arguments, &[]).unwrap_err();
        assert!(error.contains(text) && !error.contains('\n'), "{arguments:?}: {error}");
    }
}

#[test]
fn etcds_other_flags_are_taken_where_nothing_depends_on_them() {
    let arguments = [
        "--initial-cluster=default=http://h:1",
        "-v2-deprecation=x",
        "--auto-tls=false",
        "--cors=*",
        "--max-wals",
        "4",
    ];
    assert_eq!(run(&arguments, &[]).unwrap().without_effect, ["max-wals", "v2-deprecation"]);
    let limits = run(&["--max-concurrent-streams=7", "--grpc-keepalive-min-time=1s"], &[]).unwrap().connections;
    assert_eq!((limits.streams_max, limits.ping_interval_min), (Some(7), Duration::from_secs(1)));
    let access = run(&["--cors=http://a.example:80", "--host-whitelist=a, b"], &[]).unwrap().access;
    assert_eq!(access.origins.unwrap(), ["http://a.example:80"]);
    assert_eq!(access.hosts.unwrap(), ["a", "b"]);
    assert!(access.gateway && !run(&["--enable-grpc-gateway=false"], &[]).unwrap().access.gateway);
    assert_eq!(run(&["--metrics=extensive"], &[]).unwrap().without_effect, [""; 0]);
    let users = run(&["--auth-token=simple", "--auth-token-ttl=7", "--bcrypt-cost=4"], &[]).unwrap().users;
    assert_eq!(users, Users { token_ttl: Duration::from_secs(7), bcrypt_cost: 4 });
}

#[test]
fn members_of_a_cluster_are_etcds() {
    let arguments = [
        "--initial-cluster=a=http://h:1,b=http://h:2,a=http://g:1",
        "--initial-cluster-state=existing",
        "--pre-vote=false",
        "--peer-auto-tls",
        "--listen-peer-urls=https://h:1",
    ];
    let flags = run(&arguments, &[]).unwrap();
    let url = |text: &str| text.to_string();
    let expected = vec![(url("a"), vec![url("http://h:1"), url("http://g:1")]), (url("b"), vec![url("http://h:2")])];
    assert_eq!((flags.initial_cluster, flags.cluster_state), (expected, ClusterState::Existing));
    assert!(!flags.pre_vote && flags.strict_reconfig_check && matches!(flags.peer_tls, Some(PeerTlsFiles::Auto)));
}

#[test]
fn a_configuration_file_stands_for_all_flags() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("etcd.yaml");
    std::fs::write(
        &path,
        "name: m1\nwatch-progress-notify-interval: 5000000000\ngrpc-keepalive-min-time: 1s\nproxy: off\n\
         force-new-cluster: true\ntenant-listen: [a=http://127.0.0.1:1, b=http://127.0.0.1:2]\n\
         client-transport-security: {auto-tls: true}\nlisten-client-urls: https://127.0.0.1:1\n",
    )
    .unwrap();
    let file = format!("--config-file={}", path.display());
    let flags = run(&[&file, "--name=m2"], &[("ETCD_DATA_DIR", "elsewhere")]).unwrap();
    assert_eq!((flags.name.as_str(), flags.data_dir.to_str()), ("m1", Some("m1.tenure")));
    assert_eq!(flags.progress_period, Duration::from_secs(5));
    assert_eq!(flags.connections.ping_interval_min, Duration::from_secs(1));
    assert_eq!((flags.tenant_listen.len(), flags.force_new_cluster), (2, true));
    assert!(matches!(flags.tls, Some(TlsFiles::Auto)));
    assert_eq!((flags.unknown_variables, flags.without_effect), (vec!["proxy".into()], vec!["data-dir", "name"]));
    let path = path.display().to_string();
    assert_eq!(run(&[], &[("ETCD_CONFIG_FILE", &path)]).unwrap().name, "m1");
    std::fs::write(&path, "name: m1\nmax-txn-ops: many\n").unwrap();
    assert!(run(&[&file], &[]).unwrap_err().contains("invalid value \"many\" for flag -max-txn-ops"));
}

fn of_file(content: impl AsRef<[u8]>) -> Result<Flags, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, content).unwrap();
    run(&[&format!("--config-file={}", file.path().display())], &[])
}

#[test]
fn a_file_is_never_taken_for_another_one() {
    let flags = of_file("data-dir: d\nquota-backend-bytes: 1\nquota-backend-bytes: 2\n").unwrap();
    assert_eq!((flags.data_dir.to_str(), flags.quota_backend_bytes), (Some("d"), 2));
    assert_eq!(of_file(b"# Z\xfcrich\nname: m1\n").unwrap().name, "m1");
    assert!(of_file(b"data-dir: z\xfcrich\n").unwrap_err().ends_with("for flag -data-dir: want UTF-8"));
    assert!(of_file([0; 4_096]).unwrap_err().contains("zero bytes"));
}

#[test]
fn a_bare_number_of_a_file_is_nanoseconds_only_where_it_was_meant_so() {
    for line in [
        "backup-retention: 604800",
        "backup-retention: 31536000000",
        "corrupt-check-time: 24",
        "corrupt-check-time: 86400000",
        "peer-healthy-after: 5",
        "grpc-keepalive-timeout: 20",
    ] {
        assert!(of_file(line).unwrap_err().contains("is nanoseconds: give the unit"), "{line}");
    }
    for line in ["backup-retention: 0", "backup-retention: 0s", "backup-retention: 900ms"] {
        assert!(of_file(line).unwrap_err().contains("such as 7d or 36h, of at least 1s"), "{line}");
    }
    for line in [
        "backup-retention: 7d",
        "backup-retention: 604800000000000",
        "corrupt-check-time: 0",
        "corrupt-check-time: 6e+10",
        "warning-apply-duration: 1000000",
        "raft-read-timeout: 5",
    ] {
        assert!(of_file(line).is_ok(), "{line}");
    }
}

#[test]
fn every_size_and_time_takes_units() {
    for (text, bytes) in [("8388608", 8 << 20), ("8Mi", 8 << 20), ("1.5MiB", 3 << 19), ("8M", 8_000_000)] {
        let given = ["quota-backend-bytes", "disk-reserve-bytes", "max-request-bytes", "restore-bytes-per-second"];
        let flags = of_file(given.map(|flag| format!("{flag}: {text}\n")).concat()).unwrap();
        let read =
            [flags.quota_backend_bytes as u64, flags.disk_reserve_bytes.unwrap(), flags.max_request_bytes as u64];
        assert_eq!(read, [bytes; 3], "{text}");
    }
    assert!(run(&["--engine-cache-bytes=0.02G", "--engine-write-buffer-bytes=16MiB"], &[]).is_ok());
    assert_eq!(run(&[], &[("ETCD_QUOTA_BACKEND_BYTES", "-1")]).unwrap().quota_backend_bytes, -1);
    let flags = of_file("quota-backend-bytes: 8.589934592e+09\nsnapshot-count: 1e+06\n").unwrap();
    assert_eq!((flags.quota_backend_bytes, flags.snapshot_count), (8 << 30, 1_000_000));

    let times = ["--election-timeout=2s", "--auth-token-ttl=1h", "--auto-compaction-retention=2d"];
    let flags = run(&times, &[]).unwrap();
    assert_eq!([flags.election_timeout, flags.users.token_ttl], [2, 3_600].map(Duration::from_secs));
    assert_eq!(flags.auto_compaction, Some(AutoCompaction::Periodic(Duration::from_secs(48 * 3_600))));
    assert!(run(&["--heartbeat-interval=0.1"], &[]).unwrap_err().contains("without a fraction"));
}

#[test]
fn a_refusal_has_no_password() {
    for argument in ["--initial-cluster=a=ftp://u:s3cr3t@h:1", "--discovery=https://u:s3cr3t@h", "s3://u:s3cr3t@b"] {
        let error = run(&[argument], &[]).unwrap_err();
        assert!(error.contains("://u:xxxxx@") && !error.contains("s3cr3t"), "{error}");
    }
}

#[test]
fn the_help_names_each_flag_with_its_default() {
    let text = usage();
    for flag in [
        "\nCluster:\n  --listen-peer-urls\n",
        "  --heartbeat-interval\n        Milliseconds between two heartbeats of the leader. (default 100)\n",
        "Default: http://localhost:2379, unless",
    ] {
        assert!(text.contains(flag), "{flag:?} is not in {text}");
    }
    let flags = text.lines().filter_map(|line| line.strip_prefix("  --"));
    for flag in flags {
        let refused = run(&[&format!("--{flag}=\0")], &[]).err().unwrap_or_default();
        assert!(!refused.contains("not defined") && !refused.contains("not supported"), "{refused}");
    }
    assert!(text.lines().all(|line| line.len() <= 80), "{text}");
}

#[test]
fn a_misspelled_flag_gets_a_suggestion() {
    for (typed, meant) in [
        ("--data-dri", Some("data-dir")),
        ("--data_dir=a", Some("data-dir")),
        ("-Name", Some("name")),
        ("--listen-client-url", Some("listen-client-urls")),
        ("--quota", Some("quota-backend-bytes")),
        ("--experimental-initial-corupt-check", Some("initial-corrupt-check")),
        ("--listen", None),
        ("--nope", None),
        ("--", None),
    ] {
        let error = run(&[typed], &[]).unwrap_err();
        let suggested = error.split_once("; did you mean --").and_then(|(_, flag)| flag.strip_suffix('?'));
        assert!(error.starts_with("flag provided but not defined: -") && suggested == meant, "{typed}: {error}");
    }
}

#[test]
fn the_examples_of_the_help_are_command_lines() {
    let text = usage().replace("\\\n", "");
    let examples: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("  tenured ")).collect();
    assert!((1..=3).contains(&examples.len()), "{text}");
    for example in examples {
        let flags = run(&example.split_whitespace().collect::<Vec<_>>(), &[]);
        assert!(flags.as_ref().is_ok_and(|flags| flags.without_effect.is_empty()), "{example}: {flags:?}");
    }
}
