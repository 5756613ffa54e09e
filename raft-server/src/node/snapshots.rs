//! The part of raft's thread in snapshots: offering, fetching and making them. See the essay of
//! [`snapshot`].

use std::path::PathBuf;
use std::sync::Arc;

use raft::SnapshotStatus;
use tenure_storage::{Fault, FaultKind};

use super::state::Node;
use crate::event::NodeEvent;
use crate::position::Position;
use crate::snapshot;
use crate::snapshot::{Checksums, OutgoingSnapshot, SnapshotOffer};
use crate::transport::Message;

impl<R: Send + 'static> Node<R> {
    pub(super) fn on_offer(&mut self, message: Box<Message>) {
        let metadata = message.get_snapshot().get_metadata();
        let at = Position { index: metadata.index, term: metadata.term };
        if self.snapshots.installing.is_some() || self.snapshots.fetched.is_some() || self.append_paused() {
            return;
        }
        if self.is_replaying() {
            // The replay may bring back writes that the cell has skipped. The offer is repeated.
            return;
        }
        if message.context == snapshot::STATE_ONLY {
            if !self.apply.wants_state(at.index) {
                return;
            }
        } else if at.index <= self.raw.raft.raft_log.committed {
            // There is nothing to fetch. Raft tells the sender so.
            return self.step(*message);
        }
        let path = self.config.snapshot_dir.join(snapshot::incoming_name(&message));
        let offer = SnapshotOffer { from: message.from, at, path };
        if let Some((before, first)) = &mut self.snapshots.fetching {
            if *before == offer {
                *first = message;
                return;
            }
            snapshot::remove(&before.path);
        }
        if let Some(part) = self.snapshots.part.take_if(|(_, part)| *part != offer.path) {
            snapshot::remove(&part.1);
        }
        tracing::info!(from = offer.from, index = at.index, "fetch a snapshot");
        self.snapshots.fetching = Some((offer.clone(), message));
        self.transport.fetch(offer);
    }

    pub(super) fn on_fetched(&mut self, offer: SnapshotOffer, complete: bool) {
        let Some((_, message)) = self.snapshots.fetching.take_if(|(fetching, _)| *fetching == offer) else {
            return snapshot::remove(&offer.path);
        };
        if !complete {
            tracing::warn!(from = offer.from, index = offer.at.index, "a snapshot could not be fetched");
            // It may be offered again. Its bytes may also be what the disk lacks.
            self.snapshots.part = Some((offer.at.index, offer.path));
            return;
        }
        self.snapshots.part = None;
        if message.context == snapshot::STATE_ONLY {
            return self.apply.replace_state(offer);
        }
        self.snapshots.fetched = Some(offer);
        self.step(*message);
        if self.raw.raft.raft_log.unstable_snapshot().is_none()
            && let Some(offer) = self.snapshots.fetched.take()
        {
            // A newer term began, or the entries arrived meanwhile.
            snapshot::remove(&offer.path);
        }
    }

    /// Offers the snapshot again to members that have not answered, and removes it once nobody
    /// needs it.
    pub(super) fn offer_snapshots(&mut self) {
        let reached = self.apply.blocked_at().map_or(self.raw.raft.raft_log.committed, |fatal| fatal.index - 1);
        if let Some((_, part)) = self.snapshots.part.take_if(|(index, _)| *index <= reached) {
            // The member caught up without it.
            snapshot::remove(&part);
        }
        let needy: Vec<u64> = match self.is_leader() {
            true => {
                let progress = self.raw.raft.prs().iter();
                progress.filter(|(_, of)| of.state == raft::ProgressState::Snapshot).map(|(id, _)| *id).collect()
            }
            false => Vec::new(),
        };
        if needy.is_empty() {
            (self.snapshots.offer_ticks, self.snapshots.idle_ticks) = (0, self.snapshots.idle_ticks + 1);
            if self.snapshots.idle_ticks == snapshot::IDLE_TICKS {
                self.log.outgoing.set(None);
            }
            return;
        }
        self.snapshots.idle_ticks = 0;
        self.snapshots.offer_ticks += 1;
        if self.snapshots.offer_ticks >= snapshot::OFFER_TICKS {
            self.snapshots.offer_ticks = 0;
            for id in needy {
                self.raw.report_snapshot(id, SnapshotStatus::Failure);
            }
        }
    }

    /// Has a snapshot written if raft wants one.
    pub(super) fn make_snapshot(&mut self) {
        if self.snapshots.making || !self.log.outgoing.take_wanted() || !self.is_leader() {
            return;
        }
        self.snapshots.making = true;
        self.snapshots.made += 1;
        let path = self.config.snapshot_dir.join(format!("out-{:x}-{}", self.shared.life, self.snapshots.made));
        let (snapshotter, events) = (Arc::clone(&self.snapshots.snapshotter), self.shared.events.clone());
        let is_doubted = self.log.outgoing.is_doubted();
        let write = move || {
            let write = || {
                let index = snapshotter.write_to(&path)?;
                if is_doubted {
                    snapshotter.verify(&path)?;
                    return Ok((index, path.clone(), Checksums::new()));
                }
                Ok((index, path.clone(), snapshotter.verify_unsummed(&path)?))
            };
            // Whatever happens to the writer, raft's thread must hear that it has ended.
            let written = tenure_tasks::catch("raft-snapshot", write);
            let written = written.unwrap_or_else(|panicked| Err(Fault::Engine(panicked.to_string())));
            if written.is_err() {
                snapshot::remove(&path);
            }
            let _ = events.send(NodeEvent::SnapshotMade(written));
        };
        if self.config.snapshots_on_raft_thread {
            return write();
        }
        if let Err(error) = tenure_tasks::spawn_thread("raft-snapshot", write) {
            tracing::warn!(%error, "start a thread for a snapshot");
            self.snapshots.making = false;
        }
    }

    pub(super) fn on_snapshot_made(&mut self, made: Result<(u64, PathBuf, Checksums), Fault>) -> Result<(), Fault> {
        self.snapshots.making = false;
        let had_failed = std::mem::replace(&mut self.snapshots.has_failed, made.is_err());
        let (index, path, checksums) = match made {
            Ok(made) => made,
            Err(fault) if fault.is_damage() => return Err(fault),
            // A bad sector would fail every snapshot. The member ends without a mark of damage, and
            // the next leader sends its own.
            Err(fault) if had_failed && fault.kind() == FaultKind::FailedRead => return Err(fault),
            Err(fault) => {
                // Raft asks again.
                tracing::warn!(%fault, "write a snapshot");
                return Ok(());
            }
        };
        // Raft's thread may not have heard yet that this index is applied. It is, so it is
        // committed.
        let term = self.log.term_at(index)?;
        match term {
            Some(term) if self.conf.index <= index => {
                let at = Position { index, term };
                self.snapshots.idle_ticks = 0;
                let (conf, read_at) = (self.conf.clone(), Default::default());
                self.log.outgoing.set(Some(OutgoingSnapshot { at, conf, path, checksums, read_at }));
            }
            // The members changed meanwhile, or the log was replaced. Raft asks again.
            Some(_) | None => snapshot::remove(&path),
        }
        Ok(())
    }
}
