//! Commands of timelines and of the backup ([`LifeCommand`]).
//!
//! What must hold: nothing that is adopted from a backup lets anybody in who is refused now, and
//! adopting the same records again changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::arrivals::{ArrivalOpening, WholeWay};
use super::observer::TenantChange;
use super::pending::{Notice, Pending};
use super::registry::Registry;
use super::tenants::next_second_ms;
use crate::command::life::{CellRecord, LifeCommand};
use crate::command::reply::Reply;
use crate::engine::{Family, Reader};
use crate::error::{ArrivalRefusal, Fault, Refusal};
use crate::key::meta;
use crate::limits::{ARRIVING_REVISION_MAX, ISSUED_CERTIFICATES_MAX};
use crate::mvcc::compact;
use crate::mvcc::write::Step;
use crate::rise::raised_revision;
use crate::tenant::access::{Access, IssuedCertificate};
use crate::tenant::lineage;
use crate::tenant::profile::{Profile, TenantLimits};
use crate::types::TenantId;

impl Registry {
    pub(super) fn change_life<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        command: LifeCommand,
    ) -> Step<Reply> {
        if !self.cell.rules.have_timelines() {
            return Ok(Err(ArrivalRefusal::NotCapable.into()));
        }

        let before = self.timeline.clone();
        match command {
            LifeCommand::Fork { from, timeline, folder, former_folders, forks_tenants } => {
                // Of two forks from one timeline, only the first counts.
                if from == self.timeline.id {
                    self.begin_timeline(timeline, folder, former_folders);
                    if forks_tenants {
                        self.fork_tenants(pending);
                    }
                }
            }
            LifeCommand::Announce { first, last } => self.timeline.announce(first, last),
            LifeCommand::Reclaim { until, rows_max } => return self.reclaim_until(pending, id, until, rows_max),
            LifeCommand::Release => self.release_retired(pending, id),
            LifeCommand::Prune { compact_revision, rows_max } => {
                return self.prune_arrival(pending, id, compact_revision, rows_max);
            }
            LifeCommand::Open { end, profile, replaces_data } => {
                let way = if replaces_data { WholeWay::ReplacesData } else { WholeWay::SparesData };
                return self.open_arrival(pending, id, end, ArrivalOpening::Whole { profile, way });
            }
            LifeCommand::Undelete { end, profile } => {
                let opening = ArrivalOpening::Whole { profile, way: WholeWay::Undeletes };
                return self.open_arrival(pending, id, end, opening);
            }
            LifeCommand::Raise { by } => {
                for id in self.served() {
                    self.raise_revision(pending, id, by.into());
                }
            }
            LifeCommand::RaiseToClock { now_ms, known } => self.raise_to_clock(pending, now_ms, &known),
            LifeCommand::Adopt { records, are_later } => {
                for record in records {
                    // The record is decoded again, because it would keep its log entry in memory.
                    let record = CellRecord::decode(record.encode())?;
                    self.adopt(pending, record, are_later)?;
                }
                pending.notices.push(Notice::Recorded);
            }
            LifeCommand::Compare => {
                if !self.tenants.contains_key(&id) {
                    return Ok(Err(Refusal::TenantNotFound));
                }
                pending.compared = Some(id);
            }
            LifeCommand::LowerRules { number } => {
                return Ok(self.lower_rules(pending, number).map(|()| Reply::Configure));
            }
            LifeCommand::ChangePhase(change) => {
                return Ok(self.change_phase(pending, id, *change).map(|()| Reply::Tenant { id, created: false }));
            }
            LifeCommand::Forward { to, drops_data } => {
                return Ok(self.forward(pending, id, to, drops_data).map(|()| Reply::Configure));
            }
        }

        if self.timeline != before {
            pending.overlay.put(Family::Meta, meta::timeline_key(), self.timeline.encode());
            pending.notices.push(Notice::Timeline);
        }
        Ok(Ok(Reply::Configure))
    }

    /// Gives the cell another timeline, and remembers the folders that have its past.
    ///
    /// A cell that wrote the folder `west` is forced, and goes on in `forced`. Its newest former
    /// folder is then `west`, and `forced` has no objects yet.
    fn begin_timeline(&mut self, id: u64, folder: String, older_folders: Vec<String>) {
        let left_folder = std::mem::replace(&mut self.timeline.folder, folder);
        let known_folders = std::mem::take(&mut self.timeline.former_folders);
        self.timeline.id = id;
        if self.timeline.folder != left_folder {
            self.timeline.has_objects = false;
        }

        // The newest comes first.
        self.timeline.remember([left_folder]);
        self.timeline.remember(known_folders);
        self.timeline.remember(older_folders);
    }

    /// Gives each served tenant a timeline that branches off at its present revision.
    ///
    /// A cell is forced while acme is at revision 2. The lost members may have had a revision 3,
    /// and only the timeline tells that one from acme's next write.
    fn fork_tenants<R: Reader>(&mut self, pending: &mut Pending<R>) {
        for id in self.served() {
            let tenant = &self.tenants[&id];
            let lineage = tenant.profile.lineage(&tenant.row.name).forked(self.seed(id), tenant.row.revision);
            let profile = Profile { lineage: Some(lineage), ..Profile::clone(&tenant.profile) };
            self.set_profile(pending, id, profile);
        }
    }

    /// Takes one step to reclaim a tenant's compacted rows, and spares the changes after `until`.
    fn reclaim_until<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        until: i64,
        rows_max: u32,
    ) -> Step<Reply> {
        let Some(tenant) = self.tenants.get_mut(&id) else { return Ok(Err(Refusal::TenantNotFound)) };

        let more = compact::reclaim(&mut pending.overlay, id, &mut tenant.row, until, rows_max, self.cell.rules)?;
        pending.dirty.insert(id);
        if tenant.row.reclaimed_revision == tenant.row.compact_revision {
            pending.notices.push(Notice::Reclaimed(id));
        }
        Ok(Ok(Reply::Reclaim { more }))
    }

    /// Drops the rows of a deleted tenant, if they were kept for the backup.
    fn release_retired<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId) {
        let was_retired = self.retired.remove(&id);
        if was_retired {
            pending.overlay.delete(Family::Meta, meta::retired_key(id));
            self.clear_tenant(pending, id, self.deleted[&id].clone());
        }
    }

    /// Compacts a history that has arrived, and takes one step to reclaim its rows.
    fn prune_arrival<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        compact_revision: i64,
        rows_max: u32,
    ) -> Step<Reply> {
        let Some(arrival) = self.arrivals.get_mut(&id) else { return Ok(Err(ArrivalRefusal::NotFound.into())) };

        let row = &mut arrival.tenant;
        let arrived_revision = compact_revision.min(row.revision);
        row.compact_revision = row.compact_revision.max(arrived_revision);
        let more = compact::reclaim(&mut pending.overlay, id, row, i64::MAX, rows_max, self.cell.rules)?;

        pending.overlay.put(Family::Meta, meta::arrival_key(id), arrival.encode());
        pending.notices.push(Notice::Arrivals);
        Ok(Ok(Reply::Reclaim { more }))
    }

    /// Raises each served tenant above all revisions that its clients may have seen. `known` has
    /// the revisions that the backup has, by name.
    ///
    /// The backup has acme up to revision 77, so acme rises to the clock's revision. Globex is
    /// ahead of the clock there. Globex rises beyond that revision, and does not take acme along.
    fn raise_to_clock<R: Reader>(&mut self, pending: &mut Pending<R>, now_ms: i64, known: &BTreeMap<String, i64>) {
        for id in self.served() {
            let row = &self.tenants[&id].row;
            let highest = match known.get(&*row.name) {
                Some(in_backup) => row.revision.max(*in_backup),
                None => row.revision,
            };

            let by = raised_revision(highest, now_ms) - row.revision;
            self.raise_revision(pending, id, by);
        }
    }

    /// Makes all clients of a tenant read everything again.
    ///
    /// Acme is at revision 1, and is raised by 100. It is then at revision 101, and compacted up to
    /// there, so no watch resumes from an earlier revision.
    pub(super) fn raise_revision<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, by: i64) {
        // A row that cannot be decoded is never overwritten.
        if self.undecodable.contains(&id) {
            return;
        }
        let Some(tenant) = self.tenants.get_mut(&id) else { return };

        let row = &mut tenant.row;
        let raised = row.revision.saturating_add(by).min(ARRIVING_REVISION_MAX);
        row.revision = row.revision.max(raised);
        row.compact_revision = row.revision;

        pending.dirty.insert(id);
        pending.notices.push(Notice::Raised { tenant: id, revision: row.revision });
        pending.notices.push(Notice::ReclaimPending(id));
    }

    /// Returns a number that no other tenant, command or timeline has.
    pub(super) fn seed(&self, id: TenantId) -> u128 {
        lineage::hash(&[&self.timeline.id.to_le_bytes(), &self.cell.applied_index.to_le_bytes(), &id.0.to_le_bytes()])
    }

    /// Gives a new tenant its UID, once the cell has a timeline.
    pub(super) fn identify(&self, id: TenantId, profile: &mut Profile) {
        // Two copies of a data directory have the same seeds.
        let uid = lineage::hash(&[&self.seed(id).to_le_bytes(), &profile.created_at_ms.to_le_bytes()]);
        profile.lineage = if self.timeline.id != 0 { Some(lineage::Lineage::new(uid)) } else { None };
    }

    fn served(&self) -> Vec<TenantId> {
        self.tenants.iter().filter(|(_, tenant)| !tenant.profile.has_left()).map(|(id, _)| *id).collect()
    }

    pub(super) fn set_profile<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, profile: Profile) {
        let Some(tenant) = self.tenants.get_mut(&id) else { return };
        if *tenant.profile == profile {
            return;
        }

        if !tenant.is_profile_stand_in {
            pending.overlay.put(Family::Meta, meta::profile_key(id), profile.encode());
        }
        tenant.profile = Arc::new(profile);
        pending.notices.push(Notice::Tenant(id, TenantChange::Profile));
    }

    /// Adds what the cell lacks of one record of a backup. `are_later` says that the record comes
    /// from a future of this cell that was lost.
    fn adopt<R: Reader>(&mut self, pending: &mut Pending<R>, record: CellRecord, are_later: bool) -> Result<(), Fault> {
        match record {
            CellRecord::Defaults(limits) => self.adopt_defaults(pending, &limits),
            CellRecord::Access(access) => self.adopt_access(pending, access),
            CellRecord::Former(name) => self.adopt_deleted_name(pending, &name)?,
            CellRecord::Issued(name, certificates) => adopt_certificates(pending, &name, certificates)?,
            CellRecord::Tenant(name, recorded) => match self.names.get(&name).copied() {
                Some(id) => self.adopt_settings(pending, id, &name, *recorded, are_later),
                None => self.adopt_absent_tenant(pending, name, *recorded)?,
            },
            CellRecord::Folder(name) => self.timeline.remember([name]),
        }
        Ok(())
    }

    /// Takes the default limits that this cell has not set.
    ///
    /// This cell allows 10 leases. The backup allows 20 leases and 30 watchers. The cell then
    /// allows 10 leases and 30 watchers.
    fn adopt_defaults<R: Reader>(&mut self, pending: &mut Pending<R>, limits: &TenantLimits) {
        let unset = limits.iter().filter(|(limit, _)| self.defaults.get(*limit).is_none());
        let changes = unset.map(|(limit, value)| (limit, Some(value))).collect();
        self.set_defaults(pending, changes);
    }

    /// Takes the backup's address unless this cell has one. The cell is shared if either was.
    ///
    /// A cell is rebuilt in another region, and has got that region's address. It keeps that one.
    fn adopt_access<R: Reader>(&mut self, pending: &mut Pending<R>, mut access: Access) {
        access.stays_shared |= self.access.stays_shared;
        if !self.access.client_urls.is_empty() {
            access.client_urls.clone_from(&self.access.client_urls);
        }
        self.set_access(pending, access);
    }

    /// Learns that a deleted tenant had this name. A tenant that has got the name meanwhile then
    /// refuses the certificates from before its creation, unless it was restored.
    ///
    /// West has deleted an acme. Somebody creates a new acme in the rebuilt cell, before that cell
    /// has read west's backup. The old acme's certificates must not open the new one.
    fn adopt_deleted_name<R: Reader>(&mut self, pending: &mut Pending<R>, name: &str) -> Result<(), Fault> {
        let is_new = adopt_name(pending, name)?;
        if !is_new {
            return Ok(());
        }
        let Some(id) = self.names.get(name).copied() else { return Ok(()) };

        let mut profile = Profile::clone(&self.tenants[&id].profile);
        let was_restored = profile.lineage(name).restored_seconds != 0;
        if !was_restored {
            profile.revoke_before(next_second_ms(profile.created_at_ms));
        }
        self.set_profile(pending, id, profile);
        Ok(())
    }

    /// Merges the `recorded` settings of a name into those of this cell's tenant. Revocations
    /// always count. The CAs, a suspension and a move count only from the tenant's own lost future.
    ///
    /// A cell starts from a copy of 09:00. Its backup says that acme was suspended at 10:00, so
    /// acme is suspended again. The backup of another acme would only add its revocations.
    fn adopt_settings<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        name: &str,
        recorded: Profile,
        are_later: bool,
    ) {
        let tenant = &self.tenants[&id];
        let mut profile = Profile::clone(&tenant.profile);
        let is_same_tenant = profile.lineage(name).uid == recorded.lineage(name).uid;
        let is_own_future = is_same_tenant && are_later;

        if is_own_future {
            profile = with_later_guards(profile, name, &recorded);
        } else {
            profile.add_revocations(&recorded);
        }

        // The tenant becomes a forwarding record if it has moved away in its lost future. So does
        // an empty tenant, which only stands in for the one that has moved.
        let gives_way = is_own_future || tenant.is_empty();
        if recorded.has_left() && profile.transit.is_none() && gives_way {
            profile = Profile { revoked: profile.revoked, ..recorded };
        }
        self.set_profile(pending, id, profile);
    }

    /// Records the name of a tenant that this cell lacks, and restores its forwarding record.
    ///
    /// West has moved acme to east, and is rebuilt. It proxies acme's clients again. If somebody
    /// then deletes that record, adopting it a second time does not bring it back.
    fn adopt_absent_tenant<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        name: String,
        recorded: Profile,
    ) -> Result<(), Fault> {
        // A name that is known belongs to a tenant that was deleted here.
        let is_new = adopt_name(pending, &name)?;
        if is_new && recorded.has_left() {
            // A full cell leaves it out, and the caller finds it missing.
            let _ = self.create_tenant(pending, name, recorded);
        }
        Ok(())
    }
}

/// Returns a tenant's profile with the revocations, the CAs and the suspension of its lost future.
/// The CAs are those of the side that has set them more often, and this cell's in a tie.
///
/// Acme's CA was replaced once in the lost future, so that CA counts. If an administrator has
/// replaced it once here too, the administrator's CA stays.
fn with_later_guards(own: Profile, name: &str, recorded: &Profile) -> Profile {
    // In a tie `take_guards` prefers its argument, so this cell's profile is the argument first.
    let mut guards = recorded.clone();
    guards.take_guards(&own);

    let mut profile = own.with_lineage(name);
    profile.take_guards(&guards);
    profile
}

/// Adds the certificates that a backup lists for a name, as older than those that this cell lists.
///
/// The cell lists the serial numbers 2 and 3, and the backup 1 and 2. The cell then lists 1, 2 and
/// 3. A list that becomes too long loses its oldest certificates.
fn adopt_certificates<R: Reader>(
    pending: &mut Pending<R>,
    name: &str,
    mut certificates: Vec<IssuedCertificate>,
) -> Result<(), Fault> {
    let key = meta::issued_key(name);
    let known = IssuedCertificate::decode_all(pending.overlay.get(Family::Meta, &key)?)?;
    certificates.retain(|old| known.iter().all(|known| known.serial != old.serial));
    certificates.extend(known);

    let surplus = certificates.len().saturating_sub(ISSUED_CERTIFICATES_MAX);
    certificates.drain(..surplus);
    pending.overlay.put(Family::Meta, key, IssuedCertificate::encode_all(&certificates));
    pending.notices.push(Notice::Named(name.to_string()));
    Ok(())
}

/// Records that another cell had a tenant of this name. Returns false if the name was known.
fn adopt_name<R: Reader>(pending: &mut Pending<R>, name: &str) -> Result<bool, Fault> {
    let is_new = pending.overlay.get(Family::Meta, &meta::former_key(name))?.is_none();
    if is_new {
        pending.overlay.put(Family::Meta, meta::former_key(name), Bytes::from_static(meta::ADOPTED));
        pending.notices.push(Notice::Named(name.to_string()));
    }
    Ok(is_new)
}
