//! The store that a URL names.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use url::Url;

use crate::error::ArchiveError;

/// How long a request that a store refuses or does not answer is repeated, with growing pauses.
/// Who needs the result repeats the whole after that.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Longest pause between two attempts. A store that is back is soon used again.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Opens the store, and returns it with the path in it. Credentials come from the environment, by
/// the names that the stores' own tools use.
pub(crate) fn open(text: &str) -> Result<(Arc<dyn ObjectStore>, Path), ArchiveError> {
    // Whoever makes the process may have chosen a provider.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let wrong = || ArchiveError::Url(text.to_string());
    let url = Url::parse(text.trim()).map_err(|_| wrong())?;
    let has_bucket = url.host_str().is_some_and(|host| !host.is_empty());
    let backoff = BackoffConfig { max_backoff: PAUSE_MAX, ..BackoffConfig::default() };
    let retry = RetryConfig { backoff, max_retries: usize::MAX, retry_timeout: RETRY_TIMEOUT };
    let store: Arc<dyn ObjectStore> = match url.scheme() {
        "s3" if has_bucket => Arc::new(AmazonS3Builder::from_env().with_url(url.as_str()).with_retry(retry).build()?),
        "gs" if has_bucket => {
            Arc::new(GoogleCloudStorageBuilder::from_env().with_url(url.as_str()).with_retry(retry).build()?)
        }
        "az" if has_bucket => {
            Arc::new(MicrosoftAzureBuilder::from_env().with_url(url.as_str()).with_retry(retry).build()?)
        }
        // A written object survives a crash of the machine.
        "file" if !has_bucket && url.path() != "/" => {
            Arc::new(LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true))
        }
        _ => return Err(wrong()),
    };
    // People end a path with a slash, or double one.
    let parts = url.path_segments().into_iter().flatten().filter(|part| !part.is_empty());
    let path = Path::from_url_path(parts.collect::<Vec<_>>().join("/")).map_err(|_| wrong())?;
    Ok((store, path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_a_directory_or_a_bucket() {
        for (url, path) in [
            ("file:///var/backups/tenure", "var/backups/tenure"),
            (" file:///var//backups/tenure/\n", "var/backups/tenure"),
            ("file:///with%20space", "with space"),
        ] {
            assert_eq!(open(url).unwrap().1.as_ref(), path);
        }
        for url in ["", "/var/backups", "file://var/backups", "file:///", "s3:///path", "ftp://host/path", "s3:bucket"]
        {
            assert!(matches!(open(url), Err(ArchiveError::Url(_))), "{url}");
        }
    }
}
