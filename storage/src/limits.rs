//! Limits of this crate, each with its unit and its reason.

/// Deepest nesting of txns that is encoded. The edge refuses requests that nest deeper. etcd itself
/// stops at protobuf's recursion limit.
pub const TXN_DEPTH_MAX: usize = 64;

/// Bytes that the reply of one txn may have. Its reads are collected whole on the apply thread.
/// Without a limit, a request of some kilobytes with nested ranges over a large key space would
/// have a reply of gigabytes on every member, and again at every replay. A txn over the limit is
/// refused and changes nothing.
pub const TXN_REPLY_BYTES_MAX: usize = 64 << 20;

/// Cost of one key in a reply, in addition to its bytes.
pub const TXN_REPLY_KEY_BYTES: usize = 64;

/// Rows that a txn may visit: about a second of apply time. A txn that needs more is refused,
/// because all tenants would wait for it. Below cluster version 9, a range or a compare that has
/// begun still completes.
pub const TXN_ROWS_MAX: u64 = 2_000_000;

/// Bytes of a value or a key that count as the work of one further row. Without this, a tenant
/// could have few very large rows, and a txn could read them again and again.
pub const ROW_WORK_BYTES: u64 = 1_024;

/// Keys that one command may delete. Long keys reach the bound on its memory first.
/// A larger delete is refused and deletes nothing. It could otherwise cover all keys that fit in a
/// tenant's quota: gigabytes on every member, and again at every replay.
pub const DELETED_KEYS_MAX: usize = 250_000;

/// Memory that the changes and the reply of one command may take, by the two estimates below. The
/// manual promises 250 MiB, and the rest is for one step of a delete.
pub(crate) const COMMAND_MEMORY_BYTES_MAX: usize = 226 << 20;

/// Length up to which a key takes little memory in the engine's indexes.
pub(crate) const USUAL_KEY_BYTES_MAX: usize = 1 << 10;

/// Bytes by which a tenant's keys may exceed that length, over all versions that are not reclaimed.
/// At the limit the put of a long key is refused. The engine takes about ten times as much while it
/// writes these keys to its files.
pub(crate) const LONG_KEYS_BYTES_MAX: u64 = 16 << 20;

/// The same for one key, of which the engine holds about thirty copies then.
pub(crate) const LONG_KEY_BYTES_MAX: u64 = 4 << 20;

/// Estimates the memory of one deleted key. Its rows are in memory twice: in the engine's write,
/// and in its write buffer.
pub(crate) fn delete_memory_bytes(key: &[u8], has_lease: bool) -> usize {
    // Three families have the key, and one of them doubles each zero.
    let zeros = if key.contains(&0) { key.iter().filter(|byte| **byte == 0).count() } else { 0 };
    let of_version = 3 * key.len() + zeros + 100;
    let of_lease = if has_lease { key.len() + 28 } else { 0 };
    // The engine also holds long keys in the blocks that it reads and flushes.
    let of_blocks = key.len().saturating_sub(128);
    2 * (of_version + of_lease + of_blocks)
}

/// Estimates the memory of one put in a txn. Its rows are also in the batch, and their keys in the
/// journal.
pub(crate) fn put_memory_bytes(key: &[u8], stored: &[u8]) -> usize {
    3 * stored.len() + 12 * key.len() + 2_000
}

/// Memory of the keys that a delete takes at a time. After each step it packs its rows. It makes
/// events only in its first step, and watchers read a larger revision from the engine.
pub(crate) const DELETE_STEP_BYTES: usize = 4 << 20;

/// Memory of a revoke that shares its entry, with up to 14 other revokes. A larger one is repeated
/// in an entry of its own.
pub(crate) const SHARED_REVOKE_BYTES_MAX: usize = 8 << 20;

/// Keys attached to one lease. They are deleted in one revision when the lease ends, and at that
/// time no client is left to be refused. So the put that would attach one more key is refused. A
/// kube-apiserver attaches a thousand.
pub const LEASE_KEYS_MAX: u64 = 20_000;

/// Bytes that the puts of one txn may store. The size of the request limits the values that it
/// carries, but not those that it keeps (`ignore_value`), which could be all bytes that the tenant
/// has.
pub const TXN_STORED_BYTES_MAX: usize = 64 << 20;

/// Highest revision with which a tenant may begin that comes from elsewhere. All members would stop
/// at the write after the highest number, and again at every replay.
pub const ARRIVING_REVISION_MAX: i64 = i64::MAX / 2;

/// Leases of a tenant without a limit of its own. Every member keeps each lease in memory.
pub const LEASES_MAX: u64 = 1_000_000;

/// Alarms of one tenant that clients may activate, because they can choose any member id and kind.
/// An exceeded quota raises its alarm in any case.
pub const ALARMS_MAX: usize = 1_000;

/// Bytes of replaced values that a command's events may carry, for watchers with `prev_kv`. Beyond
/// the limit those watchers read the values from the engine, because one delete may replace
/// everything that a tenant has.
pub const EVENT_PREV_BYTES_MAX: usize = 4 << 20;

/// Bytes of an apply batch from which further commands keep no replaced values at all. One entry
/// has thousands of small commands, and each may replace a large value.
pub(crate) const BATCH_PREV_BYTES_MAX: usize = 16 << 20;

/// Watchers that are handled under one hold of the hub's lock, when their stream is closed or
/// progress is due to them.
pub const WATCH_CLOSE_STEP: usize = 256;

/// Pairs of an event and a group of watchers that `apply` searches for in one revision. If there
/// are more, all watchers of the tenant replay the revision from the engine.
pub const WATCH_MATCHES_MAX: usize = 65_536;

/// Rows of history that one reclaim step visits. A step takes about a millisecond of apply time,
/// and a write may have to wait that long. The price of small steps is one log entry for each
/// (docs/design/replication.md, "The cost of a request").
pub const RECLAIM_ROWS_MAX: u32 = 200;

/// A reclaim step also ends with the row that brings its keys to this many bytes.
pub(crate) const RECLAIM_KEY_BYTES_MAX: usize = 256 << 10;

/// Responses that wait in one watch stream. At the limit its watchers become unsynced and later
/// replay from the engine. So a slow client costs this much memory, whatever its lag. The number is
/// etcd's own.
pub const WATCH_QUEUE_RESPONSES_MAX: usize = 128;

/// Bytes of events that wait in one watch stream, with the same consequence. A single response may
/// exceed it.
pub const WATCH_QUEUE_BYTES_MAX: usize = 4 << 20;

/// Watchers of one revision that `apply` serves itself. If there are more, the revision is
/// delivered in steps after apply, so that a tenant with very many watchers does not delay the
/// writes of all.
pub const WATCH_DIRECT_MAX: usize = 256;

/// Watchers that one delivery step serves before it is another tenant's turn: some tens of
/// microseconds.
pub const WATCH_DELIVERY_STEP: usize = 256;

/// Revisions of one tenant that wait to be delivered in steps. At this limit, or that of their
/// bytes, the backlog is dropped. Its watchers become unsynced and replay it from the engine.
pub const WATCH_BACKLOG_REVISIONS_MAX: usize = 1_024;
/// Bytes of the events in that backlog.
pub const WATCH_BACKLOG_BYTES_MAX: usize = 4 << 20;

/// Memory of an event in addition to its key-values: the event itself, its key and its allocations.
/// Without it, queues of small events would be several times as large as they are counted.
pub const WATCH_EVENT_OVERHEAD_BYTES: usize = 200;

/// Distinct revisions in one replayed watch response. The number is etcd's own.
pub const WATCH_REPLAY_REVISIONS_MAX: usize = 1_000;

/// Bytes of events in one replayed watch response. The response ends after the revision that
/// exceeds them.
pub const WATCH_REPLAY_BYTES_MAX: usize = 2 << 20;

/// Rows of history that one replay step reads before it releases the thread.
pub const WATCH_REPLAY_ROWS_MAX: usize = 20_000;

/// Watchers of one tenant, over all its streams. At the limit new watchers are refused, and nothing
/// else changes.
pub const WATCHERS_PER_TENANT_MAX: usize = 1_000_000;

/// Tenants of one cell.
pub const TENANTS_MAX: usize = 100_000;

/// Labels of one tenant.
pub const LABELS_MAX: usize = 64;

/// Certificates of one tenant that are refused one by one. At the limit, all older certificates
/// must be refused together.
pub const REVOKED_SERIALS_MAX: usize = 1_000;

/// Certificates that are recorded for one tenant. A further one takes the place of one that has
/// expired or was revoked, or else of the oldest.
pub const ISSUED_CERTIFICATES_MAX: usize = 256;

/// Bytes of all certificates of a tenant's own CAs, in DER.
pub const TRUSTED_CA_BYTES_MAX: usize = 32 << 10;

/// Former cells whose CAs a tenant remembers. The certificates of an earlier one count no more.
pub const FORMER_CAS_MAX: usize = 8;

/// Bytes of what a tenant that has moved needs to pass clients on: URLs, certificates and a key.
pub const OTHER_CELL_BYTES_MAX: usize = 64 << 10;

/// Bytes of one tenant's stored users and roles: some ten thousand users. They are one row, which
/// every change rewrites.
pub const AUTH_BYTES_MAX: usize = 1 << 20;

/// Bytes in the name of a user or role. Every login keeps the name of its user.
pub const AUTH_NAME_BYTES_MAX: usize = 256;

/// Permissions of all roles of one user. They are combined for each write of the user, on the apply
/// thread, which takes a tenth of a millisecond at most.
pub const USER_PERMISSIONS_MAX: usize = 1_000;

/// Longest tenant name in bytes: that of a DNS label, so that a name can be part of a host name.
pub const TENANT_NAME_BYTES_MAX: usize = 63;

/// Cost of a version in addition to its key and value: its rows in three families. It is counted so
/// that a tenant cannot fill the disk with tiny keys whose overhead its quota ignores.
pub const VERSION_OVERHEAD_BYTES: u64 = 64;

/// Reported size of an empty tenant. It is not zero, because tools divide by it.
pub const EMPTY_TENANT_BYTES: u64 = 20 << 10;

/// Pages whose remaining count is remembered, over all tenants. At the limit the oldest is dropped,
/// and the next page after it is counted again.
pub const PAGE_COUNTS_MAX: usize = 4_096;

/// Smallest count for which a range is worth a counter.
pub const COUNTED_ROWS_MIN: u64 = 32;

/// Ranges that are remembered as counted once, over all tenants. A range that is counted again
/// while it is remembered gets a counter. At the limit the oldest is dropped.
pub const COUNTING_RANGES_MAX: usize = 256;

/// Counters of one tenant's ranges. At the limit a counter that was not used for a while is
/// dropped, and its range is counted by reading. A kube-apiserver needs one for each resource.
pub const COUNTERS_PER_TENANT_MAX: usize = 512;

/// Counters of all tenants, with the same consequence.
pub const COUNTERS_MAX: usize = 16_384;

/// Pairs of a changed key and a counter that `apply` updates in one revision. If there are more,
/// the tenant's counters are dropped, and made anew when their ranges are counted again.
pub const COUNTER_MATCHES_MAX: usize = 65_536;

/// Longest range that is remembered, in bytes of both its ends. The ends in clients' requests may
/// have megabytes. Longer ranges are counted by reading.
pub const REMEMBERED_RANGE_BYTES_MAX: usize = 4 << 10;

/// Newest changes that a counter keeps, for reads with a slightly older view. Reads with an even
/// older view count by reading.
pub const COUNTER_CHANGES_MAX: usize = 64;

const _: () = assert!(WATCH_REPLAY_BYTES_MAX <= WATCH_QUEUE_BYTES_MAX, "a replayed response fits the queue");

/// Keys from which a tenant has a census. Fewer are counted by reading in a tenth of a second.
pub(crate) const CENSUS_KEYS_MIN: u64 = 250_000;

/// Tenants that have a census, of about 2 MiB each. The smaller ones beyond them count by reading.
pub(crate) const CENSUSES_MAX: usize = 16;
