//! Contents of the objects. The messages are protobuf, so a later release may add fields.

use bytes::Bytes;
use prost::Message;

use crate::description::CellDescription;

/// The first byte of each object. Format 3 has it too, because only its catalogs differ.
pub(crate) const VERSION: u8 = 2;

/// What an object of changes or a pack holds. The rows' bytes follow it in their order, and then
/// the catalog.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Contents {
    /// The raft index up to which the chain has all commands.
    #[prost(uint64, tag = "1")]
    pub(crate) applied_index: u64,
    /// The cell's log has recorded the object's number.
    #[prost(bool, tag = "2")]
    pub(crate) is_announced: bool,
    /// Ordered by tenant, then by number.
    #[prost(message, repeated, tag = "3")]
    pub(crate) rows: Vec<SectionRow>,
    /// The oldest first. In a pack with a catalog, only those that follow that catalog.
    #[prost(message, repeated, tag = "4")]
    pub(crate) amendments: Vec<Amendment>,
}

/// Sections of one tenant that follow each other. Each is its object's number (8 bytes), its length
/// (4 bytes), both little endian, and a sealed [`Segment`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SectionRow {
    #[prost(uint32, tag = "1")]
    pub(crate) tenant: u32,
    /// The object with the tenant's section before, or the odd number of a copy that begins anew.
    #[prost(uint64, tag = "2")]
    pub(crate) follows: u64,
    /// The objects of the first and of the last section.
    #[prost(uint64, tag = "3")]
    pub(crate) first: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) last: u64,
    /// Earlier seconds do not need these sections.
    #[prost(int64, tag = "5")]
    pub(crate) from_seconds: i64,
    /// The tenant's revision and compact revision after them.
    #[prost(int64, tag = "6")]
    pub(crate) revision: i64,
    #[prost(int64, tag = "7")]
    pub(crate) compact_revision: i64,
    /// Checksum of its profile, its users and the number of its leases after them.
    #[prost(fixed32, tag = "8")]
    pub(crate) digest: u32,
    /// Seconds at which the tenant's state was not recorded.
    #[prost(message, repeated, tag = "9")]
    pub(crate) unknown: Vec<Seconds>,
    /// Length of the changes before compression.
    #[prost(uint64, tag = "10")]
    pub(crate) changed_bytes: u64,
    /// Length and CRC-32 of the sections.
    #[prost(uint64, tag = "11")]
    pub(crate) bytes: u64,
    #[prost(fixed32, tag = "12")]
    pub(crate) checksum: u32,
    /// The number of the tenant's keys after them. Version 0.2.0 does not write it.
    #[prost(uint64, optional, tag = "13")]
    pub(crate) keys: Option<u64>,
    /// The second in which the tenant ended, if these sections are its last. Version 0.4.0 tells
    /// that only in the catalog.
    #[prost(int64, optional, tag = "14")]
    pub(crate) gone_seconds: Option<i64>,
}

/// Both ends belong to it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Seconds {
    #[prost(int64, tag = "1")]
    pub(crate) from: i64,
    #[prost(int64, tag = "2")]
    pub(crate) until: i64,
}

/// All tenants, and the cell's own state.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Catalog {
    #[prost(message, repeated, tag = "1")]
    pub(crate) tenants: Vec<Listed>,
    /// Each is a [`tenure_storage::CellRecord`].
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) records: Vec<Bytes>,
    /// The folders that have the cell's past, the newest first.
    #[prost(string, repeated, tag = "3")]
    pub(crate) former_folders: Vec<String>,
    /// Tenants that had ended may be missing, because they have expired or the store lost them.
    #[prost(bool, tag = "4")]
    pub(crate) has_forgotten: bool,
    /// Version 0.2.0 writes neither this nor the fields that follow.
    #[prost(message, optional, tag = "5")]
    pub(crate) cell: Option<CellDescription>,
    /// Those former names among the records that the cell knows only from another cell's backup.
    #[prost(string, repeated, tag = "6")]
    pub(crate) adopted_names: Vec<String>,
    /// Those under which the cell has deleted only a forwarding record, or the copy of a move.
    #[prost(string, repeated, tag = "7")]
    pub(crate) forwarded_names: Vec<String>,
    /// In format 3 this counts, and the other fields only keep readers of format 2 out.
    #[prost(message, optional, boxed, tag = "8")]
    pub(crate) wrapped: Option<Box<WrappedCatalog>>,
}

/// A catalog that amendments may follow.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct WrappedCatalog {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    #[prost(message, required, tag = "2")]
    pub(crate) catalog: Catalog,
    /// The places of two objects, either of which has the deleted names that `catalog` leaves out.
    #[prost(string, repeated, tag = "3")]
    pub(crate) name_list: Vec<String>,
    /// What that list has, and no longer holds.
    #[prost(message, required, tag = "4")]
    pub(crate) outdated: Catalog,
}

/// What one round changes in the catalog, beyond what its rows say.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Amendment {
    /// The tenants that are new or have changed.
    #[prost(message, repeated, tag = "1")]
    pub(crate) tenants: Vec<Listed>,
    /// Each replaces all that the catalog has of its name.
    #[prost(message, repeated, tag = "2")]
    pub(crate) names: Vec<NameRecords>,
    /// The tenants that have expired.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) forgotten: Vec<u32>,
}

/// What a [`Catalog`] has of one name, beside its tenants.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct NameRecords {
    /// Empty for the records that have no name.
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) records: Vec<Bytes>,
    #[prost(bool, tag = "3")]
    pub(crate) is_adopted: bool,
    #[prost(bool, tag = "4")]
    pub(crate) is_forwarded: bool,
}

/// A tenant under one id. A restore in place gives the same UID another id.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Listed {
    #[prost(uint32, tag = "1")]
    pub(crate) id: u32,
    #[prost(string, tag = "2")]
    pub(crate) name: String,
    /// Its newest profile, as a cell stores it.
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) profile: Bytes,
    #[prost(int64, tag = "4")]
    pub(crate) since_seconds: i64,
    /// When it was found deleted, replaced or moved, with the era and the object; 0 = it is there.
    #[prost(int64, tag = "5")]
    pub(crate) gone_seconds: i64,
    #[prost(int64, tag = "6")]
    pub(crate) gone_era: i64,
    #[prost(uint64, tag = "7")]
    pub(crate) gone_number: u64,
    /// Earlier copies were sealed with a salt that is lost.
    #[prost(uint64, tag = "8")]
    pub(crate) salted_since: u64,
    /// No sections lead from earlier copies to the present.
    #[prost(uint64, tag = "9")]
    pub(crate) begun: u64,
    /// These are those of its last [`SectionRow`].
    #[prost(uint64, tag = "10")]
    pub(crate) last: u64,
    #[prost(int64, tag = "11")]
    pub(crate) revision: i64,
    #[prost(fixed32, tag = "12")]
    pub(crate) digest: u32,
    /// Length of the changes since its last copy.
    #[prost(uint64, tag = "13")]
    pub(crate) changed_bytes: u64,
    /// That of its last [`SectionRow`].
    #[prost(uint64, optional, tag = "14")]
    pub(crate) keys: Option<u64>,
}

impl Listed {
    /// Adds a row, unless it is known.
    pub(crate) fn add(&mut self, row: &SectionRow) {
        if row.last > self.last {
            self.last = row.last;
            self.revision = row.revision;
            self.digest = row.digest;
            self.keys = row.keys;
            self.changed_bytes += row.changed_bytes;
            if row.follows % 2 == 1 {
                self.begun = row.follows;
            }
        }
    }

    pub(crate) fn is_gone(&self) -> bool {
        self.gone_number != 0
    }
}

/// A section, or a part of a copy. The changes of its marks may go on in the next one.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Segment {
    #[prost(message, repeated, tag = "1")]
    pub(crate) marks: Vec<SecondMark>,
    /// In the form of docs/reference/history-format.md, without leases.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub(crate) pieces: Vec<Bytes>,
}

/// A tenant's state from one second on.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SecondMark {
    #[prost(int64, tag = "1")]
    pub(crate) seconds: i64,
    #[prost(int64, tag = "2")]
    pub(crate) revision: i64,
    #[prost(sint64, tag = "3")]
    pub(crate) compact_revision: i64,
    /// As a cell stores it. Empty: the profile and the users are those of before.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) profile: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) auth: Bytes,
    /// True if `leases` has all leases. Otherwise it has their changes, in order.
    #[prost(bool, tag = "6")]
    pub(crate) has_all_leases: bool,
    /// Pairs of an id and a TTL in seconds, which is 0 if the lease has ended.
    #[prost(sint64, repeated, tag = "7")]
    pub(crate) leases: Vec<i64>,
}
