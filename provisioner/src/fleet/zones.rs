//! Internal. Whether a cell survives the loss of any one zone.

use std::collections::BTreeMap;

use tenure_admin_api::v1 as api;
pub use tenure_storage::zones::Zones;

use super::cell::Reached;
use super::error::CellsError;

/// What follows from the zones of a cell's voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZoneVerdict {
    Survives,
    /// The others are no majority without this zone.
    DependsOn(String),
    /// A voter has no zone.
    Unknown,
}

/// The voters of a cell, each with its name and its zone.
#[derive(Debug)]
pub struct ZoneSpread(Vec<(String, Option<String>)>);

/// Reads the record of a cell's zones.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn read(cell: &mut Reached) -> Result<Zones, CellsError> {
    Ok(Zones::of_labels(&cell.tenant("default").await?.unwrap_or_default().labels))
}

impl ZoneSpread {
    /// Returns `None` if no voter has a zone.
    pub fn of(status: &api::GetCellResponse, zones: &Zones) -> Option<Self> {
        let voters = status.members.iter().filter(|member| !member.is_learner);
        let mut voters = Vec::from_iter(voters.map(|voter| (voter.name.clone(), zones.of(voter.id).map(Into::into))));
        voters.sort();

        let has_zone = voters.iter().any(|(_, zone)| zone.is_some());
        if has_zone { Some(ZoneSpread(voters)) } else { None }
    }

    pub fn verdict(&self) -> ZoneVerdict {
        let mut counts = BTreeMap::<&String, usize>::new();
        for zone in self.0.iter().filter_map(|(_, zone)| zone.as_ref()) {
            *counts.entry(zone).or_default() += 1;
        }

        let voters = self.0.len();
        let needed = counts.into_iter().find(|(_, count)| 2 * (voters - count) <= voters);
        match needed {
            Some((zone, _)) => ZoneVerdict::DependsOn(zone.clone()),
            None if self.0.iter().any(|(_, zone)| zone.is_none()) => ZoneVerdict::Unknown,
            None => ZoneVerdict::Survives,
        }
    }
}

impl std::fmt::Display for ZoneSpread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.verdict() {
            ZoneVerdict::Survives => write!(f, "the cell survives the loss of any zone")?,
            ZoneVerdict::DependsOn(zone) => write!(f, "the loss of zone {zone} would stop the cell")?,
            ZoneVerdict::Unknown => write!(f, "the cell may not survive the loss of a zone")?,
        }

        let places = self.0.iter().map(|(name, zone)| match zone {
            Some(zone) => format!("{name} is in {zone}"),
            None => format!("{name} has no zone"),
        });
        write!(f, ": {}", Vec::from_iter(places).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the zone of a voter, and a question mark is none.
    fn verdict(zones: &str) -> ZoneVerdict {
        let voters = zones.chars().map(|zone| (String::new(), (zone != '?').then(|| zone.to_string())));
        ZoneSpread(voters.collect()).verdict()
    }

    #[test]
    fn a_cell_survives_if_the_voters_outside_each_zone_are_a_majority() {
        for zones in ["abc", "aabbc"] {
            assert_eq!(verdict(zones), ZoneVerdict::Survives, "{zones}");
        }
        for zones in ["a", "ab", "aab", "aa?", "aabc", "aaabc"] {
            assert_eq!(verdict(zones), ZoneVerdict::DependsOn("a".to_string()), "{zones}");
        }
        assert_eq!(verdict("ab?"), ZoneVerdict::Unknown);
    }
}
