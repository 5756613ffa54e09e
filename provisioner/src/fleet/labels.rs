//! Internal. The one table of the labels below `tenure.dev/` that a tenant can have.
//!
//! A label is a setting without a schema, so a misspelt one would do nothing in silence. A test
//! writes the table into the manual.
//!
//! The table also says who owns each label. The operator and `tenurectl` keep no list of their own.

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

/// Why the operator has not saved the Secrets that the tenant's `Tenant` names.
pub const UNSAVED_LABEL: &str = "tenure.dev/secrets-unsaved";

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

/// Who sets and removes a label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LabelOwner {
    /// A person, or the spec of the tenant's `Tenant` if it has one.
    User,
    /// The same, but only a person removes the label.
    Administrator,
    Cell,
    Operator,
    Tenurectl,
}

impl LabelOwner {
    /// Returns whether the owner is a program, which keeps a record in the label.
    pub fn is_program(self) -> bool {
        !matches!(self, LabelOwner::User | LabelOwner::Administrator)
    }

    fn name(self) -> &'static str {
        match self {
            LabelOwner::User => "you, or a Tenant's spec",
            LabelOwner::Administrator => "you, and a Tenant's spec may add it",
            LabelOwner::Cell => "the cell",
            LabelOwner::Operator => "the operator",
            LabelOwner::Tenurectl => "tenurectl",
        }
    }
}

/// A row of the table.
struct Label {
    /// A name that ends with a hyphen stands for all that begin with it.
    name: &'static str,
    owner: LabelOwner,
    value: LabelType,
    #[cfg_attr(not(test), expect(dead_code, reason = "a test writes the meaning into the manual"))]
    meaning: &'static str,
}

const fn setting(name: &'static str, value: LabelType, meaning: &'static str) -> Label {
    Label { name, owner: LabelOwner::User, value, meaning }
}

const fn record(name: &'static str, owner: LabelOwner) -> Label {
    Label { name, owner, value: LabelType::Record, meaning: "Change these only where a page or a message says so." }
}

const LABELS: &[Label] = &[
    setting(HISTORY_LABEL, LabelType::Seconds, "The cell compacts the tenant, and keeps so much history."),
    setting(
        IDLE_LABEL,
        LabelType::Boolean,
        "The tenant needs no connected client. For Kamaji the operator sets it too.",
    ),
    Label {
        name: PROTECTED_LABEL,
        owner: LabelOwner::Administrator,
        value: LabelType::Mark,
        meaning: "The tenant is neither deleted nor replaced.",
    },
    setting(WHEN_FULL_LABEL, LabelType::WhenFull, "Whether a full tenant stays alive, or gets etcd's alarm."),
    setting(UNSCHEDULABLE_LABEL, LabelType::Mark, "On `default`: the cell is cordoned."),
    setting(TENANTS_LABEL, LabelType::Size, "On `default`: the cell's capacity in tenants."),
    setting(STORED_BYTES_LABEL, LabelType::Size, "On `default`: the cell's capacity in bytes."),
    record(STOPPED_LABEL, LabelOwner::Cell),
    record(RESTRICTED_LABEL, LabelOwner::Cell),
    record(MISSING_WRITES_LABEL, LabelOwner::Cell),
    record(KEPT_BACKUP_LABEL, LabelOwner::Cell),
    record(KEPT_STATE_LABEL, LabelOwner::Cell),
    record(BEHIND_BACKUP_LABEL, LabelOwner::Cell),
    record(HAD_CLIENTS_LABEL, LabelOwner::Cell),
    record(CLOCK_OFF_LABEL, LabelOwner::Cell),
    record("tenure.dev/address-", LabelOwner::Cell),
    record(ZONE_LABEL_PREFIX, LabelOwner::Cell),
    record(PLANE_LABEL, LabelOwner::Operator),
    record(ANCHOR_LABEL, LabelOwner::Operator),
    record(LEFT_LABEL, LabelOwner::Operator),
    record(ERASED_LABEL, LabelOwner::Operator),
    record(UNSAVED_LABEL, LabelOwner::Operator),
    record(OBJECT_NAMESPACE_LABEL, LabelOwner::Operator),
    record(OBJECT_NAME_LABEL, LabelOwner::Operator),
    record(OPERATOR_SUSPENSION_LABEL, LabelOwner::Operator),
    record("tenure.dev/source", LabelOwner::Operator),
    record("tenure.dev/stands-in-for", LabelOwner::Operator),
    record(FALLEN_BACK_LABEL, LabelOwner::Tenurectl),
    record("tenure.dev/taken-over", LabelOwner::Tenurectl),
    record("tenure.dev/verifies", LabelOwner::Tenurectl),
];

fn row_of(name: &str) -> Option<&'static Label> {
    LABELS.iter().find(|known| known.name == name || (known.name.ends_with('-') && name.starts_with(known.name)))
}

fn type_of(name: &str) -> Option<LabelType> {
    row_of(name).map(|label| label.value)
}

/// Returns who owns a label. Every label outside Tenure's domain is the user's. `None`: the label
/// is misspelt, or a later release knows it.
pub fn owner_of(name: &str) -> Option<LabelOwner> {
    if !name.starts_with(DOMAIN) {
        return Some(LabelOwner::User);
    }
    row_of(name).map(|label| label.owner)
}

/// Returns the warning for a person who sets or removes a program's record.
pub fn warning_of_record(name: &str) -> Option<String> {
    let owner = owner_of(name).filter(|owner| owner.is_program())?.name();
    Some(format!("the label {name} is a record that {owner} keeps: change it only where a page or a message says so"))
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
        Some(_) => warning_of_record(name),
        None => {
            let likeness = |known: &str| strsim::jaro_winkler(given, known.trim_start_matches(DOMAIN));
            let known = LABELS.iter().map(|known| known.name);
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
        for known in [PROTECTED_LABEL, "example.com/protect"] {
            assert_eq!(warning_of(known, "true"), None);
        }
        assert!(warning_of(PROTECTED_LABEL, "false").is_some());
    }

    #[test]
    fn a_record_is_not_typed_in_silence() {
        for record in [MISSING_WRITES_LABEL, "tenure.dev/address-0badf00d", OBJECT_NAME_LABEL, FALLEN_BACK_LABEL] {
            assert!(warning_of(record, "1").unwrap().contains("is a record"), "{record}");
        }
        assert_eq!(warning_of_record(PROTECTED_LABEL), None);
    }

    fn table() -> String {
        let mut table = "| label | owner | value | meaning |\n|---|---|---|---|\n".to_string();
        for rows in LABELS.chunk_by(|one, next| one.owner == next.owner && one.meaning == next.meaning) {
            let names = Vec::from_iter(rows.iter().map(|row| format!("`{}`", row.name.trim_start_matches(DOMAIN))));
            let Label { owner, value, meaning, .. } = &rows[0];
            let value = match value {
                LabelType::Mark => "any",
                LabelType::Boolean => "`true` or `false`",
                LabelType::Seconds => "seconds, or a duration",
                LabelType::Size => "a size",
                LabelType::WhenFull => "`heal` or `alarm`",
                LabelType::Record => "a record",
            };
            table += &format!("| {} | {} | {value} | {meaning} |\n", names.join(", "), owner.name());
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
