//! Stopping a tenant whose command ends members (docs/design/replication.md, "Fatal commands").
//!
//! A stopped tenant is suspended, and has the [`STOPPED_LABEL`]. So backups, restores and earlier
//! releases need nothing new for a stopped tenant.
//!
//! What must hold: a member passes an order to skip only if the member has skipped. Otherwise its
//! data would differ from that of the others.

use bytes::Bytes;

use super::pending::{Notice, Pending};
use super::registry::Registry;
use crate::command::stop::{StopOrder, cause_at};
use crate::engine::{Family, Reader};
use crate::error::Fault;
use crate::key::meta;
use crate::key::skip::{self, SkipRow};
use crate::tenant::profile::STOPPED_LABEL;
use crate::types::TenantId;

/// Internal. Revisions that a tenant gains when its commands are skipped. A client may have seen
/// the result of such a command, so all clients must read again.
#[doc(hidden)]
pub const SKIPPED_REVISIONS: u32 = 1_000_000_000;

impl Registry {
    /// Begins to skip the tenant's commands, with those of the entry that is being applied.
    pub(super) fn begin_skipping<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId) {
        let index = self.cell.applied_index;
        self.set_skip(pending, id, SkipRow { index, has_ended: false });
        self.raise_revision(pending, id, SKIPPED_REVISIONS.into());
        self.stop(pending, id, index);
    }

    pub(super) fn is_skipping(&self, id: TenantId) -> bool {
        self.skips.get(&id).is_some_and(|skip| !skip.has_ended)
    }

    /// Carries out an order at its own place in the log.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if this member has applied the commands that the others have skipped.
    pub(super) fn obey<R: Reader>(&mut self, pending: &mut Pending<R>, order: StopOrder) -> Result<(), Fault> {
        let StopOrder { tenant: id, index, skips } = order;
        pending.needs_flush = true;
        if skips {
            let Some(skip) = self.skips.get(&id).copied().filter(|skip| skip.index >= index) else {
                let what = "data of the tenant: the other members have skipped its command in entry";
                return Err(Fault::Corrupt { what, key: index.to_be_bytes().to_vec() });
            };
            if skip.has_ended || skip.index > index {
                return Ok(());
            }
            self.set_skip(pending, id, SkipRow { has_ended: true, ..skip });
        }
        self.stop(pending, id, index);
        Ok(())
    }

    fn set_skip<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, row: SkipRow) {
        pending.overlay.put(Family::Meta, skip::encode_key(id), row.encode());
        self.skips.insert(id, row);
    }

    fn stop<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, index: u64) {
        if let Some(tenant) = self.tenants.get(&id).filter(|tenant| tenant.profile.stopped_because().is_none()) {
            let profile = tenant.profile.stopped(cause_at(index));
            self.set_profile(pending, id, profile);
        }
        // No transfer has this source, so none goes on with the arrival until it is cancelled.
        if let Some(arrival) = self.arrivals.get_mut(&id) {
            arrival.source = Bytes::from_static(STOPPED_LABEL.as_bytes());
            pending.overlay.put(Family::Meta, meta::arrival_key(id), arrival.encode());
            pending.notices.push(Notice::Arrivals);
        }
    }
}
