//! The leader's part of the archive: each object of changes.
//!
//! Life of an object:
//!
//! 1. The samples tell up to which revision each tenant is wanted.
//! 2. A tenant whose revision, leases or settings are not those that the archive has gets a
//!    section: its history after the archive's, read from one view.
//! 3. The object is written, and the ledger takes over what its index says.
//!
//! If the changes after the archive's revision are compacted, because the store was away for long,
//! the tenant is copied anew.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tenure_archive::{ArchiveError, Entry, Index, Ledger, ObjectMoment, Sample, Section};
use tenure_storage::{HistoryEnd, Refusal, RocksEngine, TenantId, TenantReader};
use tokio::time::Instant;

use super::archiving::Archiving;
use super::copies::Copies;
use super::reading::Reading;
use super::samples::Taken;
use crate::cell::Cell;
use crate::error::CellError;
use crate::tenant::handle::Tenant;

/// Bytes of sections after which an object is written and the rest goes into another one.
const OBJECT_BYTES: usize = 8 << 20;

/// Seconds between two indexes that have all tenants.
const COMPLETE_SECONDS: i64 = 600;

/// Intervals after which an object is written though nothing has changed, so that the archive tells
/// until when that was so.
const QUIET_INTERVALS: i64 = 2;

/// How long one round waits in all for slots to begin first copies. Most copies take milliseconds.
/// The tenants that remain have their turn in the next round.
const FIRST_COPIES_WAIT: Duration = Duration::from_secs(1);

pub(super) struct ArchiveWriter {
    archiving: Arc<Archiving>,
    ledger: Ledger,
    term: u64,
    /// Objects that this writer has begun.
    number: u32,
    /// The second of the last index with all tenants; 0 = this writer has written none.
    complete_seconds: i64,
    copies: Copies,
    /// Until when first copies may wait in this round.
    deadline: Instant,
}

/// An object in the making.
#[derive(Default)]
struct Draft {
    entries: Vec<Entry>,
    sections: BTreeMap<u32, Section>,
    bytes: usize,
}

impl Draft {
    /// Adds a section. Leases that the archive has already are left out.
    fn add(&mut self, entry: &mut Entry, section: Section, samples: Option<&Vec<Sample>>) {
        let mut section = Section { samples: samples.cloned().unwrap_or_default(), ..section };
        let leases = checksum_of(&section);
        section.has_leases = leases != entry.leases_checksum;
        if !section.has_leases {
            section.leases = Vec::new();
        }
        let bytes: usize = section.pieces.iter().map(Bytes::len).sum();
        entry.leases_checksum = leases;
        entry.changed_bytes += bytes as u64;
        self.bytes += bytes;
        self.sections.insert(entry.id, section);
        self.entries.push(entry.clone());
    }
}

impl ArchiveWriter {
    /// Reads how far the archive reaches.
    pub(super) async fn begin(archiving: Arc<Archiving>, term: u64) -> Result<Self, ArchiveError> {
        archiving.archive.begin(&archiving.about).await?;
        let mut ledger = archiving.archive.ledger().await?;
        let uncopied = ledger.tenants.values_mut().filter(|entry| entry.copy.is_none() && entry.gone_seconds == 0);
        for entry in uncopied {
            // The last leader may have completed a copy and not come to say so.
            if let Some(copy) = archiving.archive.last_copy(entry.id).await? {
                (entry.copy, entry.changed_bytes, entry.leases_checksum) = (Some(copy), 0, 0);
            }
        }
        // A writer of the same term that failed may have written these.
        let number = ledger.newest.filter(|newest| newest.term == term).map_or(0, |newest| newest.number + 1);
        let copies = Copies::new(Arc::clone(&archiving), term);
        Ok(ArchiveWriter { archiving, ledger, term, number, complete_seconds: 0, copies, deadline: Instant::now() })
    }

    pub(super) fn term(&self) -> u64 {
        self.term
    }

    /// Writes what has changed up to the last sampled second, if anything has.
    pub(super) async fn write(&mut self, cell: &Cell) -> Result<(), ArchiveError> {
        let taken = self.archiving.samples.lock().after(self.ledger.until_seconds);
        // A restore skips the objects that are named for a second before that of its copy.
        let copies = self.ledger.tenants.values().filter_map(|entry| entry.copy.as_ref());
        let copied_seconds = copies.map(|copy| copy.seconds).fold(self.copies.newest_seconds, i64::max);
        if taken.until_seconds <= self.ledger.until_seconds || taken.until_seconds < copied_seconds {
            return Ok(());
        }
        self.deadline = Instant::now() + FIRST_COPIES_WAIT;
        let mut draft = Draft::default();
        let (copies, copied) = self.copies.ended();
        for (tenant, copy) in copies {
            if let Some(entry) = self.ledger.tenants.get_mut(&tenant) {
                // The next section has the leases again: the copy may have others. 0 also tells a
                // restore that no section follows the copy, but one may have come meanwhile.
                let checksum = if entry.copy.is_none() && entry.leases_checksum != 0 { u32::MAX } else { 0 };
                (entry.copy, entry.changed_bytes, entry.leases_checksum) = (Some(copy), 0, checksum);
                draft.entries.push(entry.clone());
            }
        }
        let revisions: BTreeMap<TenantId, i64> = taken.revisions.iter().copied().collect();
        let mut uncopied = 0;
        for (id, state) in cell.store().states() {
            // One that was created since has its turn next time.
            let reader = cell.store().reader(id).filter(|reader| !reader.is_elsewhere());
            let (Some(revision), Some(reader)) = (revisions.get(&id), reader) else { continue };
            let (leases, settings) = (state.usage.leases, settings_of(&reader));
            let known = self.ledger.tenants.get(&id.0);
            uncopied += u64::from(known.is_none_or(|entry| entry.copy.is_none()));
            let is_due = known.is_none_or(|entry| {
                let is_same = entry.revision >= *revision && (entry.leases, entry.settings) == (leases, settings);
                !is_same || self.copies.is_due(entry, taken.until_seconds)
            });
            let Some(tenant) = cell.tenant(reader.name()).filter(|tenant| is_due && tenant.id() == id) else {
                continue;
            };
            let entry = known.cloned().unwrap_or_else(|| Entry {
                id: id.0,
                name: tenant.name().to_string(),
                since_seconds: taken.until_seconds,
                ..Entry::default()
            });
            self.add(&tenant, Entry { leases, settings, ..entry }, *revision, &taken, &mut draft).await?;
            if draft.bytes >= OBJECT_BYTES {
                self.put(std::mem::take(&mut draft), &taken, false).await?;
            }
        }
        for entry in self.ledger.tenants.values().filter(|entry| entry.gone_seconds == 0) {
            // The backup of another cell has a tenant that has moved there.
            if cell.store().reader(TenantId(entry.id)).is_none_or(|reader| reader.is_elsewhere()) {
                draft.entries.push(Entry { gone_seconds: taken.until_seconds, ..entry.clone() });
            }
        }
        self.archiving.progress.lock().uncopied_tenants = uncopied;
        let quiet_seconds = QUIET_INTERVALS * self.archiving.interval.as_secs().cast_signed();
        let is_quiet = draft.entries.is_empty() && taken.until_seconds < self.ledger.until_seconds + quiet_seconds;
        let is_complete = taken.until_seconds >= self.complete_seconds + COMPLETE_SECONDS;
        if !is_quiet || is_complete {
            self.put(draft, &taken, true).await?;
        }
        copied
    }

    /// Adds the changes of a tenant up to this revision, and begins to copy it if that is due.
    async fn add(
        &mut self,
        tenant: &Tenant,
        mut entry: Entry,
        revision: i64,
        taken: &Taken,
        draft: &mut Draft,
    ) -> Result<(), ArchiveError> {
        if entry.copy.is_some() || self.copies.is_copying(entry.id) {
            let until = revision.max(entry.revision);
            match Reading::changes(tenant, entry.revision, until).await {
                Ok((mut reading, mut section, mut is_last)) => {
                    loop {
                        if is_last {
                            entry.revision = until;
                        }
                        draft.add(&mut entry, section, taken.samples.get(&tenant.id()));
                        if is_last {
                            break;
                        }
                        self.put(std::mem::take(draft), taken, false).await?;
                        // The next object has what cannot be read now.
                        let Ok(next) = reading.next(tenant).await else { return Ok(()) };
                        (section, is_last) = next;
                    }
                }
                // Only another copy can continue the history.
                Err(CellError::Refused(Refusal::Compacted { .. })) => entry.copy = None,
                Err(_) => return Ok(()),
            }
        }
        let deadline = if entry.copy.is_none() { self.deadline } else { Instant::now() };
        if self.copies.is_due(&entry, taken.until_seconds)
            && let Some(copied) = self.copies.begin(tenant, deadline).await
            && entry.copy.is_none()
        {
            entry.revision = entry.revision.max(copied);
            draft.entries.push(entry);
        }
        Ok(())
    }

    /// Writes an object. With `is_last` all changes up to the last sampled second are in the
    /// archive then.
    async fn put(&mut self, draft: Draft, taken: &Taken, is_last: bool) -> Result<(), ArchiveError> {
        let is_complete = is_last && taken.until_seconds >= self.complete_seconds + COMPLETE_SECONDS;
        let mut tenants: BTreeMap<u32, Entry> = BTreeMap::new();
        if is_complete {
            tenants.clone_from(&self.ledger.tenants);
        }
        tenants.extend(draft.entries.into_iter().map(|entry| (entry.id, entry)));
        let mut index = Index {
            until_seconds: if is_last { taken.until_seconds } else { self.ledger.until_seconds },
            from_seconds: taken.from_seconds,
            is_complete,
            tenants: tenants.into_values().collect(),
        };
        // Names ascend, also if this leader's clock is behind that of the last one.
        let newest = self.ledger.newest.map_or(0, |newest| newest.seconds);
        let moment = ObjectMoment { seconds: taken.until_seconds.max(newest), term: self.term, number: self.number };
        self.number += 1;
        let bytes = self.archiving.archive.write_changes(moment, &mut index, draft.sections).await?;
        self.ledger.add(moment, index);
        if is_complete {
            self.complete_seconds = taken.until_seconds;
        }
        self.archiving.count(bytes);
        self.archiving.progress.lock().until_seconds = self.ledger.until_seconds;
        Ok(())
    }

    /// Makes sure that the next object tells of everything, after one that failed.
    pub(super) fn repeat(&mut self) {
        self.complete_seconds = 0;
    }

    /// Removes what has expired.
    pub(super) async fn expire(&mut self, now_seconds: i64) -> Result<(), ArchiveError> {
        for tenant in self.archiving.archive.lost_keys().await? {
            // The next copy gets a new key.
            if let Some(entry) = self.ledger.tenants.get_mut(&tenant) {
                tracing::info!(tenant = entry.name, "the backup's data key was deleted: copy the tenant anew");
                entry.copy = None;
            }
        }
        for tenant in self.archiving.archive.expire(&self.ledger, now_seconds, self.archiving.keep).await? {
            self.ledger.tenants.remove(&tenant);
        }
        Ok(())
    }
}

/// Returns the checksum of what an operator and the tenant's users have set.
fn settings_of(reader: &TenantReader<RocksEngine>) -> u32 {
    let auth = reader.auth().map(|auth| (*auth).clone());
    let auth = HistoryEnd { revision: 0, compact_revision: 0, auth }.encode();
    let mut checksum = crc32fast::Hasher::new();
    checksum.update(&reader.profile().encode());
    checksum.update(&auth);
    checksum.finalize()
}

/// Returns a checksum of the leases that is not 0.
fn checksum_of(section: &Section) -> u32 {
    let mut checksum = crc32fast::Hasher::new();
    for lease in &section.leases {
        checksum.update(&lease.id.to_le_bytes());
        checksum.update(&lease.ttl_seconds.to_le_bytes());
    }
    checksum.finalize().max(1)
}
