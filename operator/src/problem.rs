//! Why an object is not as its spec says, in the form of a condition.

use tenure_provisioner::cells::CellsError;
use tenure_provisioner::fleet::{FailureKind, is_unanswered};
use tenure_provisioner::transfer::TransferError;
use tenure_x509::sign::SignError;

use crate::reason::Reason;

/// A reason in one word, and a message with the cause and the next step.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Problem {
    pub(crate) reason: Reason,
    pub(crate) message: String,
}

impl Problem {
    /// Runs work for one object. A panic is that object's problem, so that the others are served.
    pub(crate) async fn catching<T>(
        task: &'static str,
        work: impl Future<Output = Result<T, Self>>,
    ) -> Result<T, Self> {
        let ended = tenure_tasks::caught(task, work).await;
        ended.unwrap_or_else(|panicked| Err(Problem::new(Reason::Panicked, panicked.to_string())))
    }

    pub(crate) fn new(reason: Reason, message: impl Into<String>) -> Self {
        Problem { reason, message: message.into() }
    }
}

impl From<kube::Error> for Problem {
    fn from(error: kube::Error) -> Self {
        let kube::Error::Api(status) = error else {
            return Problem::new(Reason::KubernetesFailed, error.to_string());
        };
        match status.code {
            409 => Problem::new(Reason::Outdated, status.message),
            _ if status.message.contains(".status.") && status.message.contains("not declared in schema") => {
                Problem::new(Reason::KubernetesRefused, status.message + ": apply the CRDs of this version")
            }
            429 | 500.. => Problem::new(Reason::KubernetesFailed, status.message),
            _ => Problem::new(Reason::KubernetesRefused, status.message),
        }
    }
}

impl From<tonic::Status> for Problem {
    fn from(status: tonic::Status) -> Self {
        let reason = if is_unanswered(&status) { Reason::CellUnreachable } else { Reason::CellRefused };
        Problem::new(reason, status.message())
    }
}

impl From<TransferError> for Problem {
    fn from(error: TransferError) -> Self {
        if error.kind() == FailureKind::Unfit {
            return Problem::new(Reason::CellUnfit, error.cause().to_string());
        }
        match error.status() {
            Some(status) => Problem::from(status.clone()),
            None => Problem::new(Reason::CellRefused, error.to_string()),
        }
    }
}

impl From<CellsError> for Problem {
    fn from(error: CellsError) -> Self {
        TransferError::from(error).into()
    }
}

impl From<SignError> for Problem {
    fn from(error: SignError) -> Self {
        Problem::new(Reason::SigningFailed, format!("make a certificate: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_about_a_flag_of_tenurectl_is_left_out() {
        let unfit = TransferError::Unfit { cell: "east".to_string(), why: "it keeps no backup".to_string() };
        let wanted = Problem::new(Reason::CellUnfit, unfit.to_string());
        assert_eq!(Problem::from(unfit.or_flag("say --any-flag")), wanted);
    }
}
