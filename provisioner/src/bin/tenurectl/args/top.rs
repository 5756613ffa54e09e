//! The flags of `top`.

use std::time::Duration;

use clap::builder::ArgPredicate;
use clap::{Args, ValueEnum};

use super::moment::seconds;

/// The column by which tenants are sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Sort {
    #[default]
    Requests,
    Bytes,
    Cpu,
    Watchers,
    Stored,
}

#[derive(Args)]
pub(crate) struct TopArgs {
    /// Says once why this tenant is slow, or that the store is not the cause.
    #[arg(conflicts_with_all = ["sort", "rows", "resources"])]
    pub(crate) tenant: Option<String>,
    /// What tenants are sorted by, the highest first.
    #[arg(long, value_enum, default_value_t)]
    pub(crate) sort: Sort,
    /// Seconds from one measurement to the next. With a tenant the default is 5.
    #[arg(long, default_value = "2", value_parser = seconds, hide_short_help = true)]
    #[arg(default_value_if("tenant", ArgPredicate::IsPresent, "5"))]
    pub(crate) interval: Duration,
    /// Prints one measurement and exits.
    #[arg(long)]
    pub(crate) once: bool,
    /// Most tenants shown.
    #[arg(long, default_value_t = 30)]
    pub(crate) rows: usize,
    /// Also shows the three Kubernetes resources with the most keys of each shown tenant. Reads all
    /// their keys, once a minute.
    #[arg(long, hide_short_help = true)]
    pub(crate) resources: bool,
}
