//! Internal. The one table of the labels below `tenure.dev/` that a tenant can have.
//!
//! A label is a setting without a schema, so a misspelt one would do nothing in silence. A test
//! writes the table into the manual.

use std::time::Duration;

use tenure_admin_api::FALLEN_BACK_LABEL;
use tenure_archive::going_back::BEHIND_BACKUP_LABEL;
use tenure_archive::wrong_clock::CLOCK_OFF_LABEL;
use tenure_storage::missing::{KEPT_BACKUP_LABEL, KEPT_STATE_LABEL, MISSING_WRITES_LABEL, RESTRICTED_LABEL};
use tenure_storage::profile::{HISTORY_LABEL, PROTECTED_LABEL, STOPPED_LABEL, WHEN_FULL_LABEL};
use tenure_storage::zones::ZONE_LABEL_PREFIX;

use super::hosted::{OBJECT_NAME_LABEL, OBJECT_NAMESPACE_LABEL, OPERATOR_SUSPENSION_LABEL};
use super::placement::{STORED_BYTES_LABEL, TENANTS_LABEL, UNSCHEDULABLE_LABEL};

const DOMAIN: &str = "tenure.dev/";

/// The tenant needs no connected client.
pub const IDLE_LABEL: &str = tenure_storage::profile::IDLE_LABEL;

/// The cell's record that a tenant has had clients. Only a member of 0.4.0 shows it.
pub const HAD_CLIENTS_LABEL: &str = tenure_storage::profile::HAD_CLIENTS_LABEL;

/// The control plane of Kamaji that a tenant's keys belong to.
pub const PLANE_LABEL: &str = "tenure.dev/plane";

/// The key of that plane without which the cell keeps the tenant's history.
pub const ANCHOR_LABEL: &str = tenure_storage::profile::ANCHOR_LABEL;

/// That plane has migrated away, so the keys are old.
pub const LEFT_LABEL: &str = "tenure.dev/plane-left";

/// The last revision before Kamaji erased those keys.
pub const ERASED_LABEL: &str = "tenure.dev/erased-after";

/// What Tenure reads from a label's value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LabelType {
    /// The label counts whatever its value is.
    Mark,
    Boolean,
    Seconds,
    Size,
    WhenFull,
    /// Its owner alone writes and reads it.
    Record,
}

/// A name that ends with a hyphen stands for all that begin with it. The last column is the label's
/// meaning, for the manual.
const LABELS: [(&str, LabelType, &str); 29] = [
    (HISTORY_LABEL, LabelType::Seconds, "The cell compacts the tenant, and keeps so much history."),
    (IDLE_LABEL, LabelType::Boolean, "The tenant needs no connected client."),
    (PROTECTED_LABEL, LabelType::Mark, "The tenant is neither deleted nor replaced."),
    (WHEN_FULL_LABEL, LabelType::WhenFull, "Whether a full tenant stays alive, or gets etcd's alarm."),
    (UNSCHEDULABLE_LABEL, LabelType::Mark, "On `default`: the cell is cordoned."),
    (TENANTS_LABEL, LabelType::Size, "On `default`: the cell's capacity in tenants."),
    (STORED_BYTES_LABEL, LabelType::Size, "On `default`: the cell's capacity in bytes."),
    (STOPPED_LABEL, LabelType::Record, "the cell"),
    (RESTRICTED_LABEL, LabelType::Record, "the cell"),
    (MISSING_WRITES_LABEL, LabelType::Record, "the cell"),
    (KEPT_BACKUP_LABEL, LabelType::Record, "the cell"),
    (KEPT_STATE_LABEL, LabelType::Record, "the cell"),
    (BEHIND_BACKUP_LABEL, LabelType::Record, "the cell"),
    (HAD_CLIENTS_LABEL, LabelType::Record, "the cell"),
    (CLOCK_OFF_LABEL, LabelType::Record, "the cell"),
    ("tenure.dev/address-", LabelType::Record, "the cell"),
    (ZONE_LABEL_PREFIX, LabelType::Record, "the cell"),
    (PLANE_LABEL, LabelType::Record, "the operator"),
    (ANCHOR_LABEL, LabelType::Record, "the operator"),
    (LEFT_LABEL, LabelType::Record, "the operator"),
    (ERASED_LABEL, LabelType::Record, "the operator"),
    (OBJECT_NAMESPACE_LABEL, LabelType::Record, "the operator"),
    (OBJECT_NAME_LABEL, LabelType::Record, "the operator"),
    (OPERATOR_SUSPENSION_LABEL, LabelType::Record, "the operator"),
    ("tenure.dev/source", LabelType::Record, "the operator"),
    ("tenure.dev/stands-in-for", LabelType::Record, "the operator"),
    (FALLEN_BACK_LABEL, LabelType::Record, "`tenurectl`"),
    ("tenure.dev/taken-over", LabelType::Record, "`tenurectl`"),
    ("tenure.dev/verifies", LabelType::Record, "`tenurectl`"),
];

fn type_of(name: &str) -> Option<LabelType> {
    let is_meant = |known: &str| known == name || (known.ends_with('-') && name.starts_with(known));
    LABELS.iter().find(|(known, ..)| is_meant(known)).map(|(_, of, _)| *of)
}

/// Returns the value of a label as the programs of every release read it: `300` for `5m`.
///
/// # Errors
/// One line, if Tenure reads this label and would not understand the value.
pub fn plain_label(name: &str, value: &str) -> Result<String, String> {
    let is_plain_number = value.is_empty() || value.parse::<u64>().is_ok();
    let (number, want) = match type_of(name) {
        Some(LabelType::WhenFull) if !["", "heal", "alarm"].contains(&value) => (None, "heal or alarm"),
        Some(LabelType::Boolean) if !["true", "false"].contains(&value) => (None, "true or false"),
        Some(LabelType::Seconds) if !is_plain_number => {
            (tenure_units::count_of(value, Duration::from_secs(1)), "seconds, or a duration such as 5m")
        }
        Some(LabelType::Size) if !is_plain_number => (tenure_units::size(value), "a number such as 500 or 100GiB"),
        Some(_) | None => return Ok(value.to_string()),
    };
    number.map(|number| number.to_string()).ok_or_else(|| format!("label {name} is {value:?}: want {want}"))
}

/// Returns why a label will not do what its author seems to want. It is no error, because a later
/// release may know the name.
pub fn warning_of(name: &str, value: &str) -> Option<String> {
    let given = name.strip_prefix(DOMAIN)?;
    match type_of(name) {
        Some(LabelType::Mark) if value.eq_ignore_ascii_case("false") => {
            Some(format!("the label {name} counts whatever its value is: remove the label instead"))
        }
        Some(_) => None,
        None => {
            let likeness = |known: &str| strsim::jaro_winkler(given, known.trim_start_matches(DOMAIN));
            let known = LABELS.iter().map(|(known, ..)| *known);
            let nearest = known.max_by(|one, other| likeness(one).total_cmp(&likeness(other)))?;
            Some(format!("Tenure does not know the label {name:?}, so it has no effect: the nearest is {nearest}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "../docs/reference/tenants.md";
    const BEGIN: &str = "<!-- Generated: UPDATE_GOLDENFILES=1 make t P=provisioner F=labels -->\n";
    const END: &str = "<!-- end -->";

    #[test]
    fn a_misspelt_label_gets_the_nearest_name() {
        for (given, meant) in
            [("history-second", HISTORY_LABEL), ("when-ful", WHEN_FULL_LABEL), ("protect", PROTECTED_LABEL)]
        {
            assert!(warning_of(&format!("{DOMAIN}{given}"), "1").unwrap().ends_with(meant), "{given}");
        }
        for known in [PROTECTED_LABEL, "tenure.dev/address-0badf00d", "example.com/protect"] {
            assert_eq!(warning_of(known, "true"), None);
        }
        assert!(warning_of(PROTECTED_LABEL, "false").is_some());
    }

    fn table() -> String {
        let mut table = "| label | value | meaning |\n|---|---|---|\n".to_string();
        for rows in LABELS.chunk_by(|one, next| one.2 == next.2) {
            let names = Vec::from_iter(rows.iter().map(|(name, ..)| format!("`{}`", name.trim_start_matches(DOMAIN))));
            let (_, of, meaning) = rows[0];
            let value = match of {
                LabelType::Mark => "any",
                LabelType::Boolean => "`true` or `false`",
                LabelType::Seconds => "seconds, or a duration",
                LabelType::Size => "a size",
                LabelType::WhenFull => "`heal` or `alarm`",
                LabelType::Record => "a record",
            };
            let meaning = if of == LabelType::Record { format!("Only {meaning} sets these.") } else { meaning.into() };
            table += &format!("| {} | {value} | {meaning} |\n", names.join(", "));
        }
        table
    }

    #[test]
    fn the_manual_has_every_label() {
        let page = std::fs::read_to_string(PAGE).unwrap();
        let (before, rest) = page.split_once(BEGIN).unwrap();
        let (written, after) = rest.split_once(END).unwrap();
        if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
            return std::fs::write(PAGE, [before, BEGIN, &table(), END, after].concat()).unwrap();
        }
        assert_eq!(written, table(), "the table is stale: {BEGIN}");
    }
}
