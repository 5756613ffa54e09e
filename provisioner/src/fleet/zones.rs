//! Internal. Whether a cell survives the loss of any one zone.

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
    /// The voters are spread well, but those that are up are no majority without this zone.
    WeakenedTo(String),
}

/// The voters of a cell.
#[derive(Debug)]
pub struct ZoneSpread(Vec<Voter>);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Voter {
    name: String,
    zone: Option<String>,
    is_up: bool,
}

impl Voter {
    /// `fra1`, `FRA1` and `"fra1"` are one zone.
    fn is_in(&self, zone: &str) -> bool {
        let plain = |zone: &str| zone.trim_matches(['"', '\'', ' ']).to_lowercase();
        self.zone.as_deref().is_some_and(|own| plain(own) == plain(zone))
    }
}

/// Reads the record of a cell's zones.
///
/// # Errors
/// [`CellsError::Call`].
pub async fn read(cell: &mut Reached) -> Result<Zones, CellsError> {
    Ok(Zones::of_labels(&cell.tenant("default").await?.unwrap_or_default().labels))
}

impl ZoneSpread {
    /// Returns `None` if no voter has a zone. A member counts as up unless its health says
    /// otherwise.
    pub fn of(status: &api::GetCellResponse, zones: &Zones) -> Option<Self> {
        let voters = status.members.iter().filter(|member| !member.is_learner);
        let mut voters = Vec::from_iter(voters.map(|voter| Voter {
            name: voter.name.clone(),
            zone: zones.of(voter.id).map(Into::into),
            is_up: voter.health.as_ref().is_none_or(|health| health.is_up),
        }));
        voters.sort();

        let has_zone = voters.iter().any(|voter| voter.zone.is_some());
        if has_zone { Some(ZoneSpread(voters)) } else { None }
    }

    pub fn verdict(&self) -> ZoneVerdict {
        if let Some(zone) = self.needed_zone(|_| true) {
            ZoneVerdict::DependsOn(zone)
        } else if let Some(zone) = self.needed_zone(|voter| voter.is_up) {
            ZoneVerdict::WeakenedTo(zone)
        } else if self.0.iter().any(|voter| voter.zone.is_none()) {
            ZoneVerdict::Unknown
        } else {
            ZoneVerdict::Survives
        }
    }

    /// Returns a zone without which the voters that count are no majority of all.
    fn needed_zone(&self, counts: impl Fn(&Voter) -> bool) -> Option<String> {
        let counted = || self.0.iter().filter(|voter| counts(voter));
        let is_needed = |zone: &&String| 2 * counted().filter(|voter| !voter.is_in(zone)).count() <= self.0.len();
        counted().filter_map(|voter| voter.zone.as_ref()).filter(is_needed).min().cloned()
    }
}

impl std::fmt::Display for ZoneSpread {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.verdict() {
            ZoneVerdict::Survives => write!(f, "the cell survives the loss of any zone")?,
            ZoneVerdict::DependsOn(zone) => write!(f, "the loss of zone {zone} would stop the cell")?,
            ZoneVerdict::Unknown => write!(f, "the cell may not survive the loss of a zone")?,
            ZoneVerdict::WeakenedTo(zone) => {
                write!(f, "until all members are up, the loss of zone {zone} would stop the cell")?;
            }
        }

        let places = self.0.iter().map(|Voter { name, zone, is_up }| match (zone, is_up) {
            (Some(zone), true) => format!("{name} is in {zone}"),
            (Some(zone), false) => format!("{name} in {zone} is down"),
            (None, _) => format!("{name} has no zone"),
        });
        write!(f, ": {}", Vec::from_iter(places).join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is the zone of a voter, and a question mark is none.
    fn spread(zones: &str) -> ZoneSpread {
        let voter = |zone| Voter { name: String::new(), zone: (zone != '?').then(|| String::from(zone)), is_up: true };
        ZoneSpread(zones.chars().map(voter).collect())
    }

    fn verdict(zones: &str) -> ZoneVerdict {
        spread(zones).verdict()
    }

    #[test]
    fn a_member_that_is_down_counts_for_no_majority() {
        let without_last = |zones| {
            let mut spread = spread(zones);
            spread.0.last_mut().unwrap().is_up = false;
            spread.verdict()
        };
        assert_eq!(without_last("abc"), ZoneVerdict::WeakenedTo("a".to_string()));
        assert_eq!(without_last("abcde"), ZoneVerdict::Survives);
    }

    #[test]
    fn two_spellings_are_one_zone() {
        assert_eq!(verdict("aAb"), ZoneVerdict::DependsOn("A".to_string()));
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
