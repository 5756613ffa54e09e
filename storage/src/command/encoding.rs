//! Encoding of commands in the raft log: one [`Envelope`] is one client's write, addressed to one
//! tenant.
//!
//! The bytes begin with a version. A member reads every version it knows, and stops with a clear
//! message at any other, instead of guessing. Decoding trusts no input: each length is checked
//! before it is used, and nesting is limited. Byte strings of a decoded command share the entry's
//! buffer, so nothing is copied.

use bytes::Bytes;

use super::access::AccessCommand;
use super::envelope::{ArrivalCommand, Command, Envelope, MembersCommand, TenantCommand};
use crate::codec::{Decoder, Encoder};
use crate::error::Fault;
use crate::limits::TXN_DEPTH_MAX;
use crate::piece::{HistoryEnd, Piece};
use crate::tenant::auth::{AuthCommand, Caller, PermissionKind};
use crate::tenant::profile::{self, Limit, Profile, TenantLimits, TenantPhase};
use crate::tenant::transit::OtherCell;
use crate::types::{
    AlarmKind, Compare, CompareResult, CompareTarget, DeleteRangeRequest, KeyRange, LeaseId, PutRequest, RangeRequest,
    SortOrder, SortTarget, TenantId, TxnOp, TxnRequest,
};

/// First byte of an encoded envelope: without a caller, which stands for [`Caller::Nobody`], and
/// with one.
const COMMAND_VERSIONS: [u8; 2] = [1, 2];

impl Envelope {
    /// Returns the bytes to be proposed to raft.
    pub fn encode(&self) -> Bytes {
        let mut w = Encoder::with_capacity(256);
        w.u8(COMMAND_VERSIONS[usize::from(self.caller != Caller::Nobody)]);
        w.varint(u64::from(self.tenant.0));
        w.varint(self.member_id);
        match &self.caller {
            Caller::Nobody => {}
            Caller::Cell => w.u8(1),
            Caller::User { name, auth_revision } => {
                w.u8(2);
                w.bytes(name.as_bytes());
                w.varint(*auth_revision);
            }
        }
        encode_command(&mut w, &self.command);
        w.finish()
    }

    /// Reads what [`Envelope::encode`] wrote, and nothing else.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] for any other bytes. In a committed entry this means that the member
    /// cannot continue.
    pub fn decode(bytes: Bytes) -> Result<Envelope, Fault> {
        let mut r = Decoder::new(bytes, "command");
        let (tenant, member_id, caller) = decode_header(&mut r)?;
        let command = decode_command(&mut r)?;
        r.end()?;
        Ok(Envelope { tenant, member_id, caller, command })
    }

    /// Returns the tenant of an encoded command that changes nothing but this tenant's data. Only
    /// such a command can be skipped without an effect on other tenants. Reads only the first
    /// bytes.
    pub(crate) fn owner(bytes: &Bytes) -> Option<TenantId> {
        let mut r = Decoder::new(bytes.clone(), "command");
        let (tenant, ..) = decode_header(&mut r).ok()?;
        match r.tail()[..] {
            // Keys, compactions, leases and alarms. Users and roles.
            [3..=10 | 15, ..] => Some(tenant),
            // `ArrivalCommand::Write`. `LifeCommand::Reclaim` and `LifeCommand::Prune`.
            [16, 2, ..] | [17, 4, 3 | 5, ..] => Some(tenant),
            _ => None,
        }
    }
}

/// Returns the tenant, the member and the caller of an envelope.
pub(super) fn decode_header(r: &mut Decoder) -> Result<(TenantId, u64, Caller), Fault> {
    let version = r.u8()?;
    if !COMMAND_VERSIONS.contains(&version) {
        return Err(r.corrupt("command version"));
    }
    let tenant = TenantId(r.varint_u32()?);
    let member_id = r.varint()?;
    let caller = if version == COMMAND_VERSIONS[1] { decode_caller(r)? } else { Caller::Nobody };
    Ok((tenant, member_id, caller))
}

fn decode_caller(r: &mut Decoder) -> Result<Caller, Fault> {
    Ok(match r.u8()? {
        1 => Caller::Cell,
        2 => Caller::User { name: r.string()?, auth_revision: r.varint()? },
        _ => return Err(r.corrupt("caller kind")),
    })
}

fn encode_command(w: &mut Encoder, command: &Command) {
    match command {
        Command::Tenant(tenant) => {
            w.u8(12);
            encode_tenant(w, tenant);
        }
        Command::Configure { quota_bytes } => {
            w.u8(2);
            w.i64(*quota_bytes);
        }
        Command::SetDefaults { limits } => {
            w.u8(13);
            encode_limit_changes(w, limits);
        }
        Command::RaiseRules { number, members } => {
            w.u8(14);
            w.varint(u64::from(*number));
            w.varint(members.len() as u64);
            members.iter().for_each(|id| w.varint(*id));
        }
        Command::Put(put) => {
            w.u8(3);
            encode_put(w, put);
        }
        Command::DeleteRange(delete) => {
            w.u8(4);
            encode_delete(w, delete);
        }
        Command::Txn(txn) => {
            w.u8(5);
            encode_txn(w, txn);
        }
        Command::Compact { revision } => {
            w.u8(6);
            w.i64(*revision);
        }
        Command::Reclaim { rows_max } => {
            w.u8(7);
            w.varint(u64::from(*rows_max));
        }
        Command::LeaseGrant { id, ttl_seconds } => {
            w.u8(8);
            w.i64(id.0);
            w.i64(*ttl_seconds);
        }
        Command::LeaseRevoke { id } => {
            w.u8(9);
            w.i64(id.0);
        }
        Command::Members(members) => {
            w.u8(11);
            encode_members(w, members);
        }
        Command::Alarm { activate, member_id, kind } => {
            w.u8(10);
            w.u8(u8::from(*activate));
            w.varint(*member_id);
            w.i64(i64::from(kind.0));
        }
        Command::Auth(auth) => {
            w.u8(15);
            encode_auth(w, auth);
        }
        Command::Arrival(arrival) => {
            w.u8(16);
            encode_arrival(w, arrival);
        }
        Command::Access(access) => {
            w.u8(17);
            access.encode(w);
        }
    }
}

fn decode_command(r: &mut Decoder) -> Result<Command, Fault> {
    Ok(match r.u8()? {
        // The encoding of releases in which tenants had no profile.
        1 => Command::Tenant(TenantCommand::create(r.string()?)),
        2 => Command::Configure { quota_bytes: r.i64()? },
        3 => Command::Put(decode_put(r)?),
        4 => Command::DeleteRange(decode_delete(r)?),
        5 => Command::Txn(decode_txn(r, 0)?),
        6 => Command::Compact { revision: r.i64()? },
        7 => Command::Reclaim { rows_max: r.varint_u32()? },
        8 => Command::LeaseGrant { id: LeaseId(r.i64()?), ttl_seconds: r.i64()? },
        9 => Command::LeaseRevoke { id: LeaseId(r.i64()?) },
        10 => Command::Alarm {
            activate: r.bool()?,
            member_id: r.varint()?,
            kind: AlarmKind(r.i64()?.try_into().map_err(|_| r.corrupt("alarm kind"))?),
        },
        11 => Command::Members(decode_members(r)?),
        12 => Command::Tenant(decode_tenant(r)?),
        13 => Command::SetDefaults { limits: decode_limit_changes(r)? },
        14 => Command::RaiseRules { number: r.varint_u32()?, members: r.list(Decoder::varint)? },
        15 => Command::Auth(decode_auth(r)?),
        16 => Command::Arrival(decode_arrival(r)?),
        17 => Command::Access(AccessCommand::decode(r)?),
        _ => return Err(r.corrupt("command kind, or one of a later release")),
    })
}

fn encode_limit_changes(w: &mut Encoder, limits: &[(Limit, Option<u64>)]) {
    w.varint(limits.len() as u64);
    for (limit, value) in limits {
        limit.encode(w);
        w.u8(u8::from(value.is_some()));
        w.varint(value.unwrap_or(0));
    }
}

fn decode_limit_changes(r: &mut Decoder) -> Result<Vec<(Limit, Option<u64>)>, Fault> {
    r.list(|r| {
        let (limit, is_set, value) = (Limit::decode(r)?, r.bool()?, r.varint()?);
        Ok((limit, is_set.then_some(value)))
    })
}

fn encode_tenant(w: &mut Encoder, command: &TenantCommand) {
    match command {
        TenantCommand::Create { name, limits, labels, created_at_ms } => {
            w.u8(1);
            w.bytes(name.as_bytes());
            limits.encode(w);
            profile::encode_labels(w, labels);
            w.i64(*created_at_ms);
        }
        TenantCommand::Update { limits, labels } => {
            w.u8(2);
            encode_limit_changes(w, limits);
            profile::encode_label_changes(w, labels);
        }
        TenantCommand::SetPhase(phase) => {
            w.u8(3);
            phase.encode(w);
        }
        TenantCommand::RevokeSerial { serial, ends_at_ms, now_ms } => {
            w.u8(4);
            w.bytes(serial);
            w.i64(*ends_at_ms);
            w.i64(*now_ms);
        }
        TenantCommand::RevokeBefore { valid_from_ms } => {
            w.u8(5);
            w.i64(*valid_from_ms);
        }
        TenantCommand::Delete => w.u8(6),
        TenantCommand::Forget => w.u8(7),
        TenantCommand::Pause { number } => {
            w.u8(9);
            w.varint(*number);
        }
        TenantCommand::Resume { number } => {
            w.u8(10);
            w.varint(*number);
        }
        TenantCommand::Leave { number, to } => {
            w.u8(11);
            w.varint(*number);
            to.encode(w);
        }
        TenantCommand::Serve => w.u8(12),
        TenantCommand::SetTrustedCa { certificates } => {
            w.u8(8);
            profile::encode_certificates(w, certificates);
        }
    }
}

fn decode_tenant(r: &mut Decoder) -> Result<TenantCommand, Fault> {
    Ok(match r.u8()? {
        1 => TenantCommand::Create {
            name: r.string()?,
            limits: TenantLimits::decode(r)?,
            labels: profile::decode_labels(r)?,
            created_at_ms: r.i64()?,
        },
        2 => TenantCommand::Update { limits: decode_limit_changes(r)?, labels: profile::decode_label_changes(r)? },
        3 => TenantCommand::SetPhase(TenantPhase::decode(r)?),
        4 => TenantCommand::RevokeSerial { serial: r.bytes()?, ends_at_ms: r.i64()?, now_ms: r.i64()? },
        5 => TenantCommand::RevokeBefore { valid_from_ms: r.i64()? },
        6 => TenantCommand::Delete,
        7 => TenantCommand::Forget,
        8 => TenantCommand::SetTrustedCa { certificates: profile::decode_certificates(r)? },
        9 => TenantCommand::Pause { number: r.varint()? },
        10 => TenantCommand::Resume { number: r.varint()? },
        11 => TenantCommand::Leave { number: r.varint()?, to: Box::new(OtherCell::decode(r)?) },
        12 => TenantCommand::Serve,
        _ => return Err(r.corrupt("tenant command kind, or one of a later release")),
    })
}

fn encode_auth(w: &mut Encoder, command: &AuthCommand) {
    let mut with = |kind: u8, parts: &[&[u8]]| {
        w.u8(kind);
        parts.iter().for_each(|part| w.bytes(part));
    };
    match command {
        AuthCommand::Enable => with(1, &[]),
        AuthCommand::Disable => with(2, &[]),
        AuthCommand::LogIn { name, auth_revision, token } => {
            with(3, &[name.as_bytes(), token]);
            w.varint(*auth_revision);
        }
        AuthCommand::AddUser { name, password } => {
            with(4, &[name.as_bytes(), password.as_deref().unwrap_or_default()]);
            w.u8(u8::from(password.is_some()));
        }
        AuthCommand::DeleteUser { name } => with(5, &[name.as_bytes()]),
        AuthCommand::SetPassword { name, password } => with(6, &[name.as_bytes(), password]),
        AuthCommand::GrantRole { user, role } => with(7, &[user.as_bytes(), role.as_bytes()]),
        AuthCommand::RevokeRole { user, role } => with(8, &[user.as_bytes(), role.as_bytes()]),
        AuthCommand::AddRole { name } => with(9, &[name.as_bytes()]),
        AuthCommand::DeleteRole { name } => with(10, &[name.as_bytes()]),
        AuthCommand::GrantPermission { role, key, range_end, kind } => {
            with(11, &[role.as_bytes(), key, range_end]);
            w.i64(i64::from(kind.0));
        }
        AuthCommand::RevokePermission { role, key, range_end } => with(12, &[role.as_bytes(), key, range_end]),
    }
}

fn decode_auth(r: &mut Decoder) -> Result<AuthCommand, Fault> {
    Ok(match r.u8()? {
        1 => AuthCommand::Enable,
        2 => AuthCommand::Disable,
        3 => {
            let (name, token) = (r.string()?, r.bytes()?);
            AuthCommand::LogIn { name, auth_revision: r.varint()?, token }
        }
        4 => {
            let (name, password) = (r.string()?, r.bytes()?);
            AuthCommand::AddUser { name, password: r.bool()?.then_some(password) }
        }
        5 => AuthCommand::DeleteUser { name: r.string()? },
        6 => AuthCommand::SetPassword { name: r.string()?, password: r.bytes()? },
        7 => AuthCommand::GrantRole { user: r.string()?, role: r.string()? },
        8 => AuthCommand::RevokeRole { user: r.string()?, role: r.string()? },
        9 => AuthCommand::AddRole { name: r.string()? },
        10 => AuthCommand::DeleteRole { name: r.string()? },
        11 => AuthCommand::GrantPermission {
            role: r.string()?,
            key: r.bytes()?,
            range_end: r.bytes()?,
            kind: PermissionKind(r.i64()?.try_into().map_err(|_| r.corrupt("permission kind"))?),
        },
        12 => AuthCommand::RevokePermission { role: r.string()?, key: r.bytes()?, range_end: r.bytes()? },
        _ => return Err(r.corrupt("auth command kind, or one of a later release")),
    })
}

fn encode_arrival(w: &mut Encoder, command: &ArrivalCommand) {
    match command {
        ArrivalCommand::Begin { name, source, limits, labels, created_at_ms, replaces } => {
            w.u8(1);
            w.bytes(name.as_bytes());
            w.bytes(source);
            limits.encode(w);
            profile::encode_labels(w, labels);
            w.i64(*created_at_ms);
            // No tenant has the number 0.
            w.varint(u64::from(replaces.map_or(0, |tenant| tenant.0)));
        }
        ArrivalCommand::Write(piece) => {
            w.u8(2);
            w.bytes(&piece.encode());
        }
        ArrivalCommand::Open { end, relist } => {
            w.u8(3);
            w.u8(u8::from(*relist));
            w.bytes(&end.encode());
        }
        ArrivalCommand::Cancel => w.u8(4),
        ArrivalCommand::Await { end, profile } => {
            w.u8(5);
            w.bytes(&end.encode());
            w.bytes(&profile.encode());
        }
    }
}

fn decode_arrival(r: &mut Decoder) -> Result<ArrivalCommand, Fault> {
    Ok(match r.u8()? {
        1 => ArrivalCommand::Begin {
            name: r.string()?,
            source: r.bytes()?,
            limits: TenantLimits::decode(r)?,
            labels: profile::decode_labels(r)?,
            created_at_ms: r.i64()?,
            replaces: Some(TenantId(r.varint_u32()?)).filter(|tenant| tenant.0 != 0),
        },
        2 => ArrivalCommand::Write(Piece::decode(&r.bytes()?).map_err(|_| r.corrupt("piece of history"))?),
        3 => {
            let (relist, end) = (r.bool()?, r.bytes()?);
            let end = HistoryEnd::decode(&end).map_err(|_| r.corrupt("end of a history"))?;
            ArrivalCommand::Open { end, relist }
        }
        4 => ArrivalCommand::Cancel,
        5 => {
            let (end, profile) = (r.bytes()?, r.bytes()?);
            let end = HistoryEnd::decode(&end).map_err(|_| r.corrupt("end of a history"))?;
            // Copied, because it outlives the log entry that carried it.
            let profile = Profile::decode(Bytes::copy_from_slice(&profile))?;
            ArrivalCommand::Await { end, profile: Box::new(profile) }
        }
        _ => return Err(r.corrupt("arrival command kind, or one of a later release")),
    })
}

fn encode_members(w: &mut Encoder, command: &MembersCommand) {
    match command {
        MembersCommand::Bootstrap { members } => {
            w.u8(1);
            w.varint(members.len() as u64);
            for (id, peer_urls) in members {
                w.varint(*id);
                w.strings(peer_urls);
            }
        }
        MembersCommand::Add { id, peer_urls, is_learner } => {
            w.u8(2);
            w.varint(*id);
            w.strings(peer_urls);
            w.u8(u8::from(*is_learner));
        }
        MembersCommand::Promote { id } => {
            w.u8(3);
            w.varint(*id);
        }
        MembersCommand::Remove { id } => {
            w.u8(4);
            w.varint(*id);
        }
        MembersCommand::SetPeerUrls { id, peer_urls } => {
            w.u8(5);
            w.varint(*id);
            w.strings(peer_urls);
        }
        MembersCommand::Publish { id, name, client_urls, tenant_urls } => {
            w.u8(6);
            w.varint(*id);
            w.bytes(name.as_bytes());
            w.strings(client_urls);
            w.varint(tenant_urls.len() as u64);
            for (tenant, url) in tenant_urls {
                w.bytes(tenant.as_bytes());
                w.bytes(url.as_bytes());
            }
        }
    }
}

fn decode_members(r: &mut Decoder) -> Result<MembersCommand, Fault> {
    Ok(match r.u8()? {
        1 => MembersCommand::Bootstrap { members: r.list(|r| Ok((r.varint()?, r.list(Decoder::string)?)))? },
        2 => MembersCommand::Add { id: r.varint()?, peer_urls: r.list(Decoder::string)?, is_learner: r.bool()? },
        3 => MembersCommand::Promote { id: r.varint()? },
        4 => MembersCommand::Remove { id: r.varint()? },
        5 => MembersCommand::SetPeerUrls { id: r.varint()?, peer_urls: r.list(Decoder::string)? },
        6 => MembersCommand::Publish {
            id: r.varint()?,
            name: r.string()?,
            client_urls: r.list(Decoder::string)?,
            tenant_urls: r.list(|r| Ok((r.string()?, r.string()?)))?,
        },
        _ => return Err(r.corrupt("members command kind, or one of a later release")),
    })
}

fn encode_put(w: &mut Encoder, put: &PutRequest) {
    w.u8(u8::from(put.prev_kv) | u8::from(put.ignore_value) << 1 | u8::from(put.ignore_lease) << 2);
    w.i64(put.lease.0);
    w.bytes(&put.key);
    w.bytes(&put.value);
}

fn decode_put(r: &mut Decoder) -> Result<PutRequest, Fault> {
    let flags = r.u8()?;
    if flags > 7 {
        return Err(r.corrupt("put flags"));
    }
    Ok(PutRequest {
        prev_kv: flags & 1 != 0,
        ignore_value: flags & 2 != 0,
        ignore_lease: flags & 4 != 0,
        lease: LeaseId(r.i64()?),
        key: r.bytes()?,
        value: r.bytes()?,
    })
}

fn encode_delete(w: &mut Encoder, delete: &DeleteRangeRequest) {
    w.u8(u8::from(delete.prev_kv));
    encode_range(w, &delete.range);
}

fn decode_delete(r: &mut Decoder) -> Result<DeleteRangeRequest, Fault> {
    Ok(DeleteRangeRequest { prev_kv: r.bool()?, range: decode_range(r)? })
}

fn encode_range(w: &mut Encoder, range: &KeyRange) {
    match range {
        KeyRange::Single(key) => {
            w.u8(0);
            w.bytes(key);
        }
        KeyRange::HalfOpen { start, end } => {
            w.u8(1);
            w.bytes(start);
            w.bytes(end);
        }
        KeyRange::From(start) => {
            w.u8(2);
            w.bytes(start);
        }
    }
}

fn decode_range(r: &mut Decoder) -> Result<KeyRange, Fault> {
    Ok(match r.u8()? {
        0 => KeyRange::Single(r.bytes()?),
        1 => KeyRange::HalfOpen { start: r.bytes()?, end: r.bytes()? },
        2 => KeyRange::From(r.bytes()?),
        _ => return Err(r.corrupt("key range kind")),
    })
}

fn encode_txn(w: &mut Encoder, txn: &TxnRequest) {
    w.varint(txn.compares.len() as u64);
    for compare in &txn.compares {
        encode_compare(w, compare);
    }
    for ops in [&txn.success, &txn.failure] {
        w.varint(ops.len() as u64);
        for op in ops {
            encode_op(w, op);
        }
    }
}

fn decode_txn(r: &mut Decoder, depth: usize) -> Result<TxnRequest, Fault> {
    if depth > TXN_DEPTH_MAX {
        return Err(r.corrupt("txn depth"));
    }
    let compares = r.list(decode_compare)?;
    let success = r.list(|r| decode_op(r, depth))?;
    let failure = r.list(|r| decode_op(r, depth))?;
    Ok(TxnRequest { compares, success, failure })
}

fn encode_op(w: &mut Encoder, op: &TxnOp) {
    match op {
        TxnOp::Range(range) => {
            w.u8(0);
            encode_range_request(w, range);
        }
        TxnOp::Put(put) => {
            w.u8(1);
            encode_put(w, put);
        }
        TxnOp::DeleteRange(delete) => {
            w.u8(2);
            encode_delete(w, delete);
        }
        TxnOp::Txn(txn) => {
            w.u8(3);
            encode_txn(w, txn);
        }
    }
}

fn decode_op(r: &mut Decoder, depth: usize) -> Result<TxnOp, Fault> {
    Ok(match r.u8()? {
        0 => TxnOp::Range(decode_range_request(r)?),
        1 => TxnOp::Put(decode_put(r)?),
        2 => TxnOp::DeleteRange(decode_delete(r)?),
        3 => TxnOp::Txn(decode_txn(r, depth + 1)?),
        _ => return Err(r.corrupt("txn op kind")),
    })
}

fn encode_range_request(w: &mut Encoder, range: &RangeRequest) {
    encode_range(w, &range.range);
    w.u8(u8::from(range.keys_only) | u8::from(range.count_only) << 1 | u8::from(range.revision.is_some()) << 2);
    w.i64(range.revision.unwrap_or(0));
    w.varint(range.limit);
    w.u8(match range.order {
        SortOrder::None => 0,
        SortOrder::Ascend => 1,
        SortOrder::Descend => 2,
    });
    w.u8(match range.target {
        SortTarget::Key => 0,
        SortTarget::Version => 1,
        SortTarget::Create => 2,
        SortTarget::Mod => 3,
        SortTarget::Value => 4,
    });
    w.i64(range.min_mod_revision);
    w.i64(range.max_mod_revision);
    w.i64(range.min_create_revision);
    w.i64(range.max_create_revision);
}

fn decode_range_request(r: &mut Decoder) -> Result<RangeRequest, Fault> {
    let range = decode_range(r)?;
    let flags = r.u8()?;
    if flags > 7 {
        return Err(r.corrupt("range flags"));
    }
    let revision = r.i64()?;
    Ok(RangeRequest {
        range,
        keys_only: flags & 1 != 0,
        count_only: flags & 2 != 0,
        revision: (flags & 4 != 0).then_some(revision),
        limit: r.varint()?,
        order: match r.u8()? {
            0 => SortOrder::None,
            1 => SortOrder::Ascend,
            2 => SortOrder::Descend,
            _ => return Err(r.corrupt("sort order")),
        },
        target: match r.u8()? {
            0 => SortTarget::Key,
            1 => SortTarget::Version,
            2 => SortTarget::Create,
            3 => SortTarget::Mod,
            4 => SortTarget::Value,
            _ => return Err(r.corrupt("sort target")),
        },
        min_mod_revision: r.i64()?,
        max_mod_revision: r.i64()?,
        min_create_revision: r.i64()?,
        max_create_revision: r.i64()?,
    })
}

fn encode_compare(w: &mut Encoder, compare: &Compare) {
    encode_range(w, &compare.range);
    w.u8(match compare.result {
        CompareResult::Equal => 0,
        CompareResult::Greater => 1,
        CompareResult::Less => 2,
        CompareResult::NotEqual => 3,
        CompareResult::Unknown => 4,
    });
    match &compare.target {
        CompareTarget::Version(given) => encode_operand(w, 0, *given),
        CompareTarget::Create(given) => encode_operand(w, 1, *given),
        CompareTarget::Mod(given) => encode_operand(w, 2, *given),
        CompareTarget::Value(given) => {
            w.u8(3);
            w.bytes(given);
        }
        CompareTarget::Lease(given) => encode_operand(w, 4, *given),
        CompareTarget::Unknown => w.u8(5),
    }
}

fn encode_operand(w: &mut Encoder, kind: u8, given: i64) {
    w.u8(kind);
    w.i64(given);
}

fn decode_compare(r: &mut Decoder) -> Result<Compare, Fault> {
    Ok(Compare {
        range: decode_range(r)?,
        result: match r.u8()? {
            0 => CompareResult::Equal,
            1 => CompareResult::Greater,
            2 => CompareResult::Less,
            3 => CompareResult::NotEqual,
            4 => CompareResult::Unknown,
            _ => return Err(r.corrupt("compare result")),
        },
        target: match r.u8()? {
            0 => CompareTarget::Version(r.i64()?),
            1 => CompareTarget::Create(r.i64()?),
            2 => CompareTarget::Mod(r.i64()?),
            3 => CompareTarget::Value(r.bytes()?),
            4 => CompareTarget::Lease(r.i64()?),
            5 => CompareTarget::Unknown,
            _ => return Err(r.corrupt("compare target")),
        },
    })
}
