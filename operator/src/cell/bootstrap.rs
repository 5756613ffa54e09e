//! A `bootstrap` that gives data up counts for one loss, also if it stays in Git.
//!
//! The status notes such a field once the cell has served beside it. From then on the operator
//! ignores the field, until a person has changed or removed it.

use serde_json::json;

use crate::api::cell::CellObjectStatus;
use crate::api::managed::{BootstrapSource, ManagedCell};
use crate::api::schema::short_hash;

/// Returns a hash of the field, unless it asks for the newest state in the cell's own backup.
fn choice_of(spec: &ManagedCell) -> Option<String> {
    let from = spec.bootstrap.as_ref()?;
    let is_newest = from.source == BootstrapSource::Backup && from.folder.is_none() && from.backup.is_none();
    if is_newest { None } else { Some(short_hash(json!(from).to_string())) }
}

/// Notes that the cell serves beside the field.
pub(super) fn use_up(spec: &ManagedCell, status: &mut CellObjectStatus) {
    status.used_bootstrap = choice_of(spec);
}

/// Returns the spec without a field that is used up. Forgets one that the spec no longer has.
pub(super) fn without_used(spec: &ManagedCell, status: &mut CellObjectStatus) -> ManagedCell {
    if status.used_bootstrap != choice_of(spec) {
        status.used_bootstrap = None;
    }

    let mut spec = spec.clone();
    if status.used_bootstrap.is_some() {
        spec.bootstrap = None;
    }
    spec
}

/// Returns how a person founds a cell whose volumes are lost.
pub(super) fn advice(status: &CellObjectStatus) -> &'static str {
    if status.used_bootstrap.is_some() {
        "spec.managed.bootstrap is from before this loss, so it does not count: replace it by {source: Backup} for the \
         newest state. To use the same value again, remove the field, wait until this message changes, and set it anew"
    } else {
        "set spec.managed.bootstrap.source to Backup or Empty"
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value};

    use super::*;

    fn spec(bootstrap: &Value) -> ManagedCell {
        let spec = json!({ "image": "a", "version": "1", "storage": { "size": "1Gi" }, "bootstrap": bootstrap });
        from_value(spec).unwrap()
    }

    #[test]
    fn only_the_newest_backup_is_chosen_for_good() {
        for (field, acts_again) in [
            (json!({ "source": "Backup" }), true),
            (json!({ "source": "Empty" }), false),
            (json!({ "source": "Backup", "folder": "a", "time": "2026-01-01T00:00:00Z" }), false),
            (json!({ "source": "Backup", "backup": { "url": "s3://replica", "keySecretName": "key" } }), false),
        ] {
            let mut status = CellObjectStatus::default();
            assert!(without_used(&spec(&field), &mut status).bootstrap.is_some(), "{field}");

            use_up(&spec(&field), &mut status);
            assert_eq!(without_used(&spec(&field), &mut status).bootstrap.is_some(), acts_again, "{field}");

            without_used(&spec(&Value::Null), &mut status);
            assert!(without_used(&spec(&field), &mut status).bootstrap.is_some(), "{field}");
        }
    }
}
