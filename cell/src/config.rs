//! The settings of a cell, with their defaults and flags.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_raft_server as raft;
use tenure_raft_server::transport::peers::PeerTls;
use tenure_storage::RocksOptions;

use crate::background::auto_compaction::AutoCompaction;
use crate::background::compare_data::DataChecks;
use crate::fairness::memory::{ENGINE_BYTES_MIN, MEMORY_BYTES_MIN, MemoryBudget, engine_within, usable_memory_bytes};
use crate::ids;
use crate::member::logins::Users;
use crate::settings;
use crate::settings::{
    FlagKind, Form, Invalid, bytes, duration, milliseconds, number, one_of, parse_bytes, parse_duration, parse_number,
    quoted, switch, text,
};
use crate::urls::check_member_url;

/// With this interval and the store's own time an acknowledged write is in the backup within ten
/// seconds.
const BACKUP_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// State of the cell at the first start of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClusterState {
    /// The members make the cell now.
    #[default]
    New,
    /// The member joins a cell that exists.
    Existing,
}

/// The members of a cell: their names, and the URLs of each for the others.
pub type InitialCluster = Vec<(String, Vec<String>)>;

settings! {
    /// Name and URLs of this member in a member list.
    #[derive(Clone, Debug)]
    pub struct MemberNames {
        /// Name of this member.
        #[flag(Member, "name", text())]
        pub name: String = "default".to_string(),
        /// URLs of this member for the other members. The ids of a new data directory are made from
        /// them.
        ///
        /// See [`ids`].
        #[flag(Member, "initial-advertise-peer-urls", member_urls())]
        pub peer_urls: Vec<String> = vec![ids::PEER_URL_DEFAULT.to_string()],
        /// URLs for clients of the tenant `default`, and for clients whose certificate names their
        /// tenant.
        pub client_urls: Vec<String> = Vec::new(),
        /// URLs of the listeners that serve one tenant, by its name. Clients of such a tenant are
        /// told no others: at any other URL they would be another tenant.
        pub tenant_client_urls: BTreeMap<String, Vec<String>> = BTreeMap::new(),
    }
}

settings! {
    /// Settings of one member of a cell.
    #[derive(Clone, Debug)]
    pub struct CellConfig {
        /// Directory that holds all data of this member. Without this flag it is NAME.tenure in the
        /// working directory.
        #[flag(Member, "data-dir", directory())]
        pub data_dir: PathBuf = PathBuf::from("default.tenure"),
        #[flags(visit)]
        pub names: MemberNames,
        /// Milliseconds between two heartbeats of the leader.
        #[flag(Member, "heartbeat-interval", milliseconds())]
        pub heartbeat_interval: Duration = Duration::from_millis(100),
        /// Milliseconds without a leader after which a member stands for election.
        ///
        /// The shortest lease and the longest time of a request follow from it too.
        #[flag(Member, "election-timeout", milliseconds())]
        pub election_timeout: Duration = Duration::from_secs(1),
        /// Text that the ids of a new cell are made from, besides the URLs of its members.
        #[flag(Member, "initial-cluster-token", text())]
        pub cluster_token: String = ids::CLUSTER_TOKEN_DEFAULT.to_string(),
        /// NAME=URL of every member of the new cell, or of the cell to join, separated by commas.
        /// Default: this member alone.
        ///
        /// It has no effect once there is data.
        #[flag(Cluster, "initial-cluster", initial_cluster())]
        pub initial_cluster: InitialCluster = InitialCluster::new(),
        /// "new" to make a cell, "existing" to join one.
        #[flag(Cluster, "initial-cluster-state", cluster_state())]
        pub cluster_state: ClusterState = ClusterState::New,
        /// Removes all other members and goes on alone with the data of this one. Only for a cell
        /// that has lost its majority for good.
        #[flag(Cluster, "force-new-cluster", switch())]
        pub force_new_cluster: bool = false,
        /// With --force-new-cluster: raises the revision of every tenant and marks all before it as
        /// compacted, so that clients which know later revisions read everything again.
        #[flag(Cluster, "force-new-cluster-bump-revision", switch())]
        pub force_new_cluster_bump_revision: bool = false,
        /// Refuses changes of members that would endanger the quorum.
        #[flag(Cluster, "strict-reconfig-check", switch())]
        pub strict_reconfig_check: bool = true,
        /// Time for which a member must have been connected before --strict-reconfig-check counts
        /// it as healthy.
        ///
        /// The default is etcd's, which has no flag for it.
        #[flag(Cluster, "peer-healthy-after", duration())]
        pub peer_healthy_after: Duration = Duration::from_secs(5),
        /// Learners (members without a vote) that the cell may have at a time.
        #[flag(Cluster, "max-learners", number())]
        pub max_learners: usize = 1,
        /// Asks the other members whether an election could be won before it starts one.
        ///
        /// So a member with a bad connection does not disturb the leader.
        #[flag(Cluster, "pre-vote", switch())]
        pub pre_vote: bool = raft::Config::PRE_VOTE_DEFAULT,
        /// Log entries after which the state is made durable. With 0 only the size of the log
        /// decides.
        #[flag(Cluster, "snapshot-count", number())]
        pub snapshot_count: u64 = 0,
        /// Log entries that always stay for lagging members, at most 64 MiB of them. A value below
        /// the default also keeps no further entries for an absent member.
        #[flag(Cluster, "snapshot-catchup-entries", number())]
        pub snapshot_catchup_entries: u64 = raft::Config::LOG_CATCHUP_ENTRIES_DEFAULT,
        #[flags(visit)]
        pub users: Users,
        #[flags(visit)]
        pub data_checks: DataChecks,
        /// Bytes that each tenant may hold. 0 means 2 GiB, a negative number means no limit.
        ///
        /// 0 is [`QUOTA_BYTES_DEFAULT`](tenure_storage::apply::QUOTA_BYTES_DEFAULT).
        #[flag(Limits, "quota-backend-bytes", bytes())]
        pub quota_backend_bytes: i64 = 0,
        /// Free bytes on the disk below which writes are refused. Default: 256 MiB or a tenth of
        /// the disk, whichever is less, plus room to rewrite the data: about a twentieth of it.
        ///
        /// See [`disk`](crate::member::disk).
        #[flag(Limits, "disk-reserve-bytes", disk_reserve())]
        pub disk_reserve_bytes: Option<u64> = None,
        /// Time between two writes to the backup, from 1s to 5s. With a shorter one the backup is
        /// less far behind and has more objects.
        #[flag(Administration, "backup-interval", backup_interval())]
        pub backup_interval: Duration = BACKUP_INTERVAL_MAX,
        /// Highest rate at which this member writes the histories of restores, clones, imports and
        /// moves, all together. 0 sets no limit.
        #[flag(Administration, "restore-bytes-per-second", bytes())]
        pub restore_bytes_per_second: u64 = 0,
        /// Time that applying a batch of log entries may take. A longer one is counted and logged.
        #[flag(Logs, "warning-apply-duration", duration())]
        pub slow_apply: Duration = raft::Config::SLOW_APPLY_DEFAULT,
        /// Revisions that are compacted without a request. Default: none.
        ///
        /// [`AutoCompactionFlags`] makes it.
        pub auto_compaction: Option<AutoCompaction> = None,
        /// Tenants that are created unless they exist, besides
        /// [`DEFAULT_TENANT`](crate::DEFAULT_TENANT).
        pub tenants: Vec<String> = Vec::new(),
        /// Connects to other members whose URLs are `https`.
        pub peer_tls: Option<Arc<dyn PeerTls>> = None,
        /// Says that other members can reach this one: the program that opens the cell serves
        /// [`Cell::peers`](crate::cell::Cell::peers) to them. Without that no member can be added.
        pub listens_for_peers: bool = true,
        pub engine: RocksOptions = RocksOptions::default(),
    }
}

impl CellConfig {
    /// Returns etcd's defaults for this directory.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        CellConfig { data_dir: data_dir.into(), ..CellConfig::default() }
    }

    /// Returns how a member with these settings divides its memory. Reads some files of the system.
    pub fn memory(&self) -> MemoryBudget {
        MemoryBudget::beside(&self.engine)
    }
}

/// Internal. The settings for which the released [`CellConfig`] has no field.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// The cluster version does not rise by itself.
    pub holds_version: bool,
    /// The memory to divide, in place of all that the process may use.
    pub memory_bytes: Option<usize>,
    /// The most threads for large reads, in place of two for each processor.
    pub reading_threads_max: Option<usize>,
    /// Peer URLs of a cell to which this member adds itself.
    pub seeds: Vec<String>,
    /// The crate `tenure` starts the member. Where etcd ignores the settings about members, this
    /// member follows or refuses them.
    pub is_embedded: bool,
    /// The member listens neither for clients nor for peers, so its host makes nearly all calls.
    pub serves_only_host: bool,
    /// Empty: the member records none.
    pub zone: String,
    /// The largest request that the member takes from a client.
    pub request_bytes_max: usize,
}

impl StartOptions {
    /// The least of `memory_bytes` that a member can keep to.
    pub const MEMORY_BYTES_MIN: usize = MEMORY_BYTES_MIN;

    /// Returns the sizes of the engine, lowered to its share of `memory_bytes`.
    pub(crate) fn engine(&self, config: &CellConfig) -> RocksOptions {
        let mut engine = config.engine.clone();
        if let Some(bytes) = self.memory_bytes {
            let share = engine_within(bytes, std::thread::available_parallelism().map_or(1, usize::from));
            engine.block_cache_bytes = engine.block_cache_bytes.min(share.block_cache_bytes);
            engine.write_buffer_bytes = engine.write_buffer_bytes.min(share.write_buffer_bytes);
        }
        engine
    }

    /// Returns how the member divides its memory.
    pub fn memory(&self, config: &CellConfig) -> MemoryBudget {
        let bytes = self.memory_bytes.into_iter().chain(usable_memory_bytes()).min();
        MemoryBudget::divide(bytes.unwrap_or(usize::MAX), &self.engine(config))
    }
}

settings! {
    /// The two flags that make an [`AutoCompaction`].
    #[derive(Clone, Debug)]
    pub struct AutoCompactionFlags {
        /// Unit of --auto-compaction-retention: "periodic" for time, "revision" for revisions.
        #[flag(Limits, "auto-compaction-mode", text())]
        pub mode: String = "periodic".to_string(),
        /// History that each tenant keeps: hours, a duration such as 5m, or a number of revisions.
        /// 0 keeps all.
        #[flag(Limits, "auto-compaction-retention", text())]
        pub retention: String = "0".to_string(),
    }
}

impl AutoCompactionFlags {
    /// The compaction that the flags ask for, if any.
    ///
    /// # Errors
    /// The name of the flag that is wrong.
    pub fn auto_compaction(&self) -> Result<Option<AutoCompaction>, (&'static str, Invalid)> {
        const RETENTION: &str = "auto-compaction-retention";
        let is_periodic = one_of(&self.mode, &[("periodic", true), ("revision", false)])
            .map_err(|invalid| ("auto-compaction-mode", invalid))?;

        let text = self.retention.as_str();
        let invalid = |want| (RETENTION, Invalid::new(text, want));
        // A bare number is hours, or revisions.
        let number = text.parse::<u32>();
        if text.is_empty() || number == Ok(0) {
            return Ok(None);
        }

        match (is_periodic, number) {
            (true, Ok(hours)) => Ok(Some(AutoCompaction::Periodic(Duration::from_secs(3_600) * hours))),
            (true, Err(_)) => match parse_duration(text) {
                Ok(retention) if retention.is_zero() => Ok(None),
                Ok(retention) => Ok(Some(AutoCompaction::Periodic(retention))),
                Err(_) => Err(invalid("want hours, or a duration such as 5m or 10h")),
            },
            (false, Ok(revisions)) => Ok(Some(AutoCompaction::Revisions(i64::from(revisions)))),
            (false, Err(_)) => Err(invalid("want a number of revisions")),
        }
    }
}

settings! {
    /// The flags that make [`RocksOptions`].
    #[derive(Clone, Debug)]
    pub struct EngineFlags {
        /// Bytes of the engine's cache, from 16MiB on. Default: 64 MiB for each processor and at
        /// least 128 MiB, but at most a sixteenth of the memory.
        #[flag(Limits, "engine-cache-bytes", engine_bytes())]
        pub cache_bytes: Option<usize> = None,
        /// Bytes of the engine's write buffers, from 16MiB on. Default: 32 MiB for each processor,
        /// from 64 to 256 MiB, but at most a thirty-second of the memory.
        #[flag(Limits, "engine-write-buffer-bytes", engine_bytes())]
        pub write_buffer_bytes: Option<usize> = None,
        /// Threads that write and compact the engine's files, from 2 to 255. Default: half of the
        /// processors, from 2 to 16.
        #[flag(Limits, "engine-threads", engine_threads())]
        pub threads: Option<u8> = None,
    }
}

impl EngineFlags {
    /// Returns the options for the memory and the processors that this process may use.
    ///
    /// # Errors
    /// The cache and the write buffers would take all of that memory.
    pub fn options(&self) -> Result<RocksOptions, String> {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        self.options_within(usable_memory_bytes().unwrap_or(usize::MAX), processors)
    }

    fn options_within(&self, memory_bytes: usize, processors: usize) -> Result<RocksOptions, String> {
        let default = engine_within(memory_bytes, processors);
        let options = RocksOptions {
            block_cache_bytes: self.cache_bytes.unwrap_or(default.block_cache_bytes),
            write_buffer_bytes: self.write_buffer_bytes.unwrap_or(default.write_buffer_bytes),
            background_threads: self.threads.map_or(default.background_threads, i32::from),
        };

        let bytes = options.block_cache_bytes.saturating_add(options.write_buffer_bytes);
        if bytes >= memory_bytes {
            return Err(format!(
                "the engine would take {} MiB, but this member may use only {} MiB: \
                 lower --engine-cache-bytes or --engine-write-buffer-bytes, or give it more memory",
                bytes >> 20,
                memory_bytes >> 20
            ));
        }
        Ok(options)
    }
}

fn engine_bytes() -> Form<Option<usize>> {
    let read = |text: &str| {
        let bytes = parse_bytes(text).ok().filter(|bytes| *bytes >= ENGINE_BYTES_MIN);
        bytes.map(Some).ok_or_else(|| Invalid::new(text, "want a size such as 256MiB, from 16MiB on"))
    };
    Form { kind: FlagKind::Number, read, show: |_| String::new() }
}

fn engine_threads() -> Form<Option<u8>> {
    let read = |text: &str| {
        let threads = parse_number(text).ok().filter(|threads| *threads >= 2);
        threads.map(Some).ok_or_else(|| Invalid::new(text, "want a number from 2 to 255"))
    };
    Form { kind: FlagKind::Number, read, show: |_| String::new() }
}

fn directory() -> Form<PathBuf> {
    Form { kind: FlagKind::Text, read: |text| Ok(text.into()), show: |_| String::new() }
}

fn disk_reserve() -> Form<Option<u64>> {
    Form { kind: FlagKind::Number, read: |text| parse_bytes(text).map(Some), show: |_| String::new() }
}

fn backup_interval() -> Form<Duration> {
    let read = |text: &str| {
        let allowed = Duration::from_secs(1)..=BACKUP_INTERVAL_MAX;
        let interval = Some(parse_duration(text)?).filter(|interval| allowed.contains(interval));
        interval.ok_or_else(|| Invalid::new(text, "want a duration from 1s to 5s"))
    };
    Form { read, ..duration() }
}

fn cluster_state() -> Form<ClusterState> {
    const CHOICES: &[(&str, ClusterState)] = &[("new", ClusterState::New), ("existing", ClusterState::Existing)];
    Form { kind: FlagKind::Text, read: |text| one_of(text, CHOICES), show: |_| quoted(CHOICES[0].0) }
}

fn member_urls() -> Form<Vec<String>> {
    let read = |text: &str| {
        let mut seen = std::collections::BTreeSet::new();
        let urls = text.split(',').map(str::trim).filter(|url| seen.insert(*url)).map(|url| {
            let url = url.to_string();
            check_member_url(&url).map(|()| url).map_err(|error| Invalid::new(text, error))
        });
        urls.collect()
    };
    Form { kind: FlagKind::Text, read, show: |urls| urls.join(",") }
}

/// `NAME=URL` pairs. A name that stands again has several URLs.
fn initial_cluster() -> Form<InitialCluster> {
    let read = |text: &str| {
        let mut members = InitialCluster::new();
        for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
            let (name, url) = pair.split_once('=').ok_or_else(|| Invalid::new(text, "want NAME=URL"))?;
            check_member_url(url).map_err(|error| Invalid::new(text, error))?;
            match members.iter_mut().find(|(known, _)| known == name) {
                Some((_, urls)) if urls.iter().any(|known| known == url) => {}
                Some((_, urls)) => urls.push(url.to_string()),
                None => members.push((name.to_string(), vec![url.to_string()])),
            }
        }
        Ok(members)
    };
    Form { kind: FlagKind::Text, read, show: |_| String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_keeps_to_the_memory_that_it_is_given() {
        for bytes in [MEMORY_BYTES_MIN, 300 << 20, 1 << 30] {
            let options = StartOptions { memory_bytes: Some(bytes), ..StartOptions::default() };
            assert!(options.memory(&CellConfig::default()).total() <= bytes);
        }
    }

    #[test]
    fn the_engine_takes_sizes_with_units() {
        let sizes = ["16777216", "256MiB", "2Gi", "15MiB", "2G"].map(|text| (engine_bytes().read)(text).ok().flatten());
        assert_eq!(sizes, [Some(16 << 20), Some(256 << 20), Some(2 << 30), None, Some(2_000_000_000)]);
    }

    #[test]
    fn the_engine_grows_with_the_processors_within_the_memory() {
        let sizes = |flags: &EngineFlags, gib: usize, processors| {
            let options = flags.options_within(gib << 30, processors).unwrap();
            (options.block_cache_bytes >> 20, options.write_buffer_bytes >> 20, options.background_threads)
        };
        let derived =
            [(1, 2), (8, 1), (8, 64), (256, 8), (256, 64)].map(|(gib, of)| sizes(&EngineFlags::default(), gib, of));
        assert_eq!(derived, [(64, 32, 2), (128, 64, 2), (512, 256, 16), (512, 256, 4), (4_096, 256, 16)]);
        let flags = EngineFlags { cache_bytes: Some(1 << 30), write_buffer_bytes: Some(16 << 20), threads: Some(3) };
        assert_eq!(sizes(&flags, 2, 2), (1_024, 16, 3));
        let refusal = flags.options_within(1 << 30, 2).unwrap_err();
        assert!(refusal.contains("take 1040 MiB, but this member may use only 1024 MiB"), "{refusal}");
    }
}
