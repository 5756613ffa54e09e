//! Users and roles of one tenant, and their permissions (docs/etcd-behaviour.md, "Auth").
//!
//! Each tenant has users of its own, like its keys. Requests of clients without a tenant never
//! reach this module. Until users are enabled ([`AuthCommand::Enable`]), callers are not
//! authenticated and may do everything.
//!
//! Life of a check: the edge authenticates a client and sends its user with each command
//! ([`Caller`]). For a write, `apply` decides by the users and roles in force at the command's
//! place in the log. So a revoked permission is gone for every later write. For a read, the member
//! that serves it decides, with [`TenantReader::auth`](crate::TenantReader::auth) before and after
//! the read. This suffices because a change is published to readers before anything that was
//! written after it.
//!
//! What must hold: every change except [`AuthCommand::Enable`] makes a new auth revision. A login
//! is valid only if it is not older than its user's password. All users and roles are one row of at
//! most [`AUTH_BYTES_MAX`], and are in memory once.
//!
//! Left out: the edge hashes and compares passwords. It also keeps the logins, because they expire
//! by the clock.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::codec::{Decoder, Encoder};
pub use crate::error::AuthRefusal;
use crate::error::Fault;
use crate::limits::{ARRIVING_REVISION_MAX, AUTH_BYTES_MAX, AUTH_NAME_BYTES_MAX, USER_PERMISSIONS_MAX};
use crate::types::{KeyRange, PutRequest, TxnOp, TxnRequest};

/// Name of the user that must exist before users are enabled, and of the role that may do
/// everything.
pub const ROOT: &str = "root";

const ROW_VERSION: u8 = 1;

/// User as which a request acts on a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// The cell itself, or the program that embeds it. It may do everything.
    Cell,
    /// A client that has not authenticated.
    Nobody,
    /// A client that authenticated as this user, at this auth revision of the tenant.
    User { name: String, auth_revision: u64 },
}

/// Permission that a request needs.
#[derive(Clone, Copy, Debug)]
pub enum Need<'a> {
    /// Any authenticated caller.
    User,
    /// A user with the role `root`.
    Root,
    Read(&'a KeyRange),
    Write(&'a KeyRange),
}

/// Kind of a permission, with etcd's numbers. Unknown kinds allow nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PermissionKind(pub i32);

impl PermissionKind {
    pub const READ: PermissionKind = PermissionKind(0);
    pub const WRITE: PermissionKind = PermissionKind(1);
    pub const READ_WRITE: PermissionKind = PermissionKind(2);

    fn reads(self) -> bool {
        matches!(self, PermissionKind::READ | PermissionKind::READ_WRITE)
    }

    fn writes(self) -> bool {
        matches!(self, PermissionKind::WRITE | PermissionKind::READ_WRITE)
    }
}

/// A change of a tenant's users and roles, or a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthCommand {
    Enable,
    Disable,
    /// A client authenticated as `name` at this auth revision. From now on, whoever presents the
    /// token with the digest `token` counts as that user.
    LogIn {
        name: String,
        auth_revision: u64,
        token: Bytes,
    },
    /// A user without a password can authenticate only by a certificate.
    AddUser {
        name: String,
        password: Option<Bytes>,
    },
    DeleteUser {
        name: String,
    },
    /// A user without a password stays without one, and only the auth revision changes.
    SetPassword {
        name: String,
        password: Bytes,
    },
    GrantRole {
        user: String,
        role: String,
    },
    RevokeRole {
        user: String,
        role: String,
    },
    AddRole {
        name: String,
    },
    DeleteRole {
        name: String,
    },
    /// `key` and `range_end` are spelled as in requests. An existing permission with the same two
    /// gets the new kind.
    GrantPermission {
        role: String,
        key: Bytes,
        range_end: Bytes,
        kind: PermissionKind,
    },
    RevokePermission {
        role: String,
        key: Bytes,
        range_end: Bytes,
    },
}

/// All users and roles of a tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Auth {
    /// True if clients must authenticate.
    pub enabled: bool,
    /// Grows with each change. A new tenant starts at 1.
    pub revision: u64,
    /// Logins of earlier auth revisions have ended, because users were disabled at this one.
    logins_since: u64,
    pub users: BTreeMap<String, User>,
    pub roles: BTreeMap<String, Role>,
}

/// One user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Hash made by the edge.
    pub password: Option<Bytes>,
    pub roles: BTreeSet<String>,
    /// Auth revision at which the password was set.
    password_since: u64,
}

/// One role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    /// Sorted by key and range end, spelled as in requests.
    pub permissions: BTreeMap<(Bytes, Bytes), PermissionKind>,
    reads: Spans,
    writes: Spans,
}

impl Default for Auth {
    fn default() -> Self {
        Auth { enabled: false, revision: 1, logins_since: 1, users: BTreeMap::new(), roles: BTreeMap::new() }
    }
}

/// Permissions of one caller, computed once for all checks of a command.
pub struct Rights<'a> {
    auth: &'a Auth,
    caller: &'a Caller,
    reads: OnceCell<Cow<'a, Spans>>,
    writes: OnceCell<Cow<'a, Spans>>,
}

impl Rights<'_> {
    /// Checks that the caller has this permission.
    ///
    /// # Errors
    /// [`AuthRefusal::UserEmpty`], [`AuthRefusal::OldRevision`], [`AuthRefusal::PermissionDenied`],
    /// [`AuthRefusal::UserNotFound`].
    pub fn check(&self, need: Need<'_>) -> Result<(), AuthRefusal> {
        let auth = self.auth;
        let (name, auth_revision) = match self.caller {
            _ if !auth.enabled => return Ok(()),
            Caller::Cell => return Ok(()),
            Caller::Nobody => return Err(AuthRefusal::UserEmpty),
            Caller::User { name, auth_revision } => (name, *auth_revision),
        };
        if matches!(need, Need::Read(_) | Need::Write(_)) && auth_revision != auth.revision {
            return Err(AuthRefusal::OldRevision);
        }
        let user = match (auth.users.get(name), need) {
            (Some(user), _) => user,
            // A certificate may name a user that does not exist.
            (None, Need::User) => return Ok(()),
            (None, Need::Root) => return Err(AuthRefusal::UserNotFound),
            (None, Need::Read(_) | Need::Write(_)) => return Err(AuthRefusal::PermissionDenied),
        };
        let is_allowed = user.roles.contains(ROOT)
            || match need {
                Need::User => true,
                Need::Root => false,
                Need::Read(range) => self.reads.get_or_init(|| auth.spans(user, |role| &role.reads)).cover(range),
                Need::Write(range) => self.writes.get_or_init(|| auth.spans(user, |role| &role.writes)).cover(range),
            };
        if is_allowed { Ok(()) } else { Err(AuthRefusal::PermissionDenied) }
    }

    /// Returns true if the caller may do everything.
    pub(crate) fn are_all(&self) -> bool {
        self.check(Need::Root).is_ok()
    }

    /// Checks the permissions for a put, except those for the keys of its lease, which are left to
    /// the caller of this function.
    pub(crate) fn check_put(&self, put: &PutRequest) -> Result<(), AuthRefusal> {
        let key = KeyRange::Single(put.key.clone());
        self.check(Need::Write(&key))?;
        if put.prev_kv { self.check(Need::Read(&key)) } else { Ok(()) }
    }

    /// Checks the permissions for a txn: for all its compares, and for the operations of both
    /// branches, whichever runs. Every caller may run a txn that does nothing.
    ///
    /// # Errors
    /// Same as [`Rights::check`].
    pub fn check_txn(&self, txn: &TxnRequest) -> Result<(), AuthRefusal> {
        txn.compares.iter().try_for_each(|compare| self.check(Need::Read(&compare.range)))?;
        txn.success.iter().chain(&txn.failure).try_for_each(|op| match op {
            TxnOp::Range(range) => self.check(Need::Read(&range.range)),
            TxnOp::Put(put) => self.check_put(put),
            TxnOp::DeleteRange(delete) => self.check_delete(&delete.range, delete.prev_kv),
            TxnOp::Txn(txn) => self.check_txn(txn),
        })
    }

    pub(crate) fn check_delete(&self, range: &KeyRange, prev_kv: bool) -> Result<(), AuthRefusal> {
        self.check(Need::Write(range))?;
        if prev_kv { self.check(Need::Read(range)) } else { Ok(()) }
    }
}

impl Auth {
    /// Returns users and roles that another store had at this auth revision. Clients have to
    /// authenticate again. `users` are name, password hash and roles; `roles` are name and
    /// permissions, each of a key, a range end and a kind.
    ///
    /// # Errors
    /// [`AuthRefusal::InvalidManagement`], if users are enabled and no user `root` may administer
    /// them. [`AuthRefusal::TooMany`].
    pub fn arrived(
        enabled: bool,
        revision: u64,
        users: impl IntoIterator<Item = (String, Option<Bytes>, BTreeSet<String>)>,
        roles: impl IntoIterator<Item = (String, Vec<(Bytes, Bytes, PermissionKind)>)>,
    ) -> Result<Auth, AuthRefusal> {
        let revision = revision.max(1);
        let role = |(name, permissions): (String, Vec<_>)| {
            let permissions = permissions.into_iter().map(|(key, range_end, kind)| ((key, range_end), kind)).collect();
            let mut role = Role { permissions, ..Role::default() };
            role.settle();
            (name, role)
        };
        let roles: BTreeMap<String, Role> = roles.into_iter().map(role).collect();
        let user = |(name, password, mut of): (String, Option<Bytes>, BTreeSet<String>)| {
            of.retain(|role| role == ROOT || roles.contains_key(role));
            (name, User { password, roles: of, password_since: revision })
        };
        let users = users.into_iter().map(user).collect();
        let mut auth = Auth { enabled, revision, logins_since: revision, users, roles };
        auth.leave_room();
        if !auth.is_sound() {
            return Err(AuthRefusal::InvalidManagement);
        }
        if auth.has_too_many_permissions() || auth.encode().is_none() {
            return Err(AuthRefusal::TooMany);
        }
        Ok(auth)
    }

    /// Counts from 1 again if users arrive at an auth revision that no store reaches by counting.
    /// That is safe, because only logins have such a revision, and logins do not arrive.
    pub(crate) fn leave_room(&mut self) {
        if self.revision > ARRIVING_REVISION_MAX.cast_unsigned() {
            (self.revision, self.logins_since) = (1, 1);
            self.users.values_mut().for_each(|user| user.password_since = 1);
        }
    }

    /// Refuses under every cluster version, because no release has applied a change beyond the
    /// highest revision. So a cell whose log has such a change starts again.
    fn next_revision(&self) -> Result<u64, AuthRefusal> {
        self.revision.checked_add(1).ok_or(AuthRefusal::TooMany)
    }

    /// Returns the caller's current permissions.
    pub fn rights<'a>(&'a self, caller: &'a Caller) -> Rights<'a> {
        Rights { auth: self, caller, reads: OnceCell::new(), writes: OnceCell::new() }
    }

    /// Checks that the caller has this permission now.
    ///
    /// # Errors
    /// Same as [`Rights::check`].
    pub fn check(&self, caller: &Caller, need: Need<'_>) -> Result<(), AuthRefusal> {
        self.rights(caller).check(need)
    }

    /// Returns true if a login made at this auth revision is still valid.
    pub fn is_login_valid(&self, name: &str, auth_revision: u64) -> bool {
        self.enabled
            && auth_revision >= self.logins_since
            && self.users.get(name).is_some_and(|user| auth_revision >= user.password_since)
    }

    /// Checks that a login made at this auth revision is still valid.
    ///
    /// # Errors
    /// [`AuthRefusal::NotEnabled`], [`AuthRefusal::OldRevision`].
    pub(crate) fn check_login(&self, name: &str, auth_revision: u64) -> Result<(), AuthRefusal> {
        if !self.enabled {
            return Err(AuthRefusal::NotEnabled);
        }
        if self.is_login_valid(name, auth_revision) { Ok(()) } else { Err(AuthRefusal::OldRevision) }
    }

    fn roles_of(&self, user: &User) -> impl Iterator<Item = &Role> {
        user.roles.iter().filter_map(|name| self.roles.get(name))
    }

    /// Returns the keys that all roles of the user allow together.
    fn spans(&self, user: &User, of: fn(&Role) -> &Spans) -> Cow<'_, Spans> {
        let mut roles = self.roles_of(user).map(of);
        let first = roles.next();
        let mut others = roles.flat_map(|spans| &spans.0).peekable();
        if others.peek().is_none() {
            return first.map_or_else(Cow::default, Cow::Borrowed);
        }
        let mut all: Vec<_> = first.into_iter().flat_map(|spans| &spans.0).chain(others).cloned().collect();
        all.sort_unstable();
        Cow::Owned(Spans::of(all.into_iter()))
    }

    /// Applies a command.
    ///
    /// # Errors
    /// [`AuthRefusal`]. This value must not be used then.
    pub(crate) fn apply(&mut self, command: AuthCommand) -> Result<(), AuthRefusal> {
        let is_root = |name: &str| name == ROOT;
        let grants = matches!(command, AuthCommand::GrantRole { .. } | AuthCommand::GrantPermission { .. });
        match command {
            AuthCommand::Enable => {
                let root = self.users.get(ROOT).ok_or(AuthRefusal::NoRootUser)?;
                if !root.roles.contains(ROOT) {
                    return Err(AuthRefusal::NoRootRole);
                }
                self.enabled = true;
                return Ok(());
            }
            AuthCommand::Disable if !self.enabled => return Ok(()),
            AuthCommand::Disable => {
                self.enabled = false;
                self.logins_since = self.next_revision()?;
            }
            AuthCommand::LogIn { name, auth_revision, token: _ } => return self.check_login(&name, auth_revision),
            AuthCommand::AddUser { name, .. } | AuthCommand::AddRole { name } if name.len() > AUTH_NAME_BYTES_MAX => {
                return Err(AuthRefusal::TooMany);
            }
            AuthCommand::AddUser { name, .. } if name.is_empty() => return Err(AuthRefusal::UserEmpty),
            AuthCommand::AddUser { name, .. } if self.users.contains_key(&name) => return Err(AuthRefusal::UserExists),
            AuthCommand::AddUser { name, password } => {
                let user = User { password, roles: BTreeSet::new(), password_since: self.next_revision()? };
                self.users.insert(name, user);
            }
            AuthCommand::DeleteUser { name } if self.enabled && is_root(&name) => {
                return Err(AuthRefusal::InvalidManagement);
            }
            AuthCommand::DeleteUser { name } => {
                self.users.remove(&name).ok_or(AuthRefusal::UserNotFound)?;
            }
            AuthCommand::SetPassword { name, password } => {
                let since = self.next_revision()?;
                let user = self.user(&name)?;
                user.password = user.password.take().map(|_| password);
                user.password_since = since;
            }
            AuthCommand::GrantRole { user, role } => {
                let exists = is_root(&role) || self.roles.contains_key(&role);
                let user = self.user(&user)?;
                if !exists {
                    return Err(AuthRefusal::RoleNotFound);
                }
                if !user.roles.insert(role) {
                    return Ok(());
                }
            }
            AuthCommand::RevokeRole { user, role } if self.enabled && is_root(&user) && is_root(&role) => {
                return Err(AuthRefusal::InvalidManagement);
            }
            AuthCommand::RevokeRole { user, role } => {
                if !self.user(&user)?.roles.remove(&role) {
                    return Err(AuthRefusal::RoleNotGranted);
                }
            }
            AuthCommand::AddRole { name } if name.is_empty() => return Err(AuthRefusal::RoleEmpty),
            AuthCommand::AddRole { name } if self.roles.contains_key(&name) => return Err(AuthRefusal::RoleExists),
            AuthCommand::AddRole { name } => {
                self.roles.insert(name, Role::default());
            }
            AuthCommand::DeleteRole { name } if self.enabled && is_root(&name) => {
                return Err(AuthRefusal::InvalidManagement);
            }
            AuthCommand::DeleteRole { name } => {
                self.roles.remove(&name).ok_or(AuthRefusal::RoleNotFound)?;
                for user in self.users.values_mut() {
                    user.roles.remove(&name);
                }
            }
            AuthCommand::GrantPermission { key, range_end, .. } if !is_permissible(&key, &range_end) => {
                return Err(AuthRefusal::InvalidManagement);
            }
            AuthCommand::GrantPermission { role, key, range_end, kind } => {
                let role = self.roles.get_mut(&role).ok_or(AuthRefusal::RoleNotFound)?;
                role.permissions.insert((key, range_end), kind);
                role.settle();
            }
            AuthCommand::RevokePermission { role, key, range_end } => {
                let role = self.roles.get_mut(&role).ok_or(AuthRefusal::RoleNotFound)?;
                role.permissions.remove(&(key, range_end)).ok_or(AuthRefusal::PermissionNotGranted)?;
                role.settle();
            }
        }
        if grants && self.has_too_many_permissions() {
            return Err(AuthRefusal::TooMany);
        }
        self.revision = self.next_revision()?;
        Ok(())
    }

    /// Returns true if a user has more than [`USER_PERMISSIONS_MAX`].
    pub(crate) fn has_too_many_permissions(&self) -> bool {
        let permissions = |user| self.roles_of(user).map(|role| role.permissions.len()).sum::<usize>();
        self.users.values().any(|user| permissions(user) > USER_PERMISSIONS_MAX)
    }

    fn user(&mut self, name: &str) -> Result<&mut User, AuthRefusal> {
        self.users.get_mut(name).ok_or(AuthRefusal::UserNotFound)
    }

    /// Returns true if the invariants hold. Checked before each write and after each read.
    fn is_sound(&self) -> bool {
        let known = |role: &String| role == ROOT || self.roles.contains_key(role);
        let root = self.users.get(ROOT);
        (1..=self.revision).contains(&self.logins_since)
            && self.users.values().all(|user| user.password_since <= self.revision && user.roles.iter().all(known))
            && (!self.enabled || root.is_some_and(|root| root.roles.contains(ROOT)))
    }

    /// Returns the row, or `None` if it would be too large.
    pub(crate) fn encode(&self) -> Option<Bytes> {
        Some(self.encode_whole()).filter(|row| row.len() <= AUTH_BYTES_MAX)
    }

    /// Returns the row, however large it is.
    pub(crate) fn encode_whole(&self) -> Bytes {
        assert!(self.is_sound(), "users and roles before writing");
        let mut w = Encoder::with_capacity(256);
        w.u8(ROW_VERSION);
        w.u8(u8::from(self.enabled));
        w.varint(self.revision);
        w.varint(self.logins_since);
        w.varint(self.users.len() as u64);
        for (name, user) in &self.users {
            w.bytes(name.as_bytes());
            w.u8(u8::from(user.password.is_some()));
            w.bytes(user.password.as_deref().unwrap_or_default());
            w.varint(user.password_since);
            w.varint(user.roles.len() as u64);
            user.roles.iter().for_each(|role| w.bytes(role.as_bytes()));
        }
        w.varint(self.roles.len() as u64);
        for (name, role) in &self.roles {
            w.bytes(name.as_bytes());
            w.varint(role.permissions.len() as u64);
            for ((key, range_end), kind) in &role.permissions {
                w.bytes(key);
                w.bytes(range_end);
                w.i64(i64::from(kind.0));
            }
        }
        w.finish()
    }

    pub fn decode(stored: Bytes) -> Result<Self, Fault> {
        let mut r = Decoder::new(stored, "users and roles");
        if r.u8()? != ROW_VERSION {
            return Err(r.corrupt("version of users and roles"));
        }
        let auth = Auth {
            enabled: r.bool()?,
            revision: r.varint()?,
            logins_since: r.varint()?,
            users: r
                .list(|r| {
                    let (name, has_password, password) = (r.string()?, r.bool()?, r.bytes()?);
                    let password = has_password.then_some(password);
                    let (password_since, roles) = (r.varint()?, r.list(Decoder::string)?.into_iter().collect());
                    Ok((name, User { password, roles, password_since }))
                })?
                .into_iter()
                .collect(),
            roles: r
                .list(|r| {
                    let (name, permissions) = (r.string()?, r.list(decode_permission)?);
                    let mut role = Role { permissions: permissions.into_iter().collect(), ..Role::default() };
                    role.settle();
                    Ok((name, role))
                })?
                .into_iter()
                .collect(),
        };
        r.end()?;
        if auth.is_sound() { Ok(auth) } else { Err(r.corrupt("users and roles")) }
    }
}

fn decode_permission(r: &mut Decoder) -> Result<((Bytes, Bytes), PermissionKind), Fault> {
    let (key, range_end, kind) = (r.bytes()?, r.bytes()?, r.i64()?);
    Ok(((key, range_end), PermissionKind(kind.try_into().map_err(|_| r.corrupt("permission kind"))?)))
}

/// Returns true if a permission with these ends covers any key.
fn is_permissible(key: &Bytes, range_end: &Bytes) -> bool {
    !key.is_empty() && (range_end.is_empty() || range_end[..] == [0] || key < range_end)
}

impl Role {
    /// Computes the keys that the permissions allow to read and to write.
    fn settle(&mut self) {
        let spans = |is_wanted: fn(PermissionKind) -> bool| {
            let wanted = self.permissions.iter().filter(|(_, kind)| is_wanted(**kind));
            Spans::of(wanted.map(|((key, range_end), _)| (key.clone(), End::of(key, range_end))))
        };
        (self.reads, self.writes) = (spans(PermissionKind::reads), spans(PermissionKind::writes));
    }
}

/// End of a span of keys. The greater end reaches further.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum End {
    Before(Bytes),
    None,
}

impl End {
    /// Returns the end of a range that is spelled as in requests.
    fn of(key: &Bytes, range_end: &Bytes) -> End {
        match &range_end[..] {
            // The smallest key after `key`.
            [] => End::Before([&key[..], &[0]].concat().into()),
            [0] => End::None,
            _ => End::Before(range_end.clone()),
        }
    }

    fn is_behind(&self, key: &[u8]) -> bool {
        match self {
            End::Before(end) => key < &end[..],
            End::None => true,
        }
    }
}

/// A set of keys, as ordered spans with gaps between them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Spans(Vec<(Bytes, End)>);

impl Spans {
    /// Merges spans that are ordered by their starts.
    fn of(ordered: impl Iterator<Item = (Bytes, End)>) -> Self {
        let mut spans: Vec<(Bytes, End)> = Vec::new();
        for (start, end) in ordered {
            match spans.last_mut() {
                Some((_, last)) if *last >= End::Before(start.clone()) => *last = end.max(last.clone()),
                Some(_) | None => spans.push((start, end)),
            }
        }
        Spans(spans)
    }

    /// Returns true if the set contains the whole range.
    fn cover(&self, range: &KeyRange) -> bool {
        let reached = self.reach(range.start());
        match range {
            KeyRange::Single(_) => reached.is_some(),
            KeyRange::HalfOpen { end, .. } => reached.is_some_and(|reached| *reached >= End::Before(end.clone())),
            KeyRange::From(_) => reached == Some(&End::None),
        }
    }

    /// Returns the end of the span that contains this key.
    fn reach(&self, key: &[u8]) -> Option<&End> {
        let behind = self.0.partition_point(|(start, _)| start <= key);
        let (_, end) = self.0.get(behind.checked_sub(1)?)?;
        end.is_behind(key).then_some(end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_roles(permissions: &[(&str, &'static str, &'static str, PermissionKind)]) -> Auth {
        let mut auth = Auth::default();
        let mut run = |command| auth.apply(command).unwrap();
        for name in [ROOT, "alice"] {
            run(AuthCommand::AddUser { name: name.to_string(), password: Some(Bytes::from_static(b"hash")) });
        }
        run(AuthCommand::GrantRole { user: ROOT.to_string(), role: ROOT.to_string() });
        for role in permissions.iter().map(|(role, ..)| role.to_string()).collect::<BTreeSet<_>>() {
            run(AuthCommand::AddRole { name: role.clone() });
            run(AuthCommand::GrantRole { user: "alice".to_string(), role });
        }
        for (role, key, range_end, kind) in permissions {
            let (key, range_end) = (Bytes::from_static(key.as_bytes()), Bytes::from_static(range_end.as_bytes()));
            run(AuthCommand::GrantPermission { role: role.to_string(), key, range_end, kind: *kind });
        }
        run(AuthCommand::Enable);
        auth
    }

    fn alice(auth: &Auth) -> Caller {
        Caller::User { name: "alice".to_string(), auth_revision: auth.revision }
    }

    fn range(start: &'static str, end: &'static str) -> KeyRange {
        let start = Bytes::from_static(start.as_bytes());
        match end {
            "" => KeyRange::Single(start),
            "\0" => KeyRange::From(start),
            _ => KeyRange::HalfOpen { start, end: Bytes::from_static(end.as_bytes()) },
        }
    }

    /// A gap in the keys of a prefix would let clients of a shared store read each other's data. A
    /// range is allowed if each of its keys is, by whichever role.
    #[test]
    fn a_range_is_allowed_if_all_of_it_is() {
        let (read, write) = (PermissionKind::READ, PermissionKind::WRITE);
        let auth = with_roles(&[
            ("a", "b", "d", read),
            ("a", "c", "f", PermissionKind::READ_WRITE),
            ("b", "f", "h", read),
            ("b", "k1", "", read),
            ("b", "k1\0", "", read),
            ("b", "w", "x", write),
            ("a", "x", "\0", read),
            ("a", "u", "v", PermissionKind(7)),
        ]);
        for (start, end, reads, writes) in [
            ("b", "", true, false),
            ("b", "h", true, false),
            ("b", "h\0", false, false),
            ("a", "c", false, false),
            ("c", "f", true, true),
            ("c", "g", true, false),
            ("e", "\0", false, false),
            ("h", "", false, false),
            ("k1", "", true, false),
            ("k1", "k1\0\0", true, false),
            ("k1", "k2", false, false),
            ("w", "x", false, true),
            ("w", "y", false, false),
            ("x", "\0", true, false),
            ("zz", "zzz", true, false),
            ("u", "", false, false),
            // The range is empty. A caller without permission there does not even learn that.
            ("h", "a", false, false),
        ] {
            let range = range(start, end);
            let may = |need| auth.check(&alice(&auth), need) == Ok(());
            assert_eq!((may(Need::Read(&range)), may(Need::Write(&range))), (reads, writes), "{start:?} {end:?}");
        }
    }

    #[test]
    fn who_calls_decides() {
        let mut auth = with_roles(&[("r", "a", "b", PermissionKind::READ)]);
        let key = range("a", "");
        let root = Caller::User { name: ROOT.to_string(), auth_revision: auth.revision };
        for (caller, to_read, to_manage) in [
            (Caller::Cell, Ok(()), Ok(())),
            (Caller::Nobody, Err(AuthRefusal::UserEmpty), Err(AuthRefusal::UserEmpty)),
            (root, Ok(()), Ok(())),
            (alice(&auth), Ok(()), Err(AuthRefusal::PermissionDenied)),
        ] {
            assert_eq!(auth.check(&caller, Need::Read(&key)), to_read, "{caller:?}");
            assert_eq!(auth.check(&caller, Need::Root), to_manage, "{caller:?}");
        }
        let stranger = Caller::User { name: "bob".to_string(), auth_revision: auth.revision };
        for (need, expected) in [
            (Need::User, Ok(())),
            (Need::Root, Err(AuthRefusal::UserNotFound)),
            (Need::Read(&key), Err(AuthRefusal::PermissionDenied)),
        ] {
            assert_eq!(auth.check(&stranger, need), expected, "{need:?}");
        }
        let before = alice(&auth);
        auth.apply(AuthCommand::AddRole { name: "more".to_string() }).unwrap();
        assert_eq!(auth.check(&before, Need::Read(&key)), Err(AuthRefusal::OldRevision));
        assert_eq!(auth.check(&before, Need::User), Ok(()));
        auth.apply(AuthCommand::Disable).unwrap();
        assert_eq!(auth.check(&Caller::Nobody, Need::Root), Ok(()));
    }

    /// A password may be changed because someone else is logged in with the old one.
    #[test]
    fn a_login_ends_with_its_password() {
        let mut auth = with_roles(&[]);
        let login = auth.revision;
        let mut run = |command| {
            auth.apply(command).unwrap();
            ["alice", ROOT].map(|name| auth.is_login_valid(name, login))
        };
        let alice = || "alice".to_string();
        assert_eq!(run(AuthCommand::AddRole { name: "r".to_string() }), [true, true]);
        assert_eq!(run(AuthCommand::SetPassword { name: alice(), password: Bytes::new() }), [false, true]);
        assert_eq!(run(AuthCommand::DeleteUser { name: alice() }), [false, true]);
        assert_eq!(run(AuthCommand::AddUser { name: alice(), password: None }), [false, true]);
        assert_eq!(run(AuthCommand::Disable), [false, false]);
        assert_eq!(run(AuthCommand::Enable), [false, false]);
    }

    #[test]
    fn what_is_written_is_read() {
        let auth = with_roles(&[
            ("r", "a", "b", PermissionKind::READ),
            ("r", "b", "\0", PermissionKind(-1)),
            ("s", "a", "", PermissionKind::WRITE),
        ]);
        assert_eq!(Auth::decode(auth.encode().unwrap()).unwrap(), auth);
        let mut auth = Auth::default();
        let long = "x".repeat(AUTH_BYTES_MAX);
        let add = |name, password| AuthCommand::AddUser { name, password };
        assert_eq!(auth.apply(add(long.clone(), None)), Err(AuthRefusal::TooMany));
        auth.apply(add("alice".to_string(), Some(long.into()))).unwrap();
        assert_eq!(auth.encode(), None);
    }

    /// Earlier releases have let such users in.
    #[test]
    fn the_highest_revision_refuses_changes_until_the_users_arrive_again() {
        let mut auth = Auth { revision: u64::MAX, ..with_roles(&[]) };
        let add = AuthCommand::AddRole { name: "more".to_string() };
        for command in [add.clone(), AuthCommand::Disable] {
            assert_eq!(auth.clone().apply(command), Err(AuthRefusal::TooMany));
        }
        auth.leave_room();
        assert_eq!((auth.apply(add), auth.revision, auth.is_sound()), (Ok(()), 2, true));
    }

    /// Every write of a user checks its permissions, on the apply thread of every member.
    #[test]
    fn a_user_has_a_bounded_number_of_permissions() {
        let mut auth = with_roles(&[("a", "a", "b", PermissionKind::READ), ("b", "b", "c", PermissionKind::READ)]);
        let role = |name: &str| name.to_string();
        let mut permit = |name, number: usize| {
            let key = Bytes::from(format!("k{number}"));
            let kind = PermissionKind::WRITE;
            auth.apply(AuthCommand::GrantPermission { role: role(name), key, range_end: Bytes::new(), kind })
        };
        for number in 2..USER_PERMISSIONS_MAX {
            permit(["a", "b"][number % 2], number).unwrap();
        }
        assert_eq!(permit("b", 0), Err(AuthRefusal::TooMany));
    }
}
