//! Tenants that lack writes which a backup has.

use tenure_archive::going_back::{BEHIND_BACKUP_LABEL, LostWrites};
use tenure_archive::summary::StayEnd;

use super::finding::Diagnosis;
use crate::fleet::life::{KnownState, TenantLife};
use crate::output::{moment, shell_word};

/// For how long a restore of an earlier state is noted. It may have been meant.
const NOTED_SECONDS: i64 = 7 * 24 * 60 * 60;

/// Returns the findings of one tenant, each with the name of its cell.
pub(super) fn findings(life: &TenantLife<'_>) -> Vec<(String, Diagnosis)> {
    let mut all = Vec::new();
    for (state, tenant) in life.held.iter().filter(|(state, _)| state.end() == StayEnd::Open) {
        let cell = state.cell.clone().unwrap_or_default();
        let name = &life.name;
        let target = format!("{name} --cell {}", shell_word(&cell));
        let remedy = format!("tenurectl backup list {target}");

        if let Some(lost) = tenant.labels.get(BEHIND_BACKUP_LABEL).and_then(|value| LostWrites::of_label(value)) {
            all.push((cell, Diagnosis::problem("behind", of_lost_writes(name, &target, lost), remedy)));
        } else if let Some(later) = life.stays.iter().find(|later| was_restored_without(state, later)) {
            let restored = moment(state.stay.restored_seconds * 1_000);
            let until = moment(later.stay.until_seconds * 1_000);
            let what = format!(
                "{name:?} was restored as of {restored}, and the folder {} has its writes until {until}: unless that \
                 was meant, repeat the revocations of that time, and get that state in place of all writes since with \
                 tenurectl tenant restore {target} --at {until}",
                later.folder
            );
            all.push((cell, Diagnosis::note("behind", what, remedy)));
        }
    }
    all
}

fn of_lost_writes(name: &str, target: &str, lost: LostWrites) -> String {
    let at = moment(lost.seconds * 1_000);
    let (what, step) = if lost.is_deleted {
        (format!("{name:?} was deleted at {at}"), format!("run tenurectl tenant delete {target} --yes"))
    } else {
        let step = format!(
            "to get that state in place of all writes since, stop the tenant's controllers, and run \
             tenurectl tenant restore {target} --at {at}"
        );
        (format!("its backup has {name:?} until {at}"), step)
    };

    format!(
        "the cell has gone back in time, and {what}: {step}; to keep the present state instead, restart the tenant's \
         controllers, and run tenurectl tenant labels {target} {BEHIND_BACKUP_LABEL}-"
    )
}

/// Returns whether a served tenant came back from a lost cell's stay, without its last writes.
fn was_restored_without(served: &KnownState, later: &KnownState) -> bool {
    later.cell.is_none()
        && later.end() == StayEnd::Open
        && served.stay.restored_seconds != 0
        && served.stay.parent == later.stay.timeline
        && served.stay.fork_revision < later.stay.revision
        && served.stay.until_seconds - later.stay.until_seconds < NOTED_SECONDS
}
