//! The settings of a member. Names carry the unit; comments give default and range.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;

use crate::error::{MemberFault, StartError};

/// Called once, on the thread that failed, when this member can no longer keep its promises. The
/// default handler logs the fault and aborts the process. After a handler that returns, as in tests
/// and embedders, the member refuses everything.
pub type FaultHandler = Arc<dyn Fn(&MemberFault) + Send + Sync>;

/// Settings of one member. [`Config::new`] has the defaults. [`start`](crate::start()) validates
/// them.
#[derive(Clone)]
pub struct Config {
    /// Id of this member. Not 0, unique in the group, and the same for the life of `data_dir`.
    pub id: u64,
    /// Directory of the log, created if it is missing. The member holds it exclusively.
    pub data_dir: PathBuf,
    /// Directory for snapshots on their way to or from other members. Created if it is missing; the
    /// remains of an earlier life are removed. Must be on the file system of the state. Default:
    /// beside `data_dir`.
    pub snapshot_dir: PathBuf,
    /// Voters of a new group; must contain `id`. Empty: the group exists, and its leader will send
    /// the state. Read at the first start only; afterwards the log has the voters.
    pub initial_voters: Vec<u64>,
    /// For a majority that is lost for ever. From this start on, the member is the only voter and
    /// forgets the others. Everything in its log counts as committed, even entries that were not.
    /// Writes that the others acknowledged without this member are lost. The state machine is not
    /// notified. No effect on a new log. Default false.
    pub force_sole_voter: bool,
    /// While true, the log does not grow: the member refuses entries and snapshots of a leader,
    /// which sends them again, and commands of other members. For a disk that is nearly full.
    pub append_paused: Arc<AtomicBool>,
    /// Length of raft's clock tick. Default 100, range 1–10,000.
    pub tick_ms: u64,
    /// Ticks without a leader after which a member votes for another one. Default 10; greater than
    /// `heartbeat_timeout_ticks`.
    pub election_timeout_ticks: usize,
    /// Upper limit of the random delay before a member becomes a candidate. It waits one tick
    /// longer than `election_timeout_ticks`, because the ticks of the others differ from its own
    /// and they would refuse it, and up to this many ticks more, so that not all members stand at
    /// once. Half an election timeout is enough for five voters, and leaves them without a leader
    /// for less time than a whole one. Default 5, at least 1.
    pub election_jitter_ticks: usize,
    /// If true, a candidate first asks whether it could win, before it disturbs the others with an
    /// election. Default true.
    pub pre_vote: bool,
    /// Ticks between heartbeats. Default 1, at least 1.
    pub heartbeat_timeout_ticks: usize,
    /// Upper limit on the commands of one batch, in bytes; a larger command travels alone. Default
    /// 1 MiB, range 1 KiB–64 MiB.
    pub batch_bytes_max: usize,
    /// Upper limit on the number of commands in one batch. Default 4,096, range 1–1 Mi.
    pub batch_commands_max: usize,
    /// Upper limit on one command, in bytes. Default 16 MiB, range 1 KiB–256 MiB.
    pub command_bytes_max: usize,
    /// Upper limit on batches that are proposed and under way: not yet on this disk or, with other
    /// voters, not yet committed. While there is one, the next starts only when it is full; at the
    /// limit none starts. While the other voters are far, four times as many may be under way, and
    /// a batch waits only for this disk. Default 4, range 1–64.
    pub inflight_batches_max: usize,
    /// Upper limit on the bytes of commands that are proposed and not yet applied here. At the
    /// limit no batch starts. Default 64 MiB, range 1 KiB–4 GiB.
    pub inflight_bytes_max: usize,
    /// Upper limit on the bytes of one lane's commands that wait for a batch. Further ones are
    /// refused with `QueueFull`. Default 16 MiB, range 1 KiB–`queue_bytes_max`.
    pub lane_queue_bytes_max: usize,
    /// Upper limit on the bytes of all lanes' commands that wait for a batch. No lane may hold more
    /// than what is free, so a few busy lanes cannot lock out a quiet one. Default 256 MiB, range 1
    /// KiB–64 GiB.
    pub queue_bytes_max: usize,
    /// Upper limit on reads that wait for a read point. Further ones are refused with `QueueFull`.
    /// Default 65,536, at least 1.
    pub read_waiters_max: usize,
    /// Ticks after which a read fails that still waits for its read point. Default 50, at least 1.
    pub read_timeout_ticks: usize,
    /// Upper limit on messages and events that wait for raft's thread. Further messages of peers
    /// are dropped; raft repeats them. Default 4,096, range 64–1 Mi.
    pub event_queue_max: usize,
    /// Upper limit on the bytes of peers' entries that wait for the log. Further entries are
    /// dropped; raft repeats them. Default 64 MiB.
    pub append_queue_bytes_max: usize,
    /// Upper limit on the entries in one message to a peer, in bytes. Default 1 MiB.
    pub message_bytes_max: u64,
    /// Upper limit on messages with entries on their way to one peer. Default 32, at least 1.
    /// Multiplied by `message_bytes_max`, it is the amount that a lagging member is sent at once.
    /// The transport's queue must hold that
    /// ([`QUEUE_BYTES_MAX`](crate::transport::peers::QUEUE_BYTES_MAX)), or entries get lost and are
    /// sent again.
    pub inflight_messages_max: usize,
    /// Upper limit on the entries given to one `StateMachine::apply`, in bytes; a larger entry goes
    /// alone. Default 4 MiB, at least 1.
    pub apply_bytes_max: usize,
    /// Upper limit on the newest entries kept in memory, in bytes. From there the apply thread and
    /// peers that keep up read them, without the disk. Those that are applied and replicated leave
    /// sooner. Default 64 MiB.
    pub log_cache_bytes_max: usize,
    /// Bytes in the log beyond which the state is flushed in the background and the log truncated.
    /// At twice this, the apply thread waits for the flush. So twice this limits the disk space of
    /// the log and the time of a restart. Default 64 MiB, at least 64 KiB.
    pub log_bytes_flush: u64,
    /// Entries applied since the last flush after which the state is flushed too. 0: only
    /// `log_bytes_flush` counts. Default 0.
    pub flush_entries: u64,
    /// Duration of one apply batch beyond which it is counted and logged as slow. Default 100 ms.
    pub slow_apply: Duration,
    /// Upper limit on the entries that stay in the log for lagging members, although the state has
    /// them durably. Default 5,000.
    pub log_catchup_entries: u64,
    /// Upper limit on the bytes of those entries. Default 64 MiB. A sole voter keeps none.
    pub log_catchup_bytes: u64,
    /// Number that tells this life of the member from others. Default 0: drawn at random.
    pub life: u64,
    /// If true, raft's own thread writes snapshots. For simulations, which have no threads. Default
    /// false.
    pub snapshots_on_raft_thread: bool,
    /// If true, a clean stop flushes the state, so that the next start replays nothing. Default
    /// true.
    pub flush_on_stop: bool,
    /// Cost of a command in a lane's turn, in batches and in `inflight_bytes_max`: at least its
    /// length, and more if the command does far more than its length suggests. Queues count
    /// lengths. All members must agree on this function; where they do not, the leader's counts.
    /// Default: the length.
    pub cost_bytes: fn(&Bytes) -> usize,
    /// Runtime that sends the replies. On the runtime of the waiting tasks, one wake-up from the
    /// apply thread serves all replies of an apply batch; without a runtime, each reply is a
    /// wake-up of its own. It must be a multi-threaded runtime with I/O enabled, or starting
    /// panics: a reply is sent only while the runtime is driven. The member has one pipe and one
    /// task there.
    pub reply_runtime: Option<tokio::runtime::Handle>,
    /// Called when this member cannot go on. `None`: log the fault and abort the process.
    pub fault_handler: Option<FaultHandler>,
}

impl Config {
    // Defaults that settings of the layers above have too.
    pub const PRE_VOTE_DEFAULT: bool = true;
    pub const SLOW_APPLY_DEFAULT: Duration = Duration::from_millis(100);
    pub const LOG_CATCHUP_ENTRIES_DEFAULT: u64 = 5_000;

    /// Returns the defaults, for a group whose only voter is `id`.
    pub fn new(id: u64, data_dir: impl Into<PathBuf>) -> Self {
        let data_dir = data_dir.into();
        Config {
            id,
            snapshot_dir: data_dir.with_extension("snapshots"),
            data_dir,
            initial_voters: vec![id],
            force_sole_voter: false,
            append_paused: Arc::default(),
            tick_ms: 100,
            election_timeout_ticks: 10,
            election_jitter_ticks: 5,
            pre_vote: Config::PRE_VOTE_DEFAULT,
            heartbeat_timeout_ticks: 1,
            batch_bytes_max: 1 << 20,
            batch_commands_max: 4096,
            command_bytes_max: 16 << 20,
            inflight_batches_max: 4,
            inflight_bytes_max: 64 << 20,
            lane_queue_bytes_max: 16 << 20,
            queue_bytes_max: 256 << 20,
            read_waiters_max: 65_536,
            read_timeout_ticks: 50,
            event_queue_max: 4096,
            append_queue_bytes_max: 64 << 20,
            message_bytes_max: 1 << 20,
            inflight_messages_max: 32,
            apply_bytes_max: 4 << 20,
            log_cache_bytes_max: 64 << 20,
            log_bytes_flush: 64 << 20,
            flush_entries: 0,
            slow_apply: Config::SLOW_APPLY_DEFAULT,
            log_catchup_entries: Config::LOG_CATCHUP_ENTRIES_DEFAULT,
            log_catchup_bytes: 64 << 20,
            life: 0,
            snapshots_on_raft_thread: false,
            flush_on_stop: true,
            cost_bytes: Bytes::len,
            reply_runtime: None,
            fault_handler: None,
        }
    }

    /// # Errors
    /// [`StartError::Config`] names the first field out of its range.
    pub fn validate(&self) -> Result<(), StartError> {
        let within = |name: &str, value: u64, low: u64, high: u64| {
            if (low..=high).contains(&value) {
                Ok(())
            } else {
                Err(StartError::Config(format!("{name} is {value}, must be in {low}..={high}")))
            }
        };
        const KIB: u64 = 1 << 10;
        const GIB: u64 = 1 << 30;
        within("id", self.id, 1, u64::MAX)?;
        if !self.initial_voters.is_empty() && !self.initial_voters.contains(&self.id) {
            return Err(StartError::Config(format!("initial_voters must contain id {}", self.id)));
        }
        if self.initial_voters.contains(&0) {
            return Err(StartError::Config("initial_voters must not contain 0".to_owned()));
        }
        within("tick_ms", self.tick_ms, 1, 10_000)?;
        within("heartbeat_timeout_ticks", self.heartbeat_timeout_ticks as u64, 1, 1000)?;
        let heartbeat = self.heartbeat_timeout_ticks as u64;
        within("election_timeout_ticks", self.election_timeout_ticks as u64, heartbeat + 1, 10_000)?;
        within("election_jitter_ticks", self.election_jitter_ticks as u64, 1, 10_000)?;
        within("batch_bytes_max", self.batch_bytes_max as u64, KIB, 64 << 20)?;
        within("batch_commands_max", self.batch_commands_max as u64, 1, 1 << 20)?;
        within("command_bytes_max", self.command_bytes_max as u64, KIB, 256 << 20)?;
        within("inflight_batches_max", self.inflight_batches_max as u64, 1, 64)?;
        within("inflight_bytes_max", self.inflight_bytes_max as u64, KIB, 4 * GIB)?;
        within("queue_bytes_max", self.queue_bytes_max as u64, KIB, 64 * GIB)?;
        within("lane_queue_bytes_max", self.lane_queue_bytes_max as u64, KIB, self.queue_bytes_max as u64)?;
        within("read_waiters_max", self.read_waiters_max as u64, 1, u64::MAX)?;
        within("read_timeout_ticks", self.read_timeout_ticks as u64, 1, u64::MAX)?;
        within("event_queue_max", self.event_queue_max as u64, 64, 1 << 20)?;
        within("inflight_messages_max", self.inflight_messages_max as u64, 1, 1 << 16)?;
        within("apply_bytes_max", self.apply_bytes_max as u64, 1, 4 * GIB)?;
        within("log_bytes_flush", self.log_bytes_flush, 64 * KIB, 1024 * GIB)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid_and_faults_are_named() {
        Config::new(1, "x").validate().expect("defaults");
        type Case = (&'static str, fn(&mut Config));
        let cases: [Case; 5] = [
            ("id", |c| c.id = 0),
            ("initial_voters", |c| c.initial_voters = vec![2]),
            ("election_timeout_ticks", |c| c.election_timeout_ticks = 1),
            ("lane_queue_bytes_max", |c| c.lane_queue_bytes_max = c.queue_bytes_max + 1),
            ("log_bytes_flush", |c| c.log_bytes_flush = 1),
        ];
        for (name, spoil) in cases {
            let mut config = Config::new(1, "x");
            spoil(&mut config);
            let error = config.validate().expect_err(name).to_string();
            assert!(error.contains(name), "{error}");
        }
    }
}
