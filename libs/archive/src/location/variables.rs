//! The store's variables, trimmed and checked.
//!
//! `object_store` takes any text, and panics at the first request whose header or URL it cannot
//! build. A Secret that was made with `echo | base64` ends with a newline.

use std::ffi::OsString;
use std::str::FromStr;

use url::Url;

/// Ends of the names of variables that have the store's own URL, and of those with other URLs.
const ENDPOINTS: [&str; 6] =
    ["AWS_ENDPOINT", "AWS_ENDPOINT_URL", "_URL_S3", "_BASE_URL", "AZURE_ENDPOINT", "_STORAGE_ENDPOINT"];
const OTHER_URLS: [&str; 7] = [
    "_URL_STS",
    "_METADATA_ENDPOINT",
    "_FULL_URI",
    "_MSI_ENDPOINT",
    "IDENTITY_ENDPOINT",
    "_AUTHORITY_HOST",
    "_SERVICE_URL",
];

/// Ends of the names of those that become a part of the host's name, unless there is an endpoint.
const HOST_PARTS: [&str; 2] = ["_REGION", "_ACCOUNT_NAME"];

/// Ends of the names of those that may have several lines.
const DOCUMENTS: [&str; 3] = ["_SERVICE_ACCOUNT_KEY", "_PROXY_CA_CERTIFICATE", "_PROXY_EXCLUDES"];

/// The settings of one store. `K` is its builder's type of keys.
pub(super) struct StoreVariables<K> {
    pub(super) settings: Vec<(K, String)>,
    pub(super) endpoints: Vec<Url>,
}

impl<K: FromStr> StoreVariables<K> {
    /// Reads the variables that the store knows. Each of `names` is a whole name, or a prefix that
    /// ends with `_`. Later ones take precedence.
    pub(super) fn read(names: &[&str]) -> object_store::Result<Self> {
        Self::of(names.iter().copied().flat_map(variables_named))
    }

    fn of(variables: impl IntoIterator<Item = (String, OsString)>) -> object_store::Result<Self> {
        let mut settings = Vec::new();
        let mut endpoints = Vec::new();
        let mut bad_host_part = None;

        for (name, value) in variables {
            let Ok(key) = name.to_ascii_lowercase().parse() else { continue };
            let is_among = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));

            let value = value.to_str().ok_or_else(|| refusal(&name, "it is not UTF-8: set it again"))?.trim();
            if value.contains(char::is_control) && !is_among(&DOCUMENTS) {
                return Err(refusal(&name, "it has a line break or another control character inside: remove that"));
            }
            // A template leaves a variable empty that is not wanted.
            if value.is_empty() {
                continue;
            }

            if is_among(&ENDPOINTS) || is_among(&OTHER_URLS) {
                let url = http_url(value).ok_or_else(|| refusal(&name, "want a URL such as https://HOST:PORT"))?;
                if is_among(&ENDPOINTS) {
                    endpoints.push(url);
                }
            }
            if is_among(&HOST_PARTS) && !value.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
                bad_host_part = Some(refusal(&name, "want only letters, digits and hyphens"));
            }

            settings.push((key, value.to_string()));
        }

        match bad_host_part {
            Some(refusal) if endpoints.is_empty() => Err(refusal),
            Some(_) | None => Ok(StoreVariables { settings, endpoints }),
        }
    }

    /// Gives each setting to a builder.
    pub(super) fn configure<B>(self, builder: B, with: fn(B, K, String) -> B) -> B {
        self.settings.into_iter().fold(builder, |builder, (key, value)| with(builder, key, value))
    }
}

fn variables_named(wanted: &str) -> Vec<(String, OsString)> {
    let all = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value)));
    let is_prefix = wanted.ends_with('_');
    all.filter(|(name, _)| name == wanted || (is_prefix && name.starts_with(wanted))).collect()
}

/// `object_store` parses an endpoint in both of these ways.
fn http_url(text: &str) -> Option<Url> {
    text.parse::<http::Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")))?;
    Url::parse(text).ok()
}

/// Returns the error of a variable. It leaves the value out, which may be a secret.
pub(super) fn refusal(name: &str, why: impl std::fmt::Display) -> object_store::Error {
    object_store::Error::Generic { store: "configuration", source: format!("{name}: {why}").into() }
}

#[cfg(test)]
mod tests {
    use object_store::aws::AmazonS3ConfigKey;
    use object_store::azure::AzureConfigKey;
    use object_store::gcp::GoogleConfigKey;

    use super::*;

    fn values<K: FromStr>(variables: &[(&str, &str)]) -> Result<Vec<String>, String> {
        let read = StoreVariables::<K>::of(variables.iter().map(|(name, value)| (name.to_string(), value.into())));
        Ok(read.map_err(|error| error.to_string())?.settings.into_iter().map(|(_, value)| value).collect())
    }

    #[test]
    fn variables_are_trimmed_and_unknown_ones_are_left_alone() {
        let s3 = [
            ("AWS_ACCESS_KEY_ID", " id\r\n"),
            ("AWS_PAGER", "a\nb"),
            ("AWS_ENDPOINT_URL_STS", ""),
            ("AWS_REGION", "zone:a\n"),
            ("AWS_ENDPOINT", "http://[::1]:9000/\n"),
        ];
        assert_eq!(values::<AmazonS3ConfigKey>(&s3).unwrap(), ["id", "zone:a", "http://[::1]:9000/"]);
        let google = [("GOOGLE_SERVICE_ACCOUNT_KEY", "{\n}\n"), ("SERVICE_ACCOUNT", "key\n")];
        assert_eq!(values::<GoogleConfigKey>(&google).unwrap(), ["{\n}", "key"]);
        let azure = [("AZURE_USE_FABRIC_ENDPOINT", "true\n"), ("IDENTITY_ENDPOINT", "http://127.0.0.1")];
        assert_eq!(values::<AzureConfigKey>(&azure).unwrap(), ["true", "http://127.0.0.1"]);
    }

    #[test]
    fn unusable_variables_are_refused_by_name_and_without_their_value() {
        for (name, value) in [
            ("AWS_SESSION_TOKEN", "secret\nrest"),
            ("AWS_ENDPOINT", "secret:9000"),
            ("AWS_ENDPOINT", "http:secret"),
            ("AWS_ENDPOINT_URL", "http://secret:99999"),
            ("AWS_ENDPOINT_URL_S3", "http://secret/a b"),
            ("AWS_REGION", "\"secret\""),
        ] {
            let refusal = values::<AmazonS3ConfigKey>(&[(name, value)]).unwrap_err();
            assert!(refusal.contains(name) && !refusal.contains("secret"), "{refusal}");
        }
    }
}
