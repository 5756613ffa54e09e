//! The errors of requests to the cell.
//!
//! Each variant says whether a write may still take effect, and whether asking again is safe.

use std::sync::Arc;

use tenure_raft_server::ProposeError;
use tenure_storage::{Fault, Refusal};

/// Why the cell did not carry out a request. `status.rs` has the gRPC code and text of each.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CellError {
    /// The replicated state refused the request. Asking again gives the same result.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// There is no leader at the moment. Nothing was proposed, so asking again later is safe.
    #[error("no leader")]
    NoLeader,
    /// The leader changed while the write was under way. It may or may not take effect.
    #[error("leader changed")]
    LeaderChanged,
    /// A write found no leader in time. It may or may not take effect.
    #[error("write timed out")]
    TimeoutWrite,
    /// A write had a leader, but was not answered in time. It may or may not take effect.
    #[error("write timed out under way")]
    TimeoutApply,
    /// A read was not answered in time. Asking again is safe.
    #[error("read timed out")]
    TimeoutRead,
    /// More requests are waiting than this member accepts. Nothing was proposed.
    #[error("too many requests")]
    TooManyRequests,
    /// The command does not fit into a log entry. Nothing was proposed.
    #[error("request is too large")]
    TooLarge,
    /// A change of members or of the leader was refused.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// Another cell serves the tenant. Nothing was written, and asking again there is safe.
    #[error("the tenant has moved to another cell")]
    Moved,
    /// This member is stopping. A write may or may not take effect.
    #[error("stopped")]
    Stopped,
    /// This member cannot read or write its own state, and is about to stop.
    #[error("fault: {0}")]
    Fault(Arc<Fault>),
}

/// Why a change of members or of the leader is refused. The texts are etcd's
/// (docs/etcd-behaviour.md, "Cluster: changes of members", "Errors").
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    #[error("etcdserver: given member URLs are invalid")]
    BadUrls,
    #[error("etcdserver: re-configuration failed due to not enough started members")]
    NotEnoughStarted,
    #[error("etcdserver: unhealthy cluster")]
    Unhealthy,
    #[error("etcdserver: too many learner members in cluster")]
    TooManyLearners,
    #[error("etcdserver: can only promote a learner member which is in sync with leader")]
    LearnerNotReady,
    #[error("etcdserver: rpc not supported for learner")]
    Learner,
    #[error("etcdserver: not leader")]
    NotLeader,
    #[error("etcdserver: bad leader transferee")]
    BadTransferee,
    #[error("etcdserver: request timed out, leader transfer took too long")]
    TransferTimeout,
    /// An error in the leader's words, for a client of another member. Also for refusals that etcd
    /// has no text for.
    #[error("{text}")]
    AtLeader { code: i32, text: String },
}

impl MembershipError {
    /// Internal. Returns whether the same change may be accepted soon.
    #[doc(hidden)]
    pub fn may_pass(&self) -> bool {
        use MembershipError::*;
        let passing = [NotEnoughStarted, Unhealthy, TooManyLearners, LearnerNotReady, TransferTimeout];
        let AtLeader { code, text } = self else { return passing.contains(self) };
        // The leader tells another member only what it would tell a client.
        matches!(tonic::Code::from_i32(*code), tonic::Code::Unavailable | tonic::Code::DeadlineExceeded)
            || passing.iter().any(|error| error.to_string() == *text)
    }
}

/// Why a request was refused without asking the store. The texts are etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckError {
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// An operation of a txn has no content.
    #[error("etcdserver: key not found")]
    KeyNotFound,
    #[error("etcdserver: value is provided")]
    ValueProvided,
    #[error("etcdserver: lease is provided")]
    LeaseProvided,
    #[error("etcdserver: too many operations in txn request")]
    TooManyOps,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: invalid sort option")]
    InvalidSortOption,
    #[error("etcdserver: request is too large")]
    RequestTooLarge,
    #[error("etcdserver: too large lease TTL")]
    LeaseTtlTooLarge,
    /// etcd panics on these actions. The text is Tenure's.
    #[error("etcdserver: unknown alarm action")]
    UnknownAlarmAction,
    #[error("RangeStream does not support custom sort orders")]
    StreamSortOrder,
    #[error("RangeStream does not support revision filters")]
    StreamRevisionFilter,
}

impl CellError {
    /// Returns the error of a request that needs a row which this member cannot decode.
    pub(crate) fn undecodable() -> Self {
        Fault::Corrupt { what: "row of a stopped tenant", key: Vec::new() }.into()
    }
}

impl From<ProposeError> for CellError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::QueueFull => CellError::TooManyRequests,
            ProposeError::TooLarge => CellError::TooLarge,
            ProposeError::Dropped | ProposeError::OtherTerm => CellError::LeaderChanged,
            // The write took effect, but its result is lost.
            ProposeError::NoRoomForReply => CellError::TimeoutApply,
            ProposeError::Stopped => CellError::Stopped,
        }
    }
}

impl From<Fault> for CellError {
    fn from(fault: Fault) -> Self {
        CellError::Fault(Arc::new(fault))
    }
}
