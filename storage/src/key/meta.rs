//! Family meta: tenants with their names, counters and settings, and the cell with its members.

use bytes::Bytes;

use super::{Bounds, CELL, PREFIX_LEN, prefix};
use crate::codec::{Decoder, Encoder};
use crate::error::Fault;
use crate::rules::Rules;
use crate::types::{Alarm, AlarmKind, Member, Revision, TenantId, Usage};

const TAG_TENANT: u8 = 1;
const TAG_CELL: u8 = 2;
const TAG_MEMBER: u8 = 3;
const TAG_REMOVED: u8 = 4;
const TAG_PROFILE: u8 = 5;
const TAG_DELETED: u8 = 6;
const TAG_FORMER: u8 = 7;
const TAG_DEFAULTS: u8 = 8;
const TAG_AUTH: u8 = 9;
const TAG_ARRIVAL: u8 = 10;
const TAG_ARRIVING_PROFILE: u8 = 11;
const TAG_ACCESS: u8 = 12;
const TAG_ISSUED: u8 = 13;
const TAG_TIMELINE: u8 = 14;
const TAG_RETIRED: u8 = 15;
const TAG_LOWERED: u8 = 16;
const ROW_VERSION: u8 = 1;

/// Value at a [`former_key`] if the tenant was one of another cell, whose backup this cell has
/// adopted. That tenant may still be restored here, with its certificates.
pub(crate) const ADOPTED: &[u8] = &[1];

/// A tenant's row: its name and all its counters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TenantRow {
    pub(crate) name: String,
    /// etcd's current revision. An empty store is at 1.
    pub(crate) revision: i64,
    /// Reads below this revision are refused. -1 before the first compaction.
    pub(crate) compact_revision: i64,
    /// Compact revision up to which space was reclaimed. Never above `compact_revision`.
    pub(crate) reclaimed_revision: i64,
    /// Position at which the next reclaim step starts.
    pub(crate) reclaim_cursor: Revision,
    pub(crate) usage: Usage,
    /// Sorted, without duplicates.
    pub(crate) alarms: Vec<Alarm>,
}

impl TenantRow {
    pub(crate) fn new(name: String) -> Self {
        TenantRow {
            name,
            revision: 1,
            compact_revision: -1,
            reclaimed_revision: -1,
            reclaim_cursor: Revision { main: 0, sub: 0 },
            usage: Usage::default(),
            alarms: Vec::new(),
        }
    }

    /// Returns true if the invariants of a row hold. Checked before each write and after each read.
    pub(crate) fn is_sound(&self) -> bool {
        self.revision >= 1
            && -1 <= self.reclaimed_revision
            && self.reclaimed_revision <= self.compact_revision
            && self.compact_revision <= self.revision
            && self.usage.live_keys <= self.usage.versions
            && self.usage.live_bytes <= self.usage.total_bytes
            && self.alarms.is_sorted()
    }

    pub(crate) fn encode(&self) -> Bytes {
        assert!(self.is_sound(), "tenant row before writing: {self:?}");
        let mut w = Encoder::with_capacity(64);
        w.u8(ROW_VERSION);
        w.bytes(self.name.as_bytes());
        w.i64(self.revision);
        w.i64(self.compact_revision);
        w.i64(self.reclaimed_revision);
        w.i64(self.reclaim_cursor.main);
        w.varint(u64::from(self.reclaim_cursor.sub));
        for counter in [
            self.usage.live_keys,
            self.usage.live_bytes,
            self.usage.total_bytes,
            self.usage.versions,
            self.usage.leases,
        ] {
            w.varint(counter);
        }
        w.varint(self.alarms.len() as u64);
        for alarm in &self.alarms {
            w.varint(alarm.member_id);
            w.i64(i64::from(alarm.kind.0));
        }
        w.finish()
    }

    pub(crate) fn decode(stored: Bytes) -> Result<TenantRow, Fault> {
        let mut r = Decoder::new(stored, "tenant row");
        if r.u8()? != ROW_VERSION {
            return Err(r.corrupt("tenant row version"));
        }
        let row = TenantRow {
            name: r.string()?,
            revision: r.i64()?,
            compact_revision: r.i64()?,
            reclaimed_revision: r.i64()?,
            reclaim_cursor: Revision { main: r.i64()?, sub: r.varint_u32()? },
            usage: Usage {
                live_keys: r.varint()?,
                live_bytes: r.varint()?,
                total_bytes: r.varint()?,
                versions: r.varint()?,
                leases: r.varint()?,
            },
            alarms: r.list(|r| {
                let member_id = r.varint()?;
                let kind = r.i64()?.try_into().map_err(|_| r.corrupt("alarm kind"))?;
                Ok(Alarm { member_id, kind: AlarmKind(kind) })
            })?,
        };
        r.end()?;
        if row.is_sound() { Ok(row) } else { Err(r.corrupt("tenant row")) }
    }
}

pub(crate) fn tenant_key(tenant: TenantId) -> Vec<u8> {
    prefix(tenant, TAG_TENANT, 0)
}

/// Returns the bounds of all rows of the family. The caller selects rows with the functions that
/// decode their keys.
pub(crate) fn all_bounds() -> Bounds {
    Bounds { lower: Vec::new(), upper: vec![0xff; PREFIX_LEN + 1] }
}

pub(crate) fn decode_tenant_key(key: &[u8]) -> Option<TenantId> {
    decode_key_of_tenant(key, TAG_TENANT)
}

/// Key of a tenant's [`Profile`](crate::Profile). A tenant without settings has no such row.
pub(crate) fn profile_key(tenant: TenantId) -> Vec<u8> {
    prefix(tenant, TAG_PROFILE, 0)
}

pub(crate) fn decode_profile_key(key: &[u8]) -> Option<TenantId> {
    decode_key_of_tenant(key, TAG_PROFILE)
}

/// Key of a tenant's users and roles, [`Auth`](crate::Auth). A tenant that never had any has no
/// such row.
pub(crate) fn auth_key(tenant: TenantId) -> Vec<u8> {
    prefix(tenant, TAG_AUTH, 0)
}

pub(crate) fn decode_auth_key(key: &[u8]) -> Option<TenantId> {
    decode_key_of_tenant(key, TAG_AUTH)
}

/// Key of an [`ArrivalRow`].
pub(crate) fn arrival_key(tenant: TenantId) -> Vec<u8> {
    prefix(tenant, TAG_ARRIVAL, 0)
}

pub(crate) fn decode_arrival_key(key: &[u8]) -> Option<TenantId> {
    decode_key_of_tenant(key, TAG_ARRIVAL)
}

/// Key of the [`Profile`](crate::Profile) that an arriving tenant will have. There is no such row
/// if it will have no settings.
pub(crate) fn arriving_profile_key(tenant: TenantId) -> Vec<u8> {
    prefix(tenant, TAG_ARRIVING_PROFILE, 0)
}

/// A tenant whose history arrives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ArrivalRow {
    /// The row that the tenant will have, as far as its history has arrived.
    pub(crate) tenant: TenantRow,
    /// Position of the last change that has arrived.
    pub(crate) after: Revision,
    /// Recognizes the source when the transfer is repeated.
    pub(crate) source: Bytes,
    /// Tenant that serves until the history is whole.
    pub(crate) replaces: Option<TenantId>,
}

impl ArrivalRow {
    pub(crate) fn encode(&self) -> Bytes {
        let mut w = Encoder::with_capacity(128);
        w.u8(ROW_VERSION);
        w.bytes(&self.tenant.encode());
        w.i64(self.after.main);
        w.varint(u64::from(self.after.sub));
        w.bytes(&self.source);
        // No tenant has the number 0.
        w.varint(u64::from(self.replaces.map_or(0, |tenant| tenant.0)));
        w.finish()
    }

    pub(crate) fn decode(stored: Bytes) -> Result<ArrivalRow, Fault> {
        let mut r = Decoder::new(stored, "arrival row");
        if r.u8()? != ROW_VERSION {
            return Err(r.corrupt("arrival row version"));
        }
        let arrival = ArrivalRow {
            tenant: TenantRow::decode(r.bytes()?)?,
            after: Revision { main: r.i64()?, sub: r.varint_u32()? },
            source: r.bytes()?,
            replaces: Some(TenantId(r.varint_u32()?)).filter(|tenant| tenant.0 != 0),
        };
        r.end()?;
        Ok(arrival)
    }
}

/// Returns the tenant of a row of a kind that each tenant has at most once.
fn decode_key_of_tenant(key: &[u8], tag: u8) -> Option<TenantId> {
    let (tenant, rest) = key.split_at_checked(4)?;
    (rest == [tag]).then_some(TenantId(u32::from_be_bytes(tenant.try_into().ok()?)))
}

/// Key of the row that marks a deleted tenant while its space is reclaimed. The value is its former
/// name.
pub(crate) fn deleted_key(tenant: TenantId) -> Vec<u8> {
    with_id(TAG_DELETED, u64::from(tenant.0))
}

/// Key of the [`TenantRow`] of a deleted tenant, while its other rows are kept for the backup.
pub(crate) fn retired_key(tenant: TenantId) -> Vec<u8> {
    with_id(TAG_RETIRED, u64::from(tenant.0))
}

/// Key of an empty row which says that the cell was once lowered to these rules. Releases that do
/// not know the row skip it and keep it.
pub(crate) fn lowered_key(rules: Rules) -> Vec<u8> {
    with_id(TAG_LOWERED, u64::from(rules.number()))
}

/// Key of the cell's [`CellTimeline`](crate::CellTimeline).
pub(crate) fn timeline_key() -> Vec<u8> {
    prefix(CELL, TAG_TIMELINE, 0)
}

/// Key of the row that records that a tenant with this name was deleted. The value is its UID,
/// or [`ADOPTED`]. It is empty if the cell knew no timelines then.
pub(crate) fn former_key(name: &str) -> Vec<u8> {
    with_name(TAG_FORMER, name)
}

/// Key of the certificates that the cell has signed for the tenant with this name.
pub(crate) fn issued_key(name: &str) -> Vec<u8> {
    with_name(TAG_ISSUED, name)
}

/// Key of the cell's [`Access`](crate::Access). There is no such row if nothing was ever set.
pub(crate) fn access_key() -> Vec<u8> {
    prefix(CELL, TAG_ACCESS, 0)
}

pub(crate) fn decode_former_key(key: &[u8]) -> Option<String> {
    String::from_utf8(key.strip_prefix(&former_key("")[..])?.to_vec()).ok()
}

pub(crate) fn decode_issued_key(key: &[u8]) -> Option<String> {
    String::from_utf8(key.strip_prefix(&issued_key("")[..])?.to_vec()).ok()
}

fn with_name(tag: u8, name: &str) -> Vec<u8> {
    let mut key = prefix(CELL, tag, name.len());
    key.extend_from_slice(name.as_bytes());
    key
}

/// Key of the default limits of tenants. There is no such row if none was ever set.
pub(crate) fn defaults_key() -> Vec<u8> {
    prefix(CELL, TAG_DEFAULTS, 0)
}

/// Key of the row of a member of the cell.
pub(crate) fn member_key(id: u64) -> Vec<u8> {
    with_id(TAG_MEMBER, id)
}

/// Key of the row that records that a member was removed. The value is empty.
pub(crate) fn removed_key(id: u64) -> Vec<u8> {
    with_id(TAG_REMOVED, id)
}

fn with_id(tag: u8, id: u64) -> Vec<u8> {
    let mut key = prefix(CELL, tag, 8);
    key.extend_from_slice(&id.to_be_bytes());
    key
}

/// Subject of a row of the cell.
pub(crate) enum CellKey {
    Member(u64),
    Removed(u64),
    Deleted(TenantId),
    Retired(TenantId),
}

/// Returns `None` for every other row.
pub(crate) fn decode_cell_key(key: &[u8]) -> Option<CellKey> {
    let (tenant, rest) = key.split_at_checked(4)?;
    let (tag, id) = rest.split_first()?;
    let id = u64::from_be_bytes(id.try_into().ok()?);
    match (tenant == CELL.0.to_be_bytes(), *tag) {
        (true, TAG_MEMBER) => Some(CellKey::Member(id)),
        (true, TAG_REMOVED) => Some(CellKey::Removed(id)),
        (true, TAG_DELETED) => Some(CellKey::Deleted(TenantId(u32::try_from(id).ok()?))),
        (true, TAG_RETIRED) => Some(CellKey::Retired(TenantId(u32::try_from(id).ok()?))),
        (true | false, _) => None,
    }
}

pub(crate) fn encode_member(member: &Member) -> Bytes {
    let mut w = Encoder::with_capacity(128);
    w.u8(ROW_VERSION);
    w.bytes(member.name.as_bytes());
    w.strings(&member.peer_urls);
    w.strings(&member.client_urls);
    w.varint(member.tenant_urls.len() as u64);
    for (tenant, url) in &member.tenant_urls {
        w.bytes(tenant.as_bytes());
        w.bytes(url.as_bytes());
    }
    w.u8(u8::from(member.is_learner));
    w.finish()
}

pub(crate) fn decode_member(id: u64, stored: Bytes) -> Result<Member, Fault> {
    let mut r = Decoder::new(stored, "member row");
    if r.u8()? != ROW_VERSION {
        return Err(r.corrupt("member row version"));
    }
    let member = Member {
        id,
        name: r.string()?,
        peer_urls: r.list(Decoder::string)?,
        client_urls: r.list(Decoder::string)?,
        tenant_urls: r.list(|r| Ok((r.string()?, r.string()?)))?,
        is_learner: r.bool()?,
    };
    r.end()?;
    Ok(member)
}

/// The cell's own row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CellRow {
    /// The state has exactly the commands up to this raft index.
    pub(crate) applied_index: u64,
    pub(crate) next_tenant: u32,
    /// Bytes that a tenant may hold. Negative = no quota.
    pub(crate) quota_bytes: i64,
    /// Rules by which the next command is decided.
    pub(crate) rules: Rules,
}

/// Versions of the cell's row: without rules, which stands for the first rules, and with them.
/// While the first rules are in force, releases that know no others can read the row.
const CELL_VERSIONS: [u8; 2] = [1, 2];

pub(crate) fn cell_key() -> Vec<u8> {
    prefix(CELL, TAG_CELL, 0)
}

impl CellRow {
    pub(crate) fn encode(&self) -> Bytes {
        let has_rules = self.rules != Rules::FIRST;
        let mut w = Encoder::with_capacity(28);
        w.u8(CELL_VERSIONS[usize::from(has_rules)]);
        w.varint(self.applied_index);
        w.varint(u64::from(self.next_tenant));
        w.i64(self.quota_bytes);
        if has_rules {
            w.varint(u64::from(self.rules.number()));
        }
        w.finish()
    }

    /// Decodes the cell's row.
    ///
    /// # Errors
    /// [`Fault::Rules`], if this release does not know the rules of the state.
    pub(crate) fn decode(stored: Bytes) -> Result<CellRow, Fault> {
        let mut r = Decoder::new(stored, "cell row");
        let version = r.u8()?;
        if !CELL_VERSIONS.contains(&version) {
            return Err(r.corrupt("cell row version"));
        }
        let (applied_index, next_tenant, quota_bytes) = (r.varint()?, r.varint_u32()?, r.i64()?);
        let number = if version == CELL_VERSIONS[1] { r.varint_u32()? } else { Rules::FIRST.number() };
        let rules = Rules::of_number(number).ok_or(Fault::Rules { number })?;
        r.end()?;
        Ok(CellRow { applied_index, next_tenant, quota_bytes, rules })
    }
}
