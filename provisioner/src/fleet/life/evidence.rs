//! What all cells and all folders have said.

use std::cmp::Ordering;

use tenure_admin_api::v1 as api;
use tenure_archive::OVERLAP_SECONDS;
use tenure_archive::summary::{FolderSummary, StayEnd};

use crate::fleet::error::CellsError;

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
    /// The member is of version 0.2.0 or older, and tells only of its own folder.
    pub sees_only_own: bool,
    /// Why the cell has not told the folders of its store.
    pub unread: Option<CellsError>,
}

impl CellEvidence {
    pub(crate) fn has_read(&self, folder: &str) -> bool {
        self.read_folders.iter().any(|read| read == folder)
    }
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

    /// Returns a known cell whose store has the newest copy of a folder.
    pub(crate) fn reader(&self, folder: &str) -> Option<&CellEvidence> {
        self.cells.iter().find(|cell| cell.has_read(folder))
    }

    /// Adds a folder as the store of the cell `reader` has it, or else another store. Of two copies
    /// the newer one counts, and above all the one that its cell writes.
    pub(super) fn add_copy(&mut self, copy: FolderSummary, reader: Option<&str>) {
        let name = copy.name.clone();
        let reach = |folder: &FolderSummary| (folder.unreadable.is_empty(), folder.until_seconds);
        let order = match (self.writer(&name), self.folder(&name)) {
            (Some(writer), _) if reader == Some(&writer.name) => Ordering::Greater,
            (Some(writer), _) if writer.has_read(&name) => Ordering::Less,
            (_, known) => Some(reach(&copy)).cmp(&known.map(reach)),
        };
        if order.is_gt() {
            self.cells.iter_mut().for_each(|cell| cell.read_folders.retain(|read| *read != name));
            self.folders.retain(|known| known.name != name);
            self.folders.push(copy);
        }
        if let Some(cell) = self.cells.iter_mut().find(|cell| order.is_ge() && reader == Some(&cell.name)) {
            cell.read_folders.push(name);
        }
    }

    /// Returns whether a cell's own folder was read in its present state, through another cell. The
    /// two cells then have one store.
    pub(super) fn has_seen(&self, own: &FolderSummary) -> bool {
        self.folder(&own.name).is_some_and(|seen| is_recent(seen, own.until_seconds))
    }

    /// Returns whether the cell of one folder has another folder among its former ones.
    pub(crate) fn knows(&self, folder: &str, former: &str) -> bool {
        self.folder(folder).is_some_and(|folder| folder.former_folders.iter().any(|name| name == former))
    }

    /// Returns whether a folder has the past of a cell that has written later.
    pub(crate) fn is_former(&self, folder: &FolderSummary) -> bool {
        let mut later = self.folders.iter().filter(|later| later.until_seconds > folder.until_seconds);
        later.any(|later| later.former_folders.contains(&folder.name))
    }

    /// Returns whether a folder's cell has taken over from `former`, and not before this second.
    pub(super) fn succeeds(&self, folder: &FolderSummary, former: &str, seconds: i64) -> bool {
        let earlier = folder.former_folders.iter().filter_map(|name| self.folder(name));
        let is_early = |other: &FolderSummary| other.oldest_seconds + OVERLAP_SECONDS < seconds;
        self.knows(&folder.name, former) && !earlier.filter(|other| self.knows(&other.name, former)).any(is_early)
    }

    /// Returns whether a cell wrote a folder between `former` and `folder` that cannot be read now.
    pub(super) fn has_gap(&self, folder: &FolderSummary, former: &str) -> bool {
        // Each folder of format 2 is followed by its name in format 1, which need not exist.
        let all = || folder.former_folders.iter().chain([&folder.name]);
        let is_first_format = |name: &String| all().any(|other| other != name && other.starts_with(name));
        let mut between =
            folder.former_folders.iter().take_while(|name| *name != former).filter(|name| !is_first_format(name));
        between.any(|name| self.folder(name).is_none_or(|folder| !folder.unreadable.is_empty()))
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
}

/// Returns the longest time for which a running cell writes nothing to its folder.
pub(super) fn quiet_seconds(folder: &FolderSummary) -> u64 {
    3 * folder.cell.as_ref().map_or(INTERVAL_SECONDS, |cell| cell.interval_seconds) + 1
}

/// Returns whether a cell has written a folder just now. That cell may have been lost since.
pub fn is_recent(folder: &FolderSummary, now_seconds: i64) -> bool {
    now_seconds - folder.until_seconds <= 2 * (quiet_seconds(folder).cast_signed() + OVERLAP_SECONDS)
}
