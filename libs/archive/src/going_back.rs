//! Internal. What a cell owes its clients and its administrator when it goes back in time.

use tenure_storage::LifeCommand;

use crate::wanted::RAISED_REVISIONS;

/// The beginning of 2026, from which on the rise grows.
const RISE_EPOCH_MS: i64 = 1_767_225_600_000;

/// The rise stops growing after a century, so that a wrong clock does not use the revisions up.
const RISE_SPAN_MS: i64 = 100 * 365 * 86_400_000;

/// More revisions than a control plane writes on average.
const REVISIONS_PER_MS: i64 = 20;

/// The label of a tenant that has lost what its backup has. Its value is a [`LostWrites`].
pub const BEHIND_BACKUP_LABEL: &str = "tenure.dev/behind-backup";

const DELETED: &str = "deleted-";

/// Returns what a tenant's revision rises by when it goes back in time now.
///
/// An earlier restore of the same state may have served clients and left no trace. So the rise
/// grows with the clock, faster than that restore's tenant can have written.
pub fn revision_rise(now_ms: i64) -> i64 {
    i64::from(RAISED_REVISIONS) + REVISIONS_PER_MS * now_ms.saturating_sub(RISE_EPOCH_MS).clamp(0, RISE_SPAN_MS)
}

/// Returns the commands that raise all revisions by `rise`, and at least by 1. The remainder comes
/// first, so that two rises differ in the revisions on the way too.
pub fn raise_commands(rise: i64) -> impl Iterator<Item = LifeCommand> {
    let (above_one, step) = (rise.max(1) - 1, i64::from(u32::MAX));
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
    fn a_later_restore_begins_above_all_that_an_earlier_one_has_written() {
        let first_ms = RISE_EPOCH_MS + 86_400_000;
        assert!(revision_rise(first_ms + 60_000) > revision_rise(first_ms) + 60 * 10_000);
        assert_eq!(revision_rise(i64::MIN), i64::from(RAISED_REVISIONS));
        assert!(revision_rise(i64::MAX) < 1 << 46);
    }

    #[test]
    fn the_commands_add_up_to_the_rise() {
        let step = i64::from(u32::MAX);
        for rise in [-5, 1, step - 1, step, step + 1, 7 * step + 3] {
            let by = |command| if let LifeCommand::Raise { by } = command { i64::from(by) } else { 0 };
            assert_eq!(raise_commands(rise).map(by).sum::<i64>(), rise.max(1));
        }
    }
}
