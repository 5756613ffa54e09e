//! What the first bytes of an encoded command say.
//!
//! What must hold: nothing here decodes a whole command, because decoding may be what ends members.
//! No value is read.

use std::fmt;

use bytes::Bytes;

use super::encoding::decode_header;
use super::envelope::Envelope;
use super::revoke::proposer_of;
use crate::codec::Decoder;
use crate::error::Fault;
use crate::types::TenantId;

/// Characters of a key that are shown. The whole description must fit into a label.
const SHOWN_KEY_CHARS_MAX: usize = 130;

/// Internal. A command of the log, as far as its first bytes tell. Its text names the request.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct Glance {
    /// The tenant in the envelope. Most commands of the cell have none.
    pub tenant: TenantId,
    /// The only member that can acknowledge the command. `None`: that is not known.
    pub proposer: Option<u64>,
    /// The tenant, if the command changes nothing but this tenant's data.
    pub owner: Option<TenantId>,
    pub size_bytes: usize,
    /// The command without its envelope.
    pub(super) body: Bytes,
}

impl Glance {
    /// Looks at a command. One without a readable envelope counts as a command of the cell.
    pub fn at(command: &Bytes) -> Glance {
        let mut r = Decoder::new(command.clone(), "command");
        let size_bytes = command.len();
        let Ok((tenant, member_id, _)) = decode_header(&mut r) else {
            return Glance { tenant: TenantId(0), proposer: None, owner: None, size_bytes, body: Bytes::new() };
        };

        let proposer = proposer_of(member_id);
        Glance { tenant, proposer, owner: Envelope::owner(command), size_bytes, body: r.tail() }
    }

    /// Returns whether the command may change keys, leases or users. Compactions do not.
    pub fn is_write(&self) -> bool {
        matches!(self.body[..], [3 | 4 | 5 | 8 | 9 | 15, ..])
    }

    /// Returns whether the command suspends or resumes its tenant, or makes it read-only.
    pub fn sets_phase(&self) -> bool {
        matches!(self.body[..], [12, 3, ..] | [17, 4, 14, ..])
    }

    /// Returns the cluster version to which the command raises the cell.
    pub fn raised_rules(&self) -> Option<u32> {
        let mut r = Decoder::new(self.body.clone(), "command");
        if r.u8().ok()? != 14 {
            return None;
        }
        r.varint_u32().ok()
    }

    /// Returns whether the command changes only settings. Then it has no effect on the ids that
    /// later tenants get.
    pub(crate) fn changes_only_settings(&self) -> bool {
        matches!(self.body[..], [2 | 11 | 13 | 14, ..] | [12, 2..=5 | 8, ..] | [17, 1..=3, ..] | [17, 4, 14, ..])
    }

    /// Returns the name of the call that makes such a command.
    fn call(&self) -> &'static str {
        match self.body[..] {
            [3, ..] => "Put",
            [4, ..] => "DeleteRange",
            [5, ..] => "Txn",
            [6, ..] => "Compact",
            [8, ..] => "LeaseGrant",
            [9, ..] => "LeaseRevoke",
            [10, ..] => "Alarm",
            [1, ..] | [12, 1, ..] => "CreateTenant",
            [12, 2, ..] => "UpdateTenant",
            [12, 3, ..] => "SetTenantState",
            [17, 4, 14, ..] => "ChangeTenantState",
            [12, 4 | 5, ..] => "RevokeCredentials",
            [12, 6, ..] => "DeleteTenant",
            [12, 8, ..] => "SetTrustedCa",
            [2 | 13, ..] => "UpdateCell",
            [17, 1 | 2, ..] => "UpdateAccess",
            [17, 3, ..] => "IssueCredentials",
            [7, ..] | [17, 4, 3 | 5, ..] => "a step of a compaction",
            [11, ..] => "a change of members",
            [12, 9..=12, ..] | [17, 4, 10, ..] => "a step of a move",
            [14, ..] | [17, 4, 12, ..] => "a change of the cluster version",
            [15, ..] => "a call of the service Auth",
            [16, ..] | [17, 4, 6 | 8 | 9, ..] => "a step of an import, move or restore",
            [17, 5 | 6, ..] => "an order to skip or to stop",
            _ => "a step of the cell's own work",
        }
    }

    /// Returns the first key that the command names. That of a txn is the key of its first compare,
    /// or else of its first operation.
    pub(crate) fn first_key(&self) -> Result<Option<Bytes>, Fault> {
        let mut r = Decoder::new(self.body.clone(), "command");
        match r.u8()? {
            3 => key_of_put(&mut r).map(Some),
            4 => key_of_delete(&mut r).map(Some),
            5 => first_key_of_txn(&mut r),
            _ => Ok(None),
        }
    }
}

fn key_of_put(r: &mut Decoder) -> Result<Bytes, Fault> {
    let _flags = r.u8()?;
    let _lease = r.i64()?;
    r.bytes()
}

fn key_of_delete(r: &mut Decoder) -> Result<Bytes, Fault> {
    let _wants_previous = r.u8()?;
    start_of_range(r)
}

fn start_of_range(r: &mut Decoder) -> Result<Bytes, Fault> {
    let _kind = r.u8()?;
    r.bytes()
}

fn first_key_of_txn(r: &mut Decoder) -> Result<Option<Bytes>, Fault> {
    let compares = r.varint()?;
    if compares > 0 {
        return start_of_range(r).map(Some);
    }

    let operations = r.varint()?;
    if operations == 0 {
        return Ok(None);
    }
    match r.u8()? {
        0 => start_of_range(r).map(Some),
        1 => key_of_put(r).map(Some),
        2 => key_of_delete(r).map(Some),
        _ => Ok(None),
    }
}

impl fmt::Display for Glance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.call())?;
        if let Ok(Some(key)) = self.first_key() {
            let mut escaped = key.escape_ascii().map(char::from);
            let shown: String = escaped.by_ref().take(SHOWN_KEY_CHARS_MAX).collect();
            let rest = if escaped.next().is_some() { "..." } else { "" };
            write!(f, " of \"{shown}\"{rest}")?;
        }
        write!(f, ", {} bytes", self.size_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, TenantCommand};
    use crate::types::{
        Compare, CompareResult, CompareTarget, DeleteRangeRequest, KeyRange, PutRequest, TxnOp, TxnRequest,
    };

    fn glance(command: Command) -> Glance {
        Glance::at(&Envelope::new(TenantId(7), 3, command).encode())
    }

    fn txn(compares: Vec<Compare>, success: Vec<TxnOp>) -> Command {
        Command::Txn(TxnRequest { compares, success, failure: Vec::new() })
    }

    #[test]
    fn a_request_is_named_by_its_call_key_and_size_and_never_by_a_value() {
        let put = PutRequest::new("/a\n", "secret");
        let delete = DeleteRangeRequest { range: KeyRange::From("/b".into()), prev_kv: true };
        let target = CompareTarget::Value("secret".into());
        let compare = Compare { range: KeyRange::key("/c"), result: CompareResult::Equal, target };

        for (command, named) in [
            (Command::Put(put.clone()), r#"Put of "/a\n""#),
            (Command::DeleteRange(delete.clone()), r#"DeleteRange of "/b""#),
            (txn(vec![compare], vec![TxnOp::Put(put.clone())]), r#"Txn of "/c""#),
            (txn(Vec::new(), vec![TxnOp::Put(put)]), r#"Txn of "/a\n""#),
            (txn(Vec::new(), vec![TxnOp::DeleteRange(delete)]), r#"Txn of "/b""#),
            (txn(Vec::new(), Vec::new()), "Txn"),
            (Command::Tenant(TenantCommand::Delete), "DeleteTenant"),
        ] {
            let glance = glance(command);
            assert_eq!(glance.to_string(), format!("{named}, {} bytes", glance.size_bytes));
        }
    }

    #[test]
    fn a_long_key_is_cut() {
        let said = glance(Command::Put(PutRequest::new(vec![0xff; 5_000], ""))).to_string();
        assert!(said.len() < SHOWN_KEY_CHARS_MAX + 30 && said.contains("\"..."), "{said}");
    }

    #[test]
    fn any_bytes_can_be_looked_at() {
        let whole = Envelope::new(TenantId(7), 3, Command::Put(PutRequest::new("key", "value"))).encode();
        for length in 0..whole.len() {
            assert!(Glance::at(&whole.slice(..length)).to_string().ends_with(&format!("{length} bytes")));
        }
    }
}
