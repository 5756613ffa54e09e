//! The refusals on which the refused member acts. The details of their status have one byte for
//! the reason.

use bytes::Bytes;
use tonic::{Code, Status};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerRefusal {
    /// The caller is a member of another cluster.
    OtherCluster = 1,
    /// The caller was removed for good.
    Removed = 2,
}

impl PeerRefusal {
    const ALL: [PeerRefusal; 2] = [PeerRefusal::OtherCluster, PeerRefusal::Removed];

    /// Members of 0.4.0 and before compare these texts, which are etcd's.
    fn code_and_text(self) -> (Code, &'static str) {
        match self {
            PeerRefusal::OtherCluster => (Code::FailedPrecondition, "cluster ID mismatch"),
            PeerRefusal::Removed => {
                (Code::PermissionDenied, "the member has been permanently removed from the cluster")
            }
        }
    }

    pub(super) fn to_status(self) -> Status {
        let (code, text) = self.code_and_text();
        Status::with_details(code, text, Bytes::from(vec![self as u8]))
    }

    pub(super) fn of(status: &Status) -> Option<Self> {
        PeerRefusal::ALL.into_iter().find(|refusal| match status.details() {
            // Fallback for a member of 0.4.0 or before, which gives only a text.
            [] => status.message() == refusal.code_and_text().1,
            reason => reason == [*refusal as u8],
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_tells_and_the_text_of_an_older_member() {
        for refusal in PeerRefusal::ALL {
            let status = refusal.to_status();
            let reworded = Status::with_details(status.code(), "other words", status.details().to_vec().into());
            assert_eq!(PeerRefusal::of(&reworded), Some(refusal));
            assert_eq!(PeerRefusal::of(&Status::new(status.code(), status.message())), Some(refusal));
        }
        assert_eq!(PeerRefusal::of(&Status::failed_precondition("this is member 7")), None);
    }
}
