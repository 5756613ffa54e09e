//! What all cells and all folders have said.

use std::collections::BTreeMap;

use tenure_admin_api::v1 as api;
use tenure_archive::summary::{FolderSummary, StayEnd};

use super::state::TenantState;
use super::tenant::TenantLife;
use crate::fleet::error::CellsError;

/// Seconds without an object after which a folder counts as no longer written, by one look.
const RESTS_AFTER_SECONDS: i64 = 60;

/// The default of `--backup-interval`, for a folder that does not tell.
const INTERVAL_SECONDS: u64 = 5;

/// What one running cell has said.
#[derive(Debug, Default)]
pub struct CellEvidence {
    pub name: String,
    /// The folder that it writes. `None`: it keeps no backup, or `unread` says why it is unknown.
    pub folder: Option<String>,
    /// The folders that were read through this cell.
    pub read_folders: Vec<String>,
    /// Also those that it is deleting.
    pub tenants: Vec<api::Tenant>,
    pub ca_pem: String,
    pub now_seconds: i64,
    /// Why the cell has not told the folders of its store.
    pub unread: Option<CellsError>,
}

/// All that is known of some tenants.
#[derive(Debug, Default)]
pub struct Evidence {
    pub cells: Vec<CellEvidence>,
    pub folders: Vec<FolderSummary>,
}

impl Evidence {
    pub fn cell(&self, name: &str) -> Option<&CellEvidence> {
        self.cells.iter().find(|cell| cell.name == name)
    }

    pub fn folder(&self, name: &str) -> Option<&FolderSummary> {
        self.folders.iter().find(|folder| folder.name == name)
    }

    /// Returns the known cell that writes a folder.
    pub fn writer(&self, folder: &str) -> Option<&CellEvidence> {
        self.cells.iter().find(|cell| cell.folder.as_deref() == Some(folder))
    }

    /// Returns the known cell that writes a folder, or else one whose past it has.
    pub fn owner(&self, folder: &str) -> Option<&CellEvidence> {
        let has_past = |cell: &&CellEvidence| cell.folder.as_ref().is_some_and(|own| self.knows(own, folder));
        self.writer(folder).or_else(|| self.cells.iter().find(has_past))
    }

    /// Returns whether the cell of one folder has another folder among its former ones.
    pub(crate) fn knows(&self, folder: &str, former: &str) -> bool {
        self.folder(folder).is_some_and(|folder| folder.former_folders.iter().any(|name| name == former))
    }

    /// Fails if a cell other than this one has not told its folders.
    ///
    /// # Errors
    /// That cell's.
    pub fn require_folders(&mut self, except: Option<&str>) -> Result<(), CellsError> {
        let mut others = self.cells.iter_mut().filter(|cell| Some(cell.name.as_str()) != except);
        others.find_map(|cell| cell.unread.take()).map_or(Ok(()), Err)
    }

    /// Returns a cell that has deleted a tenant whose end its backup or its disk is not done with.
    pub(super) fn behind(&self) -> Option<&CellEvidence> {
        self.cells.iter().find(|cell| {
            let stays = cell.folder.iter().filter_map(|own| self.folder(own)).flat_map(|own| &own.stays);
            let mut open = stays.filter(|stay| stay.end() == StayEnd::Open);
            cell.tenants.iter().any(|tenant| tenant.state() == api::State::Deleting)
                || open.any(|stay| cell.tenants.iter().all(|tenant| tenant.name != stay.name))
        })
    }

    /// Returns the folders that may have further states, and cannot be read.
    pub fn unreadable(&self) -> impl Iterator<Item = &FolderSummary> {
        self.folders.iter().filter(|folder| !folder.unreadable.is_empty())
    }

    /// Returns the life of every tenant, by name.
    pub fn lives(&self) -> Vec<TenantLife<'_>> {
        let mut lives = BTreeMap::<(String, String), TenantLife<'_>>::new();
        for folder in &self.folders {
            let cell = self.writer(&folder.name).map(|cell| cell.name.clone());
            for stay in &folder.stays {
                let state = TenantState { cell: cell.clone(), folder: folder.name.clone(), stay: stay.clone() };
                self.life_in(&mut lives, &state).stays.push(state);
            }
        }
        for cell in &self.cells {
            for tenant in cell.tenants.iter().filter(|tenant| tenant.state() != api::State::Deleting) {
                let folder = cell.folder.as_deref().unwrap_or_default();
                let state = TenantState::of_tenant(&cell.name, folder, tenant, cell.now_seconds);
                self.life_in(&mut lives, &state).held.push((state, tenant));
            }
        }
        lives.into_values().map(TenantLife::with_cells_ahead).collect()
    }

    fn life_in<'a, 'b>(
        &'a self,
        lives: &'b mut BTreeMap<(String, String), TenantLife<'a>>,
        state: &TenantState,
    ) -> &'b mut TenantLife<'a> {
        let (name, uid) = (state.stay.name.clone(), state.stay.uid.clone());
        lives.entry((name.clone(), uid.clone())).or_insert_with(|| TenantLife::new(self, name, uid))
    }

    /// Returns the folder in which a folder's cell went on with all its tenants, if there is one.
    /// What the folder `ignored` has does not count.
    pub fn successor(&self, folder: &str, ignored: Option<&str>) -> Option<&FolderSummary> {
        let later = self.folders.iter().filter(|later| Some(later.name.as_str()) != ignored);
        let last = later.filter(|later| self.knows(&later.name, folder)).max_by_key(|later| later.until_seconds)?;
        let is_over = |life: &TenantLife<'_>| {
            let is_open_here = |state: &&TenantState| state.folder == folder && state.end() == StayEnd::Open;
            let is_needless = |state: &TenantState| state.stay.name == "default" && state.is_blank();
            life.stays.iter().filter(is_open_here).all(|state| is_needless(state) || life.goes_on_after(state, ignored))
        };
        self.lives().iter().all(is_over).then_some(last)
    }
}

/// Returns the longest time for which a running cell writes nothing to its folder.
pub(super) fn quiet_seconds(folder: &FolderSummary) -> u64 {
    3 * folder.cell.as_ref().map_or(INTERVAL_SECONDS, |cell| cell.interval_seconds) + 1
}

/// Returns whether a cell has written a folder just now. That cell may have been lost since.
pub fn is_recent(folder: &FolderSummary, now_seconds: i64) -> bool {
    now_seconds - folder.until_seconds <= RESTS_AFTER_SECONDS + quiet_seconds(folder).cast_signed()
}
