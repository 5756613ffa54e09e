//! Tasks that a member runs beside serving requests.
//!
//! Every member runs all of them. Some act only on the leader:
//!
//! - `leadership.rs` follows who leads, and notifies the lessor;
//! - `expired_leases.rs` proposes the revokes of expired leases;
//! - [`auto_compaction`] and `labelled_compaction.rs` propose compactions of old revisions;
//! - `early_compaction.rs` proposes them sooner for a tenant that is short of space;
//! - `raise_rules.rs` proposes newer rules once all members know them;
//! - `attendance.rs` finds the tenants that have lost their clients;
//! - `clock_watch.rs` records when the leader's clock is off;
//! - `compare_data.rs` proposes that members compare a tenant, and does this member's part.
//!
//! The others look after this member itself:
//!
//! - `census.rs` counts the keys of large tenants ahead of their lists;
//! - `disk_watch.rs` moves leadership away while the disk is full;
//! - `full_disk.rs` tells the other members of a full disk, and says what would free it;
//! - `deleted_tenants.rs` releases the space of deleted tenants;
//! - `kept_states.rs` tells the cell of skipped writes that this member has kept;
//! - `purge.rs` removes deleted values from the disk every day, in a turn of `member_turns.rs`;
//! - `short_replay.rs` makes the state durable every minute;
//! - `stalls.rs` announces that the member makes no progress;
//! - `supervision.rs` ends the member when one of these tasks has panicked;
//! - `verify_data.rs` looks for rot;
//! - `watch_progress.rs` keeps idle watches ahead of compactions.
//!
//! What must hold: a task does one bounded step at a time, so that no tenant waits long for
//! another. A task holds the cell only while it acts (`Weak`), so it does not keep a dropped cell
//! alive. A task that needs the leader proposes through the log like everybody else; its clock
//! decides what is proposed, never what is applied. A task runs a step that depends on one tenant's
//! data in `for_tenant`, because a panic there would end one leader after the other.
//!
//! Left out: the removal of compacted rows and the delivery of events to very many watchers, which
//! begin with an applied command, and the removal of logins that have ended. They are in `member`.
//! [`Cell::begin`](crate::Cell::begin) starts all tasks.

pub(crate) mod attendance;
pub mod auto_compaction;
pub(crate) mod census;
pub(crate) mod clock_watch;
pub(crate) mod compare_data;
pub(crate) mod deleted_tenants;
pub(crate) mod disk_watch;
pub(crate) mod early_compaction;
pub(crate) mod expired_leases;
pub(crate) mod full_disk;
pub(crate) mod kept_states;
pub(crate) mod labelled_compaction;
pub(crate) mod leadership;
pub(crate) mod member_turns;
pub(crate) mod purge;
pub(crate) mod raise_rules;
pub(crate) mod reclaim;
pub(crate) mod short_replay;
pub(crate) mod stalls;
pub(crate) mod supervision;
pub(crate) mod verify_data;
pub(crate) mod watch_progress;
pub(crate) mod zone;
