//! Internal. The zones of a cell's members, which labels of the tenant `default` record.
//!
//! A member records its own zone, and the operator those of its pods. `apply` reads none of them.

use std::collections::BTreeMap;

/// The member's id follows, in hexadecimal.
pub const ZONE_LABEL_PREFIX: &str = "tenure.dev/zone-";

/// Zones by the ids of members. Some of those may have left the cell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Zones(BTreeMap<u64, String>);

impl Zones {
    pub fn of_labels<'a>(labels: impl IntoIterator<Item = (&'a String, &'a String)>) -> Self {
        Zones(labels.into_iter().filter_map(|(name, zone)| Some((member_of(name)?, zone.clone()))).collect())
    }

    pub fn of(&self, member_id: u64) -> Option<&str> {
        self.0.get(&member_id).map(String::as_str)
    }

    /// Returns the labels to set and to remove, so that the record has these zones and no former
    /// member.
    pub fn changes<'a>(
        &self,
        member_ids: &[u64],
        wanted: impl IntoIterator<Item = (u64, &'a str)>,
    ) -> Vec<(String, Option<String>)> {
        let former = self.0.keys().filter(|id| !member_ids.contains(id));
        let mut changes = Vec::from_iter(former.map(|id| (label_of(*id), None)));

        for (id, zone) in wanted {
            if self.of(id) != Some(zone) {
                changes.push((label_of(id), Some(zone.to_string())));
            }
        }
        changes
    }
}

fn label_of(member_id: u64) -> String {
    format!("{ZONE_LABEL_PREFIX}{member_id:x}")
}

fn member_of(label: &str) -> Option<u64> {
    u64::from_str_radix(label.strip_prefix(ZONE_LABEL_PREFIX)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_drops_former_members_and_repeats_nothing() {
        let labels = BTreeMap::from([1, 2].map(|id| (label_of(id), "a".to_string())));
        let changes = Zones::of_labels(&labels).changes(&[2, 26], [(2, "a"), (26, "b")]);
        assert_eq!(changes, [(label_of(1), None), ("tenure.dev/zone-1a".to_string(), Some("b".to_string()))]);
    }
}
