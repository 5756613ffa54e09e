//! Whole copies of tenants, with which a restore begins.
//!
//! A copy is read from the capture of the round in which it was begun, however long it waits for
//! its turn. Meanwhile the tenant's sections go on, so all seconds since can be restored once the
//! copy's last part is in the store.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_storage::engine::Reader;
use tenure_storage::{Capture, Fault, LeaseChange, Pieces, Revision, TenantId};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::keeper::{Known, PresentCopy, Tracked};
use super::samples::TenantSample;
use super::session::{Leader, Session, WriteError};
use crate::v2::folder::{Salt, seal};
use crate::v2::messages::{SecondMark, Segment, VERSION};
use crate::v2::names::{CopyName, CopyPart};

/// Copies that are made at the same time.
const COPIES_TOGETHER: usize = 4;

/// Copies that may wait before one is begun which is not needed yet. Each keeps its capture.
const WAITING_MAX: usize = 32;

/// What reading one pack costs a restore, in bytes of changes. A small tenant is copied after 170
/// packs at the latest, so that its restore makes fewer than 500 requests.
const PACK_COST_BYTES: u64 = 192 << 10;

/// Pause before a tenant with an undecodable row is copied again. A compaction may remove the row.
const UNDECODABLE_PAUSE: Duration = Duration::from_secs(600);

/// A tenant as it was in a second, and a later capture that has its keys.
pub(super) struct PastState<V> {
    pub(super) capture: Capture<V>,
    pub(super) id: TenantId,
    pub(super) seconds: i64,
    pub(super) sample: Arc<TenantSample>,
    /// The changes of its leases between that second and the capture.
    pub(super) later_leases: Vec<LeaseChange>,
}

impl TenantSample {
    pub(super) fn mark(&self, seconds: i64, with_settings: bool) -> SecondMark {
        let (profile, auth) =
            if with_settings { (self.profile.encode(), self.auth.clone()) } else { Default::default() };
        SecondMark {
            seconds,
            revision: self.revision,
            compact_revision: self.compact_revision,
            profile,
            auth,
            ..SecondMark::default()
        }
    }
}

impl<V: Reader> PastState<V> {
    /// Returns a mark that needs none before it.
    pub(super) fn whole_mark(&self) -> Result<SecondMark, Fault> {
        let mut leases: BTreeMap<_, _> = self.capture.leases(self.id)?.into_iter().collect();
        for change in self.later_leases.iter().rev() {
            match change.is_grant {
                true => leases.remove(&change.id),
                false => leases.insert(change.id, change.ttl_seconds),
            };
        }

        let leases = leases.into_iter().flat_map(|(id, ttl_seconds)| [id.0, ttl_seconds]).collect();
        Ok(SecondMark { has_all_leases: true, leases, ..self.sample.mark(self.seconds, true) })
    }
}

/// Moves pieces into a segment until it has `bytes_max`. Returns their length. The pieces are gone
/// once all are read.
pub(super) fn next_segment<V: Reader>(
    pieces: &mut Option<Pieces<V>>,
    segment: &mut Segment,
    bytes_max: usize,
) -> Result<u64, Fault> {
    let mut bytes = 0;
    while bytes < bytes_max
        && let Some(open) = pieces.as_mut()
    {
        match open.next_piece()?.map(|piece| piece.encode()) {
            Some(piece) => {
                bytes += piece.len();
                segment.pieces.push(piece);
            }
            None => *pieces = None,
        }
    }
    Ok(bytes as u64)
}

/// The copies that are being made. They end when this is dropped.
pub(super) struct Copies<L: Leader> {
    session: Arc<Session<L>>,
    turns: Arc<Semaphore>,
    running: JoinSet<Result<(), WriteError>>,
}

impl<L: Leader> Copies<L> {
    pub(super) fn new(session: Arc<Session<L>>) -> Self {
        Copies { session, turns: Arc::new(Semaphore::new(COPIES_TOGETHER)), running: JoinSet::new() }
    }

    /// Returns the tenants that are to be copied now, those that cannot be restored first.
    pub(super) fn due(&self, known: &Known, now_seconds: i64) -> Vec<TenantId> {
        let key = self.session.folder.keys.first();
        let rests = |id: u32| known.undecodable.get(&TenantId(id)).is_some_and(|at| at.elapsed() < UNDECODABLE_PAUSE);
        let idle = || known.tenants.values().filter(|tracked| tracked.copying.is_none() && !rests(tracked.listed.id));

        let needed = idle().filter(|tracked| tracked.copy.awaited().is_some());
        let room = WAITING_MAX.saturating_sub(self.running.len());
        let optional = idle().filter(|tracked| self.is_worth_a_copy(known, tracked, key, now_seconds)).take(room);
        needed.chain(optional).map(|tracked| TenantId(tracked.listed.id)).collect()
    }

    /// Returns whether a tenant that has a whole copy should get another. `key` seals now.
    fn is_worth_a_copy(&self, known: &Known, tracked: &Tracked, key: u32, now_seconds: i64) -> bool {
        let keeper = &self.session.keeper;
        let listed = &tracked.listed;
        let PresentCopy::Whole(copy, bytes) = tracked.copy else { return false };
        if listed.is_gone() {
            return false;
        }

        // A resting tenant is copied too, so that no lifecycle rule of the store takes its copy.
        let has_changed = listed.last > copy.number + 1;
        let seconds_max =
            if has_changed { keeper.sizes.copy_seconds } else { keeper.sizes.copy_seconds.max(keeper.keep.seconds) };

        let packs_before = |number: u64| known.packs.partition_point(|last| *last < number) as u64;
        let packs = packs_before(listed.last).saturating_sub(packs_before(copy.number));
        // What a restore reads is at most three times the copy then.
        let is_far = listed.changed_bytes + packs * PACK_COST_BYTES > keeper.sizes.changes_bytes.max(2 * bytes);

        // A listing cannot tell whether a missing object matters once the tenant changes again.
        copy.number < known.last_missing
            || copy.key != key
            || (now_seconds - copy.seconds).abs() >= seconds_max
            || (has_changed && is_far)
    }

    /// Begins a copy with this number and era.
    pub(super) fn begin(
        &mut self,
        known: &mut Known,
        state: PastState<L::View>,
        (number, era): (u64, i64),
        salt: Salt,
    ) {
        let tenant = state.id.0;
        let Some(tracked) = known.tenants.get_mut(&tenant) else { return };
        tracked.copying = Some(number);
        tracked.listed.changed_bytes = 0;

        let key = self.session.folder.keys.first();
        let name = CopyName { tenant, number, era, seconds: state.seconds, key, revision: state.sample.revision };
        let session = Arc::clone(&self.session);
        let turns = Arc::clone(&self.turns);
        tenure_tasks::spawn_in(&mut self.running, "backup-copy", async move {
            let _turn = turns.acquire().await;
            let written = match write(&session, state, name, salt).await {
                Err(WriteError::Undecodable(_)) => Ok(None),
                written => written,
            };

            if matches!(written, Ok(Some(_))) {
                session.known.lock().undecodable.remove(&TenantId(tenant));
            }

            if let Some(tracked) = session.known.lock().tenants.get_mut(&tenant) {
                tracked.copying.take_if(|copying| *copying == number);
                let needed = match tracked.copy {
                    PresentCopy::Whole(copy, _) => copy.number,
                    PresentCopy::Awaited(uncopied) => uncopied.number,
                    PresentCopy::Unlisted => session.first - 1,
                };
                let is_enough = number >= needed || number == tracked.listed.gone_number;
                if is_enough && let Ok(Some(bytes)) = written {
                    tracked.copy = PresentCopy::Whole(name, bytes);
                }
            }
            written.map(drop)
        });
    }

    /// Returns why a copy has failed since the last call. The others end then too, so that their
    /// captures do not wait for a store that is away. All are due again.
    pub(super) fn reap(&mut self) -> Result<(), WriteError> {
        while let Some(ended) = self.running.try_join_next() {
            if let Err(error) = ended.unwrap_or_else(|panic| Err(WriteError::Cell(panic.to_string()))) {
                self.running = JoinSet::new();
                for tracked in self.session.known.lock().tenants.values_mut() {
                    tracked.copying = None;
                }
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Writes the parts of a copy, and returns their length before compression. `None`: the tenant has
/// reclaimed changes that the copy needs, or has another salt.
async fn write<L: Leader>(
    session: &Session<L>,
    state: PastState<L::View>,
    copy: CopyName,
    salt: Salt,
) -> Result<Option<u64>, WriteError> {
    let folder = &session.folder;
    let id = state.id;
    let opened = session.read(id, move || {
        let Some(now) = state.capture.tenant(id)?.filter(|now| now.reclaimed_revision <= copy.revision) else {
            return Ok(None);
        };

        let mut mark = state.whole_mark()?;
        if now.reclaimed_revision > 0 {
            mark.compact_revision = mark.compact_revision.max(now.reclaimed_revision);
        }
        let pieces = state.capture.changes(id, (Revision::default(), copy.revision), mark.compact_revision)?;
        Ok(Some((pieces, mark)))
    });
    let Some((mut pieces, mark)) = opened.await? else { return Ok(None) };

    if !session.confirm_salt(copy.tenant, Some(salt)).await? {
        return Ok(None);
    }

    if copy.number.is_multiple_of(2) {
        // This keeps the salt as young as the copy. A store that replaces no object keeps the old.
        let _ = folder.put_salt(copy.tenant, &salt).await;
    }

    let key = Arc::new(folder.key(copy.key, &salt)?);
    let bytes_max = session.keeper.sizes.section_bytes;
    let mut marks = vec![mark];
    let mut parts = 0;
    let mut bytes = 0;
    for number in 0.. {
        let key = Arc::clone(&key);
        let mut segment = Segment { marks: std::mem::take(&mut marks), pieces: Vec::new() };
        let read = session.read(id, move || {
            next_segment(&mut pieces, &mut segment, bytes_max)?;
            let part = CopyPart { copy, number, is_last: pieces.is_none(), ..CopyPart::default() };
            let content = [&[VERSION][..], &seal(&key, &part.label(), &segment)].concat();
            let part = CopyPart { bytes: content.len() as u64, checksum: crc32fast::hash(&content), ..part };
            Ok((part, content, pieces))
        });
        let (part, content, rest) = read.await?;

        folder.put(&part.place(), content.into()).await?;
        session.keeper.count(part.bytes);
        parts += 1;
        bytes += part.bytes;
        pieces = rest;
        if part.is_last {
            break;
        }
    }
    Ok(Some(session.keeper.sizes.unpacked_bytes(parts, bytes)))
}
