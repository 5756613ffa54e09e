//! The flags of `tenant mirror`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tenure_etcd_client::{EtcdAddress, EtcdTls};
use tenure_provisioner::credentials::{CA_CERT, CLIENT_CERT, CLIENT_KEY, CredentialsError, endpoints_in};

use super::moment::seconds;
use super::transfer::{FromAccessArgs, user_of};
use crate::target::Mistake;

#[derive(Args)]
pub(crate) struct MirrorArgs {
    /// The tenant's credentials, as tenant credentials --out wrote them. They name all members.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["from_cacert", "from_cert", "from_key"])]
    credentials: Option<PathBuf>,
    /// The tenant's client URLs, in place of those in --credentials.
    #[arg(long, value_name = "URL", required_unless_present_any = ["credentials", "fall_back"], value_delimiter = ',')]
    from: Vec<String>,
    #[command(flatten)]
    from_access: FromAccessArgs,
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
    /// Suspends the tenant, and lets the etcd take over. If the etcd needs a restart for that, it
    /// writes a snapshot into the current directory, prints the commands, and fails.
    #[arg(long)]
    pub(crate) fall_back: bool,
    /// Asks no cell, and writes the etcd's own data into this snapshot, on which you restart the
    /// etcd. Recent writes may be missing.
    #[arg(long, value_name = "FILE", requires = "fall_back")]
    pub(crate) without_cell: Option<PathBuf>,
}

impl MirrorArgs {
    /// Returns the tenant's files and its user. It has endpoints only if `--from` names some.
    pub(crate) fn tenant_access(&self) -> Result<EtcdAddress, Mistake> {
        let mut address = self.from_access.address(self.from.clone())?;
        if let Some(dir) = &self.credentials {
            let file = |name: &str| Some(dir.join(name));
            address.tls = EtcdTls { cacert: file(CA_CERT), cert: file(CLIENT_CERT), key: file(CLIENT_KEY) };
        }
        Ok(address)
    }

    /// Adds the endpoints that the credentials name now, unless `--from` has named some.
    pub(crate) fn with_endpoints(&self, mut access: EtcdAddress) -> Result<EtcdAddress, CredentialsError> {
        if let Some(dir) = &self.credentials
            && access.endpoints.is_empty()
        {
            access.endpoints = endpoints_in(dir)?;
        }
        Ok(access)
    }

    pub(crate) fn etcd(&self) -> Result<EtcdAddress, Mistake> {
        let tls = EtcdTls { cacert: self.to_cacert.clone(), cert: self.to_cert.clone(), key: self.to_key.clone() };
        let user = user_of("--to-user", self.to_user.as_deref())?;
        Ok(EtcdAddress { endpoints: self.to.clone(), tls, user })
    }
}
