//! One request of a client from its arrival to the end of its response, as the counters see it.

use std::sync::Arc;

use http::Response;
use tenure_cell::error::CellError;
use tenure_cell::fairness::answer_bytes::OpenOne;
use tenure_cell::fairness::usage::{OpenCount, TenantUse};
use tenure_storage::Profile;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::http::open_requests::OpenRequest;
use crate::http::request_body::RequestRoom;
use crate::metrics::rpc::RunningCall;

/// A request while it is being answered. It counts as open on its connection, and as a call if its
/// method exists.
pub(crate) struct Running {
    pub open: OpenRequest,
    pub call: Option<RunningCall>,
    /// Counts the request for its tenant's limits until it is dropped.
    pub counted: Option<OpenCount>,
    /// Counts the request as open for the budget of response bytes.
    #[expect(dead_code, reason = "counts the request until it is dropped")]
    pub in_flight: OpenOne,
    /// Counts the memory of the request, which outlives its body.
    pub room: RequestRoom,
}

impl Running {
    /// Waits until the tenant may make another request. `used` is its present use of this member.
    /// Returns the bytes that are reserved for the request.
    ///
    /// # Errors
    /// [`CellError::TooManyRequests`].
    pub(crate) async fn let_in(&mut self, used: &Arc<TenantUse>, profile: &Profile) -> Result<usize, CellError> {
        let bytes = self.open.own_bytes();
        self.room.reach(bytes)?;
        self.counted = Some(used.begin_request(profile).await?);
        Ok(bytes)
    }

    /// Returns the response to a request that its tenant's limits refuse.
    pub(crate) fn refuse(mut self, refusal: Status) -> Response<Body> {
        self.end(refusal.code());
        refusal.into_http()
    }

    /// Counts how the call ended.
    pub(crate) fn end(&mut self, code: Code) {
        if let Some(call) = &mut self.call {
            call.end(code);
        }
    }
}
