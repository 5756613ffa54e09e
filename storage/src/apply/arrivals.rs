//! Commands by which the history of a tenant arrives from elsewhere: a restore, a clone or a move.
//!
//! Life of an arrival:
//!
//! 1. `Begin` gives it the id that its tenant will have, and no name. Readers do not know the id,
//!    so nothing can reach what arrives.
//! 2. Each `Write` adds a piece of history. It continues after the change at which the one before
//!    ended, or is refused. So a transfer may repeat a piece whose reply was lost, and nothing is
//!    written twice or left out.
//! 3. `Open` gives the tenant its name and publishes it, in one batch. If it replaces a tenant,
//!    that one is deleted in the same batch.
//!
//! `Cancel` deletes what has arrived, as an operator deletes a tenant. An arrival is replicated
//! state, so it survives crashes and changes of leaders, and continues wherever it was.

use std::sync::Arc;

use bytes::Bytes;

use super::pending::{Notice, Pending};
use super::registry::{Registered, Registry};
use super::space::EventBytes;
use super::tenants::next_second_ms;
use crate::command::ArrivalCommand;
use crate::command::reply::Reply;
use crate::engine::{Family, Reader};
use crate::error::{ArrivalRefusal, AuthRefusal, Fault, MoveRefusal, Refusal};
use crate::key::meta::{self, ArrivalRow, TenantRow};
use crate::limits::{ARRIVING_REVISION_MAX, LEASES_MAX, TENANTS_MAX};
use crate::mvcc::write::{Step, Writer, accept};
use crate::piece::{HistoryEnd, Piece};
use crate::tenant::auth::Auth;
use crate::tenant::lineage::Lineage;
use crate::tenant::profile::{Limit, Profile};
use crate::tenant::transit::Transit;
use crate::types::{LeaseId, Revision, TenantId};

impl Registry {
    pub(super) fn change_arrival<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        command: ArrivalCommand,
    ) -> Step<Reply> {
        if !self.cell.rules.have_arrivals() {
            return Ok(Err(ArrivalRefusal::NotCapable.into()));
        }

        match command {
            ArrivalCommand::Begin { name, source, limits, labels, created_at_ms, replaces } => {
                let labels = labels.into_iter().map(|(name, value)| (name, Some(value))).collect();
                let mut profile = Profile { limits, created_at_ms, ..Profile::default() };
                if let Err(refusal) = profile.change_labels(labels) {
                    return Ok(Err(refusal));
                }
                Ok(self.begin_arrival(pending, name, source, profile, replaces))
            }
            ArrivalCommand::Write(piece) => self.write_piece(pending, id, &piece),
            ArrivalCommand::Open { end, relist } => {
                self.open_arrival(pending, id, end, ArrivalOpening::Restored { relist })
            }
            ArrivalCommand::Await { .. } if !self.cell.rules.have_moves() => Ok(Err(MoveRefusal::NotCapable.into())),
            ArrivalCommand::Await { end, profile } => {
                self.open_arrival(pending, id, end, ArrivalOpening::Moved { profile })
            }
            ArrivalCommand::Cancel => Ok(self.cancel_arrival(pending, id)),
        }
    }

    fn begin_arrival<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        name: String,
        source: Bytes,
        profile: Profile,
        replaces: Option<TenantId>,
    ) -> Result<Reply, Refusal> {
        self.check_replaces(&name, replaces)?;
        if let Some((id, arrival)) = self.arrivals.iter().find(|(_, arrival)| arrival.tenant.name == name) {
            if arrival.source != source || arrival.replaces != replaces {
                return Err(ArrivalRefusal::OtherSource.into());
            }
            return Ok(Reply::Arrival { id: *id, after: arrival.after, began: false });
        }
        if self.tenants.len() + self.deleted.len() + self.arrivals.len() >= TENANTS_MAX {
            return Err(Refusal::TooManyTenants);
        }

        let id = TenantId(self.cell.next_tenant);
        self.cell.next_tenant += 1;
        let after = Revision::default();
        let source = Bytes::copy_from_slice(&source);
        let arrival = ArrivalRow { tenant: TenantRow::new(name), after, source, replaces };

        pending.overlay.put(Family::Meta, meta::arrival_key(id), arrival.encode());
        if profile != Profile::default() {
            pending.overlay.put(Family::Meta, meta::arriving_profile_key(id), profile.encode());
        }

        self.arrivals.insert(id, arrival);
        self.arrived_event_bytes.insert(id, EventBytes::default());
        pending.notices.push(Notice::Arrivals);
        Ok(Reply::Arrival { id, after, began: true })
    }

    /// Adds a piece. If it is refused, nothing has changed.
    fn write_piece<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId, piece: &Piece) -> Step<Reply> {
        let Some(arrival) = self.arrivals.get_mut(&id) else { return Ok(Err(ArrivalRefusal::NotFound.into())) };

        // A history that was pruned is complete, but for its leases.
        let is_pruned = piece.changes.first().is_some_and(|first| first.at.main <= arrival.tenant.compact_revision);
        if piece.after != arrival.after || is_pruned {
            return Ok(Err(ArrivalRefusal::NotNext { after: arrival.after }.into()));
        }

        let mut row = arrival.tenant.clone();
        pending.overlay.begin();
        let mut writer = Writer::new(&mut pending.overlay, id, &mut row, self.cell.rules, false);
        let written = write_all(&mut writer, piece)?;
        let added_event_bytes = writer.added_event_bytes;
        if let Err(refusal) = written {
            pending.overlay.roll_back();
            return Ok(Err(refusal));
        }
        pending.overlay.keep();

        if let Some(bytes) = self.arrived_event_bytes.get_mut(&id) {
            bytes.add(added_event_bytes);
        }
        arrival.tenant = row;
        arrival.after = piece.last();
        pending.overlay.put(Family::Meta, meta::arrival_key(id), arrival.encode());
        pending.notices.push(Notice::Arrivals);
        Ok(Ok(Reply::Arrival { id, after: arrival.after, began: false }))
    }

    /// Makes a tenant of an arrival. If that is refused, nothing has changed.
    pub(super) fn open_arrival<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        end: HistoryEnd,
        opening: ArrivalOpening,
    ) -> Step<Reply> {
        let Some(arrival) = self.arrivals.get(&id) else { return Ok(Err(ArrivalRefusal::NotFound.into())) };
        let (mut row, auth_row) = match self.check_end(arrival, &end) {
            Ok(rows) => rows,
            Err(refusal) => return Ok(Err(refusal)),
        };

        let ArrivalRow { after, replaces, .. } = *arrival;
        let replaced = replaces.map(|replaced| &self.tenants[&replaced]);
        if let Some(used) = replaced
            && opening.relists()
            && !used.is_empty()
        {
            // Those that have read everything watch from the next revision on.
            row.revision = row.revision.max(used.row.revision + 1) + 1;
            row.compact_revision = row.revision;
        }

        let place = OpeningPlace { id, name: &row.name, replaced };
        let profile = accept!(match opening {
            ArrivalOpening::Restored { .. } => self.open_restored(pending, place, end.revision),
            ArrivalOpening::Whole { profile, way } => self.open_whole(pending, place, *profile, way),
            ArrivalOpening::Moved { profile } => self.open_moved(pending, place, *profile),
        });
        if self.has_too_many_leases(&row, &profile) {
            return Ok(Err(Refusal::TooManyLeases));
        }

        if let Some(replaced) = replaces
            && let Err(refusal) = self.check_unprotected(replaced).and_then(|()| self.delete_tenant(pending, replaced))
        {
            return Ok(Err(refusal));
        }

        let profile = if self.is_skipping(id) {
            profile.stopped("only a part of its data has arrived, so it needs a restore".to_string())
        } else {
            profile
        };
        let tenant = Registered { profile: Arc::new(profile), auth: end.auth.map(Arc::new), ..Registered::new(row) };
        self.publish_arrival(pending, id, tenant, auth_row);
        Ok(Ok(Reply::Arrival { id, after, began: false }))
    }

    /// Checks what every way of opening needs. Returns the rows of the tenant and of its users.
    fn check_end(&self, arrival: &ArrivalRow, end: &HistoryEnd) -> Result<(TenantRow, Option<Bytes>), Refusal> {
        let mut row = arrival.tenant.clone();
        let revisions = row.revision..=ARRIVING_REVISION_MAX;
        if !revisions.contains(&end.revision) || !(-1..=end.revision).contains(&end.compact_revision) {
            return Err(ArrivalRefusal::WrongEnd.into());
        }

        row.revision = end.revision;
        row.compact_revision = end.compact_revision.max(row.compact_revision);

        let auth_row = end.auth.as_ref().map(row_of_users).transpose()?;
        self.check_replaces(&row.name, arrival.replaces)?;
        Ok((row, auth_row))
    }

    /// Every member keeps the leases of an open tenant in memory. The highest limit counts, because
    /// a tenant whose own limit was lowered must stay restorable.
    fn has_too_many_leases(&self, row: &TenantRow, profile: &Profile) -> bool {
        let limits = [profile.limits.get(Limit::Leases), self.defaults.get(Limit::Leases)];
        let leases_max = limits.into_iter().flatten().fold(LEASES_MAX, u64::max);
        self.cell.rules.are_contained() && row.usage.leases > leases_max
    }

    /// Checks that the name belongs to the tenant that an arrival replaces, or else to none.
    fn check_replaces(&self, name: &str, replaces: Option<TenantId>) -> Result<(), Refusal> {
        if self.names.get(name).copied() == replaces {
            return Ok(());
        }
        Err(match replaces {
            Some(_) => Refusal::TenantNotFound,
            None => ArrivalRefusal::TenantExists.into(),
        })
    }

    /// Returns the profile of restored data: that of the replaced tenant, or else a new one.
    fn open_restored<R: Reader>(&self, pending: &Pending<R>, place: OpeningPlace<'_>, revision: i64) -> Step<Profile> {
        let OpeningPlace { id, name, replaced } = place;
        let Some(replaced) = replaced else {
            let mut profile = new_profile(pending, id, name)?;
            self.identify(id, &mut profile);
            return Ok(Ok(profile));
        };
        if replaced.profile.transit.is_some() {
            return Ok(Err(Refusal::Moved));
        }

        let mut profile = Profile::clone(&replaced.profile);
        if self.timeline.id != 0 {
            profile.lineage = Some(profile.lineage(name).forked(self.seed(id), revision));
        }
        Ok(Ok(profile))
    }

    /// Returns the profile of a tenant that comes back with its own, plus the revocations that this
    /// cell knows for its name.
    fn open_whole<R: Reader>(
        &self,
        pending: &Pending<R>,
        place: OpeningPlace<'_>,
        mut profile: Profile,
        way: WholeWay,
    ) -> Step<Profile> {
        let OpeningPlace { id, name, replaced } = place;
        if replaced.is_some_and(|replaced| replaced.profile.transit.is_some()) {
            return Ok(Err(Refusal::Moved));
        }
        if way != WholeWay::ReplacesData && replaced.is_some_and(|replaced| !replaced.is_empty()) {
            return Ok(Err(ArrivalRefusal::TenantExists.into()));
        }

        let had = profile.lineage(name);
        let lineage = had.forked(self.seed(id), had.fork_revision);
        profile.lineage = Some(Lineage { restored_seconds: had.restored_seconds, ..lineage });

        let former = pending.overlay.get(Family::Meta, &meta::former_key(name))?;
        let was_deleted_here = former.as_ref().is_some_and(|mark| mark != meta::ADOPTED);
        let was_last = former.is_some_and(|mark| mark[..] == had.uid.to_be_bytes());
        match replaced {
            Some(replaced) if replaced.profile.lineage(name).uid == had.uid => profile.take_guards(&replaced.profile),
            Some(replaced) => {
                let mut guards = Profile::clone(&replaced.profile);
                // It was created in this tenant's place, and refuses its certificates only because
                // of that.
                if !was_deleted_here && guards.credentials_valid_from_ms == next_second_ms(guards.created_at_ms) {
                    guards.credentials_valid_from_ms = 0;
                }
                profile.add_revocations(&guards);
            }
            // A tenant of this name was deleted here, and its certificates stay refused.
            None if was_deleted_here && !(way == WholeWay::Undeletes && was_last) => {
                profile.revoke_before(new_profile(pending, id, name)?.credentials_valid_from_ms);
            }
            None => {}
        }
        Ok(Ok(profile))
    }

    /// Returns the profile of a tenant that moves in, and waits until its old cell lets it go.
    fn open_moved<R: Reader>(
        &self,
        pending: &Pending<R>,
        place: OpeningPlace<'_>,
        mut profile: Profile,
    ) -> Step<Profile> {
        let OpeningPlace { id, name, replaced } = place;
        let is_used = replaced.is_some_and(|replaced| !replaced.is_empty());
        let replaced = replaced.map(|replaced| &*replaced.profile);
        let transit = replaced.and_then(|replaced| replaced.transit.as_ref());
        if is_used && !transit.is_some_and(Transit::is_elsewhere) {
            return Ok(Err(ArrivalRefusal::TenantExists.into()));
        }

        let asked = new_profile(pending, id, name)?;
        let mut signed_from_ms = signed_from_ms(&profile, replaced, &asked);

        // Its own record was deleted here, and no other tenant has had the name since.
        let former = pending.overlay.get(Family::Meta, &meta::former_key(name))?;
        let uid = profile.lineage(name).uid.to_be_bytes();
        if let Some(own) = former.and_then(|mark| mark.strip_prefix(&uid)?.try_into().ok())
            && replaced.is_none()
        {
            signed_from_ms = i64::from_be_bytes(own);
        }

        // Version 0.1.0 took revocations for a tenant that had left, and kept them here.
        if let Some(left) = replaced.filter(|replaced| replaced.transit.is_some())
            && left.created_at_ms == profile.created_at_ms
            && self.cell.rules.have_timelines()
        {
            profile.revoked.extend(left.revoked.clone());
            if left.credentials_valid_from_ms > profile.credentials_valid_from_ms {
                signed_from_ms = signed_from_ms.max(left.credentials_valid_from_ms);
            }
        }

        if self.cell.rules.have_timelines() && signed_from_ms != profile.signed_from_ms() {
            profile.lineage = Some(Lineage { signed_from_ms, ..profile.lineage(name) });
        }

        let until_then = transit.and_then(Transit::served_by).cloned();
        Ok(Ok(Profile { transit: Some(Transit::Awaited { until_then }), ..profile }))
    }

    /// Replaces an arrival by its tenant, whose name is free.
    fn publish_arrival<R: Reader>(
        &mut self,
        pending: &mut Pending<R>,
        id: TenantId,
        mut tenant: Registered,
        auth_row: Option<Bytes>,
    ) {
        self.arrivals.remove(&id);
        tenant.event_bytes = self.arrived_event_bytes.remove(&id).unwrap_or_default();

        pending.overlay.delete(Family::Meta, meta::arrival_key(id));
        pending.overlay.delete(Family::Meta, meta::arriving_profile_key(id));
        if *tenant.profile != Profile::default() {
            pending.overlay.put(Family::Meta, meta::profile_key(id), tenant.profile.encode());
        }
        if let Some(auth_row) = auth_row {
            pending.overlay.put(Family::Meta, meta::auth_key(id), auth_row);
        }

        self.names.insert(tenant.row.name.clone(), id);
        if tenant.row.compact_revision > tenant.row.reclaimed_revision {
            pending.notices.push(Notice::ReclaimPending(id));
        }
        let revision = tenant.row.revision;
        assert!(self.tenants.insert(id, tenant).is_none(), "tenant ids are never reused");
        pending.dirty.insert(id);
        pending.notices.push(Notice::Arrivals);
        pending.notices.push(Notice::Created { tenant: id, revision });
    }

    fn cancel_arrival<R: Reader>(&mut self, pending: &mut Pending<R>, id: TenantId) -> Result<Reply, Refusal> {
        let Some(ArrivalRow { tenant, after, .. }) = self.arrivals.remove(&id) else {
            return Err(ArrivalRefusal::NotFound.into());
        };

        self.arrived_event_bytes.remove(&id);
        self.clear_tenant(pending, id, tenant.name);
        pending.notices.push(Notice::Arrivals);
        Ok(Reply::Arrival { id, after, began: false })
    }
}

/// How an arrival becomes a tenant.
pub(super) enum ArrivalOpening {
    /// At once. See [`ArrivalCommand::Open`].
    Restored { relist: bool },
    /// At once, with the settings that it had. See [`LifeCommand::Open`](crate::LifeCommand::Open).
    Whole { profile: Box<Profile>, way: WholeWay },
    /// When another cell lets it go.
    Moved { profile: Box<Profile> },
}

impl ArrivalOpening {
    /// Returns true if the clients of a replaced tenant with data have to read everything again.
    fn relists(&self) -> bool {
        match self {
            Self::Restored { relist } => *relist,
            Self::Whole { .. } => true,
            Self::Moved { .. } => false,
        }
    }
}

/// What a tenant may do that comes back with the settings that it had.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WholeWay {
    /// It replaces only an empty tenant.
    SparesData,
    ReplacesData,
    /// As `SparesData`. Its certificates count again if it was the last one deleted of its name.
    Undeletes,
}

/// The id and the name that an arrival opens under, and the tenant that has the name until then.
#[derive(Clone, Copy)]
struct OpeningPlace<'a> {
    id: TenantId,
    name: &'a str,
    replaced: Option<&'a Registered>,
}

fn row_of_users(auth: &Auth) -> Result<Bytes, AuthRefusal> {
    let row = auth.encode().ok_or(AuthRefusal::TooMany)?;
    if auth.has_too_many_permissions() {
        return Err(AuthRefusal::TooMany);
    }
    Ok(row)
}

/// Returns the profile that an operator asked for when the arrival began.
fn new_profile<R: Reader>(pending: &Pending<R>, id: TenantId, name: &str) -> Result<Profile, Fault> {
    let stored = pending.overlay.get(Family::Meta, &meta::arriving_profile_key(id))?;
    let mut profile = stored.map(Profile::decode).transpose()?.unwrap_or_default();

    // As for a tenant that is created: certificates of a deleted one with this name do not count.
    if pending.overlay.get(Family::Meta, &meta::former_key(name))?.is_some() {
        profile.credentials_valid_from_ms = next_second_ms(profile.created_at_ms);
    }
    Ok(profile)
}

/// Returns [`Profile::signed_from_ms`] of a tenant that moves in. `asked` is its [`new_profile`].
fn signed_from_ms(moved: &Profile, replaced: Option<&Profile>, asked: &Profile) -> i64 {
    match replaced {
        // It comes back. Version 0.1.0 drops a UID on the way, so the time of its creation tells.
        Some(left) if left.transit.is_some() && left.created_at_ms == moved.created_at_ms => left.signed_from_ms(),
        Some(other) if other.transit.is_some() => next_second_ms(asked.created_at_ms),
        // An empty tenant has held its place, and may have credentials for it.
        Some(empty) => empty.credentials_valid_from_ms.max(empty.signed_from_ms()),
        None => asked.credentials_valid_from_ms,
    }
}

fn write_all<R: Reader>(writer: &mut Writer<'_, R>, piece: &Piece) -> Step<()> {
    for (lease, ttl_seconds) in &piece.leases {
        if *lease == LeaseId::NONE || *ttl_seconds < 0 {
            return Ok(Err(ArrivalRefusal::Unsound { at: piece.after }.into()));
        }
        if *ttl_seconds == 0 {
            writer.end_lease(*lease)?;
            continue;
        }
        accept!(writer.arrive_lease(*lease, *ttl_seconds));
    }

    let mut last = piece.after;
    for change in &piece.changes {
        if change.at <= last {
            return Ok(Err(ArrivalRefusal::Unsound { at: change.at }.into()));
        }
        accept!(writer.arrive(change));
        last = change.at;
    }
    Ok(Ok(()))
}
