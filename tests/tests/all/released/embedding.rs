//! Programs that use the crate `tenure-etcd-shim`.

use std::process::Command;

use tenure_tests::child::program;

#[test]
fn an_embedders_program_still_runs() {
    let example = program("examples/released_embed");
    let scratch = tempfile::tempdir().unwrap();
    let output = Command::new(example).arg(scratch.path().join("data")).current_dir(scratch.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{printed}{}", String::from_utf8_lossy(&output.stderr));
    assert!(printed.trim_end().ends_with("stopped"), "{printed}");
}

/// Public names by the paths that programs use. That this compiles is the test.
#[allow(dead_code, unused_imports, deprecated, reason = "a deprecated name still works")]
mod names {
    use std::time::Duration;

    use tenure_etcd_shim::Tenure;
    use tenure_etcd_shim::auto_compaction::AutoCompaction;
    use tenure_etcd_shim::builder::{ADMIN_SOCKET, Builder, StartError};
    use tenure_etcd_shim::cell::{
        Cell, CellConfig, Claim, ClusterState, CreateTenantError, DEFAULT_TENANT, Granted, InitialCluster,
        InvalidTenantName, MemberNames, OpenError, Opening, QUOTA_BYTES_DEFAULT, Tenant, check_tenant_name,
    };
    use tenure_etcd_shim::cell_error::{CellError, MembershipError};
    use tenure_etcd_shim::client::{
        Client, ClientError, DeleteResult, KeyValue, OpResult, PutResult, RangeResult, TxnResult, WatchError,
        WatchEvent, WatchOptions, Watcher,
    };
    use tenure_etcd_shim::flags::{FlagError, Flags, Parsed, TlsFiles, parse, usage};
    use tenure_etcd_shim::http_endpoints::HttpAccess;
    use tenure_etcd_shim::issuer::{IssueError, Issued, IssuerFiles, Subject, TTL_DEFAULT, TTL_MAX};
    use tenure_etcd_shim::listen::ConnectionLimits;
    use tenure_etcd_shim::logging::{LogFormat, LogOutput, LogSettings, start};
    use tenure_etcd_shim::logins::{BCRYPT_COST_DEFAULT, TOKEN_TTL_DEFAULT, Users};
    use tenure_etcd_shim::priority::{SERVING, step_back};
    use tenure_etcd_shim::service::{ETCD_VERSION, Limits, MAX_REQUEST_BYTES, MAX_TXN_OPS};
    use tenure_etcd_shim::service_manager::{READY, STOPPING, tell};
    use tenure_etcd_shim::serving::{ServingThreads, ServingWatch};
    use tenure_etcd_shim::storage::{KeyRange, Store};
    use tenure_etcd_shim::tls::{MemberTls, PeerTlsFiles};
    use tenure_etcd_shim::tls_protocol::{TlsProtocol, TlsProtocolError};
    // Tests, benches and fuzz targets use these.
    use tenure_etcd_shim::check::{CheckError, TxnPath, txn_path};
    use tenure_etcd_shim::codec::{WireCodec, WireDecoder, WireEncoder};
    use tenure_etcd_shim::convert::{from_proto, to_proto};
    use tenure_etcd_shim::gateway::PATHS;
    use tenure_etcd_shim::proto::{authpb, etcdserverpb, grpc::health::v1, leasepb, mvccpb, v3electionpb, v3lockpb};
    use tenure_etcd_shim::server::{Router, SERVICES};
    use tenure_etcd_shim::wire::{KvRope, RangeResponse, WatchResponse, encode_events};

    /// Every setter of the builder, with the types that it accepts.
    fn every_setter(issuer: IssuerFiles) -> Builder {
        let period = Duration::from_secs(1);
        Tenure::builder()
            .data_dir("data")
            .name("m1")
            .tenant("acme")
            .listen("http://127.0.0.1:0")
            .grpc_listen("http://127.0.0.1:0")
            .http_listen("http://127.0.0.1:0")
            .metrics_listen("http://127.0.0.1:0")
            .tenant_listen("acme", "http://127.0.0.1:0")
            .admin_listen("https://127.0.0.1:0")
            .admin_socket()
            .issuer(issuer)
            .cell_domain("cell.example")
            .advertise_client_url("http://127.0.0.1:2379")
            .tls(TlsFiles::Auto)
            .tls_protocol(TlsProtocol::default())
            .quota_backend_bytes(0)
            .users(Users::default())
            .auto_compaction(AutoCompaction::Revisions(1))
            .limits(Limits::default())
            .watch_progress_notify_interval(period)
            .timing(period, period)
            .connection_limits(ConnectionLimits::default())
            .http_access(HttpAccess::default())
            .disk_reserve_bytes(0)
            .force_new_cluster()
            .bootstrap(vec!["http://127.0.0.1:2380".to_string()], "token")
            .peer_listen("http://127.0.0.1:0")
            .peer_tls(PeerTlsFiles::Auto)
            .initial_cluster(InitialCluster::new(), ClusterState::New)
            .reconfiguration(true, 1)
            .pre_vote(true)
            .slow_apply(period)
            .snapshots(0, 0)
    }
}
