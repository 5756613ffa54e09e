//! Pieces of a tenant's history: the form in which it travels between cells, files and the log.
//!
//! A history is a sequence of pieces. Each holds a bounded part, and names the change after which
//! it continues. So a transfer that was interrupted continues after the last piece that arrived,
//! and a piece that arrives twice is recognized. The format is the same wherever a piece is sent or
//! stored, and [`HistoryEnd`] completes a history.
//!
//! | bytes | content of a piece |
//! |---|---|
//! | 1 | version of the format: 1 |
//! | varint, varint | revision and sub-revision of the change after which the piece continues |
//! | list | leases: id, granted TTL in seconds or 0 if the lease has ended |
//! | list | changes: revision, sub-revision, 1 for a tombstone or else 0, the stored bytes |
//! | 4 | CRC-32C of all bytes before, little endian |
//!
//! | bytes | content of a [`HistoryEnd`] |
//! |---|---|
//! | 1 | version of the format: 1 |
//! | varint, varint | revision and compact revision of the tenant |
//! | rest | users and roles in the form of [`Auth`]; nothing if the tenant never had any |
//! | 4 | the same checksum |
//!
//! Revisions, lease ids and TTLs are varints in zigzag encoding. A list begins with its length, and
//! so do the stored bytes of a change.
//!
//! What must hold: changes are in ascending order, all of them after the position that the piece
//! names. A version is in stored form, as clients receive it ([`crate::key_value`]).

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::codec::{Decoder, Encoder};
use crate::error::Fault;
use crate::key_value::KeyValue;
use crate::limits::VERSION_OVERHEAD_BYTES;
use crate::tenant::auth::Auth;
use crate::types::{LeaseId, Revision};

const VERSION: u8 = 1;

/// Length of the checksum at the end of a piece.
const CHECKSUM_BYTES: usize = 4;

/// Bytes of changes after which a piece is full. A single change may be larger. Larger pieces would
/// delay the writes of other tenants, which wait until a piece is applied.
pub const PIECE_BYTES: usize = 32 << 10;

/// Changes and leases after which a piece is full, for the same reason.
pub const PIECE_CHANGES: usize = 100;

/// A bounded part of a tenant's history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Piece {
    /// Position of the last change before this piece.
    pub after: Revision,
    /// Leases with their granted TTL in seconds. They precede the changes that name them. 0: the
    /// lease has ended, after its keys were deleted.
    pub leases: Vec<(LeaseId, i64)>,
    pub changes: Vec<PastChange>,
}

/// One change of a key, at its place in the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastChange {
    pub at: Revision,
    pub is_tombstone: bool,
    /// The version as clients receive it; for a tombstone the key.
    pub stored: Bytes,
}

/// What completes a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEnd {
    /// The tenant's revision. Not below that of the last change.
    pub revision: i64,
    /// -1 = never compacted.
    pub compact_revision: i64,
    /// Users and roles. `None` if the tenant never had any.
    pub auth: Option<Auth>,
}

/// Reason why bytes are no piece.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PieceError {
    #[error("the piece is damaged: its checksum does not match; send it again")]
    Checksum,
    #[error("the piece has format {0}, and this release knows {VERSION}: use a newer release")]
    Version(u8),
    #[error("the piece has a valid checksum and no valid content: the program that wrote it is at fault")]
    Content,
}

impl Piece {
    /// Returns true if the piece should be closed before more is added to it.
    pub fn is_full(&self) -> bool {
        self.stored_bytes() >= PIECE_BYTES || self.changes.len() + self.leases.len() >= PIECE_CHANGES
    }

    /// Returns the position of the last change up to the end of this piece.
    pub fn last(&self) -> Revision {
        self.changes.last().map_or(self.after, |change| change.at)
    }

    /// Returns the length of all stored bytes.
    pub fn stored_bytes(&self) -> usize {
        self.changes.iter().map(|change| change.stored.len()).sum()
    }

    pub fn encode(&self) -> Bytes {
        let mut w = Encoder::with_capacity(self.stored_bytes() + 32 * (self.changes.len() + self.leases.len() + 1));
        w.u8(VERSION);
        encode_revision(&mut w, self.after);

        w.varint(self.leases.len() as u64);
        for (id, ttl_seconds) in &self.leases {
            w.i64(id.0);
            w.i64(*ttl_seconds);
        }

        w.varint(self.changes.len() as u64);
        for change in &self.changes {
            encode_revision(&mut w, change.at);
            w.u8(u8::from(change.is_tombstone));
            w.bytes(&change.stored);
        }
        seal(w)
    }

    /// Reads what [`Piece::encode`] wrote, and nothing else. The changes share the memory of
    /// `encoded`.
    ///
    /// # Errors
    /// [`PieceError`].
    pub fn decode(encoded: &Bytes) -> Result<Piece, PieceError> {
        decode_piece(checked(encoded)?).map_err(|_| PieceError::Content)
    }
}

impl HistoryEnd {
    pub fn encode(&self) -> Bytes {
        let mut w = Encoder::with_capacity(64);
        w.u8(VERSION);
        w.i64(self.revision);
        w.i64(self.compact_revision);
        w.tail(&self.auth.as_ref().map(Auth::encode_whole).unwrap_or_default());
        seal(w)
    }

    /// Reads what [`HistoryEnd::encode`] wrote, and nothing else.
    ///
    /// # Errors
    /// [`PieceError`].
    pub fn decode(encoded: &Bytes) -> Result<HistoryEnd, PieceError> {
        decode_end(checked(encoded)?).map_err(|_| PieceError::Content)
    }
}

/// The leases that the pieces of a history have named so far.
///
/// A history that ends before its source's present may have keys whose lease has ended since. Such
/// a key would be attached to none, and stay for ever. So it gets a lease of ten seconds.
#[derive(Debug, Default)]
pub struct NamedLeases {
    known: BTreeSet<LeaseId>,
    /// Those that the source does not have.
    ended: BTreeSet<LeaseId>,
}

impl NamedLeases {
    const TTL_SECONDS: i64 = 10;

    /// Adds the leases to a piece that its changes name and that no piece has granted. The ends of
    /// leases are taken out, and kept for [`NamedLeases::ends`].
    pub fn complete(&mut self, piece: &mut Piece) {
        piece.leases.retain(|(id, ttl_seconds)| {
            if *ttl_seconds > 0 {
                self.known.insert(*id);
                self.ended.remove(id);
            } else {
                self.ended.insert(*id);
            }
            *ttl_seconds > 0
        });

        for id in piece.changes.iter().filter_map(|change| Some(LeaseId(change.version()?.lease))) {
            if id != LeaseId::NONE && self.known.insert(id) {
                self.ended.insert(id);
                piece.leases.push((id, Self::TTL_SECONDS));
            }
        }
    }

    /// Returns the pieces that end leases after the last change. A cell keeps those that still have
    /// keys, until they expire.
    pub fn ends(&mut self, after: Revision) -> Vec<Piece> {
        let ended: Vec<_> = std::mem::take(&mut self.ended).into_iter().map(|id| (id, 0)).collect();
        ended.chunks(PIECE_CHANGES).map(|ends| Piece { after, leases: ends.to_vec(), changes: Vec::new() }).collect()
    }
}

/// Ends an encoding with its checksum.
fn seal(mut w: Encoder) -> Bytes {
    let checksum = crc32c::crc32c(w.written());
    w.tail(&checksum.to_le_bytes());
    w.finish()
}

/// Returns what precedes the checksum, if that and the version are right.
fn checked(encoded: &Bytes) -> Result<Bytes, PieceError> {
    let content_bytes = encoded.len().checked_sub(CHECKSUM_BYTES).ok_or(PieceError::Checksum)?;
    let content = encoded.slice(..content_bytes);
    let checksum = encoded.slice(content_bytes..);
    if crc32c::crc32c(&content).to_le_bytes() != checksum[..] {
        return Err(PieceError::Checksum);
    }

    match content.first() {
        Some(&VERSION) => Ok(content),
        Some(version) => Err(PieceError::Version(*version)),
        None => Err(PieceError::Content),
    }
}

fn encode_revision(w: &mut Encoder, at: Revision) {
    w.i64(at.main);
    w.varint(u64::from(at.sub));
}

fn decode_revision(r: &mut Decoder) -> Result<Revision, Fault> {
    Ok(Revision { main: r.i64()?, sub: r.varint_u32()? })
}

fn decode_end(content: Bytes) -> Result<HistoryEnd, Fault> {
    let mut r = Decoder::new(content, "end of a history");
    r.u8()?;

    let revision = r.i64()?;
    let compact_revision = r.i64()?;
    let auth = r.tail();
    let auth = if auth.is_empty() { None } else { Some(Auth::decode(auth)?) };
    Ok(HistoryEnd { revision, compact_revision, auth })
}

fn decode_piece(content: Bytes) -> Result<Piece, Fault> {
    let mut r = Decoder::new(content, "piece of history");
    r.u8()?;
    let piece = Piece {
        after: decode_revision(&mut r)?,
        leases: r.list(|r| Ok((LeaseId(r.i64()?), r.i64()?)))?,
        changes: r.list(|r| Ok(PastChange { at: decode_revision(r)?, is_tombstone: r.bool()?, stored: r.bytes()? }))?,
    };
    r.end()?;
    Ok(piece)
}

impl PastChange {
    /// Returns the fields, of which a tombstone has only the key. `None`: it is damaged.
    pub fn fields(&self) -> Option<KeyValue<'_>> {
        if self.is_tombstone { Some(KeyValue { key: &self.stored, ..KeyValue::default() }) } else { self.version() }
    }

    /// Returns the bytes by which this change of `key` counts against a quota.
    pub fn size_bytes(&self, key: &[u8]) -> u64 {
        let version_bytes = if self.is_tombstone { 0 } else { self.stored.len() };
        (key.len() + version_bytes) as u64 + VERSION_OVERHEAD_BYTES
    }

    /// Returns the version's fields, or `None` if the change is a tombstone or not in stored form.
    pub(crate) fn version(&self) -> Option<KeyValue<'_>> {
        let kv = KeyValue::decode(&self.stored).ok()?;
        let is_sound = !kv.key.is_empty()
            && (1..=kv.mod_revision).contains(&kv.create_revision)
            && kv.mod_revision == self.at.main
            // A revision changes a key once. A higher version could have no next one.
            && (1..=kv.mod_revision).contains(&kv.version)
            && kv.encoded_len() == self.stored.len();
        if !self.is_tombstone && is_sound { Some(kv) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn revision() -> impl Strategy<Value = Revision> {
        (any::<i64>(), any::<u32>()).prop_map(|(main, sub)| Revision { main, sub })
    }

    prop_compose! {
        fn piece()(
            after in revision(),
            leases in prop::collection::vec((any::<i64>().prop_map(LeaseId), any::<i64>()), 0..4),
            changes in prop::collection::vec(
                (revision(), any::<bool>(), prop::collection::vec(any::<u8>(), 0..40)), 0..4,
            ),
        ) -> Piece {
            let change = |(at, is_tombstone, stored): (_, _, Vec<u8>)| PastChange { at, is_tombstone, stored: stored.into() };
            Piece { after, leases, changes: changes.into_iter().map(change).collect() }
        }
    }

    proptest! {
        #[test]
        fn decode_reads_what_encode_wrote(piece in piece()) {
            prop_assert_eq!(Piece::decode(&piece.encode()), Ok(piece));
        }

        #[test]
        fn damage_is_found(piece in piece(), place in any::<prop::sample::Index>(), flipped in 1u8..) {
            let mut damaged = piece.encode().to_vec();
            let place = place.index(damaged.len());
            damaged[place] ^= flipped;
            prop_assert_eq!(Piece::decode(&damaged.into()), Err(PieceError::Checksum));
        }

        #[test]
        fn decode_never_panics(mut bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
            let _ = Piece::decode(&bytes.into());
        }
    }

    #[test]
    fn a_later_format_is_named() {
        let mut later = vec![2, 0];
        later.extend(crc32c::crc32c(&later).to_le_bytes());
        assert_eq!(Piece::decode(&later.into()), Err(PieceError::Version(2)));
    }
}
