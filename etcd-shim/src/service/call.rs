//! What a service knows about a call beside its message.
//!
//! The connection puts a [`CallContext`] into the extensions of each request of a tenant's client.
//! It is the only value of this crate there. [`Call`] hands it to the service, together with the
//! request's metadata. On the way back, a [`ResponseContext`] does the same for the response.
//!
//! Most calls that are short run on their connection's task, which is cheaper than a task of their
//! own (`net/inline_requests.rs`). Only the handler knows whether the response will be short. It
//! announces that with [`Call::expect_short_response`], before it waits for anything: the
//! connection polls the call once, and then looks whether that call was the last to announce it
//! ([`ShortCalls`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use http::uri::Authority;
use tenure_cell::fairness::answer_bytes::ResponsePermit;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response};

use crate::identity::ConnectionIdentity;
use crate::known_client::shortened;
use crate::service::slow::Timing;
use crate::wire::stored::RestOfMessage;

/// Longest request that counts as short. Its response must be short too.
pub(crate) const SHORT_BYTES_MAX: usize = 16 << 10;

/// What a request carries from its connection.
#[derive(Clone, Debug)]
pub(crate) struct CallContext {
    pub(crate) identity: Arc<ConnectionIdentity>,
    /// Whether the certificate of the connection names the calling user. In the JSON gateway it
    /// does not, as in etcd.
    pub(crate) is_user_certified: bool,
    /// Whether the response is sent uncompressed, and may therefore continue after its message; see
    /// [`RestOfMessage`].
    pub(crate) takes_rest: bool,
    pub(crate) short: ShortCalls,
    /// The number of the call on its connection.
    pub(crate) number: u64,
    pub(crate) arrived: Instant,
    /// The host and port that the client has called. Set only for a list of members.
    pub(crate) called: Option<Box<str>>,
}

/// The number of the call that last announced a short response on its connection. The connection
/// polls such calls itself (`net/inline_requests.rs`).
#[derive(Clone, Debug, Default)]
pub(crate) struct ShortCalls(Arc<AtomicU64>);

impl ShortCalls {
    /// Returns whether this call was the last to announce a short response.
    pub(crate) fn was_last(&self, number: u64) -> bool {
        self.0.load(Ordering::Relaxed) == number
    }

    fn say(&self, number: u64) {
        self.0.store(number, Ordering::Relaxed);
    }
}

impl CallContext {
    /// Notes which address the client has called, if this is its first request or asks for members.
    pub(crate) fn note_called<B>(&mut self, request: &http::Request<B>) {
        let host = || request.headers().get(http::header::HOST)?.to_str().ok();
        let called = || request.uri().authority().map(Authority::as_str).or_else(host);
        if let (1, Some(client)) = (self.number, &self.identity.client) {
            client.state.lock().called = shortened(called().unwrap_or_default());
        }

        let path = request.uri().path();
        if path.ends_with("/MemberList") || path.ends_with("/list") {
            self.called = called().map(Into::into);
        }
    }

    /// Tells the connection that the response will be short. `request_bytes`: the length of the
    /// request, which must be short too.
    pub(crate) fn expect_short_response(&self, request_bytes: usize) {
        if request_bytes <= SHORT_BYTES_MAX {
            self.short.say(self.number);
        }
    }

    /// Returns the context of a call that never runs on its connection's task.
    #[cfg(test)]
    pub(crate) fn new(identity: Arc<ConnectionIdentity>) -> Self {
        CallContext {
            identity,
            is_user_certified: true,
            takes_rest: false,
            short: ShortCalls::default(),
            number: 0,
            arrived: Instant::now(),
            called: None,
        }
    }
}

/// One call, as a service sees it beside the message.
pub(crate) struct Call {
    metadata: MetadataMap,
    /// `None`: the request came from no connection, and no tenant will be found for it.
    context: Option<CallContext>,
    pub(crate) timing: Timing,
}

/// A call ends when its method returns, and also when its client gives up.
impl Drop for Call {
    fn drop(&mut self) {
        if let Some(context) = &self.context {
            self.timing.end(&context.identity, &self.metadata, context.arrived);
        }
    }
}

impl Call {
    /// Separates the message of a request from everything else.
    pub(crate) fn receive<T>(method: &'static str, request: Request<T>) -> (Call, T) {
        let (metadata, mut extensions, message) = request.into_parts();
        (Call { metadata, context: extensions.remove(), timing: Timing::begin(method) }, message)
    }

    pub(crate) fn metadata(&self) -> &MetadataMap {
        &self.metadata
    }

    /// Returns the client at the other end of the connection.
    pub(crate) fn identity(&self) -> Option<&ConnectionIdentity> {
        self.context.as_ref().map(|context| &*context.identity)
    }

    /// Returns the common name of the client's certificate, if it names the calling user.
    pub(crate) fn common_name(&self) -> Option<Arc<str>> {
        let context = self.context.as_ref().filter(|context| context.is_user_certified)?;
        context.identity.common_name.clone()
    }

    /// See [`CallContext::called`].
    pub(crate) fn called(&self) -> Option<&str> {
        self.context.as_ref()?.called.as_deref()
    }

    /// See [`CallContext::takes_rest`].
    pub(crate) fn takes_rest(&self) -> bool {
        self.context.as_ref().is_some_and(|context| context.takes_rest)
    }

    /// Tells the connection that the response will be short. Must be called before anything is
    /// awaited. `request_bytes`: the length of the request.
    pub(crate) fn expect_short_response(&self, request_bytes: usize) {
        if let Some(context) = &self.context {
            context.expect_short_response(request_bytes);
        }
    }
}

/// What a response carries to its connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct ResponseContext {
    /// Counts the bytes of the response until they are sent.
    pub(crate) permit: Option<ResponsePermit>,
    /// The end of a message that is too large to be copied.
    pub(crate) rest: Option<RestOfMessage>,
}

impl ResponseContext {
    /// Wraps a message. Most responses need no context, and get none.
    pub(crate) fn respond<T>(self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        if self.permit.is_some() || self.rest.is_some() {
            response.extensions_mut().insert(self);
        }
        response
    }
}
