//! Names of objects. A listing alone tells their order, their times and whether they are whole.

use crate::moment::{hour_name, parse_time, time_name};

/// What replaces the salt or the key of a tenant that is shredded.
pub(crate) const SHREDDED: &[u8] = b"shredded";

/// What follows the number of one object to give that of the next. The odd number before an object
/// belongs to the copies with which tenants begin in it.
pub(crate) const STEP: u64 = 2;

/// An object of changes, or a pack of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChainLink {
    /// Its number, or that of a pack's last object. The upper half is the term of raft.
    pub(crate) last: u64,
    /// The object that it continues; 0 = none. Those in between are void.
    pub(crate) previous: u64,
    /// The second at which the leader's clock began to run without a jump.
    pub(crate) era: i64,
    /// All changes up to this second are in the chain.
    pub(crate) until: i64,
    pub(crate) key: u32,
    pub(crate) bytes: u64,
    pub(crate) is_pack: bool,
    /// It counts only once a later object completes it.
    pub(crate) is_partial: bool,
    pub(crate) has_catalog: bool,
}

impl ChainLink {
    pub(crate) fn place(&self) -> String {
        let ChainLink { last, previous, key, bytes, .. } = self;
        let folder = if self.is_pack { "packs".to_string() } else { hour_name(self.until) };
        let kind = if self.is_partial {
            "-part"
        } else if self.has_catalog {
            "-all"
        } else {
            ""
        };
        let era = time_name(self.era);
        let until = time_name(self.until);
        format!("changes/{folder}/{last:016x}-{previous:016x}-{era}-{until}-{key:08x}-{bytes}{kind}")
    }

    /// Returns the text that the sealing of its index is bound to.
    pub(crate) fn label(&self) -> String {
        ChainLink { bytes: 0, ..*self }.place()
    }

    pub(crate) fn parse(place: &str) -> Option<Self> {
        let (folder, name) = place.strip_prefix("changes/")?.split_once('/')?;
        let mut words = name.split('-');
        let link = ChainLink {
            last: hex(words.next()?)?,
            previous: hex(words.next()?)?,
            era: parse_time(words.next()?)?,
            until: parse_time(words.next()?)?,
            key: hex(words.next()?)?,
            bytes: words.next()?.parse().ok()?,
            is_pack: folder == "packs",
            is_partial: name.ends_with("-part"),
            has_catalog: name.ends_with("-all"),
        };
        (link.place() == place && link.previous < link.last).then_some(link)
    }
}

/// A tenant's whole history, as it was after an object of changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyName {
    pub(crate) tenant: u32,
    pub(crate) number: u64,
    pub(crate) era: i64,
    pub(crate) seconds: i64,
    pub(crate) key: u32,
    pub(crate) revision: i64,
}

/// One object of a copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CopyPart {
    pub(crate) copy: CopyName,
    pub(crate) number: u32,
    pub(crate) bytes: u64,
    pub(crate) checksum: u32,
    pub(crate) is_last: bool,
}

impl CopyPart {
    pub(crate) fn place(&self) -> String {
        let CopyName { tenant, number, key, revision, .. } = self.copy;
        let era = time_name(self.copy.era);
        let seconds = time_name(self.copy.seconds);
        let CopyPart { number: part, bytes, checksum, .. } = self;
        let last = if self.is_last { "-last" } else { "" };
        format!(
            "copies/{tenant:08x}/{number:016x}-{era}-{seconds}-{key:08x}-{revision}/{part:08x}-{bytes}-{checksum:08x}{last}"
        )
    }

    /// Returns the text that its sealing is bound to.
    pub(crate) fn label(&self) -> String {
        CopyPart { bytes: 0, checksum: 0, ..*self }.place()
    }

    pub(crate) fn parse(place: &str) -> Option<Self> {
        let mut words = place.strip_prefix("copies/")?.split(['-', '/']);
        let copy = CopyName {
            tenant: hex(words.next()?)?,
            number: hex(words.next()?)?,
            era: parse_time(words.next()?)?,
            seconds: parse_time(words.next()?)?,
            key: hex(words.next()?)?,
            revision: words.next()?.parse().ok()?,
        };
        let part = CopyPart {
            copy,
            number: hex(words.next()?)?,
            bytes: words.next()?.parse().ok()?,
            checksum: hex(words.next()?)?,
            is_last: place.ends_with("-last"),
        };
        (part.place() == place).then_some(part)
    }
}

pub(crate) fn salt_place(tenant: u32) -> String {
    format!("keys/{tenant:08x}")
}

pub(crate) fn parse_salt(place: &str) -> Option<u32> {
    hex(place.strip_prefix("keys/")?).filter(|tenant| salt_place(*tenant) == place)
}

/// Returns the place of the empty object which says that another one is damaged: in the sections of
/// this tenant, or with 0 as a whole.
pub(crate) fn damage_place(place: &str, tenant: u32) -> String {
    format!("{DAMAGED}{}.{tenant:08x}", place.replace('/', "_"))
}

pub(crate) const DAMAGED: &str = "changes/damaged/";

/// Returns the name of a cell's folder. `tail` tells it from that of format 1, and from the folders
/// of other timelines.
pub fn folder_name(cluster_id: u64, seconds: i64, tail: Option<u64>) -> String {
    let tail = tail.map_or_else(String::new, |tail| format!("-{tail:03x}"));
    format!("{cluster_id:016x}-{}{tail}", time_name(seconds))
}

/// Returns what [`folder_name`] was given.
pub(crate) fn parse_folder(name: &str) -> Option<(u64, i64, Option<u64>)> {
    let mut words = name.split('-');
    let cluster_id = hex(words.next()?)?;
    let seconds = parse_time(words.next()?)?;
    let tail = words.next().and_then(hex);
    (folder_name(cluster_id, seconds, tail) == name).then_some((cluster_id, seconds, tail))
}

fn hex<T: TryFrom<u64>>(word: &str) -> Option<T> {
    u64::from_str_radix(word, 16).ok()?.try_into().ok()
}

/// Returns whether a folder has format 2 or 3.
pub(crate) fn is_of_timeline(name: &str) -> bool {
    parse_folder(name).is_some_and(|(_, _, tail)| tail.is_some())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn only_the_names_that_are_written_are_read(
            (last, key, bytes) in (2u64.., any::<u32>(), any::<u64>()),
            (seconds, is_set) in (0..4_000_000_000i64, any::<[bool; 2]>()),
            tail in "[-/.~ 0-9a-z]{1,4}",
        ) {
            let link = ChainLink { last, previous: last / 2, era: seconds / 2, until: seconds, key, bytes, is_pack: is_set[0], is_partial: is_set[1], has_catalog: false };
            prop_assert_eq!(ChainLink::parse(&link.place()), Some(link));
            prop_assert_ne!(ChainLink::parse(&(link.place() + &tail)), Some(link));
            let copy = CopyName { tenant: key, number: last, era: 0, seconds, key, revision: seconds };
            let part = CopyPart { copy, number: key, bytes, checksum: key, is_last: is_set[0] };
            prop_assert_eq!(CopyPart::parse(&part.place()), Some(part));
            prop_assert_eq!(CopyPart::parse(&(part.place() + &tail)), None);
        }
    }
}
