//! Why a mirror cannot go on, with the next step.

use std::io;

use bytes::Bytes;
use tenure_etcd_client::EtcdError;

use crate::cells::CellsError;
use crate::credentials::CredentialsError;
use crate::fleet::FailureKind;
use crate::output::printable;
use crate::transfer::error::TransferError;

const SEED_AGAIN: &str = "give this command with --seed FILE, and start the etcd anew as it prints";

/// After a restore the etcd may be the only place that has the newest writes.
const KEEP: &str = "Keep the etcd's data until you know why. To mirror again";

/// Characters of a key that a message names.
const KEY_CHARS_MAX: usize = 200;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    #[error("the tenant: {0}")]
    Tenant(EtcdError),
    #[error("the etcd: {}", .0.of_target())]
    Etcd(EtcdError),
    #[error(transparent)]
    Cell(#[from] CellsError),
    #[error(transparent)]
    History(#[from] TransferError),
    #[error("write the file: {0}")]
    Save(#[from] io::Error),
    #[error("the etcd has a write that this command has not made")]
    Overtaken,
    #[error(
        "the etcd is no mirror of {0:?}: it has other data, so leave it as it is. Correct --to, or give this command \
         with --seed FILE, and start another etcd as it prints"
    )]
    NoMirror(String),
    #[error(
        "the etcd has taken over from {0:?} in a fall-back, so it is no mirror any more. Nothing is wrong: stop the \
         mirror. Once the tenant has come in again, a new mirror begins with --seed FILE"
    )]
    TakenOver(String),
    #[error(
        "the etcd has taken over from {0:?} once, but the tenant has gone on since. If the clients use the tenant, name \
         its present mirror with --to. If they use this etcd, run tenurectl tenant suspend {0}, and then repeat \
         this command, so that the cell records the fall-back"
    )]
    Superseded(String),
    #[error("--from and --to name the same etcd: give the tenant's credentials, and the etcd only as --to")]
    OwnSource,
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error(
        "the etcd differs from the tenant at revision {revision}{}. Somebody else has written to the etcd, the tenant \
         was restored, or one of them is damaged. {KEEP}, {SEED_AGAIN}",
        first_in(.key)
    )]
    Differs { revision: i64, key: Option<Bytes> },
    #[error(
        "the etcd is at revision {etcd} and the tenant only at {tenant}{}. Somebody else has written to the etcd, or \
         the tenant was restored. {KEEP}, {SEED_AGAIN}",
        first_in(.key)
    )]
    Ahead { etcd: i64, tenant: i64, key: Option<Bytes> },
    #[error(
        "the etcd is at revision {etcd}, and the tenant's history goes on only at {tenant}. The tenant was restored, \
         was stopped by a bug, or was compacted before the mirror had those changes. --fall-back still works. {KEEP}, \
         {SEED_AGAIN}"
    )]
    Gap { etcd: i64, tenant: i64 },
    #[error("the etcd has other users or roles than the tenant, and only a seed brings those: {SEED_AGAIN}")]
    Users,
    #[error(
        "the tenant's revision {0} has no change, as after an import with --prefix, so no snapshot has that \
         revision: write any key, and repeat the command"
    )]
    EmptyRevision(i64),
    #[error("somebody has resumed the tenant meanwhile: repeat the command")]
    Resumed,
}

impl MirrorError {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other methods sort the rest")]
    pub fn kind(&self) -> FailureKind {
        match self {
            Self::Cell(error) => error.kind(),
            Self::History(error) => error.kind(),
            Self::OwnSource => FailureKind::Invalid,
            Self::Superseded(_) => FailureKind::Conflict,
            _ if self.may_pass() => FailureKind::Unavailable,
            _ if self.is_final() && !self.is_difference() => FailureKind::Conflict,
            _ => FailureKind::Other,
        }
    }

    /// Returns whether a comparison has found different data.
    pub(super) fn is_difference(&self) -> bool {
        matches!(self, Self::Differs { .. } | Self::Ahead { .. })
    }

    /// Returns whether this etcd cannot follow the tenant, whatever is tried.
    pub fn is_final(&self) -> bool {
        if let Self::Etcd(error) = self {
            return error.is_unrepeatable();
        }
        self.is_difference() || matches!(self, Self::NoMirror(_) | Self::TakenOver(_) | Self::Gap { .. } | Self::Users)
    }

    /// Returns whether the same attempt may succeed later, with the same flags.
    pub(super) fn may_pass(&self) -> bool {
        if let Self::Tenant(error) | Self::Etcd(error) = self {
            return error.may_pass();
        }
        matches!(self, Self::Overtaken)
    }
}

fn first_in(key: &Option<Bytes>) -> String {
    let Some(key) = key else { return String::new() };
    let name = format!("{:.KEY_CHARS_MAX$}", String::from_utf8_lossy(key));
    format!(": the first key that differs is {}", printable(&name))
}
