//! The orders by which a cell gets past a command that ends members (docs/design/replication.md,
//! "Fatal commands").

use bytes::Bytes;

use super::access::AccessCommand;
use super::envelope::{Command, Envelope, TenantCommand};
use super::glance::Glance;
use crate::codec::Decoder;
use crate::tenant::missing::{MISSING_WRITES_LABEL, MissingWrites};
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
    let is_of_note = |(name, value): &(String, Option<String>)| {
        value.is_some() && [STOPPED_LABEL, MISSING_WRITES_LABEL].contains(&name.as_str())
    };
    limits.is_empty() && !labels.is_empty() && labels.iter().all(is_of_note)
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
    pub fn encode_note(self, member_id: u64, request: Option<&Glance>, missing: Option<&MissingWrites>) -> Bytes {
        let mut cause = cause_at(self.index);
        if let Some(request) = request {
            cause = format!("{cause} ({request})");
        }

        let mut labels = vec![(STOPPED_LABEL.to_string(), Some(cause))];
        if let Some(missing) = missing {
            labels.push((MISSING_WRITES_LABEL.to_string(), Some(missing.to_label())));
        }
        let update = TenantCommand::Update { limits: Vec::new(), labels };
        Envelope::new(self.tenant, member_id, Command::Tenant(update)).encode()
    }
}

impl Skip {
    /// Returns an administrator's order to skip a command of the cell in the entry `index`.
    pub fn order_for_cell(member_id: u64, index: u64, place: Option<u32>) -> Bytes {
        Envelope::new(TenantId(0), member_id, Command::Access(AccessCommand::Skip { index, place })).encode()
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
        if let AccessCommand::Skip { index, place } = order {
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
