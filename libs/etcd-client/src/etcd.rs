//! One connection to a member: the calls that a copy needs.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::connect::{EtcdAddress, connect};
use crate::error::EtcdError;
use crate::kine::kine_ttl_seconds;
use crate::proto::etcdserverpb::auth_client::AuthClient;
use crate::proto::etcdserverpb::kv_client::KvClient;
use crate::proto::etcdserverpb::lease_client::LeaseClient;
use crate::proto::etcdserverpb::maintenance_client::MaintenanceClient;
use crate::proto::etcdserverpb::watch_client::WatchClient;
use crate::proto::etcdserverpb::{
    AuthRoleListRequest, AuthStatusRequest, AuthUserListRequest, AuthenticateRequest, LeaseLeasesRequest,
    LeaseTimeToLiveRequest, RangeRequest, RangeResponse, SnapshotRequest, SnapshotResponse, StatusRequest,
    WatchCreateRequest,
};
use crate::watch::{EtcdChange, EtcdEvents, EtcdWatch};

/// Longest time for a call that returns one message. etcd gives up after 7 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Longest time for a page of keys, and for the start of a watch. A kine reads much of its database
/// for either. A lost connection is noticed sooner, by its pings.
pub(crate) const SCAN_TIMEOUT: Duration = Duration::from_secs(600);

/// Calls under way at the same time, where many are needed.
const CALLS_AHEAD: usize = 32;

/// The lowest key, which no program uses. Reading it returns the revision and nothing else.
const NO_KEY: &[u8] = &[0];

/// The end of a range that has all keys after its first one.
const ALL_KEYS: &[u8] = &[0];

/// The keys of a kine. Before version 0.16 it lists and watches only whole folders.
pub const KINE_KEYS: (&[u8], &[u8]) = (b"/", b"0");

/// The one key outside of those that a kine changes by a new revision.
const KINE_COMPACTION_KEY: &[u8] = b"compact_rev_key_apiserver";

/// Metadata with the token of a user.
const TOKEN: &str = "token";

/// A member of an etcd that can serve a copy.
#[derive(Clone)]
pub struct Etcd {
    pub(crate) channel: Channel,
    token: Option<AsciiMetadataValue>,
    endpoint: String,
    /// The same for all members.
    pub cluster_id: u64,
    /// The member's release, such as `3.5.21`.
    pub version: String,
    is_kine: bool,
}

/// Whether an etcd has users and roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsersState {
    None,
    /// `auth_revision` grows with each change of them. An etcd before 3.5 does not tell it.
    Some {
        auth_revision: Option<u64>,
    },
}

impl Etcd {
    /// Connects to the first endpoint that has a leader and is no learner, and logs in.
    ///
    /// # Errors
    /// [`EtcdError`], from the last endpoint.
    pub async fn connect(address: &EtcdAddress) -> Result<Etcd, EtcdError> {
        Etcd::connect_as(address, None).await
    }

    pub(crate) async fn connect_as(address: &EtcdAddress, agent: Option<&str>) -> Result<Etcd, EtcdError> {
        let mut last = EtcdError::Endpoint(String::new());
        for endpoint in &address.endpoints {
            match Etcd::connect_to(endpoint, address, agent).await {
                Ok(etcd) => return Ok(etcd),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    async fn connect_to(endpoint: &str, address: &EtcdAddress, agent: Option<&str>) -> Result<Etcd, EtcdError> {
        let channel = connect(endpoint, &address.tls, agent).await?;
        let endpoint = endpoint.to_string();
        let mut etcd = Etcd { channel, token: None, endpoint, cluster_id: 0, version: String::new(), is_kine: false };

        if let Some((name, password)) = &address.user {
            let login = AuthenticateRequest { name: name.clone(), password: password.clone() };
            let mut client = AuthClient::new(etcd.channel.clone());
            let token = etcd.first_call(client.authenticate(login)).await?.token;
            etcd.token = token.parse().ok();
        }

        let mut client = MaintenanceClient::new(etcd.channel.clone());
        let status = etcd.first_call(client.status(etcd.request(StatusRequest {}))).await?;
        if status.is_learner {
            return Err(EtcdError::Learner { endpoint: etcd.endpoint });
        }

        // A kine has no cluster, no members and no log.
        let lacks_ids = status.header.as_ref().is_some_and(|of| of.cluster_id == 0 && of.member_id == 0);
        etcd.is_kine = lacks_ids && status.raft_index == 0;
        if status.leader == 0 && !etcd.is_kine {
            return Err(EtcdError::NoLeader { endpoint: etcd.endpoint });
        }

        etcd.cluster_id = status.header.unwrap_or_default().cluster_id;
        etcd.version = status.version;
        Ok(etcd)
    }

    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Returns true for a kine, which keeps the keys in a database of SQL. It has no snapshots, no
    /// users and no versions of keys, and its leases are made up by this client.
    pub fn is_kine(&self) -> bool {
        self.is_kine
    }

    /// Returns the revision that includes every write acknowledged before this call.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn revision(&self) -> Result<i64, EtcdError> {
        // Not every database of a kine takes a zero byte.
        let read = self.get(if self.is_kine { KINE_COMPACTION_KEY } else { NO_KEY }, 0).await?;
        Ok(read.header.unwrap_or_default().revision)
    }

    /// Returns the revision up to which [`Etcd::watch`] will come, unless more is written. The
    /// watch of a kine may stay below, because not every revision there is a change.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn watched_revision(&self) -> Result<i64, EtcdError> {
        let mut revision = self.revision().await?;
        while self.is_kine
            && self.get(KINE_COMPACTION_KEY, revision).await?.kvs.iter().any(|of| of.mod_revision == revision)
        {
            revision -= 1;
        }
        Ok(revision)
    }

    async fn get(&self, key: &'static [u8], revision: i64) -> Result<RangeResponse, EtcdError> {
        let request = RangeRequest { key: Bytes::from_static(key), revision, ..RangeRequest::default() };
        self.within(KvClient::new(self.channel.clone()).range(self.request(request))).await
    }

    /// Returns up to `limit` keys from `from` on, as they were at a revision. An empty `end` stands
    /// for none.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn keys(
        &self,
        (from, end): (Bytes, Bytes),
        revision: i64,
        limit: usize,
    ) -> Result<Vec<EtcdChange>, EtcdError> {
        let range_end = if end.is_empty() { Bytes::from_static(b"\0") } else { end };
        let limit = limit.try_into().unwrap_or(i64::MAX);
        let request = RangeRequest { key: from, range_end, revision, limit, ..RangeRequest::default() };
        let mut client = KvClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let page = self.within_time(SCAN_TIMEOUT, client.range(self.request(request))).await?;

        let mut keys: Vec<_> = page.kvs.into_iter().map(|stored| EtcdChange::of(false, stored)).collect();
        if self.is_kine {
            keys.iter_mut().for_each(EtcdChange::assign_kine_lease);
        }
        Ok(keys)
    }

    /// Returns the ids of all leases.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn leases(&self) -> Result<Vec<i64>, EtcdError> {
        let mut client = LeaseClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let answer = self.within(client.lease_leases(self.request(LeaseLeasesRequest {}))).await?;
        Ok(answer.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// Returns the granted TTL in seconds of those leases that exist.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn granted_ttls(&self, leases: Vec<i64>) -> Result<Vec<(i64, i64)>, EtcdError> {
        if self.is_kine {
            return Ok(leases.into_iter().filter_map(|id| Some((id, kine_ttl_seconds(id)?))).collect());
        }

        let asked = futures::stream::iter(leases).map(|id| async move {
            let mut client = LeaseClient::new(self.channel.clone());
            let request = self.request(LeaseTimeToLiveRequest { id, keys: false });
            match self.within(client.lease_time_to_live(request)).await {
                Ok(answer) => Ok((id, answer.granted_ttl)),
                Err(EtcdError::Call { status, .. }) if status.code() == Code::NotFound => Ok((id, 0)),
                Err(error) => Err(error),
            }
        });
        let ttls: Vec<_> = asked.buffered(CALLS_AHEAD).try_collect().await?;
        Ok(ttls.into_iter().filter(|(_, ttl_seconds)| *ttl_seconds > 0).collect())
    }

    /// Returns whether there are users or roles.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn users(&self) -> Result<UsersState, EtcdError> {
        let mut client = AuthClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let status = self.within(client.auth_status(self.request(AuthStatusRequest {}))).await;
        let (are_enabled, auth_revision) = match status {
            Ok(status) => (status.enabled, Some(status.auth_revision)),
            Err(EtcdError::Call { status, .. }) if status.code() == Code::Unimplemented => (false, None),
            Err(error) => return Err(error),
        };

        let has_some = are_enabled
            || !self.within(client.user_list(self.request(AuthUserListRequest {}))).await?.users.is_empty()
            || !self.within(client.role_list(self.request(AuthRoleListRequest {}))).await?.roles.is_empty();
        Ok(if has_some { UsersState::Some { auth_revision } } else { UsersState::None })
    }

    /// Begins to fetch a snapshot. It has every write that was acknowledged before.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn snapshot(&self) -> Result<SnapshotParts, EtcdError> {
        let mut client = MaintenanceClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let stream = self.within(client.snapshot(self.request(SnapshotRequest {}))).await?;
        Ok(SnapshotParts { stream, endpoint: self.endpoint.clone() })
    }

    /// Watches all keys, from this revision on.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn watch(&self, from: i64) -> Result<EtcdWatch, EtcdError> {
        self.watch_range(if self.is_kine { KINE_KEYS } else { (NO_KEY, ALL_KEYS) }, from).await
    }

    /// `range_end` is empty for one key.
    async fn watch_range(
        &self,
        (key, range_end): (&'static [u8], &'static [u8]),
        from: i64,
    ) -> Result<EtcdWatch, EtcdError> {
        let create = WatchCreateRequest {
            key: Bytes::from_static(key),
            range_end: Bytes::from_static(range_end),
            start_revision: from,
            ..WatchCreateRequest::default()
        };
        let (requests, messages) = EtcdWatch::messages(create);
        let mut client = WatchClient::new(self.channel.clone()).max_decoding_message_size(usize::MAX);
        let responses = self.within_time(SCAN_TIMEOUT, client.watch(self.request(messages))).await?;
        Ok(EtcdWatch { responses, _requests: requests, endpoint: self.endpoint.clone(), is_kine: self.is_kine })
    }

    /// Returns the compact revision, or `None` if there is all of the history.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn compact_revision(&self) -> Result<Option<i64>, EtcdError> {
        match self.get(NO_KEY, 1).await {
            Ok(_) => return Ok(None),
            Err(EtcdError::Call { status, .. }) if status.message().contains("has been compacted") => {}
            Err(error) => return Err(error),
        }

        // A read does not say which revision it is, and a watch does.
        let mut watch = self.watch_range((NO_KEY, &[]), 1).await?;
        match tokio::time::timeout(CALL_TIMEOUT, watch.next()).await {
            Ok(Ok(EtcdEvents::Compacted(revision))) => Ok(Some(revision)),
            Ok(Err(error)) => Err(error),
            Ok(Ok(EtcdEvents::Changes(_))) | Err(_) => Err(EtcdError::Timeout { endpoint: self.endpoint.clone() }),
        }
    }

    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            request.metadata_mut().insert(TOKEN, token.clone());
        }
        request
    }

    /// Makes a call on a connection that has not worked yet.
    async fn first_call<T>(&self, call: impl Future<Output = Result<Response<T>, Status>>) -> Result<T, EtcdError> {
        let answer = tokio::time::timeout(CALL_TIMEOUT, call).await;
        let answer = answer.map_err(|_| EtcdError::Timeout { endpoint: self.endpoint.clone() })?;
        answer.map(Response::into_inner).map_err(|status| EtcdError::of_first_call(&self.endpoint, status))
    }

    pub(crate) async fn within<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, EtcdError> {
        self.within_time(CALL_TIMEOUT, call).await
    }

    pub(crate) async fn within_time<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, EtcdError> {
        match tokio::time::timeout(timeout, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(EtcdError::of_call(&self.endpoint, status)),
            Err(_) => Err(EtcdError::Timeout { endpoint: self.endpoint.clone() }),
        }
    }
}

/// A snapshot on its way.
pub struct SnapshotParts {
    stream: Streaming<SnapshotResponse>,
    endpoint: String,
}

impl SnapshotParts {
    /// Returns the next part of the file and how many bytes of the database follow it. `None`: the
    /// snapshot is complete, with its hash at the end.
    ///
    /// # Errors
    /// [`EtcdError`].
    pub async fn next(&mut self) -> Result<Option<(Bytes, u64)>, EtcdError> {
        let part = self.stream.message().await.map_err(|status| EtcdError::of_call(&self.endpoint, status))?;
        Ok(part.map(|part| (part.blob, part.remaining_bytes)))
    }
}
