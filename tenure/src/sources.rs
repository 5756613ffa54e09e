//! Tells the copy of a restore from that of an import or a move, which may be the only one.

use tenure_storage::profile::STOPPED_LABEL;

/// Letters of the shortest word with which a source begins.
const WORD_LETTERS_MIN: usize = 4;

/// A source begins with a word for its kind, except that of a file, which begins with a checksum.
/// The cell replaces the source of a transfer that it has stopped.
pub(crate) fn is_restore(source: &[u8]) -> bool {
    let word = source.split(|byte| *byte == b' ').next().unwrap_or_default();
    let is_word = word.len() >= WORD_LETTERS_MIN && word.iter().all(u8::is_ascii_graphic);
    !is_word || [&b"backup"[..], b"tenant", STOPPED_LABEL.as_bytes()].contains(&word)
}
