//! Records this member's zone in its cell.
//!
//! The record is a label of `default`, so that the zone of a member that is down is known too.

use std::sync::Weak;
use std::time::Duration;

use tenure_storage::zones::Zones;
use tenure_storage::{Command, TenantCommand};

use crate::member::inner::Inner;
use crate::tenant_name::DEFAULT_TENANT;

/// Time between two looks at the record. A restore of `default` may have replaced it.
const PERIOD: Duration = Duration::from_secs(1);

pub(crate) async fn record_zone(cell: Weak<Inner>, zone: String) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let Some(cell) = cell.upgrade() else { return };
        correct_record(&cell, &zone).await;
    }
}

async fn correct_record(cell: &Inner, zone: &str) {
    let Some(default) = cell.store.tenant_id(DEFAULT_TENANT) else { return };
    let Some(reader) = cell.store.reader(default) else { return };
    let recorded = Zones::of_labels(&reader.profile().labels);

    let own_id = cell.identity().member_id;
    if recorded.of(own_id) == Some(zone) {
        return;
    }

    // A member that is still catching up does not know who has left.
    if cell.read_barrier().await.is_err() {
        return;
    }
    let member_ids = Vec::from_iter(cell.store.membership().members.iter().map(|member| member.id));
    let labels = recorded.changes(&member_ids, [(own_id, zone)]);

    // The next look repeats what has failed.
    let _ = cell.propose(default, Command::Tenant(TenantCommand::Update { limits: Vec::new(), labels })).await;
}
