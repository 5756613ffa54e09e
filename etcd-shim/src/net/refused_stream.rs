//! Requests that another cell has to answer.
//!
//! While a tenant moves, requests may wait for the decision which cell takes them. If it is the
//! other one, nothing was done here. HTTP/2 has a sign for that, `REFUSED_STREAM`. Clients of gRPC
//! then repeat the request by themselves, on another connection, and their programs notice nothing.

use h2::Reason;
use http::Response;
use tenure_cell::{MOVE_KNOWN, StatusReason};
use tonic::{Code, Status};

use crate::identity::ConnectionIdentity;
use crate::wire::headers::find_header;

/// The error for a request that was not processed. The HTTP library sends the reason in it.
#[derive(Debug, thiserror::Error)]
#[error("another cell or another port answers it")]
pub(crate) struct NotProcessed(#[source] h2::Error);

impl NotProcessed {
    pub(crate) fn new() -> Self {
        NotProcessed(Reason::REFUSED_STREAM.into())
    }
}

/// Returns the response, unless another cell has to answer the request.
///
/// A move ends by dropping the tenant's data, while requests may still be on their way. Such a
/// request finds no tenant, so nothing was done for it either.
pub(crate) async fn unless_of_other_cell<B>(
    response: Response<B>,
    identity: &ConnectionIdentity,
) -> Result<Response<B>, NotProcessed> {
    match refusal_in(&response) {
        Some(status) if StatusReason::of(status) == Some(StatusReason::Moved) => Err(NotProcessed::new()),
        Some(status) if identity.is_left_behind() && has_found_no_tenant(status) => {
            // The box keeps the timer out of the future of every request.
            Box::pin(tokio::time::sleep(MOVE_KNOWN)).await;
            Err(NotProcessed::new())
        }
        Some(_) | None => Ok(response),
    }
}

/// Returns the status of a response without a message, which has its status in the headers.
fn refusal_in<B>(response: &Response<B>) -> Option<&Status> {
    // Other responses, which are nearly all, have no such header.
    find_header(response.headers(), "grpc-message").and_then(|_| response.extensions().get())
}

/// Locks and elections keep the reason of an error, and not its code.
fn has_found_no_tenant(status: &Status) -> bool {
    status.code() == Code::PermissionDenied || StatusReason::of(status) == Some(StatusReason::NoTenant)
}
