//! What a member knows of one client: the connections that one host makes with one certificate.
//!
//! A kube-apiserver has a hundred connections, and each holds only a pointer to its
//! [`KnownClient`]. `clients/` has those of all tenants.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use tenure_cell::now_ms;

use crate::process::log_limit::LogLimit;

/// Characters that are kept of a text that a client chooses.
const TEXT_CHARS_MAX: usize = 260;

pub(crate) fn shortened(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

/// What tells one client of a tenant from another.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClientId {
    /// `None`: it shows none.
    pub(crate) certificate: Option<CertificateId>,
    pub(crate) host: Option<IpAddr>,
    pub(crate) way: ClientWay,
}

impl ClientId {
    pub(crate) fn user(&self) -> &str {
        self.certificate.as_ref().map_or("", |certificate| &certificate.user)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CertificateId {
    pub(crate) serial: Vec<u8>,
    pub(crate) user: String,
    pub(crate) not_before_ms: i64,
}

/// The way by which a client comes. The admin API's `KnownClient.Way` describes each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum ClientWay {
    #[default]
    Direct,
    Nameless,
    OwnListener,
    Proxied(Box<Entrance>),
}

/// The cell at which a client has connected, with its URLs for the client's tenant. A cell that
/// proxies the client sends this along, unless it runs version 0.3.0 or older.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Entrance {
    #[prost(uint64, tag = "1")]
    pub(crate) cluster_id: u64,
    #[prost(string, repeated, tag = "2")]
    pub(crate) member_urls: Vec<String>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) stable_urls: Vec<String>,
}

/// Why a connection was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalCause {
    Expired,
    OtherCa,
    Nameless,
    TooManyConnections,
    Invalid,
    /// Also by a revocation list, or by a list of allowed names.
    Revoked,
    Suspended,
    /// The client has refused this member's certificate, and has not shown its own.
    Distrust,
    /// Nothing proves that the client is a tenant's.
    Stranger,
}

impl RefusalCause {
    pub(crate) const ALL: [Self; 9] = [
        Self::Expired,
        Self::OtherCa,
        Self::Nameless,
        Self::TooManyConnections,
        Self::Invalid,
        Self::Revoked,
        Self::Suspended,
        Self::Distrust,
        Self::Stranger,
    ];

    /// Returns the word of metrics and of the admin API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Expired => "expired",
            Self::OtherCa => "other_ca",
            Self::Nameless => "nameless",
            Self::TooManyConnections => "too_many_connections",
            Self::Invalid => "invalid",
            Self::Revoked => "revoked",
            Self::Suspended => "suspended",
            Self::Distrust => "distrust",
            Self::Stranger => "stranger",
        }
    }

    pub(crate) fn is_on_purpose(self) -> bool {
        matches!(self, Self::Revoked | Self::Suspended)
    }
}

/// The refusals of a client since it last got in. Cause, reason and time are the last one's.
#[derive(Clone, Debug)]
pub(crate) struct Refusals {
    pub(crate) count: u64,
    pub(crate) cause: RefusalCause,
    pub(crate) reason: String,
    pub(crate) at_ms: i64,
}

/// Which requests of one tenant are logged as slow.
#[derive(Debug, Default)]
pub(crate) struct SlowLog {
    pub(crate) threshold: Duration,
    pub(crate) of_tenant: LogLimit<10, 60>,
    pub(crate) of_member: Arc<MemberSlowLimit>,
}

/// The lines of all tenants together. One stall makes a request of every tenant slow.
pub(crate) type MemberSlowLimit = LogLimit<200, 60>;

impl SlowLog {
    /// See [`LogLimit::line`].
    pub(crate) fn line(&self, now: Instant) -> Option<u64> {
        let left_out = self.of_tenant.line(now)?;
        self.of_member.line_after(left_out, now)
    }
}

#[derive(Debug)]
pub(crate) struct KnownClient {
    pub(crate) id: ClientId,
    /// When the first certificate of its chain ends. `None`: it has none, or its proxy sends none.
    pub(crate) not_after_ms: Option<i64>,
    pub(crate) slow_log: Arc<SlowLog>,
    pub(crate) state: Mutex<ClientState>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ClientState {
    pub(crate) connections: u64,
    /// 0: it has never got in.
    pub(crate) admitted_at_ms: i64,
    /// 0: it is not connected.
    pub(crate) connected_since_ms: i64,
    /// When it last left or was refused.
    pub(crate) left_at_ms: i64,
    /// The host that it has called last, with the port once it has sent a request.
    pub(crate) called: String,
    pub(crate) refusals: Option<Refusals>,
    /// Kept only while it is connected.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    /// The certificate of this member that it has accepted last.
    pub(crate) accepted: Option<Arc<CertificateDer<'static>>>,
}

/// Counts one connection of a client until it is dropped.
#[derive(Debug)]
pub(crate) struct ClientConnection(Arc<KnownClient>);

impl ClientConnection {
    pub(crate) fn open(client: Arc<KnownClient>) -> Self {
        let mut state = client.state.lock();
        state.connections += 1;
        state.admitted_at_ms = now_ms();
        if state.connections == 1 {
            state.connected_since_ms = state.admitted_at_ms;
        }
        state.refusals = None;
        drop(state);
        ClientConnection(client)
    }

    pub(crate) fn client(&self) -> &Arc<KnownClient> {
        &self.0
    }
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.connections -= 1;
        if state.connections == 0 {
            state.left_at_ms = now_ms();
            state.connected_since_ms = 0;
            state.chain = Vec::new();
        }
    }
}
