//! The parameters of a run: what the clients do, how many there are, for how long.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use super::values::Values;

/// Kind of requests that the clients of a run make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Overwrites one key.
    Put,
    /// Updates one key as kube-apiserver does: compares its mod revision, then puts or else gets
    /// it.
    KubeTxn,
    /// Does the same, while each watcher follows the keys on a connection of its own.
    KubeWatched,
    /// Reads one key, linearizable.
    Get,
    /// Reads one key, serializable.
    GetSerializable,
    /// Reads all keys in one response.
    List,
    /// Reads all keys page by page.
    ListPaged,
    /// Reads all keys with one RangeStream.
    Stream,
    /// Puts keys that many watchers watch.
    Watch,
    /// Grants leases.
    LeaseGrant,
    /// Sends keep-alives without pause, for one lease a client.
    LeaseKeepAlive,
    /// Works as a cluster does: leases of nodes, states of pods, events, reads, lists, a few
    /// watches.
    Mixed,
    /// Creates keys, up to 64 or 1 MiB in a txn.
    Fill,
    /// Creates each key once, in a scattered order, as a pod of 10 to 20 KB.
    CreatePods,
    /// Updates one of those pods with a guard, while each watcher also gets the previous value.
    UpdatePods,
}

impl Workload {
    /// The workload's name on the command line.
    pub fn name(self) -> String {
        clap::ValueEnum::to_possible_value(&self).map_or_else(String::new, |value| value.get_name().to_string())
    }

    /// The unit that throughput and CPU time are counted in.
    pub fn unit(self) -> &'static str {
        match self {
            Workload::List | Workload::ListPaged | Workload::Stream | Workload::Fill => "key",
            Workload::Watch => "event",
            Workload::Put
            | Workload::KubeTxn
            | Workload::KubeWatched
            | Workload::Get
            | Workload::GetSerializable
            | Workload::LeaseGrant
            | Workload::LeaseKeepAlive
            | Workload::Mixed
            | Workload::CreatePods
            | Workload::UpdatePods => "op",
        }
    }

    /// True if the keys must exist before the workload starts.
    pub fn needs_keys(self) -> bool {
        match self {
            Workload::Get
            | Workload::GetSerializable
            | Workload::List
            | Workload::ListPaged
            | Workload::Stream
            | Workload::KubeTxn
            | Workload::KubeWatched
            | Workload::Mixed => true,
            Workload::Put
            | Workload::Watch
            | Workload::LeaseGrant
            | Workload::LeaseKeepAlive
            | Workload::Fill
            | Workload::CreatePods
            | Workload::UpdatePods => false,
        }
    }

    /// True if clients update keys. Each client then has keys of its own and must know their
    /// revisions.
    pub fn updates(self) -> bool {
        matches!(self, Workload::KubeTxn | Workload::KubeWatched | Workload::Mixed)
    }
}

/// The parameters of one run.
#[derive(Clone, Debug)]
pub struct Load {
    pub workload: Workload,
    pub clients: u64,
    /// Connections of each tenant.
    pub connections: usize,
    /// Keys of each tenant.
    pub keys: u64,
    pub value_bytes: usize,
    /// `None`: slices of one pool of random bytes, which cost the generator least.
    pub values: Option<Values>,
    pub page_keys: i64,
    /// Operations per second of all clients together; `None` = closed loop.
    pub rate: Option<f64>,
    pub tenants: usize,
    /// Exponent of the tenants' weights.
    pub zipf: f64,
    /// Watchers beside the clients, for the workloads that have some.
    pub watchers: u64,
    pub warm_up: Duration,
    pub duration: Duration,
    /// Ends the run early, once so many requests are answered.
    pub requests: Option<u64>,
    /// Prefix of all keys.
    pub prefix: String,
    /// Ends the measurement early once it is set.
    pub cut: Option<Arc<AtomicBool>>,
}
