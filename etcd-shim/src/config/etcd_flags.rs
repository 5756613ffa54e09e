//! Flags of etcd that set nothing here.

use tenure_cell::settings::FlagKind;

/// Flags that the server accepts with a warning, because nothing depends on them.
pub(crate) const WITHOUT_EFFECT: &[(&str, FlagKind)] = &[
    ("initial-election-tick-advance", FlagKind::Switch),
    ("max-snapshots", FlagKind::Number),
    ("max-wals", FlagKind::Number),
    ("backend-bbolt-freelist-type", FlagKind::Text),
    ("backend-batch-interval", FlagKind::Duration),
    ("backend-batch-limit", FlagKind::Number),
    ("socket-reuse-port", FlagKind::Switch),
    ("socket-reuse-address", FlagKind::Switch),
    ("raft-read-timeout", FlagKind::Duration),
    ("raft-write-timeout", FlagKind::Duration),
    ("v2-deprecation", FlagKind::Text),
    ("peer-skip-client-san-verification", FlagKind::Switch),
    ("client-cert-file", FlagKind::Text),
    ("client-key-file", FlagKind::Text),
    ("self-signed-cert-validity", FlagKind::Number),
    ("enable-pprof", FlagKind::Switch),
    ("enable-log-rotation", FlagKind::Switch),
    ("log-rotation-config-json", FlagKind::Text),
    ("enable-distributed-tracing", FlagKind::Switch),
    ("distributed-tracing-address", FlagKind::Text),
    ("distributed-tracing-service-name", FlagKind::Text),
    ("distributed-tracing-instance-id", FlagKind::Text),
    ("distributed-tracing-sampling-rate", FlagKind::Number),
    ("compaction-batch-limit", FlagKind::Number),
    ("compaction-sleep-interval", FlagKind::Duration),
    ("downgrade-check-time", FlagKind::Duration),
    ("bootstrap-defrag-threshold-megabytes", FlagKind::Number),
    ("memory-mlock", FlagKind::Switch),
    ("unsafe-no-fsync", FlagKind::Switch),
    ("discovery-dial-timeout", FlagKind::Duration),
    ("discovery-request-timeout", FlagKind::Duration),
    ("discovery-keepalive-time", FlagKind::Duration),
    ("discovery-keepalive-timeout", FlagKind::Duration),
    ("discovery-insecure-transport", FlagKind::Switch),
    ("discovery-insecure-skip-tls-verify", FlagKind::Switch),
    ("discovery-cert", FlagKind::Text),
    ("discovery-key", FlagKind::Text),
    ("discovery-cacert", FlagKind::Text),
    ("discovery-user", FlagKind::Text),
    ("discovery-password", FlagKind::Text),
    ("discovery-srv-name", FlagKind::Text),
    ("discovery-fallback", FlagKind::Text),
    ("discovery-proxy", FlagKind::Text),
];

/// Flags that the server refuses unless their value is empty: whoever sets one relies on its
/// effect.
pub(crate) const NOT_BUILT: &[&str] = &["discovery", "discovery-token", "discovery-endpoints", "discovery-srv"];

/// Other names of flags, most of them keys of etcd's configuration file.
pub(crate) const OTHER_NAMES: &[(&str, &str)] = &[
    ("h", "help"),
    ("allowed-cn", "client-cert-allowed-cn"),
    ("allowed-hostname", "client-cert-allowed-hostname"),
    ("crl-file", "client-crl-file"),
    ("peer-allowed-cn", "peer-cert-allowed-cn"),
    ("peer-allowed-hostname", "peer-cert-allowed-hostname"),
];
