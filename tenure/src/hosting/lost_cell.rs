//! The way back from the loss of all data directories.

use tenure_provisioner::fleet::life::LifeError;
use tenure_provisioner::transfer::TransferError;
use tenure_provisioner::transfer::cell::{Rebuilt, only_lost_cell};

use super::backup::{Logged, NO_BACKUP, failed};
use crate::error::{Cause, Error, ErrorKind, Result};
use crate::store::Tenure;

/// These need the feature `hosting`.
impl Tenure {
    /// Brings a lost store back from its backup, with all tenants, `default` included. Returns
    /// their names. They keep their limits and credentials, and their revisions rise.
    ///
    /// Start the new store on empty directories, with the same [`Backup`](super::Backup) and
    /// [`Authority`](super::Authority). **Call this before the first write,** because it replaces
    /// no tenant that has data. Get your clients afterwards. The writes of the lost store's last
    /// ten seconds may be missing.
    ///
    /// The call first watches the backup for up to a minute, and refuses if the lost store still
    /// writes it. If the call is interrupted, the same call goes on from there.
    ///
    /// ```
    /// # use tenure::{Builder, hosting::Backup};
    /// # async fn run(builder: Builder, backup: Backup) -> tenure::Result<()> {
    /// let store = builder.backup(backup).start().await?;
    /// let tenants = store.restore_cell().await?;
    /// println!("{tenants:?} are back");
    /// # Ok(()) }
    /// ```
    pub async fn restore_cell(&self) -> Result<Vec<String>> {
        let place = self.0.call_with_parts(|parts| std::future::ready(Ok(parts.services.backup_place()))).await?;
        let place = place.ok_or_else(|| Error::invalid(NO_BACKUP))?;

        let rebuilt =
            self.administer(|cell| async move { only_lost_cell(&cell, place, &Logged).await.map_err(refused) });
        let Some(Rebuilt { tenants, left_out, .. }) = rebuilt.await? else {
            return Err(Error::invalid("the backup's location has no lost store that this key opens: check both"));
        };

        let Some(first) = left_out.first() else { return Ok(tenants.into_iter().map(|tenant| tenant.name).collect()) };
        let reasons = Vec::from_iter(left_out.iter().map(describe));
        let kind = if has_data(first) { ErrorKind::TenantExists } else { Cause::kind(first) };
        Err(Error::new(kind, format!("{} tenants are back, but not everything: {}", tenants.len(), reasons.join("; "))))
    }
}

fn has_data(left_out: &TransferError) -> bool {
    matches!(left_out.cause(), TransferError::HasData)
}

/// Names the calls of this crate in place of a flag of `tenurectl`.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors name no flag")]
fn describe(left_out: &TransferError) -> String {
    match left_out {
        TransferError::Restore(name, _) if has_data(left_out) => {
            format!("{name:?} has other data here: start on an empty directory, and restore before the first write")
        }
        other => other.to_string(),
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the other errors name no flag")]
fn refused(error: TransferError) -> Error {
    match error.cause() {
        TransferError::Life(LifeError::StillWritten(folder)) => Error::invalid(format!(
            "another store still writes the backup {folder}, so both would serve its tenants: stop that store first"
        )),
        TransferError::Life(LifeError::SeveralCells(folders)) => Error::invalid(format!(
            "the backup's location has several lost stores: call Builder::admin_socket, and choose one with tenurectl \
             cell restore --backup-cell: {}",
            folders.join(", ")
        )),
        _ => failed(error),
    }
}
