//! Why an object is not as its spec says, in the form of a condition.

use tenure_provisioner::cells::CellsError;
use tenure_provisioner::fleet::{FailureKind, is_unanswered};
use tenure_provisioner::transfer::TransferError;
use tenure_x509::sign::SignError;

/// The cell did not answer.
pub(crate) const UNREACHABLE: &str = "CellUnreachable";

/// An object changed after it was read. The next attempt reads it again, so it is not reported.
pub(crate) const OUTDATED: &str = "Outdated";

/// A cell cannot take a tenant that is to move there.
pub(crate) const UNFIT: &str = "CellUnfit";

/// A member's data is damaged, and the operator does not replace the member by itself.
pub(crate) const DAMAGED: &str = "MemberDamaged";

const STALLED: &str = "Alarm Ambiguous CellNotShared CellRefused CellUnfit DataStoreOverridden DataStoreShared \
    EarlierBackup ForeignCa ForeignMember InvalidLimits InvalidSecret InvalidSpec InvalidSurvivor KubernetesRefused \
    Lost MajorityLost MemberDamaged Moved NameTaken Namesake NotAllowed NotMoved RestoreFailed VolumesLost \
    VolumesRestored VolumeUnfit";

/// A reason in one word, and a message with the cause and the next step.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Problem {
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl Problem {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Problem { reason, message: message.into() }
    }

    /// Returns whether it lasts until a person acts.
    pub(crate) fn is_stalled(&self) -> bool {
        STALLED.split_whitespace().any(|reason| reason == self.reason)
    }
}

impl From<kube::Error> for Problem {
    fn from(error: kube::Error) -> Self {
        let kube::Error::Api(status) = error else {
            return Problem::new("KubernetesFailed", error.to_string());
        };
        match status.code {
            409 => Problem::new(OUTDATED, status.message),
            _ if status.message.contains(".status.") && status.message.contains("not declared in schema") => {
                Problem::new("KubernetesRefused", status.message + ": apply the CRDs of this version")
            }
            429 | 500.. => Problem::new("KubernetesFailed", status.message),
            _ => Problem::new("KubernetesRefused", status.message),
        }
    }
}

impl From<tonic::Status> for Problem {
    fn from(status: tonic::Status) -> Self {
        Problem::new(if is_unanswered(&status) { UNREACHABLE } else { "CellRefused" }, status.message())
    }
}

impl From<TransferError> for Problem {
    fn from(error: TransferError) -> Self {
        if error.kind() == FailureKind::Unfit {
            return Problem::new(UNFIT, error.cause().to_string());
        }
        error.status().cloned().map_or_else(|| Problem::new("CellRefused", error.to_string()), Problem::from)
    }
}

impl From<CellsError> for Problem {
    fn from(error: CellsError) -> Self {
        TransferError::from(error).into()
    }
}

impl From<SignError> for Problem {
    fn from(error: SignError) -> Self {
        Problem::new("SigningFailed", format!("make a certificate: {error}"))
    }
}
