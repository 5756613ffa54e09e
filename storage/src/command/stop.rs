//! The order to stop a tenant whose command ends members (decision 0031).

use bytes::Bytes;

use super::access::AccessCommand;
use super::envelope::{Command, Envelope};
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

impl StopOrder {
    /// Returns the order as a command of the log.
    pub fn encode(self, member_id: u64) -> Bytes {
        let StopOrder { tenant, index, skips } = self;
        Envelope::new(tenant, member_id, Command::Access(AccessCommand::Stop { index, skips })).encode()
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
