//! What members tell each other about their health.

/// What a heartbeat, or the answer to one, says about health.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Note {
    /// From a follower: it is not prompt. From the leader: no voter is.
    pub(crate) is_slow: bool,
    /// From a follower: it keeps sending commands that the leader has not answered.
    pub(crate) is_forwarding: bool,
    /// From the leader: it writes or verifies the snapshot that this follower needs.
    pub(crate) is_making_snapshot: bool,
    /// See [`Report`](crate::fatal::report::Report).
    pub(crate) is_applied_elsewhere: bool,
    /// From the leader: some member needs the entries after this index. 0 from version 0.5.0.
    pub(crate) needed_after: u64,
}

impl Note {
    const PRESENT: u64 = 1;
    const SLOW: u64 = 2;
    const FORWARDING: u64 = 4;
    const MAKING_SNAPSHOT: u64 = 8;
    const APPLIED_ELSEWHERE: u64 = 16;
    /// The index stands above so many bits.
    const FLAG_BITS: u32 = 12;

    pub(crate) fn encode(self) -> u64 {
        let bit = |is_set: bool, bit: u64| if is_set { bit } else { 0 };
        Note::PRESENT
            | bit(self.is_slow, Note::SLOW)
            | bit(self.is_forwarding, Note::FORWARDING)
            | bit(self.is_making_snapshot, Note::MAKING_SNAPSHOT)
            | bit(self.is_applied_elsewhere, Note::APPLIED_ELSEWHERE)
            | self.needed_after << Note::FLAG_BITS
    }

    /// `None`: the message has no note, as those of read rounds and of version 0.2.0.
    pub(crate) fn decode(bits: u64) -> Option<Note> {
        if bits & Note::PRESENT == 0 {
            return None;
        }

        Some(Note {
            is_slow: bits & Note::SLOW != 0,
            is_forwarding: bits & Note::FORWARDING != 0,
            is_making_snapshot: bits & Note::MAKING_SNAPSHOT != 0,
            is_applied_elsewhere: bits & Note::APPLIED_ELSEWHERE != 0,
            needed_after: bits >> Note::FLAG_BITS,
        })
    }
}
