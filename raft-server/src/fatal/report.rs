//! What a heartbeat, or the answer to one, says about its sender's state.
//!
//! Raft leaves these fields of both messages unused, and earlier releases ignore those that they do
//! not know:
//!
//! | field | content | since |
//! |---|---|---|
//! | `index` | the applied index | 0.4.0 |
//! | `log_term` | the id of the tenant before whose command the sender waits, or 0 | 0.4.0 |
//! | `reject_hint` | the [`Note`], which has `is_applied_elsewhere` | 0.4.0 |
//! | `request_snapshot` | 0, or for a blocked sender 1, or 2 plus the command's place | 0.5.0 |
//! | `commit_term` | `reached_index`, or 0 | 0.5.0 |

use tenure_storage::TenantId;

use super::record::FatalCommand;
use crate::health::Note;
use crate::transport::Message;

/// One member's state, as far as fatal commands depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    /// 0 from version 0.3.0.
    pub(crate) applied_index: u64,
    pub(crate) blocked_at: Option<FatalCommand>,
    /// The sender has heard that a voter has applied the entry at which the sender is blocked.
    pub(crate) is_applied_elsewhere: bool,
    /// The sender has never applied a later entry, not even before a crash. `None` from 0.4.0.
    pub(crate) reached_index: Option<u64>,
}

impl Report {
    /// Writes the report and the note into a message.
    pub(crate) fn encode(self, note: Note, message: &mut Message) {
        message.index = self.applied_index;
        message.reject_hint = Note { is_applied_elsewhere: self.is_applied_elsewhere, ..note }.encode();
        message.commit_term = self.reached_index.unwrap_or(0);

        let Some(fatal) = self.blocked_at else { return };
        message.log_term = fatal.tenant.map_or(0, |tenant| tenant.0.into());
        message.request_snapshot = fatal.place.map_or(1, |place| u64::from(place) + 2);
    }

    /// Reads what [`Report::encode`] wrote. `note` is that of the message.
    pub(crate) fn decode(note: Note, message: &Message) -> Report {
        let tenant = u32::try_from(message.log_term).ok().filter(|id| *id != 0).map(TenantId);
        let place = message.request_snapshot.checked_sub(2).and_then(|place| u32::try_from(place).ok());
        let is_blocked = tenant.is_some() || message.request_snapshot != 0;

        Report {
            applied_index: message.index,
            blocked_at: is_blocked.then(|| FatalCommand { index: message.index.saturating_add(1), tenant, place }),
            is_applied_elsewhere: note.is_applied_elsewhere,
            reached_index: (message.commit_term != 0).then_some(message.commit_term),
        }
    }

    /// Returns whether the sender waits for the same order as a member that is blocked at `fatal`.
    pub(crate) fn waits_for(&self, fatal: FatalCommand) -> bool {
        self.blocked_at.is_some_and(|own| own.order() == fatal.order())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(message: &Message) -> Report {
        Report::decode(Note::decode(message.reject_hint).unwrap(), message)
    }

    #[test]
    fn a_report_is_read_as_it_was_written() {
        let at = |tenant: Option<u32>, place| Some(FatalCommand { index: 10, tenant: tenant.map(TenantId), place });
        for blocked_at in [None, at(Some(7), None), at(Some(7), Some(0)), at(None, None), at(None, Some(3))] {
            let report = Report { applied_index: 9, blocked_at, is_applied_elsewhere: true, reached_index: Some(40) };
            let mut message = Message::default();
            report.encode(Note::default(), &mut message);
            assert_eq!(read(&message), report);
        }
    }

    #[test]
    fn version_0_4_0_tells_neither_the_place_nor_how_far_it_has_come() {
        let message = Message { index: 9, log_term: 7, reject_hint: Note::default().encode(), ..Message::default() };
        let blocked_at = Some(FatalCommand { index: 10, tenant: Some(TenantId(7)), place: None });
        assert_eq!(read(&message), Report { applied_index: 9, blocked_at, ..Report::default() });
    }
}
