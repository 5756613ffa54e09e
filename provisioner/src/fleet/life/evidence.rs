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

    /// Returns whether it has a tenant, a copy or a forwarding record of this name.
    pub(super) fn has_name(&self, name: &str) -> bool {
        self.tenants.iter().any(|tenant| tenant.name == name)
    }

    fn is_deleting(&self) -> bool {
        self.tenants.iter().any(|tenant| tenant.state() == api::State::Deleting)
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
    ///
    /// A cell wrote the folder `west`, was rebuilt, and writes `rebuilt` now. It owns both.
    pub fn owner(&self, folder: &str) -> Option<&CellEvidence> {
        if let Some(writer) = self.writer(folder) {
            return Some(writer);
        }
        self.cells.iter().find(|cell| cell.folder.as_ref().is_some_and(|own| self.knows(own, folder)))
    }

    /// Returns a known cell whose store has the newest copy of a folder.
    pub(crate) fn reader(&self, folder: &str) -> Option<&CellEvidence> {
        self.cells.iter().find(|cell| cell.has_read(folder))
    }

    /// Adds a folder as the store of the cell `reader` has it, or else another store. Only the best
    /// copy of a folder is kept, and only cells that have that copy count as its readers.
    pub(super) fn add_copy(&mut self, copy: FolderSummary, reader: Option<&str>) {
        let name = copy.name.clone();
        let order = self.compare_with_known_copy(&copy, reader);
        if order.is_lt() {
            return;
        }

        if order.is_gt() {
            for cell in &mut self.cells {
                cell.read_folders.retain(|read| *read != name);
            }
            self.folders.retain(|known| known.name != name);
            self.folders.push(copy);
        }

        if let Some(cell) = self.cells.iter_mut().find(|cell| reader == Some(cell.name.as_str())) {
            cell.read_folders.push(name);
        }
    }

    /// Returns `Greater` if a copy of a folder is better than the known one. The best is that of
    /// the cell which writes the folder. Then comes one that can be read, and then the newer one.
    ///
    /// East's store has a replica of the folder `west` until 10:00, and north's until 11:00.
    /// North's counts, until the cell west itself tells of its folder.
    fn compare_with_known_copy(&self, copy: &FolderSummary, reader: Option<&str>) -> Ordering {
        if let Some(writer) = self.writer(&copy.name) {
            if reader == Some(writer.name.as_str()) {
                return Ordering::Greater;
            }
            if writer.has_read(&copy.name) {
                return Ordering::Less;
            }
        }

        let Some(known) = self.folder(&copy.name) else { return Ordering::Greater };
        let by_readability = is_readable(copy).cmp(&is_readable(known));
        by_readability.then(copy.until_seconds.cmp(&known.until_seconds))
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
    ///
    /// `west` ends at 10:00. `rebuilt` names it as a former folder, and goes on until 12:00.
    pub(crate) fn is_former(&self, folder: &FolderSummary) -> bool {
        let mut later = self.folders.iter().filter(|later| later.until_seconds > folder.until_seconds);
        later.any(|later| later.former_folders.contains(&folder.name))
    }

    /// Returns whether a folder's cell has taken over from `former`, and no folder between the two
    /// shows that it did so before this second.
    ///
    /// `third` names `second` and `west` as its former folders, and `second` begins at 10:00. So
    /// `third` succeeds what west had until 10:00, but not what west served until 11:00.
    pub(super) fn succeeds(&self, folder: &FolderSummary, former: &str, seconds: i64) -> bool {
        if !self.knows(&folder.name, former) {
            return false;
        }

        let earlier = folder.former_folders.iter().filter_map(|name| self.folder(name));
        let mut between = earlier.filter(|other| self.knows(&other.name, former));
        between.all(|other| other.oldest_seconds + OVERLAP_SECONDS >= seconds)
    }

    /// Returns whether a cell wrote a folder between `former` and `folder` that cannot be read now.
    ///
    /// `third` names `second` and `west` as its former folders, and `second` has expired. Nothing
    /// then tells what became of west's tenants in between.
    pub(super) fn has_gap(&self, folder: &FolderSummary, former: &str) -> bool {
        // The newest former folder comes first.
        let between = folder.former_folders.iter().take_while(|name| *name != former);
        let mut written = between.filter(|name| !is_name_in_format_1(folder, name));
        written.any(|name| !self.folder(name).is_some_and(is_readable))
    }

    /// Fails if a cell other than this one has not told its folders.
    ///
    /// # Errors
    /// That cell's.
    pub fn require_folders(&mut self, except: Option<&str>) -> Result<(), CellsError> {
        let mut others = self.cells.iter_mut().filter(|cell| Some(cell.name.as_str()) != except);
        match others.find_map(|cell| cell.unread.take()) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// Returns a cell that has deleted a tenant whose end its backup or its disk is not done with.
    ///
    /// West has deleted acme a second ago, and acme's stay is still open in west's folder.
    pub(super) fn behind(&self) -> Option<&CellEvidence> {
        self.cells.iter().find(|cell| cell.is_deleting() || self.lacks_a_deletion(cell))
    }

    /// Returns whether a cell's folder has an open stay under a name that the cell no longer has.
    fn lacks_a_deletion(&self, cell: &CellEvidence) -> bool {
        let Some(own) = cell.folder.as_ref().and_then(|name| self.folder(name)) else { return false };
        own.stays.iter().any(|stay| stay.end() == StayEnd::Open && !cell.has_name(&stay.name))
    }

    /// Returns the folders that may have further states, and cannot be read.
    pub fn unreadable(&self) -> impl Iterator<Item = &FolderSummary> {
        self.folders.iter().filter(|folder| !is_readable(folder))
    }
}

fn is_readable(folder: &FolderSummary) -> bool {
    folder.unreadable.is_empty()
}

/// Returns whether a former folder of `folder` is only another folder's name in format 1. A cell
/// lists that name even if it has never written there.
///
/// Among the former folders `second-1f` and `second`, that holds for `second`.
fn is_name_in_format_1(folder: &FolderSummary, name: &str) -> bool {
    let mut all = folder.former_folders.iter().chain([&folder.name]);
    all.any(|other| other != name && other.starts_with(name))
}

/// Returns the longest time for which a running cell writes nothing to its folder.
pub(super) fn quiet_seconds(folder: &FolderSummary) -> u64 {
    let interval_seconds = folder.cell.as_ref().map_or(INTERVAL_SECONDS, |cell| cell.interval_seconds);
    3 * interval_seconds + 1
}

/// Returns whether a cell has written a folder just now. That cell may have been lost since.
///
/// With the default interval, a folder is recent for 42 seconds after its end.
pub fn is_recent(folder: &FolderSummary, now_seconds: i64) -> bool {
    let age_seconds = now_seconds - folder.until_seconds;
    let pause_seconds = quiet_seconds(folder).cast_signed() + OVERLAP_SECONDS;
    age_seconds <= 2 * pause_seconds
}

#[cfg(test)]
mod tests;
