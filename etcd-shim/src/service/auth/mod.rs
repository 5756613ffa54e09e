//! `etcdserverpb.Auth`: a tenant's own users and roles (docs/etcd-behaviour.md, "Auth").
//!
//! Storage decides what users may do ([`auth`](tenure_storage::auth)). The cell decides which user
//! a request acts as (`cell/src/tenant/permission.rs`).
//!
//! Passwords are hashed and compared here, on the reading threads. Each takes a tenth of a second
//! of one processor, which is charged to the tenant like a long read. The log gets only the hash of
//! a password, and the digest of a token.
//!
//! With `--auth-token=jwt` a login is a signed token (`jwt.rs`), and the log gets nothing of it.

pub(crate) mod jwt;

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bcrypt::HashParts;
use bytes::Bytes;
use tenure_storage::{
    Auth as Users, AuthCommand, AuthRefusal, Caller, Command, Need, Outcome, PermissionKind, Refusal,
};
use tonic::{Response, Status};

use crate::proto::authpb::{Permission, UserAddOptions};
use crate::proto::etcdserverpb as pb;
use crate::service::call::Call;
use crate::service::{Context, check_root, header, write};
use tenure_cell::Tenant;
use tenure_cell::error::CellError;
use tenure_cell::member::logins::{digest_of, draw_token};

/// Longest password. bcrypt ignores further bytes.
const PASSWORD_BYTES_MAX: usize = 72;

/// Highest bcrypt cost of a hash that a client may set in place of a password, unless the members'
/// own cost is higher. Comparing a password with a hash is as much work as making the hash: a
/// quarter of a second at this cost.
const FOREIGN_BCRYPT_COST_MAX: u32 = 12;

/// Attempts at one login while users and roles change.
const LOGIN_ATTEMPTS: usize = 10;

/// The Auth service.
#[derive(Clone)]
pub(crate) struct AuthService {
    context: Context,
}

fn refused(refusal: AuthRefusal) -> Status {
    CellError::from(Refusal::Auth(refusal)).into()
}

/// Returns etcd's error for a password where none is expected.
fn no_password_user() -> Status {
    Status::unknown("auth: authentication failed, password was given for no password user")
}

impl AuthService {
    pub(crate) fn new(context: Context) -> Self {
        AuthService { context }
    }

    /// Changes users or roles in the caller's name. Returns the response's header.
    async fn change(&self, tenant: &Tenant, command: AuthCommand) -> Result<Option<pb::ResponseHeader>, Status> {
        self.context.cell.know_users().await?;
        let (header, _) = write(tenant, Command::Auth(command)).await?;
        Ok(Some(header))
    }

    /// Returns whether comparing a password with this hash is not too much work. Bytes that are no
    /// hash match no password, and take no work.
    fn is_comparable(&self, hashed: &[u8]) -> bool {
        let hashed = std::str::from_utf8(hashed).ok().and_then(|hashed| hashed.parse::<HashParts>().ok());
        let cost_max = self.context.cell.bcrypt_cost().max(FOREIGN_BCRYPT_COST_MAX);
        hashed.is_none_or(|hashed| hashed.get_cost() <= cost_max)
    }

    /// Returns the hash of a password, which is all that is stored of it.
    async fn hash(&self, tenant: &Tenant, password: String) -> Result<Bytes, Status> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Status::unknown("bcrypt: password length exceeds 72 bytes"));
        }
        let cost = self.context.cell.bcrypt_cost();
        let hashed = tenant.read(move |_| bcrypt::hash_with_result(password, cost)).await?;
        let hashed = hashed.map_err(|error| Status::unknown(format!("bcrypt: {error}")))?;
        // The version that Go writes.
        Ok(hashed.format_for_version(bcrypt::Version::TwoA).into())
    }
}

/// Returns the current users and roles, and a response header. The caller needs the role `root`,
/// unless `is_own` says that it asks for something of its own.
async fn users(
    tenant: &Tenant,
    is_own: impl Fn(&Users, &str) -> bool,
) -> Result<(Arc<Users>, Option<pb::ResponseHeader>), Status> {
    tenant.read_barrier().await?;
    let permitted = tenant.permit_by(|auth, caller| match (auth.check(caller, Need::Root), caller) {
        (Err(AuthRefusal::PermissionDenied), Caller::User { name, .. }) if is_own(auth, name) => Ok(()),
        (checked, _) => checked,
    });
    drop(permitted.await?);
    let auth = tenant.reader().auth().unwrap_or_default();
    Ok((auth, Some(header(tenant, tenant.reader().revision()))))
}

fn names<T>(of: &BTreeMap<String, T>) -> Vec<String> {
    of.keys().cloned().collect()
}

/// Implements the calls that only propose a command. A row names a call, the fields of its request,
/// its response and the command.
macro_rules! changes {
    ($($call:ident($asked:ident $fields:tt) -> $answer:ident = $command:expr,)*) => {
        impl AuthService {
            $(pub(crate) async fn $call(
                &self,
                call: Call,
                request: pb::$asked,
            ) -> Result<Response<pb::$answer>, Status> {
                let tenant = self.context.tenant_of(&call)?;
                let pb::$asked $fields = request;
                let header = self.change(&tenant, $command).await?;
                Ok(Response::new(pb::$answer { header }))
            })*
        }
    };
}

changes! {
    auth_enable(AuthEnableRequest {}) -> AuthEnableResponse = AuthCommand::Enable,
    auth_disable(AuthDisableRequest {}) -> AuthDisableResponse = AuthCommand::Disable,
    user_delete(AuthUserDeleteRequest { name }) -> AuthUserDeleteResponse = AuthCommand::DeleteUser { name },
    user_grant_role(AuthUserGrantRoleRequest { user, role }) -> AuthUserGrantRoleResponse =
        AuthCommand::GrantRole { user, role },
    user_revoke_role(AuthUserRevokeRoleRequest { name: user, role }) -> AuthUserRevokeRoleResponse =
        AuthCommand::RevokeRole { user, role },
    role_add(AuthRoleAddRequest { name }) -> AuthRoleAddResponse = AuthCommand::AddRole { name },
    role_delete(AuthRoleDeleteRequest { role: name }) -> AuthRoleDeleteResponse = AuthCommand::DeleteRole { name },
    role_revoke_permission(AuthRoleRevokePermissionRequest { role, key, range_end }) ->
        AuthRoleRevokePermissionResponse = AuthCommand::RevokePermission { role, key, range_end },
}

impl AuthService {
    /// Every caller may ask, but an invalid token is refused.
    pub(crate) async fn auth_status(
        &self,
        call: Call,
        _: pb::AuthStatusRequest,
    ) -> Result<Response<pb::AuthStatusResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        tenant.read_barrier().await?;
        tenant.caller().await?;
        let (enabled, auth_revision) =
            tenant.reader().auth().map_or((false, Users::default().revision), |auth| (auth.enabled, auth.revision));
        let header = Some(header(&tenant, tenant.reader().revision()));
        Ok(Response::new(pb::AuthStatusResponse { header, enabled, auth_revision }))
    }

    pub(crate) async fn authenticate(
        &self,
        call: Call,
        request: pb::AuthenticateRequest,
    ) -> Result<Response<pb::AuthenticateResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let pb::AuthenticateRequest { name, password } = request;
        for _ in 0..LOGIN_ATTEMPTS {
            tenant.read_barrier().await?;
            let auth = tenant.enabled_auth().ok_or_else(|| refused(AuthRefusal::NotEnabled))?;
            let user = auth.users.get(&name).ok_or_else(|| refused(AuthRefusal::Failed))?;
            let hashed = user.password.clone().ok_or_else(no_password_user)?;
            // Checked here too, because the members' own cost may have been lowered since.
            if !self.is_comparable(&hashed) {
                return Err(refused(AuthRefusal::Failed));
            }
            let password = password.clone();
            let is_right = move |_: &_| {
                let hashed = std::str::from_utf8(&hashed).unwrap_or_default();
                // Bytes that are no hash match no password.
                bcrypt::verify(password, hashed).unwrap_or(false)
            };
            if !tenant.read(is_right).await? {
                return Err(refused(AuthRefusal::Failed));
            }
            if let Some(tokens) = self.context.cell.logins().signed() {
                let token = tokens.sign(tenant.audience(), &name, auth.revision);
                let token =
                    token.ok_or_else(|| Status::unknown("auth: token signing attempted with verify-only key"))?;
                let header = Some(header(&tenant, tenant.reader().revision()));
                return Ok(Response::new(pb::AuthenticateResponse { header, token }));
            }
            if self.context.cell.logins().are_full(tenant.id()) {
                return Err(CellError::TooManyRequests.into());
            }
            let token = draw_token(tenant.reader().revision());
            let (name, auth_revision, digest) = (name.clone(), auth.revision, digest_of(&token));
            let log_in = Command::Auth(AuthCommand::LogIn { name, auth_revision, token: digest });
            let Outcome { revision, result } = tenant.for_cell().propose(log_in).await?;
            match result {
                // Users or roles have changed meanwhile, so the password may be another one. The
                // login is tried again.
                Err(Refusal::Auth(AuthRefusal::OldRevision)) => {}
                Err(refusal) => return Err(CellError::from(refusal).into()),
                Ok(_) => {
                    let header = Some(header(&tenant, revision));
                    return Ok(Response::new(pb::AuthenticateResponse { header, token }));
                }
            }
        }
        Err(refused(AuthRefusal::OldRevision))
    }

    /// A hash that comes with the request is ignored, as in etcd.
    pub(crate) async fn user_add(
        &self,
        call: Call,
        request: pb::AuthUserAddRequest,
    ) -> Result<Response<pb::AuthUserAddResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let pb::AuthUserAddRequest { name, password, options, hashed_password: _ } = request;
        check_root(&tenant).await?;
        let password = match options {
            Some(UserAddOptions { no_password: true }) => None,
            Some(_) | None => Some(self.hash(&tenant, password).await?),
        };
        let header = self.change(&tenant, AuthCommand::AddUser { name, password }).await?;
        Ok(Response::new(pb::AuthUserAddResponse { header }))
    }

    /// Every user may ask for itself.
    pub(crate) async fn user_get(
        &self,
        call: Call,
        request: pb::AuthUserGetRequest,
    ) -> Result<Response<pb::AuthUserGetResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let name = request.name;
        let (auth, header) = users(&tenant, |_, own| own == name).await?;
        let user = auth.users.get(&name).ok_or_else(|| refused(AuthRefusal::UserNotFound))?;
        let roles = user.roles.iter().cloned().collect();
        Ok(Response::new(pb::AuthUserGetResponse { header, roles }))
    }

    pub(crate) async fn user_list(
        &self,
        call: Call,
        _: pb::AuthUserListRequest,
    ) -> Result<Response<pb::AuthUserListResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let (auth, header) = users(&tenant, |_, _| false).await?;
        Ok(Response::new(pb::AuthUserListResponse { header, users: names(&auth.users) }))
    }

    /// With neither a password nor a hash in the request, nobody can log in as this user any more.
    pub(crate) async fn user_change_password(
        &self,
        call: Call,
        request: pb::AuthUserChangePasswordRequest,
    ) -> Result<Response<pb::AuthUserChangePasswordResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let pb::AuthUserChangePasswordRequest { name, password, hashed_password } = request;
        check_root(&tenant).await?;
        let password = match password.is_empty() {
            true => BASE64_STANDARD.decode(hashed_password).map_err(|_| no_password_user())?.into(),
            false => self.hash(&tenant, password).await?,
        };
        if !self.is_comparable(&password) {
            return Err(Status::invalid_argument(
                "etcdserver: the hash of the password is too much work to compare with",
            ));
        }
        let header = self.change(&tenant, AuthCommand::SetPassword { name, password }).await?;
        Ok(Response::new(pb::AuthUserChangePasswordResponse { header }))
    }

    /// Every user may ask for its own roles. `root` may do everything, whatever was granted to it.
    pub(crate) async fn role_get(
        &self,
        call: Call,
        request: pb::AuthRoleGetRequest,
    ) -> Result<Response<pb::AuthRoleGetResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let name = request.role;
        let has_role = |auth: &Users, own: &str| auth.users.get(own).is_some_and(|user| user.roles.contains(&name));
        let (auth, header) = users(&tenant, has_role).await?;
        let role = auth.roles.get(&name).ok_or_else(|| refused(AuthRefusal::RoleNotFound))?;
        let everything = ((Bytes::new(), Bytes::from_static(&[0])), PermissionKind::READ_WRITE);
        let permissions =
            if name == tenure_storage::auth::ROOT { [everything].into() } else { role.permissions.clone() };
        let perm = permissions
            .into_iter()
            .map(|((key, range_end), PermissionKind(perm_type))| Permission { perm_type, key, range_end })
            .collect();
        Ok(Response::new(pb::AuthRoleGetResponse { header, perm }))
    }

    pub(crate) async fn role_list(
        &self,
        call: Call,
        _: pb::AuthRoleListRequest,
    ) -> Result<Response<pb::AuthRoleListResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let (auth, header) = users(&tenant, |_, _| false).await?;
        Ok(Response::new(pb::AuthRoleListResponse { header, roles: names(&auth.roles) }))
    }

    pub(crate) async fn role_grant_permission(
        &self,
        call: Call,
        request: pb::AuthRoleGrantPermissionRequest,
    ) -> Result<Response<pb::AuthRoleGrantPermissionResponse>, Status> {
        let tenant = self.context.tenant_of(&call)?;
        let pb::AuthRoleGrantPermissionRequest { name: role, perm } = request;
        check_root(&tenant).await?;
        let given = perm.ok_or_else(|| Status::invalid_argument("etcdserver: permission not given"))?;
        let Permission { perm_type, key, range_end } = given;
        let command = AuthCommand::GrantPermission { role, key, range_end, kind: PermissionKind(perm_type) };
        let header = self.change(&tenant, command).await?;
        Ok(Response::new(pb::AuthRoleGrantPermissionResponse { header }))
    }
}
