//! Identity of a tenant and of a cell: what tells one history from another.
//!
//! Names, ids and revisions come again after a deletion, a forced cell or a restore. A UID does
//! not. A timeline changes wherever a history can fork, as in PostgreSQL (docs/design/backup.md,
//! "Timelines").
//!
//! `apply` has no randomness. So a command gives the cell a random timeline, and all later UIDs and
//! timelines are hashes of it.

use bytes::Bytes;

use crate::codec::{Decoder, Encoder};
use crate::error::Fault;

const ROW_VERSION: u8 = 1;

/// Former folders of the backup that a cell remembers. The oldest is forgotten first.
const FORMER_FOLDERS_MAX: usize = 16;

/// Writers of the backup that a cell remembers. The objects of an earlier one count as foreign.
const WRITERS_MAX: usize = 64;

/// Which tenant this is, and which of its histories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lineage {
    /// Stays through moves, restores in place and a rebuilt cell.
    pub uid: u128,
    pub timeline: u64,
    /// The timeline from which this one has forked; 0 = none.
    pub parent: u64,
    /// The last revision that both timelines share.
    pub fork_revision: i64,
    /// The second of the backup to which the tenant was restored; 0 = it forked in another way.
    pub restored_seconds: i64,
    /// How often its CAs were set. Of two profiles, this tells which has the later ones.
    pub(crate) ca_changes: u64,
    /// What this cell's CA signed for the name before this time was for another tenant. Unlike a
    /// revocation, this spares the certificates of other cells, and does not move with the tenant.
    pub(crate) signed_from_ms: i64,
}

impl Lineage {
    /// Returns the lineage of a tenant that was created before its cell had a timeline. Moves and
    /// restores in place keep both arguments, so every cell and every backup derives the same.
    pub(crate) fn derived(name: &str, created_at_ms: i64) -> Self {
        Lineage::new(hash(&[name.as_bytes(), &created_at_ms.to_le_bytes()]))
    }

    pub(crate) fn new(uid: u128) -> Self {
        Lineage { uid, timeline: timeline_of(uid), ..Lineage::default() }
    }

    /// Returns the next timeline, which `seed` tells from all others.
    pub(crate) fn forked(self, seed: u128, fork_revision: i64) -> Self {
        Lineage { timeline: timeline_of(seed), parent: self.timeline, fork_revision, restored_seconds: 0, ..self }
    }

    /// Returns the UID in the usual form of a UUID.
    pub fn uid_text(&self) -> String {
        let hex = format!("{:032x}", self.uid);
        [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
    }

    pub(crate) fn encode(&self, w: &mut Encoder) {
        w.bytes(&self.uid.to_be_bytes());
        w.varint(self.timeline);
        w.varint(self.parent);
        w.i64(self.fork_revision);
        w.i64(self.restored_seconds);
        w.varint(self.ca_changes);
        w.i64(self.signed_from_ms);
    }

    pub(crate) fn decode(r: &mut Decoder) -> Result<Self, Fault> {
        let uid = u128::from_be_bytes(r.bytes()?[..].try_into().map_err(|_| r.corrupt("UID"))?);
        Ok(Lineage {
            uid,
            timeline: r.varint()?,
            parent: r.varint()?,
            fork_revision: r.i64()?,
            restored_seconds: r.i64()?,
            ca_changes: r.varint()?,
            signed_from_ms: r.i64()?,
        })
    }
}

/// FNV-1a of 128 bits, with a last round that spreads the final bytes. Stored state depends on it.
pub(crate) fn hash(parts: &[&[u8]]) -> u128 {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let bytes = parts.iter().flat_map(|part| part.iter());
    let hash = bytes.fold(BASIS, |hash, byte| (hash ^ u128::from(*byte)).wrapping_mul(PRIME));
    let hash = (hash ^ (hash >> 64)).wrapping_mul(BASIS);
    hash ^ (hash >> 64)
}

fn timeline_of(seed: u128) -> u64 {
    u64::try_from(hash(&[&seed.to_le_bytes()]) >> 64).expect("64 bits are left").max(1)
}

/// The timeline of a cell, and its place in the backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CellTimeline {
    /// 0 until all members know timelines.
    pub id: u64,
    /// The folder of this timeline's backup.
    pub folder: String,
    /// The folders that have the cell's past, the newest first.
    pub former_folders: Vec<String>,
    /// An object was announced for that folder.
    pub has_objects: bool,
    /// The first and the last object that each of the recent writers has announced.
    pub(crate) announced: Vec<(u64, u64)>,
}

impl CellTimeline {
    /// Returns whether this state continues the one that an object of the backup has.
    pub fn continues(&self, object: u64) -> bool {
        self.announced.iter().any(|(first, last)| (*first..=*last).contains(&object))
    }

    /// Internal. Returns the first and the last object of each recent writer, the oldest first.
    #[doc(hidden)]
    pub fn announced(&self) -> &[(u64, u64)] {
        &self.announced
    }

    /// Returns whether a backup was ever written. Data is then dropped only once the backup has it.
    pub fn is_backed_up(&self) -> bool {
        !self.announced.is_empty()
    }

    pub(crate) fn announce(&mut self, first: u64, last: u64) {
        self.has_objects = true;
        match self.announced.iter_mut().find(|(of, _)| *of == first) {
            Some((_, known)) => *known = last.max(*known),
            None => self.announced.push((first, last)),
        }

        let surplus = self.announced.len().saturating_sub(WRITERS_MAX);
        self.announced.drain(..surplus);
    }

    /// Adds older folders after the known ones.
    pub(crate) fn remember(&mut self, folders: impl IntoIterator<Item = String>) {
        for folder in folders {
            let is_new = !folder.is_empty() && folder != self.folder && !self.former_folders.contains(&folder);
            if is_new && self.former_folders.len() < FORMER_FOLDERS_MAX {
                self.former_folders.push(folder);
            }
        }
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut w = Encoder::with_capacity(128);
        w.u8(ROW_VERSION);
        w.varint(self.id);
        w.bytes(self.folder.as_bytes());
        w.strings(&self.former_folders);
        w.u8(self.has_objects.into());

        w.varint(self.announced.len() as u64);
        for (first, last) in &self.announced {
            w.varint(*first);
            w.varint(*last);
        }
        w.finish()
    }

    pub(crate) fn decode(stored: Bytes) -> Result<Self, Fault> {
        let mut r = Decoder::new(stored, "timeline row");
        if r.u8()? != ROW_VERSION {
            return Err(r.corrupt("timeline row version"));
        }

        let id = r.varint()?;
        let folder = r.string()?;
        let former_folders = r.list(Decoder::string)?;
        let has_objects = r.u8()? != 0;
        let announced = r.list(|r| Ok((r.varint()?, r.varint()?)))?;
        r.end()?;
        Ok(CellTimeline { id, folder, former_folders, has_objects, announced })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_uid_never_changes() {
        assert_eq!(Lineage::derived("acme", 1_700_000_000_000).uid_text(), "91e6dfa7-63bc-2f9e-20ae-802317c169a1");
    }
}
