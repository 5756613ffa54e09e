//! Records the times at which the leader's clock differs from the other members'.
//!
//! The backup has the leader's times. So a restore to a moment at which that clock was off gives
//! another state than was meant, and must say so. The record is a label of `default`, because every
//! release stores a label, and the backup has it too.

use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use tenure_archive::wrong_clock::{CLOCK_OFF_LABEL, CLOCKS_DIFFER_MS_MAX, ClockFaults};
use tenure_storage::{Command, TenantCommand};

use crate::administration::now_ms;
use crate::member::inner::Inner;
use crate::proto::StateAsked;
use crate::tenant_name::DEFAULT_TENANT;

/// Time between two comparisons.
const PERIOD: Duration = Duration::from_secs(5);

pub(crate) async fn watch_clock(cell: Weak<Inner>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(cell) = cell.upgrade() else { return };
        if cell.raft.status().is_leader {
            compare_and_record(&cell).await;
        }
    }
}

async fn compare_and_record(cell: &Inner) {
    let Some(ahead_ms) = least_lead(&leads_over_others(cell).await) else { return };
    let Some(default) = cell.store.tenant_id(DEFAULT_TENANT) else { return };
    let Some(reader) = cell.store.reader(default) else { return };

    let recorded = ClockFaults::of_label(reader.profile().labels.get(CLOCK_OFF_LABEL));
    let mut faults = recorded.clone();
    if ahead_ms.abs() > CLOCKS_DIFFER_MS_MAX {
        let others_ms = now_ms().saturating_sub(ahead_ms);
        faults.note_off(others_ms / 1_000 - PERIOD.as_secs().cast_signed(), ahead_ms / 1_000);
    } else {
        faults.note_right(now_ms() / 1_000);
    }
    if faults == recorded {
        return;
    }

    tracing::warn!(ahead_ms, "the leader's clock has begun or ceased to differ from the others': see tenurectl check");
    let labels = vec![(CLOCK_OFF_LABEL.to_string(), Some(faults.to_label()))];
    // The next comparison repeats what has failed.
    let _ = cell.propose(default, Command::Tenant(TenantCommand::Update { limits: Vec::new(), labels })).await;
}

/// Returns by how many milliseconds this clock is at least ahead of each other member that tells
/// its time. A slow answer makes no clock look wrong.
async fn leads_over_others(cell: &Inner) -> Vec<i64> {
    let lead_over = async |id: u64| {
        let asked_ms = now_ms();
        let other_ms = cell.answer_of(id, StateAsked::default()).await?.now_ms?;
        let nearest_ms = other_ms.max(asked_ms).min(now_ms());
        Some(nearest_ms.saturating_sub(other_ms))
    };

    let membership = cell.store.membership();
    let others = membership.members.iter().filter(|member| member.id != cell.identity().member_id);
    join_all(others.map(|member| lead_over(member.id))).await.into_iter().flatten().collect()
}

/// Returns the lead that is nearest to 0, because a clock that agrees with any other is right.
fn least_lead(leads_ms: &[i64]) -> Option<i64> {
    leads_ms.iter().copied().min_by_key(|lead_ms| lead_ms.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_follower_with_a_wrong_clock_does_not_blame_the_leader() {
        assert_eq!(least_lead(&[-600_000, 3]), Some(3));
        assert_eq!(least_lead(&[600_000, 599_000]), Some(599_000));
        assert_eq!(least_lead(&[]), None);
    }
}
