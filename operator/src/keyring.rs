//! The operator's own copy of a file of keys (docs/design/operator.md, "Keys").
//!
//! A person's Secret may belong to Helm or Argo CD, which put earlier values back. No chart and no
//! manifest names the copy, so no such tool changes it.
//!
//! What must hold:
//!
//! - Only the copy seals and opens. So a key is kept before anything is sealed with it.
//! - The operator removes no key from the copy, and never deletes the copy.
//! - The first key of the person's Secret seals, because that is the key which the person has.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::PostParams;
use kube::runtime::events::EventType;
use serde_json::json;
use tenure_provisioner::fleet::sealed::key_lines;

use crate::context::Operator;
use crate::objects::{MANAGER, merge};
use crate::problem::Problem;
use crate::reason::Reason;

/// The name of the copy of the sealing keys. No `Cell` may have the name operator.
pub(crate) const KEPT_SEALING_KEYS: &str = "tenure-operator-kept-keys";

/// The entry of both Secrets that has the file.
const KEY_ENTRY: &str = "key";

const MANAGER_LABEL: &str = "app.kubernetes.io/managed-by";

/// Adds the keys of the Secret `given` to the Secret `kept`, and returns the file of the latter.
/// `None`: neither has a file.
pub(crate) async fn keep(operator: &Operator, given: &str, kept: &str) -> Result<Option<Vec<u8>>, Problem> {
    match try_keep(operator, given, kept).await {
        // Many Tenants see a new key at once.
        Err(problem) if problem.reason == Reason::Outdated => try_keep(operator, given, kept).await,
        outcome => outcome,
    }
}

async fn try_keep(operator: &Operator, given: &str, kept: &str) -> Result<Option<Vec<u8>>, Problem> {
    // A person removes a key from `given` first. In this order of reads the key does not return.
    let secrets = operator.own_api::<Secret>();
    let copy = secrets.get_opt(kept).await?;
    let original = secrets.get_opt(given).await?;

    if copy.as_ref().is_some_and(|copy| copy.labels().get(MANAGER_LABEL).is_none_or(|name| name != MANAGER)) {
        let message = format!(
            "the operator keeps its copy of the keys in the Secret {kept}, which lacks the label \
             {MANAGER_LABEL}={MANAGER}: add the label, or give that Secret another name"
        );
        return Err(Problem::new(Reason::NameTaken, message));
    }

    let kept_file = copy.as_ref().and_then(file_in);
    let kept_keys = match kept_file {
        Some(file) => keys_in(operator, kept, file)?,
        None => Vec::new(),
    };
    let Some(given_file) = original.as_ref().and_then(file_in) else {
        return Ok(kept_file.map(<[u8]>::to_vec));
    };
    let given_keys = keys_in(operator, given, given_file)?;

    let file = united(given_file, &given_keys, &kept_keys);
    if kept_file == Some(file.as_slice()) {
        return Ok(Some(file));
    }
    let written = write(operator, kept, copy.as_ref(), &file).await?;

    if kept_keys.first().is_some_and(|sealing| !given_keys.contains(sealing)) {
        let message = format!(
            "the Secret {given} has lost the key that sealed until now, and its first line seals in that key's place. \
             The Secret {kept} still has both keys: copy its file outside the cluster. If the change was a mistake, \
             put the lost key into the first line of {given} again"
        );
        operator.event(&written, EventType::Warning, "KeyKept", &message).await;
    }
    Ok(Some(file))
}

fn file_in(secret: &Secret) -> Option<&[u8]> {
    Some(&secret.data.as_ref()?.get(KEY_ENTRY)?.0)
}

fn keys_in(operator: &Operator, secret: &str, file: &[u8]) -> Result<Vec<String>, Problem> {
    let invalid = |error| Problem::new(Reason::InvalidSecret, format!("{}/{secret}: {error}", operator.namespace));
    key_lines(file).map_err(invalid)
}

/// Returns a file with the given keys, and after them the kept ones that those lack.
fn united(given_file: &[u8], given: &[String], kept: &[String]) -> Vec<u8> {
    let lacking = Vec::from_iter(kept.iter().filter(|key| !given.contains(key)));
    if lacking.is_empty() {
        return given_file.to_vec();
    }
    given.iter().chain(lacking).flat_map(|key| key.bytes().chain([b'\n'])).collect()
}

/// Writes the copy, if it is still as it was `found`.
async fn write(operator: &Operator, name: &str, found: Option<&Secret>, file: &[u8]) -> Result<Secret, Problem> {
    let secrets = operator.own_api::<Secret>();
    let content = ByteString(file.to_vec());
    if let Some(found) = found {
        return merge(&secrets, found, json!({ "data": { KEY_ENTRY: content } })).await;
    }

    let mut secret = Secret { data: Some([(KEY_ENTRY.to_string(), content)].into()), ..Secret::default() };
    secret.metadata.name = Some(name.to_string());
    secret.labels_mut().insert(MANAGER_LABEL.to_string(), MANAGER.to_string());
    Ok(secrets.create(&PostParams::default(), &secret).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(digits: &str) -> Vec<u8> {
        digits.bytes().flat_map(|digit| [digit; 64].into_iter().chain([b'\n'])).collect()
    }

    fn after(given: &[u8], kept: &[u8]) -> Vec<u8> {
        united(given, &key_lines(given).unwrap(), &key_lines(kept).unwrap())
    }

    #[test]
    fn the_first_given_key_seals_and_no_key_is_lost() {
        for (given, kept, wanted) in [("21", "1", "21"), ("1", "21", "12"), ("3", "21", "321"), ("1", "12", "12")] {
            assert_eq!(after(&file(given), &file(kept)), file(wanted), "{given} after {kept}");
        }
    }

    #[test]
    fn a_key_is_the_same_in_each_form() {
        let commented = [b"# ours\r\n".to_vec(), file("A")].concat();
        assert_eq!(after(&commented, &file("a")), commented);
        assert_eq!(after(&file("2"), &[0x11; 32]), file("21"));
    }
}
