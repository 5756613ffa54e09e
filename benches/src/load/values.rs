//! Values like the objects that a kube-apiserver stores.

use std::hash::{DefaultHasher, Hasher as _};
use std::ops::Range;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

/// Kind of the objects that a load writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Values {
    /// Text of which a fifth is the object's own. A write changes a few bytes of it.
    Plain,
    /// Random bytes, which differ in each write.
    Encrypted,
}

/// A plain object repeats this line.
const LINE: &[u8] = br#"{"type":"Condition000","status":"True","observed":{"uid":"0000000000000000"}},"#;

/// The digits of [`LINE`] that count the lines, and those that differ from object to object.
const COUNTING_DIGITS: Range<usize> = 18..21;
const OWN_DIGITS: Range<usize> = 58..74;

/// Bytes at the start of a plain object that each write changes.
const CHANGED_BYTES: usize = 16;

impl Values {
    /// The name on the command line and in tables.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Values::Plain => "plain",
            Values::Encrypted => "encrypted",
        }
    }

    /// Returns the next version of the object with this key.
    pub(super) fn next_version(self, key: &[u8], bytes: usize) -> Vec<u8> {
        // A client's own generator would repeat its values in the next run.
        let mut random = SmallRng::seed_from_u64(rand::random());

        if self == Values::Encrypted {
            let mut value = vec![0; bytes];
            random.fill(&mut value[..]);
            return value;
        }

        let mut value = text_of(key, bytes);
        random.fill(&mut value[..bytes.min(CHANGED_BYTES)]);
        value
    }
}

/// Returns the same text whenever it gets the same key.
fn text_of(key: &[u8], bytes: usize) -> Vec<u8> {
    let mut hasher = DefaultHasher::new();
    hasher.write(key);
    let mut own = SmallRng::seed_from_u64(hasher.finish());

    let mut text = LINE.repeat(bytes.div_ceil(LINE.len()));
    for (number, line) in text.chunks_exact_mut(LINE.len()).enumerate() {
        write_hex(&mut line[COUNTING_DIGITS], number as u64);
        write_hex(&mut line[OWN_DIGITS], own.random());
    }

    text.truncate(bytes);
    text
}

/// Writes the last digits of a number. `format!` would take a flood's CPU from the server.
fn write_hex(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b"0123456789abcdef"[(number % 16) as usize];
        number /= 16;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: usize = 20_000;

    fn differing_bytes(values: Values, keys: [&[u8]; 2]) -> usize {
        let [one, other] = keys.map(|key| values.next_version(key, BYTES));
        one.iter().zip(&other).filter(|(one, other)| one != other).count()
    }

    #[test]
    fn a_plain_object_has_its_own_fifth_and_changes_little() {
        let between_objects = differing_bytes(Values::Plain, [b"a", b"b"]);
        assert!((BYTES / 6..BYTES / 4).contains(&between_objects), "{between_objects}");

        let between_versions = differing_bytes(Values::Plain, [b"a", b"a"]);
        assert!((1..=CHANGED_BYTES).contains(&between_versions), "{between_versions}");
    }

    #[test]
    fn an_encrypted_object_changes_whole() {
        assert!(differing_bytes(Values::Encrypted, [b"a", b"a"]) > BYTES * 9 / 10);
    }

    #[test]
    fn a_value_has_the_size_that_was_asked_for() {
        for values in [Values::Plain, Values::Encrypted] {
            for bytes in [0, 1, LINE.len(), BYTES] {
                assert_eq!(values.next_version(b"a", bytes).len(), bytes);
            }
        }
    }
}
