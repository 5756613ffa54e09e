//! The cluster version, which decides what releases of this crate can open a store.
//!
//! What must hold: a store that exists changes its version only by one of these calls. Its members
//! all hold the version (`Embedded::new`), and a new store begins at the newest.

use tenure_cell::Cell;
use tenure_storage::Rules;
use tonic::{Code, Status};

use crate::error::{Error, ErrorKind, Result};
use crate::store::Tenure;

/// The version of a store's rules and formats, from [`Tenure::cluster_version`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterVersion {
    /// The store's version. Each release that knows this version can open the store.
    pub current: u32,
    /// The newest version that this release knows.
    pub newest: u32,
}

impl Tenure {
    /// Returns the cluster version. A new store has the newest one. An existing store keeps its
    /// version when you upgrade this crate, so that your former program can still open it.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// let version = store.cluster_version().await?;
    /// println!("the store has version {} of {}", version.current, version.newest);
    /// # Ok(()) }
    /// ```
    pub async fn cluster_version(&self) -> Result<ClusterVersion> {
        let read = |cell: Cell| async move {
            cell.read_barrier().await.map_err(Error::of)?;
            Ok(ClusterVersion { current: cell.store().rules().number(), newest: Rules::NEWEST.number() })
        };
        self.0.call(read).await
    }

    /// Raises the cluster version to the newest, which turns on all that this release can do.
    /// **Older releases then refuse the store,** so call it once you will not roll back any more.
    ///
    /// It does nothing if the version is the newest. It fails with [`ErrorKind::Unavailable`] while
    /// a member is down or runs an older release.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.raise_cluster_version().await?;
    /// # Ok(()) }
    /// ```
    pub async fn raise_cluster_version(&self) -> Result<()> {
        let version = self.cluster_version().await?;
        if version.current == version.newest {
            return Ok(());
        }
        self.0.call(|cell| async move { cell.finalize().await.map(drop).map_err(not_raised) }).await
    }

    /// Lowers the cluster version, and returns when a release that knows only `version` can open
    /// the data of every member. No write is lost. The changelog has each release's version.
    ///
    /// All members must run. After [`ErrorKind::Indeterminate`], do what the text says and repeat
    /// the call. **Roll back only after it has succeeded,** because stored data may need a rewrite.
    ///
    /// ```
    /// # async fn run(store: tenure::Tenure) -> tenure::Result<()> {
    /// store.lower_cluster_version(10).await?;
    /// store.stop().await;
    /// # Ok(()) }
    /// ```
    pub async fn lower_cluster_version(&self, version: u32) -> Result<()> {
        let ClusterVersion { current, newest } = self.cluster_version().await?;
        let lowest = current.min(Rules::LOWEST.number());
        if version < lowest {
            return Err(Error::invalid(format!("cluster version {version}: want {lowest} or a later one")));
        }
        if version >= newest {
            return Ok(());
        }

        let unfinished = |status: Status| Error::new(ErrorKind::Indeterminate, status.message());
        self.0.call(|cell| async move { cell.downgrade(Some(version)).await.map(drop).map_err(unfinished) }).await
    }
}

fn not_raised(status: Status) -> Error {
    let is_refused = status.code() == Code::FailedPrecondition;
    let kind = if is_refused { ErrorKind::Unavailable } else { ErrorKind::Indeterminate };
    Error::new(kind, status.message())
}
