//! Keys of the archive, and sealing with them.
//!
//! A tenant's history is sealed with a data key of its own, which is a hash of the operator's key
//! and of the tenant's salt. So whoever deletes the salt makes that history unreadable, wherever it
//! is, and a replaced key opens nothing that is written later. Format 1 has no salts, and stores
//! each data key sealed with the operator's.
//!
//! Sealed bytes are a random nonce and the output of AES-256-GCM. The place of the object goes into
//! the tag, so nobody without a key can pass one object off as another.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::Bytes;
use prost::Message;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SecureRandom as _, SystemRandom};

/// Length of a key in bytes.
pub(crate) const KEY_BYTES: usize = 32;

/// Upper limit on the unpacked bytes of a message.
const UNPACKED_BYTES_MAX: usize = 1 << 30;

/// Reason why a file holds no key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    #[error("it has no key: write one with `openssl rand -hex 32`")]
    Empty,
    #[error(
        "line {0} is no key: want 32 bytes as 64 hexadecimal digits or in base64, as `openssl rand -hex 32` prints them"
    )]
    Line(usize),
    #[error("it is no text: want 32 bytes as 64 hexadecimal digits, as `openssl rand -hex 32` prints them")]
    NoText,
}

/// A key that seals and opens.
pub(crate) struct Key(LessSafeKey, hmac::Key);

impl Key {
    pub(crate) fn new(bytes: &[u8; KEY_BYTES]) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, bytes).expect("the length is that of the algorithm");
        Key(LessSafeKey::new(key), hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    fn hash(&self, purpose: &str, salt: &[u8]) -> [u8; KEY_BYTES] {
        hmac::sign(&self.1, &[purpose.as_bytes(), salt].concat()).as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Returns the number by which names of objects tell their key. It is never 0.
    fn id(&self) -> u32 {
        u32::from_be_bytes(*self.hash("tenure key id", &[]).first_chunk().expect("it is longer")).max(1)
    }

    /// Seals `plain` for the object at this place.
    pub(crate) fn seal(&self, place: &str, plain: &[u8]) -> Vec<u8> {
        self.seal_after(&[], place, plain)
    }

    /// Returns `head`, and after it what [`Key::seal`] returns.
    pub(crate) fn seal_after(&self, head: &[u8], place: &str, plain: &[u8]) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = random();
        let mut sealed = Vec::with_capacity(head.len() + NONCE_LEN + plain.len() + AES_256_GCM.tag_len());
        sealed.extend_from_slice(head);
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(plain);

        let nonce = Nonce::assume_unique_for_key(nonce);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from(place), &mut sealed[head.len() + NONCE_LEN..]);
        sealed.extend_from_slice(tag.expect("shorter than AES-GCM's limit of 64 GiB").as_ref());
        sealed
    }

    /// Returns what was sealed for this place, or `None` for other bytes and other keys.
    pub(crate) fn open(&self, place: &str, sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, content) = sealed.split_first_chunk::<NONCE_LEN>()?;
        let mut content = content.to_vec();
        let plain = self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(place), &mut content).ok()?;
        let length = plain.len();
        content.truncate(length);
        Some(content)
    }
}

/// Packs a message before it is sealed.
pub(crate) fn pack(message: &impl Message) -> Vec<u8> {
    zstd::bulk::compress(&message.encode_to_vec(), 1).expect("memory is there")
}

/// Reads what [`pack`] wrote. `None`: the bytes are nothing of that kind.
pub(crate) fn unpack<M: Message + Default>(packed: &[u8]) -> Option<M> {
    let length = usize::try_from(zstd::zstd_safe::get_frame_content_size(packed).ok()??).ok()?;
    let encoded = zstd::bulk::decompress(packed, length.min(UNPACKED_BYTES_MAX)).ok()?;
    M::decode(Bytes::from(encoded)).ok()
}

/// Returns random bytes of the system.
pub(crate) fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).expect("the system has randomness");
    bytes
}

/// The operator's keys. The first seals. All of them open, so that a key can be replaced.
pub struct OperatorKeys(Vec<(Key, u32)>);

impl std::fmt::Debug for OperatorKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "OperatorKeys({})", self.0.len())
    }
}

impl OperatorKeys {
    /// Reads the content of a key file: a key on each line, in hexadecimal digits or in base64.
    /// Empty lines and lines that begin with `#` are skipped. A file of 32 other bytes is a key
    /// too.
    ///
    /// # Errors
    /// [`KeyError`].
    pub fn parse(content: &[u8]) -> Result<Self, KeyError> {
        Ok(OperatorKeys::of(keys_in(content)?.iter().map(Key::new).collect()))
    }

    fn of(keys: Vec<Key>) -> Self {
        OperatorKeys(keys.into_iter().map(|key| (key.id(), key)).map(|(id, key)| (key, id)).collect())
    }

    pub(crate) fn ids(&self) -> impl DoubleEndedIterator<Item = u32> + ExactSizeIterator {
        self.0.iter().map(|(_, id)| *id)
    }

    /// Internal. Returns the id of the key that seals.
    #[doc(hidden)]
    pub fn first(&self) -> u32 {
        self.0[0].1
    }

    /// Internal. Returns whether one of the keys has this id.
    #[doc(hidden)]
    pub fn has(&self, id: u32) -> bool {
        self.ids().any(|of| of == id)
    }

    /// Returns the key that a salt makes of the key with this id.
    pub(crate) fn derive(&self, id: u32, salt: &[u8]) -> Option<Key> {
        self.0.iter().find(|(_, of)| *of == id).map(|(key, _)| Key::new(&key.hash("tenure data key", salt)))
    }

    /// Internal. Seals with the first key.
    #[doc(hidden)]
    pub fn seal(&self, place: &str, plain: &[u8]) -> Vec<u8> {
        self.0[0].0.seal(place, plain)
    }

    /// Internal. Opens with any of the keys.
    #[doc(hidden)]
    pub fn open(&self, place: &str, sealed: &[u8]) -> Option<Bytes> {
        self.0.iter().find_map(|(key, _)| key.open(place, sealed)).map(Bytes::from)
    }
}

/// Internal. Returns the keys of a file in hexadecimal digits, whichever form they have there.
///
/// # Errors
/// [`KeyError`].
#[doc(hidden)]
pub fn key_lines(content: &[u8]) -> Result<Vec<String>, KeyError> {
    let line_of = |key: &[u8; KEY_BYTES]| key.iter().map(|byte| format!("{byte:02x}")).collect();
    Ok(keys_in(content)?.iter().map(line_of).collect())
}

fn keys_in(content: &[u8]) -> Result<Vec<[u8; KEY_BYTES]>, KeyError> {
    let text = match (text_of(content), content.try_into()) {
        (Some(text), _) => text,
        (None, Ok(raw)) => return Ok(vec![raw]),
        (None, Err(_)) => return Err(KeyError::NoText),
    };

    let lines = text.lines().map(str::trim).enumerate();
    let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys = lines.map(|(number, line)| key_of(line).ok_or(KeyError::Line(number + 1)));
    let keys = keys.collect::<Result<Vec<_>, KeyError>>()?;
    if keys.is_empty() { Err(KeyError::Empty) } else { Ok(keys) }
}

fn key_of(line: &str) -> Option<[u8; KEY_BYTES]> {
    let decoded = match line.len() {
        64 => (0..KEY_BYTES).map(|at| u8::from_str_radix(line.get(2 * at..2 * at + 2)?, 16).ok()).collect(),
        _ => STANDARD.decode(line).or_else(|_| STANDARD_NO_PAD.decode(line)).ok(),
    };
    decoded?.try_into().ok()
}

/// Returns the content as text, in UTF-8 or as Windows saves it, or `None` if it is none.
fn text_of(content: &[u8]) -> Option<String> {
    let unit: Option<fn([u8; 2]) -> u16> = match content {
        [0xff, 0xfe, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] => Some(u16::from_be_bytes),
        _ => None,
    };

    let text = match unit {
        Some(unit) => {
            let units = content[2..].chunks_exact(2).map(|pair| unit([pair[0], pair[1]]));
            char::decode_utf16(units).collect::<Result<String, _>>().ok()?
        }
        None => std::str::from_utf8(content).ok()?.trim_start_matches('\u{feff}').to_string(),
    };

    let is_text = text.chars().all(|of| !of.is_control() || of.is_whitespace());
    is_text.then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

    fn key_bytes() -> [u8; KEY_BYTES] {
        std::array::from_fn(|at| u8::try_from(at).unwrap())
    }

    #[test]
    fn a_key_is_read_however_it_was_saved() {
        let sealed = Key::new(&key_bytes()).seal("here", b"secret");
        let utf16 = |text: &str| -> Vec<u8> {
            [0xff, 0xfe].into_iter().chain(text.encode_utf16().flat_map(u16::to_le_bytes)).collect()
        };
        let files: [Vec<u8>; 9] = [
            HEX.into(),
            format!("{HEX}\n").into(),
            format!("  {}\r\n", HEX.to_uppercase()).into(),
            format!("\u{feff}# the cell's key\n\n{HEX}\n").into(),
            format!("{}\n", STANDARD.encode(key_bytes())).into(),
            STANDARD_NO_PAD.encode(key_bytes()).into(),
            utf16(&format!("{HEX}\r\n")),
            key_bytes().into(),
            format!("{}\n{HEX}\n", "77".repeat(32)).into(),
        ];
        for file in files {
            let keys = OperatorKeys::parse(&file).unwrap();
            assert_eq!(keys.open("here", &sealed).as_deref(), Some(&b"secret"[..]), "{file:?}");
            assert_eq!(keys.open("elsewhere", &sealed), None);
        }
    }

    #[test]
    fn what_is_no_key_is_refused() {
        let parse = |file: &[u8]| OperatorKeys::parse(file).map(drop).unwrap_err();
        assert_eq!(parse(b""), KeyError::Empty);
        assert_eq!(parse(b"# later\n"), KeyError::Empty);
        assert_eq!(parse(&HEX.as_bytes()[1..]), KeyError::Line(1));
        assert_eq!(parse(format!("{HEX}\nsecret\n").as_bytes()), KeyError::Line(2));
        assert_eq!(parse("é".repeat(32).as_bytes()), KeyError::Line(1), "64 bytes that are no digits");
        assert_eq!(parse(&[0; 31]), KeyError::NoText);
    }

    #[test]
    fn changed_bytes_do_not_open() {
        let key = Key::new(&random());
        let sealed = key.seal("here", b"secret");
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!(key.open("here", &changed), None);
            assert_eq!(key.open("here", &sealed[..at]), None);
        }
    }
}
