//! Internal. The record of skipped writes that may have been acknowledged.
//!
//! It consists of labels of the tenant, so every release stores, moves and backs it up.

use super::profile::{Profile, STOPPED_LABEL};

/// The label of a tenant whose skipped writes may have been acknowledged. Its value is a
/// [`MissingWrites`].
pub const MISSING_WRITES_LABEL: &str = "tenure.dev/missing-writes";

/// The label of a tenant whose backup has skipped writes.
pub const KEPT_BACKUP_LABEL: &str = "tenure.dev/kept-backup";

/// The label of a tenant whose skipped writes a member has kept in a file.
pub const KEPT_STATE_LABEL: &str = "tenure.dev/kept-state";

/// The label of a stopped tenant that somebody has suspended or made read-only as well.
pub const RESTRICTED_LABEL: &str = "tenure.dev/stopped-and-restricted";

/// These go with a restore that returns all missing writes, or when a person accepts the loss.
pub const LOSS_LABELS: [&str; 3] = [MISSING_WRITES_LABEL, KEPT_BACKUP_LABEL, KEPT_STATE_LABEL];

/// The members that a label names at most, so that it stays short.
const AWAY_MEMBERS_MAX: usize = 9;

/// Returns whether a label says why a tenant is stopped, or what the tenant lacks.
pub fn is_label_of_stop(name: &str) -> bool {
    name == STOPPED_LABEL || name == RESTRICTED_LABEL || LOSS_LABELS.contains(&name)
}

/// Returns a field of a label such as `writes=31 entry=174`. Later releases may add fields.
pub fn field_of<'a>(label: &'a str, name: &str) -> Option<&'a str> {
    label.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}

/// What a tenant may lack since the cell has skipped its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingWrites {
    /// No more than these were acknowledged.
    pub writes: u64,
    /// The entry of the log from which on they were skipped.
    pub index: u64,
    /// The entry with the last of them. A state that has applied this entry has them all.
    pub last_index: u64,
    /// The members that may have applied them, and did not wait before that entry.
    pub away: Vec<u64>,
}

impl MissingWrites {
    /// Returns a text such as `writes=31 entry=174 last=205 away=8e9e05c5,91bc3c39`.
    pub fn to_label(&self) -> String {
        let away: Vec<String> = self.away.iter().take(AWAY_MEMBERS_MAX).map(|id| format!("{id:x}")).collect();
        format!("writes={} entry={} last={} away={}", self.writes, self.index, self.last_index, away.join(","))
    }

    /// Reads what [`MissingWrites::to_label`] wrote.
    pub fn of_label(label: &str) -> Option<MissingWrites> {
        let number = |name: &str| field_of(label, name)?.parse().ok();
        let away = field_of(label, "away")?.split(',').filter_map(|id| u64::from_str_radix(id, 16).ok()).collect();
        Some(MissingWrites { writes: number("writes")?, index: number("entry")?, last_index: number("last")?, away })
    }

    /// Returns the record in a tenant's profile.
    pub fn of(profile: &Profile) -> Option<MissingWrites> {
        MissingWrites::of_label(profile.labels.get(MISSING_WRITES_LABEL)?)
    }

    /// Adds another skip of the same tenant.
    #[must_use]
    pub fn and(mut self, other: MissingWrites) -> MissingWrites {
        self.writes = self.writes.saturating_add(other.writes);
        self.index = self.index.min(other.index);
        self.last_index = self.last_index.max(other.last_index);

        self.away.extend(other.away);
        self.away.sort_unstable();
        self.away.dedup();
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_is_read_as_it_was_written() {
        for away in [vec![], vec![0x8e9e, u64::MAX]] {
            let missing = MissingWrites { writes: 31, index: 174, last_index: 205, away };
            assert_eq!(MissingWrites::of_label(&missing.to_label()), Some(missing));
        }

        let of_later_release = MissingWrites::of_label("writes=2 entry=9 last=9 away=a later=1");
        assert_eq!(of_later_release.map(|of| of.away), Some(vec![10]));
    }
}
