//! Contents of the archive's objects (docs/reference/backup-format.md).
//!
//! Each object begins with the version of the format. What follows is sealed. The messages are
//! protobuf, so a later release may add fields.

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message;

/// Version of the format, the first byte of each object.
pub(crate) const VERSION: u8 = 1;

/// Bytes before the sealed index of an object of changes: the version and the index's length.
pub(crate) const CHANGES_HEAD_BYTES: usize = 5;

/// What the archive of a cell says about its cell.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct About {
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// When the cell was made, in seconds since 1970.
    #[prost(int64, tag = "2")]
    pub created_seconds: i64,
}

/// What an object of changes holds.
#[derive(Clone, PartialEq, Message)]
pub struct Index {
    /// All changes up to this second are in the archive, in seconds since 1970.
    #[prost(int64, tag = "1")]
    pub until_seconds: i64,
    /// From this second on it is known at which revision each tenant was in each second.
    #[prost(int64, tag = "2")]
    pub from_seconds: i64,
    /// True if `tenants` has all tenants. Otherwise it has those that changed.
    #[prost(bool, tag = "3")]
    pub is_complete: bool,
    #[prost(message, repeated, tag = "4")]
    pub tenants: Vec<Entry>,
}

/// What the archive has of a tenant.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(uint32, tag = "1")]
    pub id: u32,
    #[prost(string, tag = "2")]
    pub name: String,
    /// When the tenant was first seen.
    #[prost(int64, tag = "3")]
    pub since_seconds: i64,
    /// When the tenant was found deleted; 0 = it exists.
    #[prost(int64, tag = "4")]
    pub gone_seconds: i64,
    /// The archive has all changes up to this revision.
    #[prost(int64, tag = "5")]
    pub revision: i64,
    /// Number of leases, and their checksum; 0 = unknown.
    #[prost(uint64, tag = "6")]
    pub leases: u64,
    #[prost(fixed32, tag = "11")]
    pub leases_checksum: u32,
    /// Checksum of the tenant's profile, users and roles.
    #[prost(fixed32, tag = "7")]
    pub settings: u32,
    /// The newest complete copy.
    #[prost(message, optional, tag = "8")]
    pub copy: Option<Copy>,
    /// Bytes of changes since that copy.
    #[prost(uint64, tag = "9")]
    pub changed_bytes: u64,
    /// Length of the tenant's section in this object; 0 = there is none.
    #[prost(uint64, tag = "10")]
    pub section_bytes: u64,
}

/// A copy of a tenant's whole history.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Copy {
    /// Folder of its objects.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The first second at which the tenant had its revision or a later one.
    #[prost(int64, tag = "2")]
    pub seconds: i64,
    #[prost(int64, tag = "3")]
    pub revision: i64,
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
}

/// A part of a tenant's history, with what else belongs to the tenant.
#[derive(Clone, PartialEq, Message)]
pub struct Section {
    /// The changes continue after this revision and sub-revision.
    #[prost(int64, tag = "1")]
    pub after_revision: i64,
    #[prost(uint32, tag = "2")]
    pub after_sub: u32,
    /// The tenant's revision at some seconds, in ascending order.
    #[prost(message, repeated, tag = "3")]
    pub samples: Vec<Sample>,
    /// True if `leases` has all leases that the tenant has. Otherwise they are those of before.
    #[prost(bool, tag = "4")]
    pub has_leases: bool,
    #[prost(message, repeated, tag = "5")]
    pub leases: Vec<Lease>,
    /// Pieces of history, in the form of docs/reference/history-format.md.
    #[prost(bytes = "bytes", repeated, tag = "6")]
    pub pieces: Vec<Bytes>,
    /// End of the history, in the same form. Empty: further changes of the same revision follow in
    /// the next section.
    #[prost(bytes = "bytes", tag = "7")]
    pub end: Bytes,
    /// The tenant's profile, as a cell stores it.
    #[prost(bytes = "bytes", tag = "8")]
    pub profile: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Sample {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int64, tag = "2")]
    pub revision: i64,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Lease {
    #[prost(sint64, tag = "1")]
    pub id: i64,
    #[prost(int64, tag = "2")]
    pub ttl_seconds: i64,
}

/// Returns an object of one sealed message.
pub(crate) fn object(sealed: &[u8]) -> Bytes {
    let mut object = BytesMut::with_capacity(1 + sealed.len());
    object.put_u8(VERSION);
    object.put_slice(sealed);
    object.freeze()
}

/// Returns an object of changes: the sealed index and the sealed sections.
pub(crate) fn changes_object(index: &[u8], sections: &[Vec<u8>]) -> Bytes {
    let bytes = sections.iter().map(Vec::len).sum::<usize>();
    let mut object = BytesMut::with_capacity(CHANGES_HEAD_BYTES + index.len() + bytes);
    object.put_u8(VERSION);
    object.put_u32_le(u32::try_from(index.len()).expect("an index is far shorter than 4 GiB"));
    object.put_slice(index);
    for section in sections {
        object.put_slice(section);
    }
    object.freeze()
}
