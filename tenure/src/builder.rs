//! The settings of a member, as far as most programs need them.

use std::path::Path;
use std::time::Duration;

use tenure_cell::background::auto_compaction::AutoCompaction;
use tenure_cell::{ClusterState, ids, urls};
use tenure_etcd_shim::command_line::{CommandLine, Invocation, parse};
use tenure_etcd_shim::tls::PeerTlsFiles;

use crate::error::{Error, ErrorKind, Result};
use crate::store::Tenure;

/// The settings of a member. [`Tenure::builder`] returns the defaults.
#[derive(Clone, Debug)]
#[must_use = "nothing runs before `start`"]
pub struct Builder(tenure_etcd_shim::builder::Builder);

impl Tenure {
    /// Returns the settings of a member that is alone and has no listener. It keeps its data in
    /// `data_dir`, which is created if it is missing.
    pub fn builder(data_dir: impl AsRef<Path>) -> Builder {
        Builder(tenure_etcd_shim::Tenure::builder().data_dir(data_dir.as_ref()))
    }
}

impl Builder {
    /// Reads the flags of the server `tenured`, such as `["--data-dir=data", "--backup=s3://b"]`.
    /// They have every setting, including TLS for clients and joining a cell that runs.
    ///
    /// The defaults are the server's too, so without `--listen-client-urls` the member serves
    /// `http://localhost:2379`. The variables `ETCD_*` and the flags for logging are ignored.
    pub fn from_flags(flags: impl IntoIterator<Item = impl Into<String>>) -> Result<Builder> {
        let parsed = parse(flags.into_iter().map(Into::into), []);
        let Invocation::Run(line) = parsed.map_err(|error| Error::new(ErrorKind::Invalid, error))? else {
            return Err(Error::new(ErrorKind::Invalid, "--help and --version start no member"));
        };
        let CommandLine { builder, warnings, .. } = *line;
        for ignored in warnings.without_effect.into_iter().chain(warnings.unknown_variables.iter().map(|key| &**key)) {
            tracing::warn!(ignored, "this setting has no effect");
        }
        Ok(Builder(builder))
    }

    /// Makes this member one of several, which together are a *cell*. `members` has the name and
    /// URL of each, such as `("m1", "http://10.0.0.1:2380")`, and must be the same for all. `name`
    /// says which of them this one is, and it listens on that URL.
    ///
    /// A cell works while most of its members run, so three survive the loss of one. Whoever
    /// reaches these URLs can act as a member, unless you use [`Builder::peer_tls`].
    pub fn cluster(self, name: &str, members: &[(impl AsRef<str>, impl AsRef<str>)]) -> Result<Self> {
        let mut all = Vec::new();
        for (member, url) in members {
            urls::check_member_url(url.as_ref()).map_err(|error| Error::new(ErrorKind::Invalid, error))?;
            all.push((member.as_ref().to_string(), vec![url.as_ref().to_string()]));
        }
        let Some((_, own)) = all.iter().find(|(member, _)| member == name).cloned() else {
            return Err(Error::new(ErrorKind::Invalid, format!("{name:?} is not among the members")));
        };
        let builder = self.0.name(name).peer_listen(&own[0]).bootstrap(own, ids::CLUSTER_TOKEN_DEFAULT);
        Ok(Builder(builder.initial_cluster(all, ClusterState::New)))
    }

    /// Sets the PEM files for members with `https` URLs: this member's certificate, its key, and
    /// the CA that must have signed the certificates of the others.
    pub fn peer_tls(self, cert: impl AsRef<Path>, key: impl AsRef<Path>, ca: impl AsRef<Path>) -> Self {
        let [cert_file, key_file, ca] = [cert.as_ref(), key.as_ref(), ca.as_ref()].map(Path::to_path_buf);
        Builder(self.0.peer_tls(PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file: Some(ca), client: None }))
    }

    /// Serves a tenant to etcd's clients on a URL such as `http://127.0.0.1:2379` or `unix:PATH`.
    /// The tenant is created if it is missing. Clients of `default` may also change the members.
    pub fn listen(self, tenant: &str, url: &str) -> Self {
        Builder(self.0.tenant_listen(tenant, url))
    }

    /// Compacts the revisions that are older than `period`, in every tenant. By default, and with
    /// zero, they stay until [`Client::compact`](crate::Client::compact), and fill the quota.
    pub fn keep_history(self, period: Duration) -> Self {
        if period.is_zero() { self } else { Builder(self.0.auto_compaction(AutoCompaction::Periodic(period))) }
    }

    /// Opens the data directory, and returns when the member serves. A member of several waits for
    /// a majority without a time limit, so start them concurrently.
    pub async fn start(self) -> Result<Tenure> {
        self.0.start().await.map(Tenure::new).map_err(Error::of)
    }
}
