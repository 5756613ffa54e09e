//! A tenant as a database file of etcd. `etcdctl snapshot save` fetches it, and `etcdutl snapshot
//! restore` makes an etcd of it (docs/etcd-behaviour.md, "Snapshot file").
//!
//! The file has the tenant's keys with their history, back to its compaction, its leases, and its
//! users and roles, all at one point in time. Revisions, create revisions and versions are the
//! tenant's own, so clients that continue on the restored etcd see none of them go back. Members,
//! alarms and raft's indexes belong to a cluster, not to its data. `etcdutl` writes those for the
//! members that it is given.
//!
//! Life of a backup:
//!
//! 1. A first pass over the changes counts the pages that they will take (`tenure-etcd-file`).
//! 2. A second pass writes these pages.
//!
//! Both passes go in steps. A step reads a bounded number of rows and writes about [`STEP_BYTES`],
//! so no reading thread works long for one tenant.
//!
//! What must hold: no file is made on this member. Memory holds one step of the image, whatever its
//! size.

pub(super) mod snapshot;

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tenure_etcd_file::snapshot::{BUCKETS, READABLE_SINCE};
use tenure_etcd_file::{Element, Layout, PAGE_BYTES, Pages, Tree};
use tenure_storage::auth::{Role, User};
use tenure_storage::engine::{Engine, Reader};
use tenure_storage::{Auth, Fault, History, LeaseId, PermissionKind, ReadError, Revision, RocksEngine, TenantReader};

use crate::proto::{authpb, leasepb};

/// Bytes after which a step ends. A single value may be larger.
const STEP_BYTES: usize = 256 << 10;

/// One backup while it is made.
pub(crate) struct Backup {
    history: History<<RocksEngine as Engine>::View<'static>>,
    /// Known once the pages are counted.
    layout: Option<Layout>,
    pass: Pass,
    hash: Sha256,
}

/// The result of a step.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum BackupStep {
    /// Pages were counted. Has the size of the whole image once all are.
    Counted(Option<u64>),
    /// The next bytes of the image.
    Bytes(Vec<u8>),
    /// The last bytes, and the SHA-256 of the image.
    Last(Vec<u8>, [u8; 32]),
}

impl Backup {
    /// Begins a backup of the tenant's current state.
    ///
    /// # Errors
    /// As [`TenantReader::history`].
    pub(crate) fn begin(reader: &TenantReader<RocksEngine>) -> Result<Self, ReadError> {
        let pass = Pass::new(Pages::counted());
        Ok(Backup { history: reader.history()?, layout: None, pass, hash: Sha256::new() })
    }

    /// Takes the next step. Must not be called after [`BackupStep::Last`].
    ///
    /// # Errors
    /// Any [`Fault`] ends this member.
    pub(crate) fn step(&mut self) -> Result<BackupStep, Fault> {
        let end = self.pass.step(&self.history)?;
        let Some(counted) = self.layout else {
            let Some(layout) = end else { return Ok(BackupStep::Counted(None)) };
            self.layout = Some(layout);
            self.pass = Pass::new(Pages::written(layout));
            return Ok(BackupStep::Counted(Some(layout.pages * PAGE_BYTES as u64)));
        };
        let bytes = self.pass.pages.take();
        self.hash.update(&bytes);
        Ok(match end {
            None => BackupStep::Bytes(bytes),
            Some(written) => {
                assert_eq!(written, counted, "the same changes take the same pages");
                BackupStep::Last(bytes, std::mem::take(&mut self.hash).finalize().into())
            }
        })
    }
}

/// Returns etcd's hash of a whole file, over the content of a backup: the names of buckets, then
/// their keys and values. Reads everything, but returns `None` soon after `is_wanted` returns
/// false.
///
/// # Errors
/// As [`TenantReader::history`].
pub(crate) fn hash(reader: &TenantReader<RocksEngine>, is_wanted: &dyn Fn() -> bool) -> Result<Option<u32>, ReadError> {
    let history = reader.history()?;
    let mut hash = 0;
    let mut add = |bytes: &[u8]| hash = crc32c::crc32c_append(hash, bytes);
    for name in BUCKETS {
        add(name.as_bytes());
        match name {
            "key" => {
                let mut from = Some(Revision { main: 0, sub: 0 });
                while let Some(at) = from {
                    if !is_wanted() {
                        return Ok(None);
                    }
                    from = history.records(at, &mut |record| {
                        add(&record.key());
                        add(&history.value(record)?);
                        Ok(ControlFlow::Continue(()))
                    })?;
                }
            }
            "lease" => {
                let mut after = None;
                while let leases = history.leases(after)?
                    && let Some((last, _)) = leases.last()
                {
                    after = Some(*last);
                    for (id, ttl_seconds) in leases {
                        add(&id.0.to_be_bytes());
                        add(&lease(id, ttl_seconds));
                    }
                }
            }
            "auth" | "authRoles" | "authUsers" => {
                for (key, value) in users(name, &history.auth()?) {
                    add(&key);
                    add(&value);
                }
            }
            // The hash covers neither the version of the file nor raft's position.
            "meta" => compacted(&history).iter().for_each(|(key, value)| {
                add(key.as_bytes());
                add(value);
            }),
            _ => {}
        }
    }
    Ok(Some(hash))
}

/// Returns the encoded value of a lease.
fn lease(id: LeaseId, ttl_seconds: i64) -> Vec<u8> {
    leasepb::Lease { id: id.0, ttl: ttl_seconds, remaining_ttl: 0 }.encode_to_vec()
}

/// Returns the entries of a bucket about users, in the order of their keys. Returns none if the
/// tenant never had users.
fn users(bucket: &str, auth: &Auth) -> Vec<(Vec<u8>, Vec<u8>)> {
    if *auth == Auth::default() {
        return Vec::new();
    }
    match bucket {
        "auth" => vec![
            (b"authEnabled".to_vec(), vec![u8::from(auth.enabled)]),
            (b"authRevision".to_vec(), auth.revision.to_be_bytes().to_vec()),
        ],
        "authRoles" => {
            let permission = |((key, range_end), kind): (&(Bytes, Bytes), &PermissionKind)| authpb::Permission {
                perm_type: kind.0,
                key: key.clone(),
                range_end: range_end.clone(),
            };
            let role = |(name, role): (&String, &Role)| {
                let key_permission = role.permissions.iter().map(permission).collect();
                let role = authpb::Role { name: name.clone().into_bytes().into(), key_permission };
                (name.clone().into_bytes(), role.encode_to_vec())
            };
            auth.roles.iter().map(role).collect()
        }
        "authUsers" => {
            let user = |(name, user): (&String, &User)| {
                let user = authpb::User {
                    name: name.clone().into_bytes().into(),
                    password: user.password.clone().unwrap_or_default(),
                    roles: user.roles.iter().cloned().collect(),
                    options: Some(authpb::UserAddOptions { no_password: user.password.is_none() }),
                };
                (name.clone().into_bytes(), user.encode_to_vec())
            };
            auth.users.iter().map(user).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the entries that say how far history is compacted, in the order of their names.
fn compacted<R: Reader>(history: &History<R>) -> Vec<(&'static str, Vec<u8>)> {
    let compacted = history.compact_revision();
    let names = ["finishedCompactRev", "scheduledCompactRev"].into_iter().filter(|_| compacted >= 0);
    names.map(|name| (name, History::<R>::revision_key(compacted))).collect()
}

/// One pass over everything in the backup.
struct Pass {
    pages: Pages,
    at: At,
    /// The tree of the bucket that the pass is at.
    tree: Tree,
    /// The root of the changes' tree, once that is complete.
    changes: Option<u64>,
}

/// The position from which a pass continues.
#[derive(Clone, Copy)]
enum At {
    Changes(Revision),
    /// After this lease.
    Leases(Option<LeaseId>),
}

impl Pass {
    fn new(pages: Pages) -> Self {
        Pass { pages, at: At::Changes(Revision { main: 0, sub: 0 }), tree: Tree::default(), changes: None }
    }

    /// Takes the next step. Returns the layout when the pass is complete.
    fn step<R: Reader>(&mut self, history: &History<R>) -> Result<Option<Layout>, Fault> {
        match self.at {
            At::Changes(from) => {
                self.at = match self.take_changes(history, from)? {
                    Some(next) => At::Changes(next),
                    None => {
                        self.changes = std::mem::take(&mut self.tree).finish(&mut self.pages);
                        At::Leases(None)
                    }
                };
            }
            At::Leases(after) => {
                let leases = history.leases(after)?;
                let Some((last, _)) = leases.last() else { return self.finish(history).map(Some) };
                self.at = At::Leases(Some(*last));
                for (id, ttl_seconds) in leases {
                    self.tree.push(&mut self.pages, Element::entry(&id.0.to_be_bytes(), lease(id, ttl_seconds)));
                }
            }
        }
        Ok(None)
    }

    /// Adds changes for one step. Returns where to continue.
    fn take_changes<R: Reader>(&mut self, history: &History<R>, from: Revision) -> Result<Option<Revision>, Fault> {
        let Pass { pages, tree, .. } = self;
        history.records(from, &mut |record| {
            let value = if pages.are_written() { history.value(record)? } else { Default::default() };
            tree.push(pages, Element::value(record.key(), record.value_bytes(), value));
            let is_enough = pages.waiting_bytes() >= STEP_BYTES;
            Ok(if is_enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })
    }

    fn finish<R: Reader>(&mut self, history: &History<R>) -> Result<Layout, Fault> {
        let leases = std::mem::take(&mut self.tree).finish(&mut self.pages);
        let mut meta: Vec<Element> =
            compacted(history).into_iter().map(|(name, at)| Element::entry(name.as_bytes(), at)).collect();
        meta.push(Element::entry(b"storageVersion", READABLE_SINCE.as_bytes()));
        let auth = history.auth()?;
        let buckets = BUCKETS.map(|name| match name {
            "auth" | "authRoles" | "authUsers" => {
                let mut tree = Tree::default();
                for (key, value) in users(name, &auth) {
                    tree.push(&mut self.pages, Element::entry(&key, value));
                }
                Element::bucket(name, tree.finish(&mut self.pages))
            }
            "key" => Element::bucket(name, self.changes),
            "lease" => Element::bucket(name, leases),
            "meta" => Element::small_bucket(name, &meta),
            _ => Element::bucket(name, None),
        });
        Ok(self.pages.finish(&buckets))
    }
}
