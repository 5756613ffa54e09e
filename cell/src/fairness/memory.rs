//! The memory that this process may use, and its division among all that a member keeps in it.
//!
//! [`MemoryBudget`] is the one place that sizes buffers, lanes and caches. The program and the
//! engine come first. The other parts get fixed shares of the rest. A part that has reached its
//! full size leaves its surplus to those after it.
//!
//! What must hold: from 256 MiB on, the parts add up to no more than the memory. No
//! part bounds what `apply` decides, because the members of a cell may differ in their memory.
//!
//! Left out: what a tenant's limits bound (watchers, leases, logins), and the largest commands that
//! `apply` allows. `docs/start/sizing.md` lists them.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use rustix::process::{Resource, getrlimit};
use tenure_raft_server as raft;
use tenure_storage::RocksOptions;

const MIB: usize = 1 << 20;

/// Least memory of a member. One that has less gets the sizes of this much, and may be killed.
pub(crate) const MEMORY_BYTES_MIN: usize = 256 * MIB;

/// With less the engine would write files of a few KiB, or could not cache their indexes.
pub(crate) const ENGINE_BYTES_MIN: usize = 16 * MIB;

/// The program and one apply batch get a quarter of the memory, up to this. The largest command
/// that `apply` allows takes 250 MiB.
const PROGRAM_BYTES_MAX: usize = 320 * MIB;

/// What the program and the engine leave of [`MEMORY_BYTES_MIN`].
const SHARED_BYTES_MIN: usize = MEMORY_BYTES_MIN / 4 * 3 - 3 * ENGINE_BYTES_MIN;

/// Replication is sized in buffers of one size. The lanes have four. Unapplied entries, the log's
/// cache and its append queue have one each. Three are for entries on their way between members.
const LOG_BUFFERS: usize = 10;

/// With the least size, the lanes still take the largest command.
const LOG_BUFFER_BYTES_MIN: usize = 4 * MIB;
const LOG_BUFFER_BYTES_MAX: usize = 64 * MIB;

/// Memory of one snapshot or clone of a tenant while it is made.
const BACKUP_BYTES: usize = MIB;

/// Memory of one connection with TLS and a watch stream.
const CONNECTION_BYTES: usize = 56 << 10;

/// From this memory on, the allocator's share covers the pages that it keeps for later.
const KEEPS_PAGES_FROM_BYTES: usize = 2_048 * MIB;

/// Beyond its first processors, a member uses one for so much memory.
const PROCESSOR_BYTES: usize = 512 * MIB;
const PROCESSORS_OF_ANY_MEMORY: usize = 4;

/// The bytes that each part of a member may take.
#[derive(Clone, Copy, Debug)]
pub struct MemoryBudget {
    /// What is divided.
    pub(crate) memory: usize,
    program: usize,
    /// The cache, and the write buffers twice: one set fills while the other is flushed.
    engine: usize,
    replication: usize,
    backups: usize,
    /// Requests, from their first byte until they are answered.
    pub requests: usize,
    connections: usize,
    /// Responses, until their clients have taken them.
    pub responses: usize,
    /// Results of applied commands, until their requests have fetched them.
    pub(crate) results: usize,
    /// Live events in the queues of watch streams.
    pub(crate) events: usize,
    /// Pages that the allocator has and that hold nothing.
    allocator: usize,
}

impl MemoryBudget {
    /// Divides the memory of this process beside such an engine. Reads some files of the system.
    pub(crate) fn beside(engine: &RocksOptions) -> Self {
        MemoryBudget::divide(usable_memory_bytes().unwrap_or(usize::MAX), engine)
    }

    /// Does the same beside an engine that no flag has sized.
    pub(crate) fn of_this_process() -> Self {
        let memory = usable_memory_bytes().unwrap_or(usize::MAX);
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        MemoryBudget::divide(memory, &engine_within(memory, processors))
    }

    pub(crate) fn divide(memory: usize, engine: &RocksOptions) -> Self {
        let program = (memory.max(MEMORY_BYTES_MIN) / 4).min(PROGRAM_BYTES_MAX);
        let engine = engine.block_cache_bytes.saturating_add(engine.write_buffer_bytes.saturating_mul(2));

        let mut left = memory.saturating_sub(program).saturating_sub(engine).max(SHARED_BYTES_MIN);
        let mut shares_left = 32;
        let mut take = |shares: usize, least: usize, full: usize| {
            let bytes = (left / shares_left * shares).clamp(least, full);
            left -= bytes;
            shares_left -= shares;
            bytes
        };

        // A kube-apiserver opens about 70 connections to each member.
        let connections_full = memory.max(MEMORY_BYTES_MIN) / (128 << 10) * CONNECTION_BYTES;
        MemoryBudget {
            memory,
            program,
            engine,
            replication: take(3, LOG_BUFFERS * LOG_BUFFER_BYTES_MIN, LOG_BUFFERS * LOG_BUFFER_BYTES_MAX),
            backups: take(1, 8 * BACKUP_BYTES, 64 * BACKUP_BYTES),
            requests: take(3, 0, 1_280 * MIB),
            connections: take(13, 0, connections_full),
            responses: take(8, 0, 2_560 * MIB),
            results: take(1, 0, 1_280 * MIB),
            events: take(1, 0, usize::MAX),
            allocator: take(2, 0, usize::MAX),
        }
    }

    /// Returns the sum of all parts. It exceeds the memory if that is too little for the engine.
    pub(crate) fn total(&self) -> usize {
        let for_clients = self.requests + self.connections + self.responses + self.results + self.events;
        self.engine.saturating_add(self.program + self.replication + self.backups + for_clients + self.allocator)
    }

    /// Returns how many connections the clients of all listeners may have open.
    pub fn connections_max(&self) -> usize {
        self.connections / CONNECTION_BYTES
    }

    /// Returns how many snapshots and clones may be made at the same time. Others wait.
    pub(crate) fn backups_max(&self) -> usize {
        self.backups / BACKUP_BYTES
    }

    /// Returns the size of one of replication's buffers, such as the queue to another member.
    pub(crate) fn log_buffer_bytes(&self) -> usize {
        self.replication / LOG_BUFFERS
    }

    /// Returns `config` with the sizes of its buffers.
    pub(crate) fn size_raft(&self, config: raft::Config) -> raft::Config {
        let buffer = self.log_buffer_bytes();
        raft::Config {
            queue_bytes_max: 4 * buffer,
            inflight_bytes_max: buffer,
            log_cache_bytes_max: buffer,
            append_queue_bytes_max: buffer,
            // They fill half of the queue to a member, so that none is dropped there.
            inflight_messages_max: buffer / 2 / config.batch_bytes_max,
            ..config
        }
    }
}

/// Returns whether the allocator may keep freed pages for later, which saves processor time.
pub fn may_keep_freed_pages() -> bool {
    usable_memory_bytes().is_none_or(|bytes| bytes >= KEEPS_PAGES_FROM_BYTES)
}

/// Internal. Returns the processors for which this process starts threads. A member without a CPU
/// limit sees all processors of its node, and each thread keeps memory outside the division.
#[doc(hidden)]
pub fn usable_processors() -> usize {
    static PROCESSORS: LazyLock<usize> = LazyLock::new(|| {
        let visible = std::thread::available_parallelism().map_or(1, usize::from);
        processors_within(usable_memory_bytes().unwrap_or(usize::MAX), visible)
    });
    *PROCESSORS
}

fn processors_within(memory_bytes: usize, visible: usize) -> usize {
    visible.min((memory_bytes / PROCESSOR_BYTES).max(PROCESSORS_OF_ANY_MEMORY))
}

/// Returns the engine's defaults. More processors serve more tenants, so they get more memory.
pub(crate) fn engine_within(memory_bytes: usize, processors: usize) -> RocksOptions {
    let share = |wanted: usize, part: usize| wanted.min(memory_bytes / part).max(ENGINE_BYTES_MIN);
    RocksOptions {
        block_cache_bytes: share(processors.max(2) * 64 * MIB, 16),
        write_buffer_bytes: share(processors.clamp(2, 8) * 32 * MIB, 32),
        background_threads: u8::try_from(processors / 2).unwrap_or(u8::MAX).clamp(2, 16).into(),
    }
}

/// Returns the least of the machine's memory, the limits of the process's control groups, and its
/// own limit on data. Reads some files of the system.
pub fn usable_memory_bytes() -> Option<usize> {
    let of_process = getrlimit(Resource::Data).current.and_then(|bytes| usize::try_from(bytes).ok());
    least_limit(|path| std::fs::read_to_string(path).ok()).into_iter().chain(of_process).min()
}

fn least_limit(read: impl Fn(&Path) -> Option<String>) -> Option<usize> {
    let text = |path: &Path| read(path).unwrap_or_default();
    let machine = number_after("MemTotal:", &text("/proc/meminfo".as_ref())).map(|kib| kib.saturating_mul(1024));
    let groups = control_groups(&text("/proc/self/cgroup".as_ref()), &text("/proc/self/mountinfo".as_ref()));
    let limits_of = |group: &PathBuf| GROUP_LIMITS.map(|(file, name)| number_after(name, &text(&group.join(file))));
    groups.iter().flat_map(limits_of).flatten().chain(machine).min()
}

/// The files of a control group that have a limit, each with the text before the number.
const GROUP_LIMITS: [(&str, &str); 4] = [
    ("memory.max", ""),
    // Above this limit the kernel all but stops a process that cannot give memory back.
    ("memory.high", ""),
    // Version 1. The second includes the parents that a container does not see.
    ("memory.limit_in_bytes", ""),
    ("memory.stat", "hierarchical_memory_limit "),
];

fn number_after(name: &str, text: &str) -> Option<usize> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

/// Returns the directories of a process's control groups for memory, and those of their parents.
fn control_groups(cgroup: &str, mountinfo: &str) -> Vec<PathBuf> {
    let mut directories = Vec::new();
    // Version 2 names no controller.
    for (controller, usual) in [("", "/sys/fs/cgroup"), ("memory", "/sys/fs/cgroup/memory")] {
        let mut groups = cgroup.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let own = groups.find(|(controllers, _)| controllers.split(',').any(|name| name == controller));
        let own = Path::new(own.map_or("/", |(_, group)| group));

        let mounts = mountinfo.lines().filter_map(|line| mount_of(controller, line));
        for (root, mount_point) in mounts.chain([("/", usual)]) {
            if let Ok(visible) = own.strip_prefix(root) {
                directories.extend(visible.ancestors().map(|group| Path::new(mount_point).join(group)));
            }
        }
    }
    directories
}

/// Returns the group that a line of `mountinfo` mounts for this controller, and the mount point.
fn mount_of<'a>(controller: &str, line: &'a str) -> Option<(&'a str, &'a str)> {
    let (mount, file_system) = line.split_once(" - ")?;
    let has_controller = match file_system.split_once(' ')? {
        ("cgroup2", _) => controller.is_empty(),
        ("cgroup", options) => options.split([' ', ',']).any(|option| option == controller),
        _ => false,
    };
    if !has_controller {
        return None;
    }

    let mut fields = mount.split(' ').skip(3);
    fields.next().zip(fields.next())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budget(mib: usize, processors: usize) -> MemoryBudget {
        MemoryBudget::divide(mib * MIB, &engine_within(mib * MIB, processors))
    }

    fn raft_of(budget: &MemoryBudget) -> raft::Config {
        budget.size_raft(raft::Config::new(1, "log"))
    }

    /// Adds up the sizes that the parts are given, and not the shares that those are made from.
    fn sum_of_sizes(budget: &MemoryBudget, engine: &RocksOptions) -> usize {
        let raft = raft_of(budget);
        raft.validate().unwrap();
        assert!(raft.queue_bytes_max >= raft.command_bytes_max && raft.inflight_messages_max >= 2);
        let sizes = [
            budget.program,
            engine.block_cache_bytes + 2 * engine.write_buffer_bytes,
            raft.queue_bytes_max + raft.inflight_bytes_max + raft.log_cache_bytes_max + raft.append_queue_bytes_max,
            // The queues to two other members, and what those have sent.
            2 * (budget.log_buffer_bytes() + raft.inflight_messages_max * raft.batch_bytes_max),
            budget.backups_max() * BACKUP_BYTES,
            budget.connections_max() * CONNECTION_BYTES,
            budget.requests + budget.responses + budget.results + budget.events,
        ];
        sizes.into_iter().sum()
    }

    #[test]
    fn the_parts_add_up_to_less_than_the_memory() {
        let sizes = (256..4_096).chain((4_096..1 << 20).step_by(997));
        for (mib, processors) in sizes.flat_map(|mib| [1, 2, 8, 64, 512].map(|processors| (mib, processors))) {
            let budget = budget(mib, processors);
            let sum = sum_of_sizes(&budget, &engine_within(mib * MIB, processors));
            assert!(sum + budget.allocator <= budget.total() && budget.total() <= mib * MIB, "{budget:?}");
            assert!(budget.allocator >= mib * MIB / 64, "{budget:?}");
        }
        let unknown = MemoryBudget::divide(usize::MAX, &RocksOptions::default());
        assert!(unknown.total() > unknown.allocator);
    }

    #[test]
    fn a_larger_engine_leaves_less_to_the_other_parts() {
        let engine = |cache_mib| RocksOptions { block_cache_bytes: cache_mib * MIB, ..RocksOptions::default() };
        for cache_mib in [16, 512, 1_456] {
            let budget = MemoryBudget::divide(2_048 * MIB, &engine(cache_mib));
            assert!(sum_of_sizes(&budget, &engine(cache_mib)) < 2_048 * MIB && budget.total() <= budget.memory);
        }
        let too_large = MemoryBudget::divide(2_048 * MIB, &engine(1_500));
        assert!(too_large.total() > too_large.memory);
        assert_eq!(too_large.responses, budget(256, 2).responses);
    }

    #[test]
    fn too_little_memory_gets_the_sizes_of_the_least() {
        assert_eq!([0, 64, 255].map(|mib| budget(mib, 2).total()), [budget(256, 2).total(); 3]);
    }

    #[test]
    fn a_large_member_has_the_full_sizes() {
        let sizes = |of: raft::Config| {
            let buffers = [of.inflight_bytes_max, of.log_cache_bytes_max, of.append_queue_bytes_max];
            (of.queue_bytes_max, buffers, of.inflight_messages_max)
        };
        let chart = budget(8 << 10, 4);
        assert_eq!(sizes(raft_of(&chart)), sizes(raft::Config::new(1, "log")));
        assert_eq!((chart.log_buffer_bytes(), chart.backups_max()), (raft::transport::peers::QUEUE_BYTES_MAX, 64));
        let large = budget(24 << 10, 8);
        assert_eq!([large.requests, large.responses, large.results], [1_280, 2_560, 1_280].map(|mib| mib * MIB));
        assert_eq!(large.connections_max(), 24 * 8_192);
    }

    #[test]
    fn the_manual_has_the_division() {
        let manual = include_str!("../../../docs/start/sizing.md");
        let budgets = [256, 512, 1_024, 2_048, 8_192].map(|mib| budget(mib, 4));
        type Part = (&'static str, fn(&MemoryBudget) -> usize);
        let parts: [Part; 10] = [
            ("program", |of| of.program),
            ("engine", |of| of.engine),
            ("replication", |of| of.replication),
            ("backups", |of| of.backups),
            ("requests", |of| of.requests),
            ("connections", |of| of.connections),
            ("responses", |of| of.responses),
            ("results", |of| of.results),
            ("events", |of| of.events),
            ("allocator", |of| of.allocator),
        ];
        let row = |(name, part): Part| {
            format!("| {name} | {} |", budgets.map(|of| ((part(&of) + MIB / 2) / MIB).to_string()).join(" | "))
        };
        let rows = parts.map(row);
        assert!(rows.iter().all(|row| manual.replace(',', "").contains(row)), "want\n{}", rows.join("\n"));
    }

    #[test]
    fn a_small_member_on_a_large_node_starts_few_threads() {
        assert_eq!([256, 4_096, 65_536].map(|mib| processors_within(mib * MIB, 64)), [4, 8, 64]);
        assert_eq!(processors_within(4_096 * MIB, 2), 2);
    }

    #[test]
    fn the_least_limit_counts() {
        let files = [
            ("/proc/meminfo", "MemTotal:       16 kB\nMemFree: 1 kB\n"),
            ("/proc/self/cgroup", "4:memory:/tenured\n0::/system.slice/tenured.service\n"),
            ("/sys/fs/cgroup/system.slice/tenured.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "8192\n"),
            ("/sys/fs/cgroup/memory.max", "4096\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "2048\n"),
            ("/sys/fs/cgroup/memory/tenured/memory.limit_in_bytes", "1024\n"),
        ];
        let with = |count| {
            least_limit(|path| Some(files.iter().take(count).find(|file| path == Path::new(file.0))?.1.to_owned()))
        };
        assert_eq!(
            [0, 3, 4, 5, 6, 7].map(with),
            [None, Some(16_384), Some(8_192), Some(4_096), Some(2_048), Some(1_024)]
        );
        assert!(usable_memory_bytes() > Some(1 << 20));
    }

    #[test]
    fn every_limit_of_a_control_group_is_found() {
        let mounts = "40 36 0:36 /docker/a /v1 rw shared:9 - cgroup cgroup rw,cpu,memory\n\
                      46 36 0:42 / /v2 rw - cgroup2 cgroup2 rw\n";
        let own = "4:cpu,memory:/docker/a/b\n0::/system.slice/tenured.service\n";
        for limit in [
            ("/sys/fs/cgroup/system.slice/tenured.service/memory.high", "512\n"),
            ("/sys/fs/cgroup/system.slice/memory.high", "512\n"),
            ("/v2/system.slice/memory.max", "512\n"),
            ("/v1/b/memory.limit_in_bytes", "512\n"),
            ("/v1/memory.stat", "cache 0\nhierarchical_memory_limit 512\n"),
        ] {
            // systemd's ProcSubset= hides the machine's memory.
            let files = [("/proc/self/cgroup", own), ("/proc/self/mountinfo", mounts), limit];
            let read = |path: &Path| Some(files.iter().find(|file| path == Path::new(file.0))?.1.to_owned());
            assert_eq!(least_limit(read), Some(512), "{limit:?}");
        }
    }
}
