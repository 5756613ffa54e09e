//! Whole copies of tenants, with which a restore begins.
//!
//! A copy is read from one view, while the tenant's changes go on to be written. It is of use once
//! its last part is in the store.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenure_archive::{ArchiveError, Copy, Entry, ObjectMoment};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::archiving::Archiving;
use super::reading::Reading;
use crate::error::CellError;
use crate::tenant::handle::Tenant;

/// Copies that are made at the same time.
const COPIES_MAX: usize = 2;

/// Seconds after which a tenant that has changed is copied again. A restore reads no more changes.
const COPY_SECONDS: i64 = 24 * 60 * 60;

/// Bytes of changes since a copy that do not make another one worth its while, however small it is.
const CHANGES_BYTES_MIN: u64 = 32 << 20;

/// Pause before a read is tried again that found too many reads waiting.
const PAUSE: Duration = Duration::from_millis(100);

/// The copies that are being made.
pub(super) struct Copies {
    archiving: Arc<Archiving>,
    term: u64,
    number: u32,
    /// The second of the last copy that has begun.
    pub(super) newest_seconds: i64,
    tenants: BTreeSet<u32>,
    slots: Arc<Semaphore>,
    running: JoinSet<(u32, Result<Option<Copy>, ArchiveError>)>,
}

impl Copies {
    pub(super) fn new(archiving: Arc<Archiving>, term: u64) -> Self {
        let slots = Arc::new(Semaphore::new(COPIES_MAX));
        let (tenants, running) = (BTreeSet::new(), JoinSet::new());
        Copies { archiving, term, number: 0, newest_seconds: 0, tenants, slots, running }
    }

    pub(super) fn is_copying(&self, tenant: u32) -> bool {
        self.tenants.contains(&tenant)
    }

    /// Returns whether the tenant needs a copy, and none is being made.
    pub(super) fn is_due(&self, entry: &Entry, seconds: i64) -> bool {
        let is_worth_it = entry.copy.as_ref().is_none_or(|copy| {
            let is_old = copy.seconds + COPY_SECONDS <= seconds && copy.revision < entry.revision;
            // What a restore reads is at most three times the copy then.
            is_old || entry.changed_bytes > CHANGES_BYTES_MIN.max(2 * copy.bytes)
        });
        is_worth_it && !self.is_copying(entry.id)
    }

    /// Begins to copy a tenant. Returns its revision in the copy, or `None` if other copies are
    /// in its way until `deadline`.
    pub(super) async fn begin(&mut self, tenant: &Tenant, deadline: Instant) -> Option<i64> {
        if self.slots.available_permits() == 0 && deadline <= Instant::now() {
            return None;
        }
        let slot = timeout_at(deadline, Arc::clone(&self.slots).acquire_owned()).await.ok()?.ok()?;
        let (reading, revision) = Reading::whole(tenant).await.ok()?;
        // The tenant may have got this revision at any time of the present second.
        let moment = ObjectMoment { seconds: (self.archiving.clock)() + 1, term: self.term, number: self.number };
        self.number += 1;
        self.newest_seconds = moment.seconds;
        let (copy, id) = (Copy::named(moment, revision), tenant.id().0);
        let (archiving, tenant) = (Arc::clone(&self.archiving), tenant.clone());
        self.tenants.insert(id);
        self.running.spawn(async move {
            let _slot = slot;
            (id, write(&archiving, &tenant, copy, reading).await)
        });
        Some(revision)
    }

    /// Returns the copies that were completed since the last call, with their tenants, and why
    /// others failed. Those are due again.
    pub(super) fn ended(&mut self) -> (Vec<(u32, Copy)>, Result<(), ArchiveError>) {
        let (mut copies, mut result) = (Vec::new(), Ok(()));
        while let Some(ended) = self.running.try_join_next() {
            // A task that panicked has said so.
            let Ok((tenant, written)) = ended else { continue };
            self.tenants.remove(&tenant);
            match written {
                Ok(copy) => copies.extend(copy.map(|copy| (tenant, copy))),
                Err(error) => result = Err(error),
            }
        }
        (copies, result)
    }
}

/// Writes the parts of a copy. `None`: the tenant cannot be read, because it is gone or the member
/// stops.
async fn write(
    archiving: &Archiving,
    tenant: &Tenant,
    mut copy: Copy,
    mut reading: Reading,
) -> Result<Option<Copy>, ArchiveError> {
    for part in 0.. {
        let (mut section, is_last) = loop {
            match reading.next(tenant).await {
                Ok(next) => break next,
                Err(CellError::TooManyRequests) => sleep(PAUSE).await,
                Err(_) => return Ok(None),
            }
        };
        section.has_leases = part == 0;
        let bytes = archiving.archive.write_copy(tenant.id().0, &copy.name, (part, is_last), section).await?;
        copy.bytes += bytes;
        archiving.count(bytes);
        if is_last {
            break;
        }
    }
    Ok(Some(copy))
}
