//! The entries of etcd's buckets, decoded.

use bytes::Bytes;
use prost::Message;

use crate::error::FileError;
use crate::image::PageEntry;
use crate::writer::Element;

/// The place of a change in the history of an etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ChangePosition {
    /// The revision that the change made.
    pub main: i64,
    /// Counts the changes of the revision, from 0 on.
    pub sub: i64,
}

/// One change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub at: ChangePosition,
    pub kind: ChangeKind,
    /// The stored `mvccpb.KeyValue`, to the byte; of a tombstone it has the key alone. It shares
    /// memory with the changes around it, up to 256 KiB.
    pub record: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    Put,
    Tombstone,
    /// Nothing changed, and the record is empty. `etcdutl snapshot restore --bump-revision` writes
    /// one, so that the next revision is greater.
    Nothing,
}

/// A lease that was granted and not yet revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavedLease {
    pub id: i64,
    /// The TTL that was granted. The file does not say how much of it is left.
    pub ttl_seconds: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedUser {
    pub name: String,
    /// The bcrypt hash of the password. `None`: the user logs in by certificate alone.
    pub password: Option<Bytes>,
    pub roles: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedRole {
    pub name: String,
    pub permissions: Vec<SavedPermission>,
}

/// What a role may do with a range of keys.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SavedPermission {
    /// etcd's number: 0 reads, 1 writes, 2 does both.
    #[prost(int32, tag = "1")]
    pub kind: i32,
    #[prost(bytes = "bytes", tag = "2")]
    pub key: Bytes,
    /// As in a request: empty for `key` alone, one zero byte for all keys from `key` on.
    #[prost(bytes = "bytes", tag = "3")]
    pub range_end: Bytes,
}

/// `leasepb.Lease`.
#[derive(Clone, PartialEq, Message)]
struct LeaseMessage {
    #[prost(int64, tag = "1")]
    id: i64,
    #[prost(int64, tag = "2")]
    ttl_seconds: i64,
}

/// `authpb.User`.
#[derive(Clone, PartialEq, Message)]
struct UserMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bytes = "bytes", tag = "2")]
    password: Bytes,
    #[prost(string, repeated, tag = "3")]
    roles: Vec<String>,
    #[prost(message, optional, tag = "4")]
    options: Option<OptionsMessage>,
}

/// `authpb.UserAddOptions`.
#[derive(Clone, PartialEq, Message)]
struct OptionsMessage {
    #[prost(bool, tag = "1")]
    has_no_password: bool,
}

/// `authpb.Role`.
#[derive(Clone, PartialEq, Message)]
struct RoleMessage {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    permissions: Vec<SavedPermission>,
}

const SEPARATOR: u8 = b'_';
const TOMBSTONE: u8 = b't';

impl ChangePosition {
    /// Returns the key that a change has in the file, without the mark of a tombstone.
    pub(crate) fn key(self) -> Vec<u8> {
        [&self.main.to_be_bytes()[..], &[SEPARATOR], &self.sub.to_be_bytes()].concat()
    }

    /// Reads such a key. Also returns whether it has the mark.
    pub(crate) fn of_key(key: &[u8]) -> Option<(ChangePosition, bool)> {
        let (main, rest) = key.split_first_chunk()?;
        let (sub, mark) = rest.strip_prefix(&[SEPARATOR])?.split_first_chunk()?;
        let at = ChangePosition { main: i64::from_be_bytes(*main), sub: i64::from_be_bytes(*sub) };

        let is_marked = mark == [TOMBSTONE];
        let is_valid = at.main >= 0 && at.sub >= 0 && (is_marked || mark.is_empty());
        is_valid.then_some((at, is_marked))
    }
}

fn damaged(entry: &PageEntry, what: &'static str) -> FileError {
    FileError::Damaged { page: entry.page, what }
}

fn message<M: Message + Default>(entry: &PageEntry, what: &'static str) -> Result<M, FileError> {
    M::decode(entry.value.clone()).map_err(|_| damaged(entry, what))
}

impl Change {
    pub(crate) fn to_element(&self) -> Element {
        let mut key = self.at.key();
        if self.kind == ChangeKind::Tombstone {
            key.push(TOMBSTONE);
        }
        Element::entry(&key, self.record.clone())
    }

    pub(crate) fn from_entry(entry: PageEntry) -> Result<Self, FileError> {
        let position = ChangePosition::of_key(&entry.key);
        let (at, is_marked) = position.ok_or_else(|| damaged(&entry, "it has a key that is no revision"))?;
        let kind = match is_marked {
            _ if entry.value.is_empty() => ChangeKind::Nothing,
            true => ChangeKind::Tombstone,
            false => ChangeKind::Put,
        };
        Ok(Change { at, kind, record: entry.value })
    }
}

impl SavedLease {
    pub(crate) fn to_element(self) -> Element {
        let SavedLease { id, ttl_seconds } = self;
        Element::entry(&id.to_be_bytes(), LeaseMessage { id, ttl_seconds }.encode_to_vec())
    }

    pub(crate) fn from_entry(entry: PageEntry) -> Result<Self, FileError> {
        let LeaseMessage { id, ttl_seconds } = message(&entry, "it has a lease that cannot be decoded")?;
        if *entry.key != id.to_be_bytes() {
            return Err(damaged(&entry, "it has a lease under another id"));
        }
        Ok(SavedLease { id, ttl_seconds })
    }
}

impl SavedUser {
    pub(crate) fn to_element(&self) -> Element {
        let SavedUser { name, password, roles } = self.clone();
        let options = Some(OptionsMessage { has_no_password: password.is_none() });
        let user = UserMessage { name, password: password.unwrap_or_default(), roles, options };
        Element::entry(self.name.as_bytes(), user.encode_to_vec())
    }

    pub(crate) fn from_entry(entry: PageEntry) -> Result<Self, FileError> {
        let user: UserMessage = message(&entry, "it has a user that cannot be decoded")?;
        let has_password = !user.options.is_some_and(|options| options.has_no_password);
        let password = if has_password { Some(user.password) } else { None };
        Ok(SavedUser { name: user.name, password, roles: user.roles })
    }
}

impl SavedRole {
    pub(crate) fn to_element(&self) -> Element {
        let SavedRole { name, permissions } = self.clone();
        Element::entry(self.name.as_bytes(), RoleMessage { name, permissions }.encode_to_vec())
    }

    pub(crate) fn from_entry(entry: PageEntry) -> Result<Self, FileError> {
        let RoleMessage { name, permissions } = message(&entry, "it has a role that cannot be decoded")?;
        Ok(SavedRole { name, permissions })
    }
}
