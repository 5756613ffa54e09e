//! The order to stop a tenant whose command ends members (docs/design/replication.md, "Fatal
//! commands").

use bytes::Bytes;

use super::access::AccessCommand;
use super::envelope::{Command, Envelope, TenantCommand};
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

/// Returns the value of the [`STOPPED_LABEL`] for a command in this entry.
pub(crate) fn cause_at(index: u64) -> String {
    format!("its command in entry {index} of the log ends members")
}

impl StopOrder {
    /// Returns the order as a command of the log.
    pub fn encode(self, member_id: u64) -> Bytes {
        let StopOrder { tenant, index, skips } = self;
        Envelope::new(tenant, member_id, Command::Access(AccessCommand::Stop { index, skips })).encode()
    }

    /// Returns commands that every release knows, and that stop a tenant without skipping. They do
    /// not reach a tenant that arrives or moves.
    pub fn encode_as_suspension(self, member_id: u64) -> Vec<Bytes> {
        let labels = vec![(STOPPED_LABEL.to_string(), Some(cause_at(self.index)))];
        [TenantCommand::Update { limits: Vec::new(), labels }, TenantCommand::SetPhase(TenantPhase::Suspended)]
            .map(|command| Envelope::new(self.tenant, member_id, Command::Tenant(command)).encode())
            .into()
    }

    /// Returns `None` for any other command of the log. A tenant's own command is not decoded,
    /// because decoding may be what ends members.
    pub fn decode(command: &Bytes) -> Option<StopOrder> {
        if Envelope::owner(command).is_some() {
            return None;
        }
        let Envelope { tenant, command, .. } = Envelope::decode(command.clone()).ok()?;
        let Command::Access(AccessCommand::Stop { index, skips }) = command else { return None };
        Some(StopOrder { tenant, index, skips })
    }
}
