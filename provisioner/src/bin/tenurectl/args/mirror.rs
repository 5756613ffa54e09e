//! The flags of `tenant mirror`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tenure_etcd_client::{EtcdAddress, EtcdTls};

use super::moment::seconds;
use super::transfer::{FromAccessArgs, user_of};
use crate::target::Mistake;

#[derive(Args)]
pub(crate) struct MirrorArgs {
    /// The tenant's client URLs.
    #[arg(long, value_name = "URL", required_unless_present = "fall_back", value_delimiter = ',')]
    pub(crate) from: Vec<String>,
    #[command(flatten)]
    pub(crate) from_access: FromAccessArgs,
    /// The etcd's client URLs.
    #[arg(long, value_name = "URL", required_unless_present = "seed", value_delimiter = ',')]
    to: Vec<String>,
    /// As --from-cacert.
    #[arg(long, value_name = "FILE")]
    to_cacert: Option<PathBuf>,
    /// As --from-cert.
    #[arg(long, value_name = "FILE")]
    to_cert: Option<PathBuf>,
    /// As --from-key.
    #[arg(long, value_name = "FILE")]
    to_key: Option<PathBuf>,
    /// As --from-user.
    #[arg(
        long,
        value_name = "USER:PASSWORD",
        env = "TENURECTL_TO_USER",
        hide_env_values = true,
        hide_short_help = true
    )]
    to_user: Option<String>,
    /// Only writes the snapshot on which the etcd starts.
    #[arg(long, value_name = "FILE", conflicts_with = "fall_back")]
    pub(crate) seed: Option<PathBuf>,
    /// Serves metrics, and keeps doing so if the mirror stops.
    #[arg(long, value_name = "IP:PORT")]
    pub(crate) listen_metrics: Option<SocketAddr>,
    /// Time between comparisons.
    #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = seconds, hide_short_help = true)]
    pub(crate) compare_every: Duration,
    /// Suspends the tenant, and lets the etcd take over.
    #[arg(long)]
    pub(crate) fall_back: bool,
    /// Falls back by this new snapshot, which may lack writes.
    #[arg(long, value_name = "FILE", requires = "fall_back")]
    pub(crate) without_cell: Option<PathBuf>,
}

impl MirrorArgs {
    pub(crate) fn etcd(&self) -> Result<EtcdAddress, Mistake> {
        let tls = EtcdTls { cacert: self.to_cacert.clone(), cert: self.to_cert.clone(), key: self.to_key.clone() };
        let user = user_of("--to-user", self.to_user.as_deref())?;
        Ok(EtcdAddress { endpoints: self.to.clone(), tls, user })
    }
}
