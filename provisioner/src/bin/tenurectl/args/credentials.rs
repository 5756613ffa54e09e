//! The flags of the commands that issue certificates.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

fn days(text: &str) -> Result<u64, &'static str> {
    let days = tenure_units::count_of(text, Duration::from_secs(24 * 60 * 60));
    days.filter(|days| *days > 0).ok_or("want a number of days from 1 to 3650")
}

#[derive(Args)]
pub(crate) struct AdminCredentialsArgs {
    /// Directory for admin.crt and admin.key, and for the cell's ca.crt if there is none yet.
    #[arg(long, value_name = "DIR")]
    pub(crate) out: PathBuf,
    /// The administrator's name, as the audit log shows it. Default: admin.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) user: String,
    /// Days until the certificate expires, from 1 to 3650.
    #[arg(long, default_value_t = 365, value_parser = days)]
    pub(crate) days: u64,
    /// Lets the administrator see tenants, their usage and the cell, but change nothing and read no
    /// values.
    #[arg(long)]
    pub(crate) read_only: bool,
    /// Replaces files that exist.
    #[arg(long)]
    pub(crate) force: bool,
}

/// What credentials to issue, and where they go.
#[derive(Args, Clone)]
pub(crate) struct CredentialsArgs {
    /// Directory for ca.crt, client.crt, client.key and apiserver-flags.
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// Prints a Kubernetes Secret and, unless credentials are renewed, a JSON patch that adds it to
    /// the arguments, mounts and volumes of the first container of a kube-apiserver's Deployment.
    #[arg(long, value_parser = ["kubernetes"])]
    pub(crate) format: Option<String>,
    /// Namespace of the Secret.
    #[arg(long, default_value = "default")]
    pub(crate) namespace: String,
    /// Name of the Secret. Default: TENANT-etcd.
    #[arg(long, hide_short_help = true)]
    pub(crate) secret_name: Option<String>,
    /// User inside the tenant. Default: the tenant's name, or when renewed the same user as before.
    #[arg(long, default_value = "", hide_default_value = true, hide_short_help = true)]
    pub(crate) user: String,
    /// Days until the certificate expires, from 1 to 3650. Default: 365; with `rotate --all`, as
    /// many as the old certificate had.
    #[arg(long, value_parser = days)]
    pub(crate) days: Option<u64>,
}

/// The flags that renew the credentials of many tenants.
#[derive(Args)]
pub(crate) struct RenewalArgs {
    /// Renews all credentials below --out that expire within 30 days, or lack an address or a CA
    /// of their cell, and all forwarding records. {tenant} in --namespace and --secret-name stands
    /// for each tenant's name.
    #[arg(long, requires = "out", conflicts_with_all = ["name", "user"])]
    all: bool,
    /// With --all: prints what is due, but changes nothing.
    #[arg(long, conflicts_with = "name")]
    pub(crate) dry_run: bool,
    /// With --all: also renews the credentials that are current, or have expired unused.
    #[arg(long, conflicts_with = "name", hide_short_help = true)]
    pub(crate) force: bool,
}
