//! Requests that another cell has to answer.
//!
//! While a tenant moves, requests may wait for the decision which cell takes them. If it is the
//! other one, nothing was done here. HTTP/2 has a sign for that, `REFUSED_STREAM`. Clients of gRPC
//! then repeat the request by themselves, on another connection, and their programs notice nothing.

use h2::Reason;
use http::Response;
use tenure_cell::MOVED;
use tonic::Status;

/// The error for a request that was not processed. The HTTP library sends the reason in it.
#[derive(Debug, thiserror::Error)]
#[error("another cell or another port answers it")]
pub(crate) struct NotProcessed(#[source] h2::Error);

impl NotProcessed {
    pub(crate) fn new() -> Self {
        NotProcessed(Reason::REFUSED_STREAM.into())
    }
}

/// Returns whether a response says that another cell has to answer the request. Such a response has
/// its status in the headers, because there is no message.
pub(crate) fn is_of_other_cell<B>(response: &Response<B>) -> bool {
    // Other responses, which are nearly all, have no such header.
    response.headers().contains_key("grpc-message")
        && Status::from_header_map(response.headers()).is_some_and(|status| status.message() == MOVED)
}
