//! The options that choose rows and sizes in the sections of objects.

use std::time::Duration;

use clap::Args;
use clap::builder::RangedU64ValueParser;

use crate::load::Values;
use crate::servers::server::Kind;

/// Sizes of values at which both servers take a request with their default settings.
const VALUE_BYTES: std::ops::RangeInclusive<u64> = 1..=1_500_000;

const OBJECTS_MIB: u64 = 256;
const STEADY_SECONDS: u64 = 60;

/// A workload of the section `sizes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Operation {
    Get,
    List,
    Update,
    Watch,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Operation::Get => "get",
            Operation::List => "list",
            Operation::Update => "update",
            Operation::Watch => "watch",
        }
    }
}

/// The rows of `sizes`, `floods` and `steady`. An empty list chooses those of a whole run.
#[derive(Args, Clone, Debug)]
pub(super) struct Choice {
    /// Bytes of the values in `sizes` and `floods`, such as 256,8000. Default: 2 KB, 20 KB and
    /// 1 MB, and for `floods` also 256 bytes.
    #[arg(long, value_delimiter = ',', value_parser = RangedU64ValueParser::<usize>::new().range(VALUE_BYTES))]
    sizes: Vec<usize>,
    /// Kinds of the values in `sizes` and `floods`. Default: both.
    #[arg(long, value_enum, value_delimiter = ',')]
    values: Vec<Values>,
    /// Workloads of `sizes`. Default: all.
    #[arg(long, value_enum, value_delimiter = ',')]
    workloads: Vec<Operation>,
    /// Tenants that flood in each row of `floods`. Default: one, and three in a further row with
    /// encrypted values of 20 KB.
    #[arg(long, value_parser = RangedU64ValueParser::<usize>::new().range(1..=100))]
    pub(super) floods: Option<usize>,
    /// The only server that `sizes`, `floods` and `steady` measure.
    #[arg(long, value_parser = ["tenured", "etcd"])]
    server: Option<String>,
    /// Size of the newest versions of all keys in `sizes`, which has at most 20,000 keys.
    #[arg(long, default_value_t = OBJECTS_MIB)]
    pub(super) objects_mib: u64,
    /// Length of the load in `steady`; 0 leaves this section out.
    #[arg(long, default_value_t = STEADY_SECONDS)]
    steady_seconds: u64,
}

impl Choice {
    /// Each option, and whether it keeps this from being a whole run.
    pub(super) fn deviating(&self) -> [(&'static str, bool); 7] {
        [
            ("--sizes", !self.sizes.is_empty()),
            ("--values", !self.values.is_empty()),
            ("--workloads", !self.workloads.is_empty()),
            ("--floods", self.floods.is_some()),
            ("--server", self.server.is_some()),
            ("--objects-mib", self.objects_mib != OBJECTS_MIB),
            ("--steady-seconds", self.steady_seconds < STEADY_SECONDS),
        ]
    }

    pub(super) fn sizes_or<'a>(&'a self, usual: &'a [usize]) -> &'a [usize] {
        if self.sizes.is_empty() { usual } else { &self.sizes }
    }

    pub(super) fn values(&self) -> &[Values] {
        if self.values.is_empty() { &[Values::Plain, Values::Encrypted] } else { &self.values }
    }

    pub(super) fn has(&self, operation: Operation) -> bool {
        self.workloads.is_empty() || self.workloads.contains(&operation)
    }

    pub(super) fn servers(&self) -> Vec<Kind> {
        let mut kinds = vec![Kind::Tenured, Kind::Etcd];
        if let Some(only) = &self.server {
            kinds.retain(|kind| kind.name() == only);
        }
        kinds
    }

    pub(super) fn steady_time(&self) -> Duration {
        Duration::from_secs(self.steady_seconds)
    }
}
