//! The command line of `tenure-bench`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use tenure_benches::compare::Plan;
use tenure_benches::load::{Values, Workload};
use tenure_benches::restores::RestorePlan;

/// Measures servers of the etcd v3 API.
#[derive(Parser)]
#[command(version, arg_required_else_help = true)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Drive one server with one or more workloads.
    Run(RunArgs),
    /// Start tenured, etcd and the floor, and drive each with the same loads in turn.
    Compare(Plan),
    /// Restore from a backup with a day of changes in a slow store, and from a snapshot of etcd.
    Restores(RestorePlan),
    /// Write the tables of a document from the report of an earlier comparison.
    Document {
        /// The report that `compare` wrote.
        #[arg(long, default_value = "target/bench/report.json")]
        report: PathBuf,
        /// Markdown page whose tables are replaced, with those of the pages that it names.
        document: PathBuf,
    },
    /// Create tenants with one key each, and print the memory in bytes that each takes while idle.
    IdleTenants {
        /// Tenants to create.
        #[arg(long, default_value_t = 10_000)]
        tenants: usize,
        /// Directory for their data.
        #[arg(long)]
        dir: PathBuf,
    },
    /// Serve the floor, which answers every Put with an empty response.
    Floor {
        /// Address to listen on.
        #[arg(long, default_value = "127.0.0.1:2399")]
        listen: SocketAddr,
        /// Milliseconds to wait before each response.
        #[arg(long, default_value_t = 0)]
        delay_ms: u64,
    },
}

#[derive(Args)]
pub(crate) struct RunArgs {
    /// Workloads of the clients; several run one after the other.
    #[arg(value_enum, required = true)]
    pub(crate) workloads: Vec<Workload>,
    /// `host:port`, one for each tenant; the last one serves all further tenants.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:2379")]
    pub(crate) endpoints: Vec<String>,
    /// `host:port` of every member of a cell, over which connections are spread; instead of
    /// `--endpoints`, for one tenant.
    #[arg(long, value_delimiter = ',')]
    pub(crate) members: Vec<String>,
    /// Process ids of the server, to count its CPU time, memory and disk writes.
    #[arg(long = "pid", value_delimiter = ',')]
    pub(crate) pids: Vec<u32>,
    /// Simulated clients.
    #[arg(long, default_value_t = 100)]
    pub(crate) clients: u64,
    /// Connections per tenant, shared by the clients.
    #[arg(long, default_value_t = 10)]
    pub(crate) connections: usize,
    /// Different keys per tenant.
    #[arg(long, default_value_t = 10_000)]
    pub(crate) keys: u64,
    /// Size of each value.
    #[arg(long, default_value_t = 256)]
    pub(crate) value_bytes: usize,
    /// Kind of the values; without it they are slices of one pool of random bytes.
    #[arg(long, value_enum)]
    pub(crate) values: Option<Values>,
    /// Keys per page of list-paged and mixed.
    #[arg(long, default_value_t = 500)]
    pub(crate) page_keys: i64,
    /// Operations per second of all clients together (open loop); without it each client waits for
    /// its response (closed loop).
    #[arg(long)]
    pub(crate) rate: Option<f64>,
    /// Tenants, each with an endpoint or a key prefix of its own.
    #[arg(long, default_value_t = 1)]
    pub(crate) tenants: usize,
    /// Exponent of the tenants' weights: 0 gives all the same load, 1 half as much to the second as
    /// to the first.
    #[arg(long, default_value_t = 1.0)]
    pub(crate) zipf: f64,
    /// Watchers, for watch, kube-watched, mixed and update-pods.
    #[arg(long, default_value_t = 100)]
    pub(crate) watchers: u64,
    /// Seconds of load before the measurement.
    #[arg(long, default_value_t = 1.0)]
    pub(crate) warm_up: f64,
    /// Measured seconds.
    #[arg(long, default_value_t = 5.0)]
    pub(crate) duration: f64,
    /// End earlier, once so many requests are answered. Those of the warm-up count.
    #[arg(long)]
    pub(crate) requests: Option<u64>,
    /// Prefix of all keys.
    #[arg(long, default_value = "/bench/")]
    pub(crate) prefix: String,
    /// Give all workloads the same keys; otherwise each adds its name to the prefix.
    #[arg(long)]
    pub(crate) same_keys: bool,
    /// Use the keys of an earlier run instead of creating them.
    #[arg(long)]
    pub(crate) filled: bool,
    /// Use TLS, and trust servers whose certificate this CA signed.
    #[arg(long)]
    pub(crate) cacert: Option<PathBuf>,
    /// Client certificate.
    #[arg(long, requires = "key")]
    pub(crate) cert: Option<PathBuf>,
    /// Key of the client certificate.
    #[arg(long, requires = "cert")]
    pub(crate) key: Option<PathBuf>,
    /// Name of the server in the table.
    #[arg(long, default_value = "server")]
    pub(crate) name: String,
    /// Print JSON, one line a workload, instead of the table.
    #[arg(long)]
    pub(crate) json: bool,
    /// Print a line when connections and watches are open and the load begins; end the load when
    /// standard input ends.
    #[arg(long)]
    pub(crate) announce: bool,
}
