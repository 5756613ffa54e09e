//! The settings of the archive, which operators know as the cell's backup.

use std::path::PathBuf;
use std::time::Duration;

use tenure_archive::{Archive, ArchiveError, Keep, OperatorKeys};

use crate::settings;
use crate::settings::{Form, Invalid, duration, file, number, parse_duration, text};

settings! {
    /// Where a cell keeps its backup, and how long.
    #[derive(Clone, Debug)]
    pub struct BackupSettings {
        /// Place where the cell keeps a backup of all tenants, at most ten seconds behind:
        /// s3://BUCKET/PATH, gs://BUCKET/PATH, az://CONTAINER/PATH or file:///DIRECTORY. All
        /// members need the same place and key. Default: no backup.
        #[flag(Administration, "backup", text())]
        pub url: String = String::new(),
        /// File with the key that encrypts the backup, as `openssl rand -hex 32` prints it. Further
        /// lines may have former keys.
        #[flag(Administration, "backup-key-file", file())]
        pub key_file: Option<PathBuf> = None,
        /// Time for which a tenant can be restored as it was at any second, such as 7d or 36h.
        #[flag(Administration, "backup-retention", retention())]
        pub retention: Duration = Duration::from_secs(7 * 24 * 60 * 60),
        /// Copies of each tenant that stay in the backup, however old they are.
        #[flag(Administration, "backup-copies", number())]
        pub copies: usize = 1,
    }
}

/// 0 is refused, because it may mean to keep nothing or, as for compaction, everything.
fn retention() -> Form<Duration> {
    let read = |text: &str| {
        let retention = parse_duration(text).ok().filter(|retention| retention.as_secs() > 0);
        retention.ok_or_else(|| Invalid::new(text, "want a duration such as 7d or 36h, of at least 1s"))
    };
    Form { read, ..duration() }
}

/// Why the settings of the backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupSettingsError {
    #[error("--backup needs --backup-key-file: write a key into it with `openssl rand -hex 32`")]
    NoKey,
    #[error("read --backup-key-file {0}: {1}")]
    KeyFile(PathBuf, std::io::Error),
    #[error("--backup-key-file {0}: {1}")]
    Key(PathBuf, ArchiveError),
    #[error("--backup: {0}")]
    SectionPlace(ArchiveError),
}

impl BackupSettings {
    /// Reads the key and opens the place. `None`: there is to be no backup.
    ///
    /// # Errors
    /// [`BackupSettingsError`].
    pub fn open(&self) -> Result<Option<(Archive, Keep)>, BackupSettingsError> {
        if self.url.is_empty() {
            return Ok(None);
        }

        let path = self.key_file.clone().ok_or(BackupSettingsError::NoKey)?;
        let content = std::fs::read(&path).map_err(|error| BackupSettingsError::KeyFile(path.clone(), error))?;
        let keys = OperatorKeys::parse(&content).map_err(|error| BackupSettingsError::Key(path, error.into()))?;
        self.open_with_keys(keys).map(Some).map_err(BackupSettingsError::SectionPlace)
    }

    /// Internal. Opens the place with the content of a key file.
    #[doc(hidden)]
    pub fn open_with(&self, content: &[u8]) -> Result<(Archive, Keep), ArchiveError> {
        self.open_with_keys(OperatorKeys::parse(content)?)
    }

    fn open_with_keys(&self, keys: OperatorKeys) -> Result<(Archive, Keep), ArchiveError> {
        let archive = Archive::open(&self.url, keys)?;
        let seconds = i64::try_from(self.retention.as_secs()).unwrap_or(i64::MAX);
        Ok((archive, Keep { seconds, copies: self.copies }))
    }
}
