//! Commands of timelines and of the backup ([`LifeCommand`]).
//!
//! What must hold: nothing that is adopted from a backup lets anybody in who is refused now, and
//! adopting the same records again changes nothing.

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
use crate::tenant::access::IssuedCertificate;
use crate::tenant::lineage;
use crate::tenant::profile::Profile;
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
            LifeCommand::Fork { from, .. } if from != self.timeline.id => {}
            LifeCommand::Fork { timeline, folder, former_folders, forks_tenants, from: _ } => {
                (self.timeline.id, self.timeline.folder, self.timeline.former_folders) = (timeline, folder, Vec::new());
                self.timeline.has_objects &= self.timeline.folder == before.folder;
                let known = [before.folder.clone()].into_iter().chain(before.former_folders.clone());
                self.timeline.remember(known.chain(former_folders));
                for id in self.served().into_iter().filter(|_| forks_tenants) {
                    let (seed, tenant) = (self.seed(id), &self.tenants[&id]);
                    let lineage = tenant.profile.lineage(&tenant.row.name).forked(seed, tenant.row.revision);
                    self.set_profile(
                        pending,
                        id,
                        Profile { lineage: Some(lineage), ..Profile::clone(&tenant.profile) },
                    );
                }
            }
            LifeCommand::Announce { first, last } => self.timeline.announce(first, last),
            LifeCommand::Reclaim { until, rows_max } => {
                let Some(tenant) = self.tenants.get_mut(&id) else { return Ok(Err(Refusal::TenantNotFound)) };
                let more =
                    compact::reclaim(&mut pending.overlay, id, &mut tenant.row, until, rows_max, self.cell.rules)?;
                pending.dirty.insert(id);
                if tenant.row.reclaimed_revision == tenant.row.compact_revision {
                    pending.notices.push(Notice::Reclaimed(id));
                }
                return Ok(Ok(Reply::Reclaim { more }));
            }
            LifeCommand::Release => {
                if self.retired.remove(&id) {
                    pending.overlay.delete(Family::Meta, meta::retired_key(id));
                    self.clear_tenant(pending, id, self.deleted[&id].clone());
                }
            }
            LifeCommand::Prune { compact_revision, rows_max } => {
                let Some(arrival) = self.arrivals.get_mut(&id) else { return Ok(Err(ArrivalRefusal::NotFound.into())) };
                let row = &mut arrival.tenant;
                row.compact_revision = row.compact_revision.max(compact_revision.min(row.revision));
                let more = compact::reclaim(&mut pending.overlay, id, row, i64::MAX, rows_max, self.cell.rules)?;
                pending.overlay.put(Family::Meta, meta::arrival_key(id), arrival.encode());
                pending.notices.push(Notice::Arrivals);
                return Ok(Ok(Reply::Reclaim { more }));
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
            LifeCommand::RaiseToClock { now_ms, known } => {
                for id in self.served() {
                    let row = &self.tenants[&id].row;
                    let highest = known.get(&*row.name).map_or(row.revision, |lost| row.revision.max(*lost));
                    self.raise_revision(pending, id, raised_revision(highest, now_ms) - row.revision);
                }
            }
            LifeCommand::Adopt { records, are_later } => {
                for record in records {
                    // The record is decoded again, because it would keep its log entry in memory.
                    self.adopt(pending, CellRecord::decode(record.encode())?, are_later)?;
                }
                pending.notices.push(Notice::Recorded);
            }
            LifeCommand::Compare if !self.tenants.contains_key(&id) => return Ok(Err(Refusal::TenantNotFound)),
            LifeCommand::Compare => pending.compared = Some(id),
            LifeCommand::LowerRules { number } => {
                return Ok(self.lower_rules(pending, number).map(|()| Reply::Configure));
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

    /// Makes all clients of a tenant read everything again.
    pub(super) fn raise_revision<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, by: i64) {
        let Some(tenant) = self.tenants.get_mut(&id).filter(|_| !self.undecodable.contains(&id)) else { return };
        let row = &mut tenant.row;
        row.revision = row.revision.max(ARRIVING_REVISION_MAX.min(row.revision.saturating_add(by)));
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
        profile.lineage = (self.timeline.id != 0).then(|| lineage::Lineage::new(uid));
    }

    fn served(&self) -> Vec<TenantId> {
        self.tenants.iter().filter(|(_, tenant)| !tenant.profile.has_left()).map(|(id, _)| *id).collect()
    }

    pub(super) fn set_profile<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, profile: Profile) {
        let Some(tenant) = self.tenants.get_mut(&id).filter(|tenant| *tenant.profile != profile) else { return };
        if !tenant.is_profile_stand_in {
            pending.overlay.put(Family::Meta, meta::profile_key(id), profile.encode());
        }
        tenant.profile = Arc::new(profile);
        pending.notices.push(Notice::Tenant(id, TenantChange::Profile));
    }

    fn adopt<R: Reader>(&mut self, pending: &mut Pending<R>, record: CellRecord, are_later: bool) -> Result<(), Fault> {
        match record {
            CellRecord::Defaults(limits) => {
                let unset = limits.iter().filter(|(limit, _)| self.defaults.get(*limit).is_none());
                let unset = unset.map(|(limit, value)| (limit, Some(value))).collect();
                self.set_defaults(pending, unset);
            }
            CellRecord::Access(mut access) => {
                access.stays_shared |= self.access.stays_shared;
                if !self.access.client_urls.is_empty() {
                    access.client_urls.clone_from(&self.access.client_urls);
                }
                self.set_access(pending, access);
            }
            CellRecord::Former(name) => {
                // A tenant that was created before this was known has not refused the old
                // certificates yet.
                if adopt_name(pending, &name)?
                    && let Some(id) = self.names.get(&name).copied()
                {
                    let mut profile = Profile::clone(&self.tenants[&id].profile);
                    if profile.lineage(&name).restored_seconds == 0 {
                        profile.revoke_before(next_second_ms(profile.created_at_ms));
                    }
                    self.set_profile(pending, id, profile);
                }
            }
            CellRecord::Issued(name, mut all) => {
                let key = meta::issued_key(&name);
                let known = IssuedCertificate::decode_all(pending.overlay.get(Family::Meta, &key)?)?;
                all.retain(|old| known.iter().all(|known| known.serial != old.serial));
                all.extend(known);
                all.drain(..all.len().saturating_sub(ISSUED_CERTIFICATES_MAX));
                pending.overlay.put(Family::Meta, key, IssuedCertificate::encode_all(&all));
            }
            CellRecord::Tenant(name, newest) => match self.names.get(&name).copied() {
                Some(id) => {
                    let tenant = &self.tenants[&id];
                    let mut profile = Profile::clone(&tenant.profile);
                    let is_same = profile.lineage(&name).uid == newest.lineage(&name).uid;
                    match is_same && are_later {
                        true => {
                            // CAs that were set here as often are the later ones.
                            let mut later = Profile::clone(&newest);
                            later.take_guards(&profile);
                            profile = profile.with_lineage(&name);
                            profile.take_guards(&later);
                        }
                        false => profile.add_revocations(&newest),
                    }
                    if newest.has_left() && profile.transit.is_none() && (tenant.is_empty() || is_same && are_later) {
                        profile = Profile { revoked: profile.revoked, ..*newest };
                    }
                    self.set_profile(pending, id, profile);
                }
                // A name that is known belongs to a tenant that was deleted here.
                None if adopt_name(pending, &name)? && newest.has_left() => {
                    // A full cell leaves it out, and the caller finds it missing.
                    let _ = self.create_tenant(pending, name, *newest);
                }
                None => {}
            },
            CellRecord::Folder(name) => self.timeline.remember([name]),
        }
        Ok(())
    }
}

/// Records that another cell had a tenant of this name. Returns false if the name was known.
fn adopt_name<R: Reader>(pending: &mut Pending<R>, name: &str) -> Result<bool, Fault> {
    let is_new = pending.overlay.get(Family::Meta, &meta::former_key(name))?.is_none();
    if is_new {
        pending.overlay.put(Family::Meta, meta::former_key(name), Bytes::from_static(meta::ADOPTED));
    }
    Ok(is_new)
}
