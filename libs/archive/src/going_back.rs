//! Internal. What a cell owes its clients and its administrator when it goes back in time.

use std::collections::BTreeMap;

use tenure_storage::rise::raised_revision;
use tenure_storage::{LifeCommand, Rules};

use crate::wanted::RAISED_REVISIONS;

/// The label of a tenant that has lost what its backup has. Its value is a [`LostWrites`].
pub const BEHIND_BACKUP_LABEL: &str = "tenure.dev/behind-backup";

const DELETED: &str = "deleted-";

/// A tenant's revision in its cell, and the highest one that the backup has.
pub struct TenantRevisions {
    pub present: i64,
    pub backed_up: i64,
}

/// Returns the commands that raise all tenants of a cell above what their clients can know.
pub fn raise_commands(
    rules: Rules,
    now_ms: i64,
    tenants: BTreeMap<String, TenantRevisions>,
) -> Box<dyn Iterator<Item = LifeCommand> + Send> {
    if rules.are_contained() {
        let known = tenants.into_iter().map(|(name, revisions)| (name, revisions.backed_up)).collect();
        return Box::new(std::iter::once(LifeCommand::RaiseToClock { now_ms, known }));
    }

    // Older rules can only add one number to all tenants, which takes some beyond the clock.
    let rises =
        tenants.values().map(|tenant| raised_revision(tenant.present.max(tenant.backed_up), now_ms) - tenant.present);
    let rise = rises.max().unwrap_or(RAISED_REVISIONS.into());
    Box::new(additions(rise))
}

/// Returns the commands that raise all revisions by `rise`, and at least by 1. The remainder comes
/// first, so that two rises differ in the revisions on the way too.
fn additions(rise: i64) -> impl Iterator<Item = LifeCommand> {
    let above_one = rise.max(1) - 1;
    let step = i64::from(u32::MAX);
    let remainder = u32::try_from(above_one % step + 1).expect("it is at most one step");
    let steps = (0..above_one / step).map(|_| u32::MAX);
    std::iter::once(remainder).chain(steps).map(|by| LifeCommand::Raise { by })
}

/// What the backup has of a tenant beyond its cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LostWrites {
    /// The second of the tenant's last state.
    pub seconds: i64,
    /// The tenant was deleted at that second.
    pub is_deleted: bool,
}

impl LostWrites {
    pub fn to_label(self) -> String {
        format!("{}{}", if self.is_deleted { DELETED } else { "" }, self.seconds)
    }

    pub fn of_label(value: &str) -> Option<Self> {
        let seconds = value.trim_start_matches(DELETED).parse::<u32>().ok()?.into();
        Some(LostWrites { seconds, is_deleted: value.starts_with(DELETED) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_held_cell_gets_only_commands_that_the_release_before_can_read() {
        let lost = BTreeMap::from([("acme".to_string(), TenantRevisions { present: 5, backed_up: 12 })]);
        let commands = Vec::from_iter(raise_commands(Rules::LOWEST, 0, lost));
        assert_eq!(commands, [LifeCommand::Raise { by: RAISED_REVISIONS + 7 }]);
    }

    #[test]
    fn the_commands_add_up_to_the_rise() {
        let step = i64::from(u32::MAX);
        for rise in [-5, 1, step - 1, step, step + 1, 7 * step + 3] {
            let by = |command| if let LifeCommand::Raise { by } = command { i64::from(by) } else { 0 };
            assert_eq!(additions(rise).map(by).sum::<i64>(), rise.max(1));
        }
    }
}
