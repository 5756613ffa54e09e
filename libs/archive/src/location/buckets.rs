//! The stores of S3, Google Cloud Storage and Azure.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::{BackoffConfig, ObjectStore, RetryConfig};
use url::Url;

use super::trust::StoreTrust;
use super::variables::StoreVariables;

/// How long a request that a store refuses or does not answer is repeated, with growing pauses.
/// Who needs the result repeats the whole after that.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Longest pause between two attempts. A store that is back is soon used again.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Returns the settings of S3 in the environment, with those that `object_store` does not read.
fn s3() -> Result<AmazonS3Builder, object_store::Error> {
    let variables = StoreVariables::read(&["AWS_"])?;
    let trust = StoreTrust::new(&variables.endpoints).with_bundle("AWS_CA_BUNDLE")?;
    let mut builder =
        variables.configure(AmazonS3Builder::new().with_http_connector(trust), AmazonS3Builder::with_config);

    // A bucket with Object Lock refuses an object that comes without a checksum.
    match std::env::var("AWS_REQUEST_CHECKSUM_CALCULATION") {
        Ok(when) if when.trim().eq_ignore_ascii_case("when_required") => {}
        _ if builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_some() => {}
        _ => builder = builder.with_checksum_algorithm(Checksum::SHA256),
    }
    Ok(builder)
}

fn google() -> Result<GoogleCloudStorageBuilder, object_store::Error> {
    let variables = StoreVariables::read(&["SERVICE_ACCOUNT", "GOOGLE_"])?;
    let builder = GoogleCloudStorageBuilder::new().with_http_connector(StoreTrust::new(&variables.endpoints));
    Ok(variables.configure(builder, GoogleCloudStorageBuilder::with_config))
}

fn azure() -> Result<MicrosoftAzureBuilder, object_store::Error> {
    let variables = StoreVariables::read(&["AZURE_", "IDENTITY_ENDPOINT"])?;
    let builder = MicrosoftAzureBuilder::new().with_http_connector(StoreTrust::new(&variables.endpoints));
    Ok(variables.configure(builder, MicrosoftAzureBuilder::with_config))
}

/// Opens the store of a URL whose scheme is `s3`, `gs` or `az`.
pub(super) fn open_bucket(url: &Url) -> object_store::Result<Arc<dyn ObjectStore>> {
    let backoff = BackoffConfig { max_backoff: PAUSE_MAX, ..BackoffConfig::default() };
    let retry = RetryConfig { backoff, max_retries: 1_000, retry_timeout: RETRY_TIMEOUT };
    Ok(match url.scheme() {
        "s3" => Arc::new(s3()?.with_url(url.as_str()).with_retry(retry).build()?),
        "gs" => Arc::new(google()?.with_url(url.as_str()).with_retry(retry).build()?),
        _ => Arc::new(azure()?.with_url(url.as_str()).with_retry(retry).build()?),
    })
}
