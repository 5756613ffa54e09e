//! Why an object is not as its spec says, in the form of a condition.

use tenure_x509::sign::SignError;
use tonic::Code;

/// The cell did not answer.
pub(crate) const UNREACHABLE: &str = "CellUnreachable";

/// An object changed after it was read. The next attempt reads it again, so it is not reported.
pub(crate) const OUTDATED: &str = "Outdated";

/// A reason in one word, and a message with the cause and the next step.
#[derive(Clone, Debug)]
pub(crate) struct Problem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Problem { reason, message: message.into() }
    }
}

impl From<kube::Error> for Problem {
    fn from(error: kube::Error) -> Self {
        let kube::Error::Api(status) = error else { return Problem::new("KubernetesFailed", error.to_string()) };
        Problem::new(if status.code == 409 { OUTDATED } else { "KubernetesRefused" }, status.message)
    }
}

impl From<tonic::Status> for Problem {
    fn from(status: tonic::Status) -> Self {
        let is_lost =
            matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown);
        Problem::new(if is_lost { UNREACHABLE } else { "CellRefused" }, status.message())
    }
}

impl From<SignError> for Problem {
    fn from(error: SignError) -> Self {
        Problem::new("SigningFailed", format!("make a certificate: {error}"))
    }
}
