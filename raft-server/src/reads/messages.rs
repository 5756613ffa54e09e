//! The messages of read rounds, and the names that tie an answer to its round.

use raft::eraftpb::{Entry, MessageType};

use crate::transport::Message;

/// Index of a heartbeat that asks a follower for a read round, and of the answer. It tells the two
/// from raft's own heartbeats, which have no index. Raft does not look at it.
const QUESTION_MARK: u64 = 1;

/// Returns a request for an index, or the answer to one. Both carry the name of the round.
pub(crate) fn read_message(kind: MessageType, from: u64, to: u64, name: Vec<u8>) -> Message {
    let entry = Entry { data: name.into(), ..Entry::default() };
    let mut message = Message { to, from, entries: vec![entry].into(), ..Message::default() };
    message.set_msg_type(kind);
    message
}

/// Returns a question to a follower, or the answer to one; see [`is_question`].
pub(super) fn heartbeat(kind: MessageType, from: u64, to: u64, term: u64, name: &[u8]) -> Message {
    let context = name.to_vec().into();
    let mut message = Message { to, from, term, index: QUESTION_MARK, context, ..Message::default() };
    message.set_msg_type(kind);
    message
}

/// Returns whether this heartbeat, or response to one, belongs to a round that a leader asked one
/// follower for.
pub(super) fn is_question(message: &Message) -> bool {
    message.index == QUESTION_MARK && !message.context.is_empty()
}

/// Returns the name of a round: the member, a random number of its incarnation, the number of the
/// round in that incarnation, and the term in which it began.
pub(super) fn round_name(member_id: u64, nonce: u64, number: u64, term: u64) -> Vec<u8> {
    [member_id, nonce, number, term].map(u64::to_be_bytes).concat()
}

/// Returns the term in a round's name. `None`: the name comes from a release that did not add it.
pub(super) fn term_of(name: &[u8]) -> Option<u64> {
    let term = name.strip_prefix(name.first_chunk::<{ 3 * size_of::<u64>() }>()?)?;
    Some(u64::from_be_bytes(term.try_into().ok()?))
}

/// Returns whether a member's request replaces an earlier one of its: it does if it is of another
/// incarnation of that member, or if its name was drawn later.
pub(super) fn replaces(name: &[u8], earlier: &[u8]) -> bool {
    let of_one_incarnation = 2 * size_of::<u64>();
    let same_incarnation = earlier.get(..of_one_incarnation).is_some_and(|incarnation| name.starts_with(incarnation));
    !same_incarnation || earlier < name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_told_from_rafts_own_heartbeats() {
        let question = heartbeat(MessageType::MsgHeartbeat, 1, 2, 3, b"name");
        assert!(is_question(&question));
        assert!(!is_question(&Message { index: 0, ..question }) && !is_question(&Message::default()));
    }

    #[test]
    fn a_name_has_its_term_and_names_of_earlier_releases_have_none() {
        let name = round_name(1, 7, 5, 3);
        assert_eq!(term_of(&name), Some(3));
        assert_eq!([&name[..24], &name[..31], b""].map(term_of), [None; 3]);
    }
}
