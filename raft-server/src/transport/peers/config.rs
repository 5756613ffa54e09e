//! The parts that the layer above provides: the member's identity, its certificates, and the
//! answers to calls.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use rustls::pki_types::CertificateDer;

use super::reason::CertificateNotes;

/// Identity of this member, as it names itself to others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    pub member_id: u64,
    pub cluster_id: u64,
}

/// TLS configuration for connections between members. Asked for each connection, so that
/// certificates may change while members run.
pub trait PeerTls: std::fmt::Debug + Send + Sync + 'static {
    /// Returns the configuration for a connection that another member opens.
    fn server(&self) -> Arc<rustls::ServerConfig>;
    /// Returns the configuration for a connection to another member.
    fn client(&self) -> Arc<rustls::ClientConfig>;

    /// Returns the configuration of [`PeerTls::server`] for one handshake. Also records notes about
    /// its certificates for the log.
    fn server_noting(&self, _notes: &CertificateNotes) -> Arc<rustls::ServerConfig> {
        self.server()
    }

    /// Returns the configuration of [`PeerTls::client`] for one handshake. Also records notes about
    /// its certificates for the log.
    fn client_noting(&self, _notes: &CertificateNotes) -> Arc<rustls::ClientConfig> {
        self.client()
    }

    /// Ends when the chain with which another member has connected counts no longer, with the
    /// reason. Its connection is closed then.
    fn until_refused(&self, _chain: &[CertificateDer<'static>]) -> BoxFuture<'static, String> {
        Box::pin(std::future::pending())
    }
}

/// Settings for connections to other members.
#[derive(Clone)]
pub struct PeersConfig {
    pub identity: PeerIdentity,
    /// Used for `https` URLs.
    pub tls: Option<Arc<dyn PeerTls>>,
    /// Time after which an attempt to connect, or a silent connection, counts as failed.
    pub timeout: Duration,
    /// Upper limit on the bytes of a snapshot sent to one member in a second. Default 128 MiB.
    pub snapshot_bytes_per_second: u64,
}

/// Future of the answer to a call.
pub type CallFuture = Pin<Box<dyn Future<Output = Result<Bytes, tonic::Status>> + Send>>;

/// Answers the calls of other members.
pub trait Calls: Send + Sync + 'static {
    /// Answers a call of the member `from`.
    fn call(&self, from: u64, request: Bytes) -> CallFuture;

    /// Returns the members of the cluster, for a member that is about to join and does not know the
    /// cluster yet.
    fn members(&self) -> CallFuture;

    /// Returns whether this member was in the group and was removed.
    fn is_removed(&self, id: u64) -> bool;
}
