//! Internal. The messages for what a backup has. A member answers with them, and `tenurectl` makes
//! the same ones when it reads a store itself.

use tenure_archive::SurveyedTenant;
use tenure_storage::Lineage;

use crate::v1::{self as api, get_backup_response};

/// Describes a tenant of the backup, with up to `copies_max` of its copies, the last one first.
pub fn describe_tenant(tenant: SurveyedTenant, copies_max: usize) -> get_backup_response::Tenant {
    let span = |(from_seconds, until_seconds)| get_backup_response::Span { from_seconds, until_seconds };
    get_backup_response::Tenant {
        name: tenant.name,
        id: tenant.id,
        since_seconds: tenant.since_seconds,
        deleted_seconds: tenant.gone_seconds,
        revision: tenant.revision,
        copied_seconds: tenant.copied_seconds.into_iter().rev().take(copies_max).collect(),
        folder: tenant.folder,
        lineage: tenant.lineage.map(to_lineage),
        restorable: tenant
            .restorable
            .map(|spans| get_backup_response::Restorable { spans: spans.into_iter().map(span).collect() }),
    }
}

pub fn to_lineage(lineage: Lineage) -> api::Lineage {
    let Lineage { timeline, parent, fork_revision, restored_seconds, .. } = lineage;
    api::Lineage {
        uid: lineage.uid_text(),
        timeline: to_timeline(timeline),
        parent: to_timeline(parent),
        fork_revision,
        restored_seconds,
    }
}

pub fn to_timeline(timeline: u64) -> String {
    if timeline == 0 { String::new() } else { format!("{timeline:016x}") }
}
