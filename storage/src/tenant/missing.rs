//! Internal. The record of skipped writes that may have been acknowledged.
//!
//! It is a label of the tenant, so every release stores, moves and backs it up.

/// The label of a tenant whose skipped writes may have been acknowledged. Its value is a
/// [`MissingWrites`]. Only a restore or an administrator removes it.
pub const MISSING_WRITES_LABEL: &str = "tenure.dev/missing-writes";

/// The members that a label names at most, so that it stays short.
const AWAY_MEMBERS_MAX: usize = 9;

/// What a tenant may lack since the cell has skipped its commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingWrites {
    /// No more than these were acknowledged.
    pub writes: u64,
    /// The entry of the log from which on they were skipped.
    pub index: u64,
    /// The members that may have applied them, and did not wait before that entry.
    pub away: Vec<u64>,
}

impl MissingWrites {
    /// Returns a text such as `writes=31 entry=174 away=8e9e05c5,91bc3c39`.
    pub fn to_label(&self) -> String {
        let away: Vec<String> = self.away.iter().take(AWAY_MEMBERS_MAX).map(|id| format!("{id:x}")).collect();
        format!("writes={} entry={} away={}", self.writes, self.index, away.join(","))
    }

    /// Reads what [`MissingWrites::to_label`] wrote. Later releases may add fields.
    pub fn of_label(value: &str) -> Option<MissingWrites> {
        let field = |name: &str| value.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
        let away = field("away")?.split(',').filter_map(|id| u64::from_str_radix(id, 16).ok()).collect();
        Some(MissingWrites { writes: field("writes")?.parse().ok()?, index: field("entry")?.parse().ok()?, away })
    }

    /// Returns the record in a tenant's profile.
    pub fn of(profile: &super::profile::Profile) -> Option<MissingWrites> {
        MissingWrites::of_label(profile.labels.get(MISSING_WRITES_LABEL)?)
    }

    /// Adds a later skip of the same tenant.
    #[must_use]
    pub fn and(mut self, later: MissingWrites) -> MissingWrites {
        self.writes = self.writes.saturating_add(later.writes);
        self.away.extend(later.away);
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
            let missing = MissingWrites { writes: 31, index: 174, away };
            assert_eq!(MissingWrites::of_label(&missing.to_label()), Some(missing));
        }
        assert_eq!(MissingWrites::of_label("writes=2 entry=9 away=a later=1").map(|of| of.away), Some(vec![10]));
    }
}
