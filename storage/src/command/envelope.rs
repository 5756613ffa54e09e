//! Commands, and the envelope that addresses a command to a tenant.

use bytes::Bytes;

use super::access::AccessCommand;
use super::life::LifeCommand;
use crate::piece::{HistoryEnd, Piece};
use crate::tenant::auth::{AuthCommand, Caller};
use crate::tenant::profile::{Labels, Limit, Profile, TenantLimits, TenantPhase};
use crate::tenant::transit::OtherCell;
use crate::types::{AlarmKind, DeleteRangeRequest, LeaseId, PutRequest, TenantId, TxnRequest};

/// A command with its tenant, its proposer and its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub tenant: TenantId,
    /// Member that proposed the command. If the command exceeds the quota, the alarm is raised
    /// under this id, as in etcd. No member has the id 0, which marks a revoke that gets an entry
    /// of its own (`revoke.rs`).
    pub member_id: u64,
    /// User for whom the command runs, if the tenant has users.
    pub caller: Caller,
    pub command: Command,
}

impl Envelope {
    /// Creates an envelope without a user.
    pub fn new(tenant: TenantId, member_id: u64, command: Command) -> Self {
        Envelope { tenant, member_id, caller: Caller::Nobody, command }
    }
}

/// Every command that can change replicated state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Creates, changes or deletes a tenant.
    Tenant(TenantCommand),
    /// Sets the quota of tenants without one of their own. The envelope's tenant is ignored.
    Configure {
        quota_bytes: i64,
    },
    /// Changes the default limits, which hold for tenants without limits of their own. `None`
    /// removes one. The envelope's tenant is ignored.
    SetDefaults {
        limits: Vec<(Limit, Option<u64>)>,
    },
    /// Raises the rules by which the cell decides to this number, if they are lower. All these
    /// members know the rules. The envelope's tenant is ignored.
    RaiseRules {
        number: u32,
        /// Sorted by id.
        members: Vec<u64>,
    },
    /// Changes the recorded members of the cell. The envelope's tenant is ignored.
    Members(MembersCommand),
    Put(PutRequest),
    DeleteRange(DeleteRangeRequest),
    Txn(TxnRequest),
    /// Moves the compact revision. [`Command::Reclaim`] steps free the space.
    Compact {
        revision: i64,
    },
    /// Removes rows that the compact revision made unreachable. Visits at most this many rows of
    /// history.
    Reclaim {
        rows_max: u32,
    },
    /// `ttl_seconds` is the effective TTL. The edge has already raised it to the minimum.
    LeaseGrant {
        id: LeaseId,
        ttl_seconds: i64,
    },
    LeaseRevoke {
        id: LeaseId,
    },
    /// Activates or clears one alarm. Activating an active alarm changes nothing.
    Alarm {
        activate: bool,
        member_id: u64,
        kind: AlarmKind,
    },
    /// Changes the tenant's users and roles.
    Auth(AuthCommand),
    /// Brings the history of a tenant from elsewhere.
    Arrival(ArrivalCommand),
    /// Changes how clients reach the cell.
    Access(AccessCommand),
}

impl From<ArrivalCommand> for Command {
    fn from(command: ArrivalCommand) -> Self {
        Command::Arrival(command)
    }
}

impl From<LifeCommand> for Command {
    fn from(command: LifeCommand) -> Self {
        Command::Access(AccessCommand::Life(Box::new(command)))
    }
}

/// A step of an arrival: a tenant whose history is written before anybody can use it. The
/// envelope's tenant is the arriving one, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArrivalCommand {
    /// Begins an arrival under a name that no tenant has. If an arrival from the same source under
    /// this name exists, the reply has its position and nothing changes. The envelope's tenant is
    /// ignored.
    Begin {
        name: String,
        /// Recognizes the source when the transfer is repeated.
        source: Bytes,
        /// Limits and labels of the new tenant. Ignored if it replaces one.
        limits: TenantLimits,
        labels: Labels,
        created_at_ms: i64,
        /// Tenant with this name that serves until the history is whole, and is deleted then.
        replaces: Option<TenantId>,
    },
    Write(Piece),
    /// Makes the arrived history a tenant that clients can use, at once.
    Open {
        end: HistoryEnd,
        /// Makes clients of the replaced tenant read everything again, unless nothing was ever
        /// written there. The revision becomes higher than all that they have seen, and everything
        /// before it counts as compacted.
        relist: bool,
    },
    /// Makes the arrived history a tenant that another cell serves until it lets it go. A tenant
    /// that it replaces is one that had left, or that is empty.
    Await {
        end: HistoryEnd,
        /// Settings of the tenant at the other cell.
        profile: Box<Profile>,
    },
    /// Deletes what has arrived.
    Cancel,
}

/// A change of the envelope's tenant, unless the variant says otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TenantCommand {
    /// Creates the tenant. If the name exists, the reply has its id and nothing changes. The
    /// envelope's tenant is ignored.
    Create {
        name: String,
        limits: TenantLimits,
        labels: Labels,
        created_at_ms: i64,
    },
    /// Changes some limits and labels. `None` removes one.
    Update {
        limits: Vec<(Limit, Option<u64>)>,
        labels: Vec<(String, Option<String>)>,
    },
    SetPhase(TenantPhase),
    /// Refuses one certificate until it expires. `now_ms` is the proposer's clock: certificates
    /// that expired earlier are removed from the list.
    RevokeSerial {
        serial: Bytes,
        ends_at_ms: i64,
        now_ms: i64,
    },
    /// Refuses all certificates whose validity began before this time.
    RevokeBefore {
        valid_from_ms: i64,
    },
    /// Sets the CAs that sign the certificates of the tenant's clients, as certificates in DER.
    /// None: the cell's CAs sign them.
    SetTrustedCa {
        certificates: Vec<Bytes>,
    },
    /// Deletes the tenant's data and frees its name. The id is never used again.
    Delete,
    /// Removes the last record of a deleted tenant, once its space is reclaimed.
    Forget,
    /// Lets the tenant's writes wait for the move with this number.
    Pause {
        number: u64,
    },
    /// Gives the move with this number up. Has no effect if there is none.
    Resume {
        number: u64,
    },
    /// Lets the tenant go: from now on another cell serves it. Only if its writes still wait for
    /// the move with this number.
    Leave {
        number: u64,
        to: Box<OtherCell>,
    },
    /// Serves a tenant that another cell has let go.
    Serve,
}

impl TenantCommand {
    /// Creates a tenant with a name and no other settings.
    pub fn create(name: impl Into<String>) -> Self {
        TenantCommand::Create {
            name: name.into(),
            limits: TenantLimits::default(),
            labels: Labels::default(),
            created_at_ms: 0,
        }
    }
}

/// A change of the cell's recorded members. Raft's own state says whether a member votes. These
/// commands travel with raft's changes of configuration, in the same entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembersCommand {
    /// The members of a new cell, id and peer URLs. Has no effect if members are recorded already,
    /// because each of the first members proposes it.
    Bootstrap {
        members: Vec<(u64, Vec<String>)>,
    },
    Add {
        id: u64,
        peer_urls: Vec<String>,
        is_learner: bool,
    },
    /// Turns a learner into a voting member.
    Promote {
        id: u64,
    },
    Remove {
        id: u64,
    },
    SetPeerUrls {
        id: u64,
        peer_urls: Vec<String>,
    },
    /// Records the name and URLs of a member that has started.
    Publish {
        id: u64,
        name: String,
        client_urls: Vec<String>,
        tenant_urls: Vec<(String, String)>,
    },
}
