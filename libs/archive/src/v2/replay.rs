//! Joins a copy and its sections into the pieces that a cell takes.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use tenure_storage::piece::PIECE_CHANGES;
use tenure_storage::{Auth, HistoryEnd, LeaseId, NamedLeases, PastChange, Piece, Profile, Revision};

use super::folder::{Folder, Salt, frames, offload, open, section_label};
use super::messages::{SecondMark, Segment};
use super::names::CopyPart;
use super::reach::{Plan, RowPlace};
use crate::error::ArchiveError;
use crate::keys::Key;
use crate::wanted::{PastEnd, PastPart, PastParts};

/// Bytes of objects that are read ahead, and the most requests for that.
const AHEAD_BYTES: u64 = 8 << 20;
const AHEAD_MAX: usize = 16;

/// Bytes of compacted changes that wait for a later change of their key.
const WINDOW_BYTES: usize = 4 << 20;

/// A sealed [`Segment`].
pub(crate) struct Sealed {
    pub(crate) place: String,
    pub(crate) label: String,
    pub(crate) key: Arc<Key>,
    pub(crate) content: Bytes,
    /// `None` for a part of the copy.
    pub(crate) until_seconds: Option<i64>,
}

pub(crate) type SealedSegments = BoxStream<'static, Result<Sealed, ArchiveError>>;

/// Reads the parts of a copy, and then the sections of these rows after the object `copied`.
pub(crate) fn segments(
    folder: &Folder,
    (tenant, salt): (u32, Salt),
    (parts, copied): (Vec<CopyPart>, u64),
    rows: Vec<RowPlace>,
) -> SealedSegments {
    let parts_ahead = reads_ahead(parts.iter().map(|part| part.bytes).max());
    let rows_ahead = reads_ahead(rows.iter().map(|row| row.range.end - row.range.start).max());

    let of_parts = folder.clone();
    let parts = stream::iter(parts).map(move |part| read_part(of_parts.clone(), salt, part));
    let of_rows = folder.clone();
    let sections = stream::iter(rows).map(move |row| read_row(of_rows.clone(), tenant, salt, copied, row));

    parts.buffered(parts_ahead).chain(sections.buffered(rows_ahead).try_flatten()).boxed()
}

fn reads_ahead(longest_bytes: Option<u64>) -> usize {
    let fitting = AHEAD_BYTES / longest_bytes.unwrap_or(1).max(1);
    usize::try_from(fitting).unwrap_or(AHEAD_MAX).clamp(1, AHEAD_MAX)
}

async fn read_part(folder: Folder, salt: Salt, part: CopyPart) -> Result<Sealed, ArchiveError> {
    let key = Arc::new(folder.key(part.copy.key, &salt)?);
    let content = folder.part(part).await?;
    Ok(Sealed { place: part.place(), label: part.label(), key, content, until_seconds: None })
}

/// Returns the sections of a row after the object `copied`.
async fn read_row(
    folder: Folder,
    tenant: u32,
    salt: Salt,
    copied: u64,
    row: RowPlace,
) -> Result<impl Stream<Item = Result<Sealed, ArchiveError>>, ArchiveError> {
    let place = row.link.place();
    let key = Arc::new(folder.key(row.link.key, &salt)?);
    let content = match row.read {
        Some(read) => read,
        None => folder.read(place.clone(), Some(row.range)).await?,
    };
    if crc32fast::hash(&content) != row.checksum {
        return Err(folder.damaged(place, tenant));
    }

    let until_seconds = Some(row.until_seconds);
    let later = frames(content).filter(move |(number, _)| *number > copied);
    Ok(stream::iter(later.map(move |(number, content)| {
        let label = section_label(tenant, number);
        Ok(Sealed { place: place.clone(), label, key: Arc::clone(&key), content, until_seconds })
    })))
}

/// Returns the pieces after the change at `after`. Without `keeps_history` the tenant comes back
/// compacted, which saves writing most of its changes.
pub(crate) fn replay(folder: &Folder, salt: Salt, plan: Plan, after: Revision, keeps_history: bool) -> PastParts {
    let Plan { copy, rows, revision, compact_revision, .. } = plan;
    let tenant = copy.name.tenant;
    let all = segments(folder, (tenant, salt), (copy.parts, copy.name.number), rows);
    let compacted = if keeps_history { compact_revision } else { i64::MAX };
    let joiner = Joiner { wanted_revision: revision, compacted, sent: after, ..Joiner::default() };

    let rest = UnreadPieces { folder: folder.clone(), tenant, all, joiner: Box::new(joiner) };
    stream::try_unfold(rest, UnreadPieces::next).boxed()
}

/// What is left of a replay.
struct UnreadPieces {
    folder: Folder,
    tenant: u32,
    all: SealedSegments,
    joiner: Box<Joiner>,
}

impl UnreadPieces {
    async fn next(self) -> Result<Option<(PastPart, Self)>, ArchiveError> {
        let UnreadPieces { folder, tenant, mut all, mut joiner } = self;
        while joiner.ready.is_empty() && !joiner.has_ended {
            let Some(sealed) = all.try_next().await? else {
                joiner.end().ok_or_else(|| ArchiveError::Damaged(format!("copies/{tenant:08x}")))?;
                break;
            };

            let place = sealed.place.clone();
            let damaged_tenant = if sealed.until_seconds.is_some() { tenant } else { 0 };
            let taken;
            (taken, joiner) = offload(sealed.content.len(), move || (joiner.take(&sealed), joiner)).await;
            taken.ok_or_else(|| folder.damaged(place, damaged_tenant))?;

            if let Some(revision) = joiner.wanted_revision
                && revision < joiner.copy_compact_revision
            {
                return Err(ArchiveError::NoRevision(revision));
            }
        }

        let Some(part) = joiner.ready.pop_front() else { return Ok(None) };
        Ok(Some((part, UnreadPieces { folder, tenant, all, joiner })))
    }
}

#[derive(Default)]
struct Joiner {
    wanted_revision: Option<i64>,
    /// A change up to this revision makes the earlier versions of its key unnecessary.
    compacted: i64,
    copy_compact_revision: i64,
    /// The last wanted mark, with the last profile and users.
    mark: SecondMark,
    /// A mark was not wanted, so no later one is.
    is_cut: bool,
    leases: BTreeMap<i64, i64>,
    named: NamedLeases,
    /// The last change that was taken, and the last one that the cell has or gets.
    taken: Revision,
    sent: Revision,
    window: BTreeMap<Revision, PastChange>,
    newest: HashMap<Bytes, Revision>,
    window_bytes: usize,
    open: Piece,
    unsent_leases: BTreeMap<LeaseId, i64>,
    ready: VecDeque<PastPart>,
    has_ended: bool,
}

impl Joiner {
    /// Returns `None` if the content is damaged.
    fn take(&mut self, sealed: &Sealed) -> Option<()> {
        let segment: Segment = open(&sealed.key, &sealed.label, &sealed.content)?;
        for mark in segment.marks {
            match sealed.until_seconds {
                None => self.copy_compact_revision = mark.compact_revision,
                Some(_) if self.is_cut => break,
                Some(until) => {
                    self.is_cut =
                        mark.seconds > until || self.wanted_revision.is_some_and(|wanted| mark.revision > wanted);
                }
            }

            if !self.is_cut {
                self.apply(mark);
            } else if self.wanted_revision.is_some() {
                // The revision lies within this second, and its keys may name these leases.
                for grant in mark.leases.chunks_exact(2).filter(|pair| pair[1] > 0) {
                    self.open.leases.push((LeaseId(grant[0]), grant[1]));
                    self.close_if(Piece::is_full);
                }
            }
        }

        let last = self.wanted_revision.unwrap_or(self.mark.revision);
        for piece in &segment.pieces {
            for change in Piece::decode(piece).ok()?.changes {
                if change.at.main > last || change.at <= self.taken {
                    continue;
                }

                self.taken = change.at;
                if sealed.until_seconds.is_some() && change.at.main <= self.compacted {
                    self.hold(change)?;
                } else {
                    self.flush();
                    self.send(change);
                }
            }
        }
        Some(())
    }

    fn apply(&mut self, mut mark: SecondMark) {
        let pairs = std::mem::take(&mut mark.leases);
        let ended = if mark.has_all_leases { self.leases.keys().map(|id| (*id, 0)).collect() } else { Vec::new() };
        let changed = pairs.chunks_exact(2).map(|pair| (pair[0], pair[1]));
        for (id, ttl_seconds) in ended.into_iter().chain(changed) {
            match ttl_seconds {
                0 => self.leases.remove(&id),
                _ => self.leases.insert(id, ttl_seconds),
            };
            self.open.leases.push((LeaseId(id), ttl_seconds));
            self.close_if(Piece::is_full);
        }

        if mark.profile.is_empty() {
            mark.profile = self.mark.profile.clone();
            mark.auth = self.mark.auth.clone();
        } else {
            // Copied, because they would keep their section in memory.
            mark.profile = Bytes::copy_from_slice(&mark.profile);
            mark.auth = Bytes::copy_from_slice(&mark.auth);
        }
        self.mark = mark;
    }

    /// Keeps a compacted change back, because a later one of its key may replace it.
    fn hold(&mut self, mut change: PastChange) -> Option<()> {
        change.stored = Bytes::copy_from_slice(&change.stored);
        let key = match change.is_tombstone {
            true => &change.stored[..],
            false => tenure_storage::key_value::KeyValue::decode(&change.stored).ok()?.key,
        };

        let earlier = self.newest.insert(Bytes::copy_from_slice(key), change.at);
        if let Some(replaced) = earlier.and_then(|at| self.window.remove(&at)) {
            self.window_bytes -= held_bytes(&replaced);
        }

        self.window_bytes += held_bytes(&change);
        self.window.insert(change.at, change);
        if self.window_bytes >= WINDOW_BYTES {
            self.flush();
        }
        Some(())
    }

    fn flush(&mut self) {
        if self.window.is_empty() {
            return;
        }

        self.newest = HashMap::new();
        self.window_bytes = 0;
        for change in std::mem::take(&mut self.window).into_values() {
            self.send(change);
        }
    }

    fn send(&mut self, change: PastChange) {
        self.open.changes.push(change);
        self.close_if(Piece::is_full);
    }

    fn close_if(&mut self, is_due: impl Fn(&Piece) -> bool) {
        if !is_due(&self.open) {
            return;
        }

        let mut piece = std::mem::take(&mut self.open);
        // Also the changes that the cell has may have named leases, which have to end.
        self.named.complete(&mut piece);
        piece.changes.retain(|change| change.at > self.sent);

        piece.after = self.sent;
        self.sent = piece.last();
        self.unsent_leases.extend(piece.leases.drain(..));
        if !piece.changes.is_empty() {
            self.pass(piece);
        }
    }

    /// Sends a piece behind the last state of each lease that has changed. A cell takes pieces
    /// without changes in any order from two writers, so no lease may be in two of those.
    fn pass(&mut self, mut piece: Piece) {
        for lease in std::mem::take(&mut self.unsent_leases) {
            if piece.leases.len() == PIECE_CHANGES {
                let leases = std::mem::take(&mut piece.leases);
                self.ready.push_back(PastPart::Piece(Piece { after: piece.after, leases, changes: Vec::new() }));
            }
            piece.leases.push(lease);
        }

        if !piece.changes.is_empty() || !piece.leases.is_empty() {
            self.ready.push_back(PastPart::Piece(piece));
        }
    }

    fn end(&mut self) -> Option<()> {
        self.flush();
        self.close_if(|_| true);
        self.unsent_leases.extend(self.named.ends(self.sent).into_iter().flat_map(|piece| piece.leases));
        self.pass(Piece { after: self.sent, ..Piece::default() });

        let revision = self.wanted_revision.unwrap_or(self.mark.revision);
        let compact_revision =
            self.mark.compact_revision.max(self.copy_compact_revision).max(self.compacted).min(revision);
        let auth = if self.mark.auth.is_empty() { None } else { Some(Auth::decode(self.mark.auth.clone()).ok()?) };
        let end = HistoryEnd { revision, compact_revision, auth };
        let profile = Profile::decode(self.mark.profile.clone()).ok()?;

        self.ready.push_back(PastPart::End(Box::new(PastEnd { end, profile })));
        self.has_ended = true;
        Some(())
    }
}

/// Returns the memory that a change takes in the window.
fn held_bytes(change: &PastChange) -> usize {
    change.stored.len() + 128
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_without_changes_name_each_lease_once() {
        let (mut joiner, profile) = (Joiner::default(), Profile::default().encode());
        for (ids, ttl_seconds) in [(1..=350, 60), (1..=300, 0)] {
            let leases = ids.flat_map(|id| [id, ttl_seconds]).collect();
            joiner.apply(SecondMark { leases, profile: profile.clone(), ..SecondMark::default() });
        }
        joiner.end().unwrap();
        let mut sent = Vec::new();
        while let Some(PastPart::Piece(piece)) = joiner.ready.pop_front() {
            assert!(piece.leases.len() <= PIECE_CHANGES);
            sent.extend(piece.leases);
        }
        assert_eq!(sent, (1..=350).map(|id| (LeaseId(id), if id > 300 { 60 } else { 0 })).collect::<Vec<_>>());
    }
}
