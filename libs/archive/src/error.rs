//! Errors of the archive. Each is one line that names the cause and the next step.

use tenure_units::without_passwords;

use crate::keys::KeyError;
use crate::moment::show_time;

/// Why the archive could not be written or read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(
        "{:?} is no place for backups: want s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or file:///DIRECTORY",
        without_passwords(.0)
    )]
    Url(String),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error("the store of backups does not do it: {}", without_passwords(&with_causes(.0)))]
    Store(#[from] object_store::Error),
    /// The object exists.
    #[error("the backup of this cell was made with another key than the one given: add that key to the key file")]
    OtherKey,
    #[error("the backup has a damaged object, {0}")]
    Damaged(String),
    #[error("the backup's object {object} has format {version}: use a newer release")]
    Version { object: String, version: u8 },
    #[error("there is no backup of a cell {0}")]
    NoCell(String),
    #[error("there is no backup of a tenant {0:?}")]
    NoTenant(String),
    #[error("the data key of tenant {0:?} was deleted from the backup: nothing of that tenant can be read any more")]
    Shredded(String),
    /// There was no tenant of that name at that moment, or there are no copies of it any more.
    #[error("the backup has no tenant {name:?} as of {}; the oldest is of {}", show_time(*seconds), show_time(*oldest))]
    TooOld { name: String, seconds: i64, oldest: i64 },
    #[error("the backup reaches until {} only", show_time(*.0))]
    TooNew(i64),
    #[error("the backup has no revision {0} of the tenant")]
    NoRevision(i64),
    /// The store could not be reached for so long that the tenant had compacted what was missing.
    #[error("the backup has no changes between {} and {}: take another moment", show_time(*.0), show_time(*.1))]
    Gap(i64, i64),
}

/// A store may deny one folder alone, by rights for its prefix or because it is archived.
pub(crate) fn is_of_whole_store(error: &ArchiveError) -> bool {
    matches!(error, ArchiveError::Store(error) if !matches!(error, object_store::Error::PermissionDenied { .. }))
}

/// Returns an error with those of its causes that its own text leaves out. Without them an
/// untrusted certificate and a closed port are both "error sending request".
fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}
