//! The settings of a member, as far as most programs need them.

use std::path::Path;
use std::time::Duration;

use tenure_cell::background::auto_compaction::AutoCompaction;
use tenure_cell::{ClusterState, StartOptions, ids, urls};
use tenure_durable::Throwaway;
use tenure_etcd_shim::builder::Builder as ServerBuilder;
use tenure_etcd_shim::builder::embedded::Embedded;
use tenure_etcd_shim::command_line::{CommandLine, Invocation, parse};
use tenure_etcd_shim::tls::PeerTlsFiles;

use crate::error::{End, Error, ErrorKind, Result};
#[cfg(feature = "hosting")]
use crate::hosting::{Authority, Backup, settings::HostingSettings};
use crate::running::SharedMember;
use crate::store::Tenure;

const FOUNDS_OR_JOINS: &str = "a member founds a cell or joins one: call either cluster or join, once";

/// The settings of a member. [`Tenure::builder`] returns the defaults.
#[derive(Clone, Debug)]
#[must_use = "nothing runs before `start`"]
pub struct Builder {
    server: ServerBuilder,
    options: StartOptions,
    /// Where the others reach this member, as `cluster` or `join` has said.
    own_url: Option<String>,
    /// Where it listens for them, if that is elsewhere.
    listening_url: Option<String>,
    forces_new_cell: bool,
    /// `None`: the start waits for a majority without a limit.
    patience: Option<Duration>,
    #[cfg(feature = "hosting")]
    hosting: HostingSettings,
}

impl Tenure {
    /// Returns the settings of a member that is alone and has no listener. It keeps its data in
    /// `data_dir`, which is created if it is missing.
    pub fn builder(data_dir: impl AsRef<Path>) -> Builder {
        Builder::new(tenure_etcd_shim::Tenure::builder().data_dir(data_dir.as_ref()))
    }

    /// Starts a store for a test. It is a real member, alone in a temporary directory that is
    /// removed at its end. It does not wait for the disk. Its leases follow the real clock, also in
    /// a test with paused time.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> tenure::Result<()> {
    /// let acme = tenure::Tenure::temporary().await?.create_tenant("acme").await?;
    /// assert!(acme.put_if_absent("color", "red").await?);
    /// # Ok(()) }
    /// ```
    pub async fn temporary() -> Result<Tenure> {
        let dir = Throwaway::with_prefix("tenure-").map_err(|error| Error::ended(End::Fault, error))?;
        SharedMember::start(Tenure::builder(dir.path()).settings()?, Some(dir), None).await.map(Tenure)
    }
}

impl Builder {
    fn new(server: ServerBuilder) -> Self {
        Builder {
            server,
            options: StartOptions::default(),
            own_url: None,
            listening_url: None,
            forces_new_cell: false,
            patience: None,
            #[cfg(feature = "hosting")]
            hosting: Default::default(),
        }
    }

    fn with(self, set: impl FnOnce(ServerBuilder) -> ServerBuilder) -> Self {
        Builder { server: set(self.server), ..self }
    }

    /// Reads the flags of the server `tenured`, such as `["--data-dir=data", "--backup=s3://b"]`.
    /// They have every setting, also those for which this builder has no method.
    ///
    /// The defaults are the server's too, so without `--listen-client-urls` the member serves
    /// `http://localhost:2379`. The variables `ETCD_*` and the flags for logging are ignored. The
    /// [cluster version](Tenure::cluster_version) is always held.
    pub fn from_flags(flags: impl IntoIterator<Item = impl Into<String>>) -> Result<Builder> {
        let parsed = parse(flags.into_iter().map(Into::into), []);
        let Invocation::Run(line) = parsed.map_err(|error| Error::new(ErrorKind::Invalid, error))? else {
            return Err(Error::new(ErrorKind::Invalid, "--help and --version start no member"));
        };
        let CommandLine { builder, warnings, .. } = *line;
        for ignored in warnings.without_effect.into_iter().chain(warnings.unknown_variables.iter().map(|key| &**key)) {
            tracing::warn!(ignored, "this setting has no effect");
        }
        Ok(Builder::new(builder))
    }

    /// Makes this member one of several, which together are a *cell*. `members` has the name and
    /// URL of each, such as `("m1", "http://10.0.0.1:2380")`, and must be the same for all. `name`
    /// says which of them this one is, and it listens on that URL.
    ///
    /// A cell works while most of its members run, so three survive the loss of one. Whoever
    /// reaches these URLs can act as a member, unless you use [`Builder::peer_tls`].
    ///
    /// The list founds a cell, and does not change one. To grow a store that is alone, list only
    /// its own member, and let the others [`join`](Builder::join). **Once they have, start this
    /// member with `join` too.** If its directory is ever lost, a list of one founds a second cell.
    pub fn cluster(self, name: &str, members: &[(impl AsRef<str>, impl AsRef<str>)]) -> Result<Self> {
        let mut all = Vec::new();
        for (member, url) in members {
            urls::check_member_url(url.as_ref()).map_err(|error| Error::new(ErrorKind::Invalid, error))?;
            all.push((member.as_ref().to_string(), vec![url.as_ref().to_string()]));
        }
        let Some((_, own)) = all.iter().find(|(member, _)| member == name).cloned() else {
            return Err(Error::new(ErrorKind::Invalid, format!("{name:?} is not among the members")));
        };
        if !self.options.seeds.is_empty() {
            return Err(Error::invalid(FOUNDS_OR_JOINS));
        }
        Ok(self.member(name, &own[0]).with(|server| server.initial_cluster(all, ClusterState::New)))
    }

    /// Adds this member to a cell that runs. It listens for the others on `url`. `seeds` has the
    /// URL of at least one member, which need not be the leader.
    ///
    /// [`start`](Builder::start) returns when the member has caught up as a learner and has got its
    /// vote. It fails with [`ErrorKind::Unavailable`] if the cell does not add it within 30
    /// seconds. Keep the call for later starts: they finish an interrupted join, and need no seed.
    ///
    /// To replace a lost member, [remove](Tenure::remove_member) that member first.
    ///
    /// ```
    /// # async fn run() -> tenure::Result<()> {
    /// let m1 = tenure::Tenure::builder("m1").cluster("m1", &[("m1", "http://10.0.0.1:2380")])?;
    /// let m1 = m1.start().await?;
    /// // Later, on another machine:
    /// let m2 = tenure::Tenure::builder("m2");
    /// let m2 = m2.join("m2", "http://10.0.0.2:2380", &["http://10.0.0.1:2380"])?.start().await?;
    /// # Ok(()) }
    /// ```
    pub fn join(mut self, name: &str, url: &str, seeds: &[impl AsRef<str>]) -> Result<Self> {
        if self.own_url.is_some() {
            return Err(Error::invalid(FOUNDS_OR_JOINS));
        }
        let others: Vec<&str> = seeds.iter().map(AsRef::as_ref).filter(|seed| *seed != url).collect();
        if name.is_empty() || others.is_empty() {
            return Err(Error::invalid("join needs a name, and the URL of another member"));
        }
        others.iter().copied().chain([url]).try_for_each(urls::check_member_url).map_err(Error::invalid)?;
        if urls::is_unspecified(url) || url.ends_with(":0") {
            return Err(Error::invalid(format!("join as {url:?}: want an address and a port that the others reach")));
        }
        self.options.seeds = others.into_iter().map(str::to_string).collect();
        Ok(self.member(name, url).with(|server| server.initial_cluster(Vec::new(), ClusterState::Existing)))
    }

    fn member(self, name: &str, url: &str) -> Self {
        let server = self.server.name(name).bootstrap(vec![url.to_string()], ids::CLUSTER_TOKEN_DEFAULT);
        Builder { server, own_url: Some(url.to_string()), ..self }
    }

    /// Listens for the other members on `url`. They still reach this member at the URL of
    /// [`cluster`](Builder::cluster) or [`join`](Builder::join), such as that of a Service.
    ///
    /// ```
    /// # fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let builder = builder.join("m2", "http://m2.example:2380", &["http://m1.example:2380"])?;
    /// let builder = builder.listen_for_members("http://0.0.0.0:2380");
    /// # Ok(()) }
    /// ```
    pub fn listen_for_members(self, url: &str) -> Self {
        Builder { listening_url: Some(url.to_string()), ..self }
    }

    /// Removes all other members, and goes on alone with the data of this one. **Writes that only
    /// the others had are lost,** so use it only when the majority is gone for good, and for one
    /// start. The revisions of all tenants jump, so that every watcher reads again.
    ///
    /// The start fails while another member answers. That cannot protect one that is only down or
    /// cut off, so make this call depend on an operator's word.
    ///
    /// Never start the others' directories again. New members [`join`](Builder::join). With a
    /// backup, the start waits until the store answers, because that may have later revocations.
    ///
    /// ```
    /// # async fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let survivor = builder.force_new_cell().start().await?;
    /// assert_eq!(survivor.members().await?.len(), 1);
    /// # Ok(()) }
    /// ```
    pub fn force_new_cell(self) -> Self {
        Builder { forces_new_cell: true, ..self }
    }

    /// Has [`start`](Builder::start) return after `patience`, even if it has found no majority. The
    /// member becomes a full one by itself when the others are back.
    ///
    /// Whenever such a member has no majority, it serves its own copy. That may be old, and after a
    /// crash even older than what the program had read before.
    ///
    /// | call | without a majority |
    /// |---|---|
    /// | [`Tenure::client`], [`Tenure::tenants`] | know the tenants of the copy |
    /// | [`Client::range_local`](crate::Client::range_local) | reads the copy |
    /// | [`Client::mirror`](crate::Client::mirror) | begins with [`Update::Local`](crate::Update) |
    /// | [`Tenure::status`] | has a problem |
    /// | other reads, and writes | fail after about seven seconds |
    ///
    /// Network clients wait for the first majority. A start that fails after it has returned ends
    /// the member, so watch [`Tenure::ended`]. A member's first start still needs its cell, because
    /// it has no copy. And [`force_new_cell`](Builder::force_new_cell) still waits for its backup.
    ///
    /// ```
    /// # async fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let store = builder.open_without_majority(std::time::Duration::from_secs(3)).start().await?;
    /// let zones = store.client("dns").await?.range_local(tenure::KeyRange::prefix("/")).await?;
    /// # Ok(()) }
    /// ```
    pub fn open_without_majority(self, patience: Duration) -> Self {
        Builder { patience: Some(patience), ..self }
    }

    /// Sizes the member's caches and buffers for this much memory, which is at least 256 MiB. By
    /// default they are sized for all that the process may use. What a [`Client`](crate::Client)
    /// returns is not counted.
    ///
    /// ```
    /// # async fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let store = builder.memory(512 << 20).start().await?;
    /// # Ok(()) }
    /// ```
    pub fn memory(mut self, bytes: usize) -> Self {
        self.options.memory_bytes = Some(bytes);
        self
    }

    /// Starts at most so many threads for ranges and for transactions that only read. By default
    /// there are two for each processor, from 4 to 64. One tenant gets half of them, so with a
    /// single thread each tenant's lists wait for those of the others.
    ///
    /// ```
    /// # async fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let store = builder.reading_threads(2).start().await?;
    /// # Ok(()) }
    /// ```
    pub fn reading_threads(mut self, most: usize) -> Self {
        self.options.reading_threads_max = Some(most);
        self
    }

    /// Lets this user's `tenurectl --endpoint unix:DATA_DIR/admin.sock` administer the cell.
    ///
    /// ```
    /// # async fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let store = builder.admin_socket().start().await?;
    /// # Ok(()) }
    /// ```
    pub fn admin_socket(self) -> Self {
        self.with(ServerBuilder::admin_socket)
    }

    /// Sets the PEM files for members with `https` URLs: this member's certificate, its key, and
    /// the CA that must have signed the certificates of the others. A member whose own URL has no
    /// TLS refuses to start.
    pub fn peer_tls(self, cert: impl AsRef<Path>, key: impl AsRef<Path>, ca: impl AsRef<Path>) -> Self {
        let [cert_file, key_file, ca] = [cert.as_ref(), key.as_ref(), ca.as_ref()].map(Path::to_path_buf);
        self.with(|server| {
            server.peer_tls(PeerTlsFiles::Files { cert_file, key_file, trusted_ca_file: Some(ca), client: None })
        })
    }

    /// Serves a tenant to etcd's clients on a URL such as `http://127.0.0.1:2379` or `unix:PATH`.
    /// The tenant is created if it is missing. Clients of `default` may also change the members.
    pub fn listen(self, tenant: &str, url: &str) -> Self {
        self.with(|server| server.tenant_listen(tenant, url))
    }

    /// Compacts the revisions that are older than `period`, in every tenant. By default, and with
    /// zero, they stay until [`Client::compact`](crate::Client::compact), and fill the quota.
    ///
    /// The period goes on across restarts. The time in which the member is down counts for a tenth
    /// of the period at most, so that a wrong clock drops little. A tenant that comes near its
    /// [quota](Tenure::set_quota) loses its history sooner.
    pub fn keep_history(self, period: Duration) -> Self {
        if period.is_zero() {
            self
        } else {
            self.with(|server| server.auto_compaction(AutoCompaction::Periodic(period)))
        }
    }

    /// Opens the data directory, and returns when the member serves. A member of several waits for
    /// a majority without a time limit, so start them concurrently. It logs each minute what it
    /// waits for. Dropping the future ends the member.
    ///
    /// A member of several keeps its URL. If the others cannot reach it because that has changed,
    /// the start fails with [`ErrorKind::Invalid`] after ten seconds.
    pub async fn start(self) -> Result<Tenure> {
        let patience = if self.forces_new_cell { None } else { self.patience };
        SharedMember::start(self.settings()?, None, patience).await.map(Tenure)
    }

    /// Refuses settings that cannot do what they say.
    fn settings(self) -> Result<Embedded> {
        if let Some(bytes) = self.options.memory_bytes.filter(|bytes| *bytes < StartOptions::MEMORY_BYTES_MIN) {
            let least = StartOptions::MEMORY_BYTES_MIN >> 20;
            return Err(Error::invalid(format!("memory of {bytes} bytes: a member needs at least {least} MiB")));
        }
        if self.options.reading_threads_max == Some(0) {
            return Err(Error::invalid("reading_threads: want at least one"));
        }

        let has_tls = |url: &str| url.starts_with("https:") || url.starts_with("unixs:");
        let server = match (self.own_url, self.listening_url) {
            (None, None) => self.server,
            (Some(own), None) => self.server.peer_listen(own),
            (Some(own), Some(url)) if has_tls(&own) == has_tls(&url) => self.server.peer_listen(url),
            (_, Some(url)) => {
                return Err(Error::invalid(format!(
                    "listen for members on {url:?}: want a URL of cluster or join too, and TLS on both or on neither"
                )));
            }
        };
        let mut settings = Embedded::new(server, self.options);
        if self.forces_new_cell {
            settings.force_new_cell().map_err(Error::invalid)?;
        }
        #[cfg(feature = "hosting")]
        self.hosting.apply_to(&mut settings)?;
        settings.check_peer_tls().map_err(Error::invalid)?;
        Ok(settings)
    }
}

/// These need the feature `hosting`.
#[cfg(feature = "hosting")]
impl Builder {
    /// Has one authority sign for this member and for its tenants' clients. All members need the
    /// same one, and `https` URLs. The member signs its own certificates at each start, for the
    /// hosts of its URLs, and writes no key to a disk. [`Builder::serve`] has an example.
    pub fn authority(mut self, authority: &Authority) -> Self {
        self.hosting.authority = Some(authority.clone());
        self
    }

    /// Serves all tenants to etcd's clients on one `https` URL. Each client gets the tenant of its
    /// [credentials](Tenure::credentials). It needs an [`authority`](Builder::authority).
    ///
    /// ```
    /// # async fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let authority = tenure::hosting::Authority::read("secrets")?;
    /// let store = builder.authority(&authority).serve("https://10.0.0.1:2379").start().await?;
    /// # Ok(()) }
    /// ```
    pub fn serve(mut self, url: &str) -> Self {
        self.hosting.served.push(url.to_string());
        self.with(|server| server.listen(url).shared_cell())
    }

    /// Tells clients this URL in place of those of [`Builder::serve`].
    ///
    /// ```
    /// # async fn run(builder: tenure::Builder) -> tenure::Result<()> {
    /// let builder = builder.serve("https://0.0.0.0:2379").advertise("https://m1.example:2379");
    /// # Ok(()) }
    /// ```
    pub fn advertise(mut self, url: &str) -> Self {
        self.hosting.advertised.push(url.to_string());
        self.with(|server| server.advertise_client_url(url))
    }

    /// Keeps a continuous backup of all tenants, for [`Tenure::restore`]. All members need the same
    /// one. [`Backup`] has an example.
    pub fn backup(mut self, backup: Backup) -> Self {
        self.hosting.backup = Some(backup);
        self
    }
}
