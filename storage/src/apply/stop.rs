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
use crate::command::Glance;
use crate::command::stop::{Skip, StopOrder, cause_at};
use crate::engine::{Family, GetRow, Reader};
use crate::error::{Fault, Refusal};
use crate::key::meta;
use crate::key::skip::{self, SkipRow};
use crate::limits::TENANTS_MAX;
use crate::tenant::missing::{MISSING_WRITES_LABEL, MissingWrites};
use crate::tenant::profile::{Profile, STOPPED_LABEL};
use crate::types::TenantId;

/// Internal. Revisions that a tenant gains when its commands are skipped. A client may have seen
/// the result of such a command, so all clients must read again.
#[doc(hidden)]
pub const SKIPPED_REVISIONS: u32 = 1_000_000_000;

/// Returns an id that no tenant has got in a log, if `next_tenant` was the next one at its start.
fn after_unused_ids(next_tenant: u32) -> u32 {
    next_tenant.saturating_add(u32::try_from(TENANTS_MAX).expect("it is a number of ids"))
}

impl Registry {
    /// Begins a skip with the entry that is being applied.
    pub(super) fn begin_skipping<R: Reader>(&mut self, pending: &mut Pending<R>, skip: Skip) {
        // Before any reply, so that the next start does not depend on the record of deaths.
        pending.needs_flush = true;

        let index = self.cell.applied_index;
        match skip {
            Skip::Tenant(id) => {
                self.set_skip(pending, id, SkipRow { index, has_ended: false });
                self.raise_revision(pending, id, SKIPPED_REVISIONS.into());
                self.stop(pending, id, index);
            }
            Skip::OfCell(place) => {
                let next_tenant = Bytes::copy_from_slice(&self.cell.next_tenant.to_be_bytes());
                pending.overlay.put(Family::Meta, skip::key_of_cell_command(index, place), next_tenant);
            }
        }
    }

    /// Skips a command of the cell, so that no later command reaches another tenant than it meant.
    ///
    /// Acme was created with the id 5, and then globex with the id 6. The creation of acme is fatal
    /// in a replay, and is skipped. Globex must not get the id 5 now, and with it acme's writes.
    pub(super) fn skip_command_of_cell(&mut self, command: &Bytes) {
        if !Glance::at(command).changes_only_settings() {
            self.cell.next_tenant = after_unused_ids(self.cell.next_tenant);
        }
    }

    /// Carries out the order to skip a command of the cell, at its own place in the log.
    ///
    /// Globex has got another id than before the replay, so its acknowledged writes were refused.
    /// Globex is stopped, because its clients would otherwise find an empty tenant. So is a tenant
    /// whose restore has got another id, and is therefore undone.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if this member has applied the command.
    pub(super) fn obey_administrator<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        index: u64,
        place: Option<u32>,
        in_doubt: u64,
    ) -> Result<(), Fault> {
        // An older release must never have to read the order.
        pending.needs_flush = true;

        let row = pending.overlay.get(Family::Meta, &skip::key_of_cell_command(index, place))?;
        let Some(next_tenant) = row.and_then(|row| row.first_chunk().copied()).map(u32::from_be_bytes) else {
            let what = "state of the cell: the other members have skipped its command in entry";
            return Err(Fault::Corrupt { what, key: index.to_be_bytes().to_vec() });
        };
        if in_doubt == 0 {
            return Ok(());
        }

        // No state has those writes under the new ids.
        let missing = MissingWrites { writes: in_doubt, index, last_index: u64::MAX, away: Vec::new() };
        let first_new_id = TenantId(after_unused_ids(next_tenant));
        let restored = self.arrivals.range(first_new_id..).filter_map(|(_, arrival)| arrival.replaces);
        let is_affected = |id: &TenantId| *id >= first_new_id || restored.clone().any(|replaced| replaced == *id);
        let affected: Vec<TenantId> = self.tenants.keys().copied().filter(is_affected).collect();

        for id in affected {
            self.raise_revision(pending, id, SKIPPED_REVISIONS.into());
            let cause = format!("the cell has skipped a command in entry {index}, before its creation or restore");
            let mut profile = self.tenants[&id].profile.stopped(cause);
            profile.labels.insert(MISSING_WRITES_LABEL.to_string(), missing.to_label());
            self.set_profile(pending, id, profile);
        }
        Ok(())
    }

    /// Changes the labels that say why a tenant is stopped, whatever would refuse other labels.
    pub(super) fn note_stop<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        labels: &[(String, Option<String>)],
    ) -> Result<(), Refusal> {
        let mut profile = Profile::clone(&self.tenants.get(&id).ok_or(Refusal::TenantNotFound)?.profile);
        for (name, value) in labels {
            match value {
                Some(value) => profile.labels.insert(name.clone(), value.clone()),
                None => profile.labels.remove(name),
            };
        }
        self.set_profile(pending, id, profile);
        Ok(())
    }

    /// Returns the entry from which on a tenant lacks writes in a copy of the state, if this state
    /// has applied them. Once the loss is accepted, nobody wants them.
    ///
    /// The others have skipped acme's commands from entry 10 on. This member was away, and has
    /// applied entry 12. It has those writes, unless it has skipped them too.
    pub(super) fn skipped_elsewhere(&self, id: TenantId, copy: &GetRow<'_>) -> Result<Option<u64>, Fault> {
        let Some(stored) = copy(Family::Meta, &skip::encode_key(id))? else { return Ok(None) };
        let last_skip = SkipRow::decode(stored)?;
        let profile = copy(Family::Meta, &meta::profile_key(id))?.and_then(|stored| Profile::decode(stored).ok());

        // The record comes with the order, which ends the skip. A restore gives the tenant another
        // id, so a missing profile does not show that the loss was accepted.
        let first_index = match profile.as_ref().and_then(MissingWrites::of) {
            Some(missing) => missing.index,
            None if last_skip.has_ended && profile.is_some() => return Ok(None),
            None => last_skip.index,
        };

        let skipped_here = self.skips.get(&id).map_or(0, |skip| skip.index);
        let has_applied = |index: u64| skipped_here < index && index <= self.cell.applied_index;
        let has_skipped_writes = has_applied(first_index) || has_applied(last_skip.index);
        Ok(if has_skipped_writes { Some(first_index) } else { None })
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
