//! The state of the hashes that this member computes.
//!
//! Gigabytes take longer than a client waits for one call. So each reading is a job, which the
//! repeated call finds. A job is known by the state that it reads, so no call gets a stale result.

use tenure_admin_api::v1 as api;
use tenure_storage::{Revision, TenantId};

use crate::jobs::Jobs;

#[derive(Default)]
pub(crate) struct HashJobs {
    pub(crate) tenants: Jobs<(TenantId, HashedAt), api::HashTenantResponse>,
    /// A history is known by its last change.
    pub(crate) restores: Jobs<(api::HashRestoreRequest, Revision), api::HashTenantResponse>,
    pub(crate) matches: Jobs<(api::MatchRestoreRequest, Revision), api::MatchRestoreResponse>,
}

#[derive(PartialEq)]
pub(crate) enum HashedAt {
    Revision(i64),
    /// The present, which was this revision when the job began.
    Present(i64),
}
