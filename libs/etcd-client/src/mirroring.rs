//! Internal. The calls that keep an etcd equal to another one, and that compare the two.

use bytes::Bytes;
use tonic::Code;

use crate::connect::EtcdAddress;
use crate::error::EtcdError;
use crate::etcd::{Etcd, SCAN_TIMEOUT};
use crate::proto::etcdserverpb as pb;
use crate::proto::etcdserverpb::alarm_request::AlarmAction;
use crate::proto::etcdserverpb::auth_client::AuthClient;
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::kv_client::KvClient;
use crate::proto::etcdserverpb::lease_client::LeaseClient;
use crate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::proto::etcdserverpb::request_op::Request;

/// A member of a cell knows a mirror by this user agent.
const MIRROR_AGENT: &str = "tenure-mirror";

/// A condition on the revision of a key's last change. That of a missing key is 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdGuard {
    ChangedBefore(Bytes, i64),
    ChangedAt(Bytes, i64),
    Exists(Bytes),
}

/// One operation of a txn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EtcdWrite {
    Put {
        key: Bytes,
        value: Bytes,
        lease: i64,
    },
    Delete {
        key: Bytes,
    },
    /// Gives an existing key another lease, and keeps its value.
    Attach {
        key: Bytes,
        lease: i64,
    },
}

/// A lease that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdLease {
    pub granted_ttl_seconds: i64,
    pub keys: Vec<Bytes>,
}

/// The result of `HashKV`. Two hashes can be compared only if their compact revisions are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EtcdHash {
    pub hash: u32,
    pub compact_revision: i64,
}

#[doc(hidden)]
impl Etcd {
    /// Internal. Connects to a tenant, and does not count as one of its clients.
    pub async fn connect_as_mirror(address: &EtcdAddress) -> Result<Etcd, EtcdError> {
        Etcd::connect_as(address, Some(MIRROR_AGENT)).await
    }

    /// Internal. Writes if all guards hold, and returns the revision then. `None`: a guard failed.
    pub async fn txn(&self, guards: Vec<EtcdGuard>, writes: Vec<EtcdWrite>) -> Result<Option<i64>, EtcdError> {
        let txn = pb::TxnRequest {
            compare: guards.into_iter().map(compare).collect(),
            success: writes.into_iter().map(operation).collect(),
            failure: Vec::new(),
        };

        let mut client = KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let answer = self.within(client.txn(self.request(txn))).await?;
        if !answer.succeeded {
            return Ok(None);
        }
        Ok(Some(answer.header.unwrap_or_default().revision))
    }

    /// Internal. Grants a lease. One that exists keeps its TTL.
    pub async fn grant(&self, id: i64, ttl_seconds: i64) -> Result<(), EtcdError> {
        let request = self.request(pb::LeaseGrantRequest { id, ttl: ttl_seconds });
        match self.within(LeaseClient::new(self.channel.clone()).lease_grant(request)).await {
            Err(EtcdError::Call { status, .. }) if status.message().contains("lease already exists") => Ok(()),
            granted => granted.map(drop),
        }
    }

    /// Internal. Ends a lease and deletes its keys, if it exists.
    pub async fn revoke(&self, id: i64) -> Result<(), EtcdError> {
        let request = self.request(pb::LeaseRevokeRequest { id });
        match self.within(LeaseClient::new(self.channel.clone()).lease_revoke(request)).await {
            Err(EtcdError::Call { status, .. }) if status.code() == Code::NotFound => Ok(()),
            revoked => revoked.map(drop),
        }
    }

    /// Internal. Returns a lease, if it exists.
    pub async fn lease(&self, id: i64) -> Result<Option<EtcdLease>, EtcdError> {
        let request = self.request(pb::LeaseTimeToLiveRequest { id, keys: true });
        let mut client = LeaseClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        match self.within(client.lease_time_to_live(request)).await {
            Ok(found) if found.granted_ttl > 0 => {
                Ok(Some(EtcdLease { granted_ttl_seconds: found.granted_ttl, keys: found.keys }))
            }
            Ok(_) => Ok(None),
            Err(EtcdError::Call { status, .. }) if status.code() == Code::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Internal. Drops the history before a revision, unless it is gone already.
    pub async fn compact(&self, revision: i64) -> Result<(), EtcdError> {
        let request = self.request(pb::CompactionRequest { revision, physical: false });
        match self.within(KvClient::new(self.channel.clone()).compact(request)).await {
            Err(error) if error.is_compacted() => Ok(()),
            compacted => compacted.map(drop),
        }
    }

    /// Internal. Returns the member's own hash of its history up to a revision.
    pub async fn hash(&self, revision: i64) -> Result<EtcdHash, EtcdError> {
        let request = self.request(pb::HashKvRequest { revision });
        let mut client = MaintenanceClient::new(self.channel.clone());
        let answer = self.within_time(SCAN_TIMEOUT, client.hash_kv(request)).await?;
        Ok(EtcdHash { hash: answer.hash, compact_revision: answer.compact_revision })
    }

    /// Internal. Makes the etcd refuse every write, also after a restart, until it is disarmed.
    ///
    /// The alarm is CORRUPT, because NOSPACE lets deletions pass.
    pub async fn refuse_writes(&self) -> Result<(), EtcdError> {
        let mut client = MaintenanceClient::new(self.channel.clone());
        let status = self.within(client.status(self.request(pb::StatusRequest {}))).await?;

        let alarm = pb::AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: status.header.unwrap_or_default().member_id,
            alarm: pb::AlarmType::Corrupt.into(),
        };
        self.within(client.alarm(self.request(alarm))).await.map(drop)
    }

    /// Internal. Returns whether clients must sign in. Enabling that raises no auth revision.
    pub async fn are_users_enabled(&self) -> Result<bool, EtcdError> {
        let request = self.request(pb::AuthStatusRequest {});
        Ok(self.within(AuthClient::new(self.channel.clone()).auth_status(request)).await?.enabled)
    }
}

#[doc(hidden)]
impl EtcdError {
    /// Internal. Returns whether the etcd has refused a write after [`Etcd::refuse_writes`].
    pub fn is_closed(&self) -> bool {
        matches!(self, EtcdError::Call { status, .. } if status.message().contains("corrupt cluster"))
    }

    /// Internal. Returns whether the etcd has refused a txn that no setting would make it take.
    pub fn is_unrepeatable(&self) -> bool {
        matches!(self, EtcdError::Call { status, .. } if status.message().contains("duplicate key"))
    }
}

fn compare(guard: EtcdGuard) -> pb::Compare {
    let (result, key, revision) = match guard {
        EtcdGuard::ChangedBefore(key, revision) => (CompareResult::Less, key, revision),
        EtcdGuard::ChangedAt(key, revision) => (CompareResult::Equal, key, revision),
        EtcdGuard::Exists(key) => (CompareResult::Greater, key, 0),
    };
    pb::Compare {
        result: result.into(),
        target: CompareTarget::Mod.into(),
        key,
        target_union: Some(TargetUnion::ModRevision(revision)),
        range_end: Bytes::new(),
    }
}

fn operation(write: EtcdWrite) -> pb::RequestOp {
    let request = match write {
        EtcdWrite::Put { key, value, lease } => {
            Request::RequestPut(pb::PutRequest { key, value, lease, ..Default::default() })
        }
        EtcdWrite::Delete { key } => Request::RequestDeleteRange(pb::DeleteRangeRequest { key, ..Default::default() }),
        EtcdWrite::Attach { key, lease } => {
            Request::RequestPut(pb::PutRequest { key, lease, ignore_value: true, ..Default::default() })
        }
    };
    pb::RequestOp { request: Some(request) }
}
