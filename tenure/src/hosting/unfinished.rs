//! Restores that have begun and not ended.
//!
//! The cell keeps what such a restore has written, and takes no other data under that name. The
//! same holds for an import or a move of `tenurectl`.
//!
//! What must hold: only a copy whose source is still there gives way. The copy of an import or of a
//! move may be the newest state of its tenant, so this crate never deletes that.

use tenure_admin_api::RESTORE_ID_METADATA;
use tenure_admin_api::v1::CancelRestoreRequest;
use tenure_provisioner::fleet::CellClient;

use super::admin::refused;
use crate::error::{Error, Result};
use crate::sources::is_restore;
use crate::store::Tenure;

/// These need the feature `hosting`.
impl Tenure {
    /// Ends an unfinished [`restore`](Tenure::restore) or [`load_snapshot`](Tenure::load_snapshot)
    /// of a tenant, and deletes what it has written. The tenant stays as it is. Returns `false` if
    /// there was none, also because it has just finished.
    ///
    /// ```
    /// # use tenure::{Tenure, hosting::RestorePoint};
    /// # async fn run(store: Tenure, point: RestorePoint) -> tenure::Result<()> {
    /// let minute = std::time::Duration::from_secs(60);
    /// if tokio::time::timeout(minute, store.restore("acme", point)).await.is_err() {
    ///     store.cancel_restore("acme").await?;
    /// }
    /// # Ok(()) }
    /// ```
    pub async fn cancel_restore(&self, tenant: &str) -> Result<bool> {
        let name = tenant.to_string();
        self.administer(|cell| cancel(cell, name)).await
    }
}

pub(super) async fn cancel(mut cell: CellClient, name: String) -> Result<bool> {
    let all = cell.restores().await.map_err(Error::of)?;
    let Some(unfinished) = all.into_iter().find(|unfinished| unfinished.name == name) else { return Ok(false) };
    if !is_restore(&unfinished.source) {
        return Err(Error::invalid(format!(
            "tenurectl has begun an import or a move of {name:?}, whose copy may be its newest state: finish that, or \
             delete the copy with tenurectl tenant restore {name} --cancel"
        )));
    }

    let mut request = tonic::Request::new(CancelRestoreRequest { name });
    request.metadata_mut().insert(RESTORE_ID_METADATA, unfinished.id.into());
    Ok(cell.client.cancel_restore(request).await.map_err(refused)?.into_inner().cancelled)
}
