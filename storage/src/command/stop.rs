//! The orders by which a cell gets past a command that ends members (docs/design/replication.md,
//! "Fatal commands").

use bytes::Bytes;

use super::access::AccessCommand;
use super::envelope::{Command, Envelope, TenantCommand};
use super::glance::Glance;
use crate::codec::Decoder;
use crate::rules::Rules;
use crate::tenant::missing::{MISSING_WRITES_LABEL, MissingWrites, RESTRICTED_LABEL, is_label_of_stop};
use crate::tenant::profile::{STOPPED_LABEL, TenantPhase};
use crate::types::TenantId;

/// Internal. A leader's order to stop a tenant.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StopOrder {
    pub tenant: TenantId,
    /// The entry of the log that has the fatal command.
    pub index: u64,
    /// True if no member is known to have applied that entry. All members then skip the tenant's
    /// commands from that entry up to the order.
    pub skips: bool,
}

/// Internal. What an order has all members skip.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Skip {
    /// The tenant's commands, from one entry up to the order.
    Tenant(TenantId),
    /// The command of the cell at this place of one entry. `None`: all its commands of the cell.
    OfCell(Option<u32>),
}

/// Returns the value of the [`STOPPED_LABEL`] for a command in this entry.
pub(crate) fn cause_at(index: u64) -> String {
    format!("its command in entry {index} of the log ends members")
}

/// Returns whether a change of a tenant does nothing but say why it is stopped, and what it lacks.
pub(crate) fn is_note_of_stop(command: &TenantCommand) -> bool {
    let TenantCommand::Update { limits, labels } = command else { return false };
    limits.is_empty() && !labels.is_empty() && labels.iter().all(|(name, _)| is_label_of_stop(name))
}

/// Internal. What the leader knows of a tenant that it stops.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct StopNote {
    pub request: Option<Glance>,
    pub missing: Option<MissingWrites>,
    /// The tenant was suspended or read-only already.
    pub is_restricted: bool,
}

impl StopNote {
    /// Returns the record of missing writes in an entry of the log that orders to skip the tenant's
    /// commands.
    pub fn missing_in(entry: &[Bytes], tenant: TenantId) -> Option<MissingWrites> {
        let [order, note] = entry else { return None };
        let (_, skip) = Skip::ordered_by(&Glance::at(order))?;
        if skip != Skip::Tenant(tenant) {
            return None;
        }

        let note = Envelope::decode(note.clone()).ok()?.command;
        let Command::Tenant(TenantCommand::Update { labels, .. }) = note else { return None };
        let (_, label) = labels.into_iter().find(|(name, _)| name == MISSING_WRITES_LABEL)?;
        MissingWrites::of_label(&label?)
    }
}

impl StopOrder {
    /// Returns the order as a command of the log.
    pub fn encode(self, member_id: u64) -> Bytes {
        let StopOrder { tenant, index, skips } = self;
        Envelope::new(tenant, member_id, Command::Access(AccessCommand::Stop { index, skips })).encode()
    }

    /// Returns a command that every release knows, and that stops a tenant without skipping. It
    /// does not reach a tenant that arrives or moves.
    pub fn encode_as_suspension(self, member_id: u64) -> Bytes {
        Envelope::new(self.tenant, member_id, Command::Tenant(TenantCommand::SetPhase(TenantPhase::Suspended))).encode()
    }

    /// Returns the command that follows the order in its entry. It labels the tenant with the
    /// request and with what is missing, so every release knows it.
    pub fn encode_note(self, member_id: u64, note: &StopNote) -> Bytes {
        let mut cause = cause_at(self.index);
        if let Some(request) = &note.request {
            cause = format!("{cause} ({request})");
        }

        let mut labels = vec![(STOPPED_LABEL.to_string(), Some(cause))];
        if let Some(missing) = &note.missing {
            labels.push((MISSING_WRITES_LABEL.to_string(), Some(missing.to_label())));
        }
        if note.is_restricted {
            labels.push((RESTRICTED_LABEL.to_string(), Some("true".to_string())));
        }
        let update = TenantCommand::Update { limits: Vec::new(), labels };
        Envelope::new(self.tenant, member_id, Command::Tenant(update)).encode()
    }
}

impl Skip {
    /// Returns an administrator's order to skip a command of the cell in the entry `index`.
    /// `in_doubt` commands from that one on may have been acknowledged.
    pub fn order_for_cell(member_id: u64, index: u64, place: Option<u32>, in_doubt: u64) -> Bytes {
        let order = AccessCommand::Skip { index, place, in_doubt };
        Envelope::new(TenantId(0), member_id, Command::Access(order)).encode()
    }

    /// Returns the command that raises a cell of these members to a version that has that order.
    pub fn raise_for_order(member_id: u64, members: Vec<u64>) -> Bytes {
        let raise = Command::RaiseRules { number: Rules::WITH_BLOB_FILES.number(), members };
        Envelope::new(TenantId(0), member_id, raise).encode()
    }

    /// Returns the entry and the skip that a command of the log orders, if it is such an order.
    pub fn ordered_by(command: &Glance) -> Option<(u64, Skip)> {
        if !matches!(command.body[..], [17, 5 | 6, ..]) {
            return None;
        }

        let order = AccessCommand::decode(&mut Decoder::new(command.body.slice(1..), "command")).ok()?;
        if let AccessCommand::Stop { index, skips: true } = order {
            return Some((index, Skip::Tenant(command.tenant)));
        }
        if let AccessCommand::Skip { index, place, .. } = order {
            return Some((index, Skip::OfCell(place)));
        }
        None
    }

    /// Returns whether this skips the command of the cell at a place of the entry.
    pub(crate) fn covers(self, place: usize) -> bool {
        match self {
            Skip::Tenant(_) => false,
            Skip::OfCell(None) => true,
            Skip::OfCell(Some(skipped)) => skipped as usize == place,
        }
    }
}
