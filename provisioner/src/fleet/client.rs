//! A connection to a cell that outlives the member at its other end.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use rustls::ClientConfig;
use tenure_admin_api::v1 as api;

use super::cell::{Cell, Reached, Unanswered};
use super::error::CellsError;
use super::features::{CellFeatures, list_backup};
use super::retry::RetryPolicy;

/// A [`Reached`] cell that can change to another member. Clones share the connection.
#[derive(Clone)]
pub struct CellClient {
    reached: Reached,
    tls: Option<Arc<ClientConfig>>,
    pub retry: RetryPolicy,
}

impl CellClient {
    /// Connects to the first member that answers. `tls` takes the place of the cell's files, for
    /// programs that hold their credentials in memory.
    ///
    /// # Errors
    /// [`Unanswered`].
    pub async fn connect(cell: &Cell, tls: Option<ClientConfig>, retry: RetryPolicy) -> Result<Self, Unanswered> {
        let reached = cell.reach_with(tls.as_ref(), retry.answer_timeout).await?;
        Ok(CellClient { reached, tls: tls.map(Arc::new), retry })
    }

    /// Returns the credentials, if they are in memory.
    pub fn tls(&self) -> Option<&ClientConfig> {
        self.tls.as_deref()
    }

    /// Changes to a member that answers. Without one the old connection stays.
    pub(crate) async fn reconnect(&mut self) {
        if let Ok(reached) = self.cell.reach_with(self.tls.as_deref(), self.retry.answer_timeout).await {
            self.reached = reached;
        }
    }

    /// Asks again if the cell lacked features, because a new or upgraded cell soon has them.
    pub(crate) async fn refresh_features(&mut self) {
        if !self.features().is_current {
            self.reconnect().await;
        }
    }
}

impl From<Reached> for CellClient {
    fn from(reached: Reached) -> Self {
        CellClient { reached, tls: None, retry: RetryPolicy::default() }
    }
}

impl Deref for CellClient {
    type Target = Reached;

    fn deref(&self) -> &Reached {
        &self.reached
    }
}

impl DerefMut for CellClient {
    fn deref_mut(&mut self) -> &mut Reached {
        &mut self.reached
    }
}

impl Reached {
    /// Returns what the cell could do when it was reached.
    pub fn features(&self) -> CellFeatures {
        CellFeatures::of(&self.status)
    }

    /// Lists the cell's backup, as far as its version can.
    ///
    /// # Errors
    /// [`CellsError::Call`].
    pub async fn list_backup(&mut self, request: api::GetBackupRequest) -> Result<api::GetBackupResponse, CellsError> {
        list_backup(&mut self.client, request).await.map_err(|status| self.cell.call_error(status))
    }
}
