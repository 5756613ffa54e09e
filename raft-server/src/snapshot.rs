//! Snapshots: copies of the state for members that lag too far behind for the log.
//!
//! A snapshot is a directory that the state machine wrote ([`Snapshotter`]), with its position in
//! the log.
//!
//! Life of a snapshot:
//!
//! 1. The leader writes one when raft asks for it, on a thread of its own, and offers it. Raft's
//!    message contains only the snapshot's name.
//! 2. The lagging member fetches the directory through its transport
//!    ([`Transport::fetch`](crate::Transport::fetch)). Raft hears of the snapshot when it is
//!    complete. Both ends compare the bytes that pass with the state's [`Checksums`], so neither
//!    reads the files for that. After a mismatch the leader verifies its next snapshot whole. If it
//!    finds damage it stops, so the next leader sends its own state.
//! 3. The log notes which snapshot is about to be installed.
//! 4. The state machine switches to the fetched directory, durably.
//! 5. The log removes its entries, begins after the snapshot, and removes the note.
//!
//! A crash may interrupt this anywhere. A member that starts with a note looks at its state. If the
//! state has the snapshot, the log is reset now. If not, the note is removed, and the leader offers
//! the snapshot again.
//!
//! Limits: one outgoing and one incoming snapshot at a time. An outgoing one is removed after
//! [`IDLE_TICKS`] without a member that needs it, or when the layer above withdraws it. While it is
//! offered, the log keeps the entries after it, by the rule of `node/truncation.rs`. The incoming
//! part of a snapshot is kept until another one is offered or none is needed.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::panic::RefUnwindSafe;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raft::eraftpb::{Message, Snapshot, SnapshotMetadata};
use tenure_storage::Fault;

use crate::position::{Conf, Position};

/// Ticks without a member that needs it, after which an outgoing snapshot is removed.
pub(crate) const IDLE_TICKS: usize = 600;

/// Ticks after which a snapshot is offered again to a member that has not taken it, because that
/// member may have restarted. A member that is fetching it ignores the repeated offer.
pub(crate) const OFFER_TICKS: usize = 20;

/// Time after its last read for which a snapshot counts as being fetched.
const FETCHED_FOR: Duration = Duration::from_secs(10);

/// Context of an offer to a blocked member, which replaces its state and keeps its log.
pub(crate) const STATE_ONLY: &[u8] = b"s";

/// What a copy costs beside the bytes of the state. A flood writes as much while a small state is
/// flushed, offered and installed.
pub(crate) const COPY_OVERHEAD_BYTES: u64 = 512 << 20;

/// Internal. The CRC-32C of whole files of a snapshot, by their names.
#[doc(hidden)]
pub type Checksums = BTreeMap<String, u32>;

/// Copies the state, which may change meanwhile.
pub trait Snapshotter: Send + Sync {
    /// Writes the state, as of some applied index, to the directory `dir`, and returns that index.
    /// `dir` does not exist yet, and its parent does. Durable on return.
    ///
    /// # Errors
    /// A [`Fault`]. The caller removes what is in `dir` then, and the member goes on.
    fn write_to(&self, dir: &Path) -> Result<u64, Fault>;

    /// Checks every checksum of a directory that this member or another has written with
    /// [`Snapshotter::write_to`]. The default is for a state without checksums.
    ///
    /// # Errors
    /// A [`Fault`]: the copy is not used. [Damage](Fault::is_damage) in a member's own copy stops
    /// that member.
    fn verify(&self, _dir: &Path) -> Result<(), Fault> {
        Ok(())
    }

    /// Internal. Does the same, except for files whose checksums the directory records. Returns
    /// those checksums, which the caller compares.
    ///
    /// # Errors
    /// Same as [`Snapshotter::verify`].
    #[doc(hidden)]
    fn verify_unsummed(&self, dir: &Path) -> Result<Checksums, Fault> {
        self.verify(dir).map(|()| Checksums::new())
    }
}

/// Checks a fetched directory, whose files have arrived with these checksums. It reads the files
/// only if one differs or is not known.
pub(crate) fn verify_received(state: &dyn Snapshotter, dir: &Path, received: &Checksums) -> Result<(), Fault> {
    let recorded = state.verify_unsummed(dir)?;
    let are_equal = recorded.iter().all(|(name, checksum)| received.get(name) == Some(checksum));
    if are_equal { Ok(()) } else { state.verify(dir) }
}

/// A snapshot that is offered. Its directory is removed with the last reference.
#[derive(Debug)]
pub struct OutgoingSnapshot {
    pub at: Position,
    pub(crate) conf: Conf,
    pub path: PathBuf,
    /// Of the files that are not verified yet.
    pub(crate) checksums: Checksums,
    /// When a member last fetched bytes of a file.
    pub(crate) read_at: Mutex<Option<Instant>>,
}

// The released type has this trait, which the lock would take away. A panic cannot leave the time
// half written.
impl RefUnwindSafe for OutgoingSnapshot {}

/// Returns the size of the files in a directory, as far as they can be read.
pub(crate) fn bytes_in(dir: &Path) -> u64 {
    let files = std::fs::read_dir(dir).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|metadata| metadata.len()).sum()
}

impl Drop for OutgoingSnapshot {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

/// Removes a directory that is no longer needed. Its name is free at once. The removal may take
/// long, so another thread does it; what it leaves is removed at the next start.
pub(crate) fn remove(path: &Path) {
    // Several removals may go on at once, each under a name of its own.
    let gone = path.with_file_name(format!("gone-{:x}", RandomState::new().build_hasher().finish()));
    match std::fs::rename(path, &gone) {
        Ok(()) => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return,
        Err(error) => return tracing::warn!(path = %path.display(), %error, "remove a snapshot"),
    }
    let started = tenure_tasks::spawn_thread("raft-remove", move || {
        if let Err(error) = std::fs::remove_dir_all(&gone) {
            tracing::warn!(path = %gone.display(), %error, "remove a snapshot");
        }
    });
    if let Err(error) = started {
        tracing::warn!(%error, "start a thread to remove a snapshot");
    }
}

/// Returns the name of the directory for the snapshot that this message offers. It names this copy
/// of this member: another copy of the same position has other files. The name that the other
/// member gave it may be anything, so only its checksum is used.
pub(crate) fn incoming_name(message: &Message) -> String {
    let snapshot = message.get_snapshot();
    let metadata = snapshot.get_metadata();
    let copy = crc32fast::hash(snapshot.get_data());
    format!("in-{:x}-{}-{}-{copy:08x}", message.from, metadata.term, metadata.index)
}

/// An offered snapshot, as the transport needs to know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotOffer {
    /// The member that has the snapshot.
    pub from: u64,
    /// Position of the snapshot, which is its name at that member.
    pub at: Position,
    /// Directory to fetch it into. It may exist, with files of an earlier attempt that need not be
    /// fetched again.
    pub path: PathBuf,
}

/// A snapshot that is to be installed. The log has noted it.
pub(crate) struct Install {
    pub(crate) at: Position,
    pub(crate) conf: Conf,
    pub(crate) path: PathBuf,
}

/// The outgoing snapshot, as raft's storage hands it out.
#[derive(Debug, Default)]
pub(crate) struct Outgoing {
    state: Mutex<OutgoingState>,
}

#[derive(Debug, Default)]
struct OutgoingState {
    wanted: bool,
    /// A snapshot could not be read, or has failed a check. So the next one is verified whole.
    is_doubted: bool,
    ready: Option<Arc<OutgoingSnapshot>>,
}

impl Outgoing {
    /// Returns the snapshot, if there is one at or after `index_min` whose configuration contains
    /// the member `to`, which could not use it otherwise. If there is none, records that one is
    /// wanted.
    pub(crate) fn get(&self, index_min: u64, to: u64) -> Option<Snapshot> {
        let mut state = self.state.lock();
        let suits = |ready: &&Arc<OutgoingSnapshot>| {
            let conf = &ready.conf.state;
            ready.at.index >= index_min && (conf.voters.contains(&to) || conf.learners.contains(&to))
        };
        let ready = state.ready.as_ref().filter(suits).cloned();
        state.wanted |= ready.is_none();
        let ready = ready?;
        let metadata = SnapshotMetadata {
            index: ready.at.index,
            term: ready.at.term,
            conf_state: Some(ready.conf.state.clone()).into(),
            ..SnapshotMetadata::default()
        };
        let copy = ready.path.file_name().map_or_else(Vec::new, |name| name.as_encoded_bytes().to_vec());
        Some(Snapshot { metadata: Some(metadata).into(), data: copy.into(), ..Snapshot::default() })
    }

    /// Returns whether a snapshot is wanted, once for each request.
    pub(crate) fn take_wanted(&self) -> bool {
        std::mem::take(&mut self.state.lock().wanted)
    }

    /// Offers this snapshot from now on, or none. Forgets requests that came while it was made:
    /// raft asks again, and wants another one only if this one does not suit. Otherwise, a snapshot
    /// that takes longer to make than raft takes to ask again would be replaced at once, while a
    /// member fetches it.
    pub(crate) fn set(&self, snapshot: Option<OutgoingSnapshot>) {
        let before = {
            let mut state = self.state.lock();
            state.wanted = false;
            state.is_doubted &= snapshot.is_none();
            std::mem::replace(&mut state.ready, snapshot.map(Arc::new))
        };
        // After the lock is released, because removing files takes time.
        drop(before);
    }

    /// Withdraws the snapshot with this name, because it may be damaged.
    pub(crate) fn doubt(&self, at: Position) {
        if self.named(at).is_some() {
            self.state.lock().is_doubted = true;
            self.set(None);
        }
    }

    /// Withdraws the snapshot unless a member fetches it, because a copy must end. Returns whether
    /// it did.
    pub(crate) fn withdraw_unread(&self) -> bool {
        let is_unread =
            |ready: &mut Arc<OutgoingSnapshot>| ready.read_at.lock().is_none_or(|at| at.elapsed() > FETCHED_FOR);
        let withdrawn = self.state.lock().ready.take_if(is_unread);
        withdrawn.is_some()
    }

    pub(crate) fn is_doubted(&self) -> bool {
        self.state.lock().is_doubted
    }

    /// Returns the position of the snapshot in the log.
    pub(crate) fn at(&self) -> Option<Position> {
        self.state.lock().ready.as_ref().map(|ready| ready.at)
    }

    /// Returns the snapshot with this name.
    pub(crate) fn named(&self, at: Position) -> Option<Arc<OutgoingSnapshot>> {
        self.state.lock().ready.as_ref().filter(|ready| ready.at == at).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outgoing(index: u64, dir: &Path) -> OutgoingSnapshot {
        let mut conf = Conf { index, ..Conf::default() };
        conf.state.learners.push(9);
        OutgoingSnapshot {
            at: Position { index, term: 1 },
            conf,
            path: dir.join(format!("out-{index}")),
            checksums: Default::default(),
            read_at: Mutex::default(),
        }
    }

    #[test]
    fn only_one_that_nobody_fetches_is_withdrawn() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Outgoing::default();
        snapshots.set(Some(outgoing(7, dir.path())));
        assert!(snapshots.withdraw_unread() && snapshots.at().is_none());

        let fetched = outgoing(8, dir.path());
        *fetched.read_at.lock() = Some(Instant::now() + 100 * FETCHED_FOR);
        snapshots.set(Some(fetched));
        assert!(!snapshots.withdraw_unread() && snapshots.at().is_some());
    }

    // Raft asks at each heartbeat, and a copy of a large state takes longer than that.
    #[test]
    fn one_that_is_asked_for_while_it_is_made_is_made_once() {
        let dir = tempfile::tempdir().unwrap();
        let snapshots = Outgoing::default();
        assert!(snapshots.get(5, 9).is_none() && snapshots.take_wanted(), "it is being made");
        assert!(snapshots.get(5, 9).is_none());
        snapshots.set(Some(outgoing(7, dir.path())));
        assert!(!snapshots.take_wanted(), "there is one");
        assert_eq!(snapshots.get(5, 9).unwrap().get_metadata().index, 7);
        assert!(snapshots.get(8, 9).is_none() && snapshots.take_wanted(), "that one is too old");
        assert!(snapshots.get(5, 8).is_none() && snapshots.take_wanted(), "and knows nothing of this member");
    }
}
