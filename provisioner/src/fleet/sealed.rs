//! Internal. Seals what the operator stores inside a tenant, with a key that members lack.
//!
//! A sealed value is a version, the id of its key, and the output of the backup's cipher.

pub use tenure_archive::key_lines;
use tenure_archive::{KeyError, OperatorKeys};

const VERSION: u8 = 1;

/// The first key seals. All of them open, so that a key can be replaced.
pub struct SealingKeys(OperatorKeys);

/// Why a value cannot be opened.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("a newer release has sealed them")]
    Version,
    #[error("another key has sealed them")]
    OtherKey,
    #[error("they were sealed for another namespace, or a client has changed them")]
    Changed,
}

impl SealingKeys {
    /// Reads a file like that of the backup's keys.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn parse(content: &[u8]) -> Result<Self, KeyError> {
        OperatorKeys::parse(content).map(SealingKeys)
    }

    /// Only the same `place` opens the result.
    pub fn seal(&self, place: &str, plain: &[u8]) -> Vec<u8> {
        [self.header(), self.0.seal(place, plain)].concat()
    }

    /// Returns whether the key that seals now has sealed a value.
    pub fn is_current(&self, sealed: &[u8]) -> bool {
        sealed.starts_with(&self.header())
    }

    /// Returns what was sealed for this place.
    ///
    /// # Errors
    /// [`SealError`].
    pub fn open(&self, place: &str, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let (&[version, a, b, c, d], content) = sealed.split_first_chunk().ok_or(SealError::Changed)?;
        if version != VERSION {
            return Err(SealError::Version);
        }
        if !self.0.has(u32::from_be_bytes([a, b, c, d])) {
            return Err(SealError::OtherKey);
        }
        self.0.open(place, content).map(Vec::from).ok_or(SealError::Changed)
    }

    fn header(&self) -> Vec<u8> {
        [&[VERSION][..], &self.0.first().to_be_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(digits: &str) -> SealingKeys {
        let lines = Vec::from_iter(digits.chars().map(|digit| digit.to_string().repeat(64)));
        SealingKeys::parse(lines.join("\n").as_bytes()).unwrap()
    }

    #[test]
    fn only_its_key_and_its_place_open_a_value() {
        let sealed = keys("1").seal("shop", b"a CA");
        assert_eq!(keys("21").open("shop", &sealed).unwrap(), b"a CA");
        assert!(keys("12").is_current(&sealed) && !keys("21").is_current(&sealed));

        assert_eq!(keys("2").open("shop", &sealed), Err(SealError::OtherKey));
        assert_eq!(keys("1").open("bank", &sealed), Err(SealError::Changed));
        assert_eq!(keys("1").open("shop", &sealed[..3]), Err(SealError::Changed));
        assert_eq!(keys("1").open("shop", &[2; 40]), Err(SealError::Version));
    }
}
