//! The state of all tenants at one point of the log, and what has changed since the point before.
//!
//! Keys have a history, but leases and settings have none. So `apply` notes their changes in a
//! journal, once somebody captures. The journal is locked while the engine takes a batch, so a
//! capture has exactly the changes that its view shows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;

use crate::command::life::CellRecord;
use crate::engine::{Cursor, Family, Reader};
use crate::error::Fault;
use crate::key::meta::{self, CellKey, CellRow, TenantRow};
use crate::key::skip::{self, SkipRow};
use crate::key::stand_in::tenant_stand_in;
use crate::key::tenant_bounds;
use crate::mvcc::history::{self, History};
use crate::mvcc::pieces::Pieces;
use crate::mvcc::read;
use crate::tenant::access::{Access, IssuedCertificate};
use crate::tenant::profile::{Profile, TenantLimits};
use crate::types::{LeaseId, Revision, TenantId};

/// Changes of leases and of names between two captures. With more, the journal is dropped.
const CHANGES_MAX: usize = 1 << 18;

/// What the step to the next row costs, in bytes that take as long to hash.
const ROW_COST_BYTES: usize = 64;

/// What has changed between two captures.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Journal {
    /// The tenants that have changed, each with true if its profile or its users may have.
    pub tenants: BTreeMap<TenantId, bool>,
    pub leases: Vec<LeaseChange>,
    /// The result of [`Capture::records`] may have changed.
    pub is_cell_changed: bool,
    /// Internal. The names for which the result of [`Capture::records_of`] may have changed, each
    /// with the tenant that has it.
    #[doc(hidden)]
    pub names: BTreeMap<String, Option<TenantId>>,
}

/// The grant or the end of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseChange {
    /// The raft index of the command.
    pub index: u64,
    pub tenant: TenantId,
    pub id: LeaseId,
    pub ttl_seconds: i64,
    pub is_grant: bool,
}

impl Journal {
    pub(crate) fn is_full(&self) -> bool {
        self.leases.len() + self.names.len() > CHANGES_MAX
    }
}

/// A view of all tenants, also of deleted ones whose rows are kept for the backup. The engine keeps
/// its data until the last clone is dropped. Every method may read the disk.
pub struct Capture<V>(pub(super) Arc<V>);

impl<V> Clone for Capture<V> {
    fn clone(&self) -> Self {
        Capture(Arc::clone(&self.0))
    }
}

/// The counters of a tenant in a [`Capture`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CapturedTenant {
    pub name: String,
    pub revision: i64,
    pub compact_revision: i64,
    /// Changes up to this revision may have been removed.
    pub reclaimed_revision: i64,
    pub keys: u64,
    pub leases: u64,
    pub is_deleted: bool,
}

/// Names that a cell has had, although it has deleted no served tenant under them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FormerNames {
    /// The cell knows them from another cell's backup.
    pub adopted: Vec<String>,
    /// The cell has deleted a forwarding record, or the copy of a move.
    pub forwarded: Vec<String>,
}

impl FormerNames {
    fn add(&mut self, name: String, mark: &[u8]) {
        if mark == meta::ADOPTED {
            self.adopted.push(name);
        } else if mark.len() > size_of::<u128>() {
            self.forwarded.push(name);
        }
    }
}

/// Where [`Capture::rows`] goes on. The default is the beginning.
#[derive(Clone, Debug, Default)]
pub struct RowsFrom {
    family: usize,
    key: Vec<u8>,
}

impl<V: Reader> Capture<V> {
    /// Passes about `bytes_max` of all that is stored of a tenant to `take`, and returns where the
    /// rest begins. All members pass the same bytes for one index of the log.
    pub fn rows(
        &self,
        id: TenantId,
        from: RowsFrom,
        bytes_max: usize,
        take: &mut dyn FnMut(&[u8]),
    ) -> Result<Option<RowsFrom>, Fault> {
        let bounds = tenant_bounds(id);
        let mut take = |part: &[u8]| {
            take(&(part.len() as u64).to_le_bytes());
            take(part);
        };

        let mut bytes = 0;
        let families = [Family::Kv, Family::Head, Family::Rev, Family::Lease].into_iter();
        for (number, family) in families.enumerate().skip(from.family) {
            let lower = if number == from.family { (&from.key).max(&bounds.lower) } else { &bounds.lower };
            let mut cursor = self.0.cursor(family, lower, &bounds.upper)?;
            while let Some((key, value)) = cursor.entry() {
                if bytes >= bytes_max {
                    return Ok(Some(RowsFrom { family: number, key: key.to_vec() }));
                }
                bytes += key.len() + value.len() + ROW_COST_BYTES;
                take(family.name().as_bytes());
                take(key);
                take(value);
                cursor.advance()?;
            }
        }

        // These are encoded anew, because the release that wrote a row has chosen its version.
        // A member that alone cannot decode them differs from the others.
        let row = self.row(id).map(|row| row.map(|(row, _)| row.encode()).unwrap_or_default());
        take(&row.or_else(empty_if_undecodable)?);
        take(&self.profile(id).map(|profile| profile.encode()).or_else(empty_if_undecodable)?);
        take(&self.auth(id)?);
        Ok(None)
    }

    /// Returns the raft index of the last command that the view shows.
    pub fn index(&self) -> Result<u64, Fault> {
        let row = self.0.get(Family::Meta, &meta::cell_key())?.map(CellRow::decode).transpose()?;
        Ok(row.map_or(0, |row| row.applied_index))
    }

    pub fn tenant_ids(&self) -> Result<Vec<TenantId>, Fault> {
        let mut ids = Vec::new();
        self.visit(|key, _| {
            ids.extend(meta::decode_tenant_key(key));
            if let Some(CellKey::Retired(id)) = meta::decode_cell_key(key) {
                ids.push(id);
            }
            Ok(())
        })?;
        Ok(ids)
    }

    fn visit(&self, mut take: impl FnMut(&[u8], &[u8]) -> Result<(), Fault>) -> Result<(), Fault> {
        let bounds = meta::all_bounds();
        let mut cursor = self.0.cursor(Family::Meta, &bounds.lower, &bounds.upper)?;
        while let Some((key, value)) = cursor.entry() {
            take(key, value)?;
            cursor.advance()?;
        }
        Ok(())
    }

    /// Returns the tenant's row, and true if the tenant is deleted.
    fn row(&self, id: TenantId) -> Result<Option<(TenantRow, bool)>, Fault> {
        if let Some(row) = read::tenant_row(&self.0, id)? {
            return Ok(Some((row, false)));
        }
        let retired = self.0.get(Family::Meta, &meta::retired_key(id))?;
        retired.map(|stored| Ok((TenantRow::decode(stored)?, true))).transpose()
    }

    pub fn tenant(&self, id: TenantId) -> Result<Option<CapturedTenant>, Fault> {
        Ok(self.row(id)?.map(|(row, is_deleted)| CapturedTenant {
            revision: row.revision,
            compact_revision: row.compact_revision,
            reclaimed_revision: row.reclaimed_revision.max(row.reclaim_cursor.main),
            keys: row.usage.live_keys,
            leases: row.usage.leases,
            name: row.name,
            is_deleted,
        }))
    }

    /// Internal. Returns the entry of the log from which on the cell has last skipped the tenant's
    /// commands.
    #[doc(hidden)]
    pub fn skipped_from(&self, id: TenantId) -> Result<Option<u64>, Fault> {
        let row = self.0.get(Family::Meta, &skip::encode_key(id))?.map(SkipRow::decode).transpose()?;
        Ok(row.map(|row| row.index))
    }

    pub fn profile(&self, id: TenantId) -> Result<Profile, Fault> {
        Ok(self.0.get(Family::Meta, &meta::profile_key(id))?.map(Profile::decode).transpose()?.unwrap_or_default())
    }

    /// Returns the tenant's users and roles in stored form, which is empty if it never had any.
    pub fn auth(&self, id: TenantId) -> Result<Bytes, Fault> {
        Ok(self.0.get(Family::Meta, &meta::auth_key(id))?.unwrap_or_default())
    }

    pub fn leases(&self, id: TenantId) -> Result<Vec<(LeaseId, i64)>, Fault> {
        history::leases(&self.0, id, None, usize::MAX)
    }

    /// Returns the changes after one position and up to a revision, without leases, as if the
    /// tenant were compacted at `compact_revision`. The caller has checked that they are not
    /// reclaimed. `None`: there is no such tenant.
    pub fn changes(
        &self,
        id: TenantId,
        (after, until): (Revision, i64),
        compact_revision: i64,
    ) -> Result<Option<Pieces<Arc<V>>>, Fault> {
        let Some((row, _)) = self.row(id)? else { return Ok(None) };
        let history = History::new(Arc::clone(&self.0), id, TenantRow { compact_revision, ..row });
        Ok(Some(Pieces::of_changes(history, after, until)))
    }

    /// Returns the cell's own state. Of its tenants it has only those that have moved away.
    /// A tenant's row that cannot be decoded is left out, so that the others keep their backup.
    pub fn records(&self) -> Result<Vec<CellRecord>, Fault> {
        let mut records = Vec::new();
        let mut access = Access::default();
        let mut names = BTreeMap::new();
        let mut former = BTreeSet::new();
        self.visit(|key, value| {
            let value = || Bytes::copy_from_slice(value);
            if key == meta::defaults_key() {
                records.push(CellRecord::Defaults(TenantLimits::decode_row(value())?));
            } else if key == meta::access_key() {
                access = Access::decode(value())?;
            } else if let Some(name) = meta::decode_former_key(key) {
                former.insert(name);
            } else if let Some(name) = meta::decode_issued_key(key) {
                if let Ok(issued) = IssuedCertificate::decode_all(Some(value())) {
                    records.push(CellRecord::Issued(name, issued));
                }
            } else if let Some(id) = meta::decode_tenant_key(key) {
                names.insert(id, tenant_stand_in(value())?.name);
            } else if let Some(name) = meta::decode_profile_key(key).and_then(|id| names.get(&id))
                && let Ok(profile) = Profile::decode(value())
                && profile.has_left()
            {
                records.push(CellRecord::Tenant(name.clone(), Box::new(profile)));
            }
            Ok(())
        })?;

        // A cell that is being rebuilt is shared before its second tenant is back.
        access.stays_shared |= names.len() > 1;
        for name in names.values() {
            former.remove(name);
        }

        let former = former.into_iter().map(CellRecord::Former);
        Ok([CellRecord::Access(access)].into_iter().chain(former).chain(records).collect())
    }

    /// Returns those former names whose tenant was not deleted in this cell.
    pub fn former_names(&self) -> Result<FormerNames, Fault> {
        let mut names = FormerNames::default();
        self.visit(|key, mark| {
            if let Some(name) = meta::decode_former_key(key) {
                names.add(name, mark);
            }
            Ok(())
        })?;
        Ok(names)
    }

    /// Internal. Returns those of [`Capture::records`] that have no name.
    #[doc(hidden)]
    pub fn own_records(&self) -> Result<Vec<CellRecord>, Fault> {
        let stored = self.0.get(Family::Meta, &meta::access_key())?;
        let mut access = stored.map(Access::decode).transpose()?.unwrap_or_default();
        access.stays_shared = access.stays_shared || self.has_several_tenants()?;

        let mut records = vec![CellRecord::Access(access)];
        if let Some(stored) = self.0.get(Family::Meta, &meta::defaults_key())? {
            records.push(CellRecord::Defaults(TenantLimits::decode_row(stored)?));
        }
        Ok(records)
    }

    fn has_several_tenants(&self) -> Result<bool, Fault> {
        // The cell's own rows precede those of the first tenant.
        let mut cursor = self.0.cursor(Family::Meta, &meta::tenant_key(TenantId(1)), &meta::all_bounds().upper)?;
        let mut tenants = 0;
        while tenants < 2
            && let Some((key, _)) = cursor.entry()
        {
            tenants += usize::from(meta::decode_tenant_key(key).is_some());
            cursor.advance()?;
        }
        Ok(tenants == 2)
    }

    /// Internal. Returns what [`Capture::records`] and [`Capture::former_names`] have of one name.
    /// `holder` is the tenant that has the name.
    #[doc(hidden)]
    pub fn records_of(&self, name: &str, holder: Option<TenantId>) -> Result<(Vec<CellRecord>, FormerNames), Fault> {
        let mut records = Vec::new();
        let mut former = FormerNames::default();
        if let Some(mark) = self.0.get(Family::Meta, &meta::former_key(name))? {
            former.add(name.to_string(), &mark);
            if holder.is_none() {
                records.push(CellRecord::Former(name.to_string()));
            }
        }

        if let Some(stored) = self.0.get(Family::Meta, &meta::issued_key(name))?
            && let Ok(issued) = IssuedCertificate::decode_all(Some(stored))
        {
            records.push(CellRecord::Issued(name.to_string(), issued));
        }

        if let Some(id) = holder
            && let Some(stored) = self.0.get(Family::Meta, &meta::profile_key(id))?
            && let Ok(profile) = Profile::decode(stored)
            && profile.has_left()
        {
            records.push(CellRecord::Tenant(name.to_string(), Box::new(profile)));
        }
        Ok((records, former))
    }
}

fn empty_if_undecodable(fault: Fault) -> Result<Bytes, Fault> {
    if fault.is_undecodable() { Ok(Bytes::new()) } else { Err(fault) }
}
