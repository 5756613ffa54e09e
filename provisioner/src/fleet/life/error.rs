//! Why the evidence does not allow a command.

use super::state::KnownState;
use crate::output::{moment, shell_word};

/// A refusal, with the next step. [`LifeError::candidates`] has the states that it speaks of.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LifeError {
    #[error("several tenants had this name: say which with --uid")]
    SeveralTenants(Vec<KnownState>),
    #[error(
        "two cells have served {name:?}, and neither state follows the other: choose one with tenurectl tenant undelete \
         {name} --uid {uid} --backup-cell FOLDER"
    )]
    InDoubt { name: String, uid: String, states: Vec<KnownState> },
    #[error(
        "{name:?} was deleted or moved later, in the cell of the folder {folder}, and the backup keeps nothing of that \
         time: tenurectl tenant restore {name} --at {at} brings back an older state, which needs new credentials. \
         If no cell reads it, add --backup and --backup-cell {}",
        .last_known.folder,
        name = .last_known.stay.name, at = moment(.last_known.stay.until_seconds * 1_000)
    )]
    Expired { last_known: Box<KnownState>, folder: String },
    #[error(
        "{name:?} may have been deleted later, in the cell of the folder {folder}, whose list of deleted names cannot be \
         read: if it was not, tenurectl tenant restore {name} --at {at} brings it back, and it needs new credentials. \
         If no cell reads it, add --backup and --backup-cell {}",
        .last_known.folder,
        name = .last_known.stay.name, at = moment(.last_known.stay.until_seconds * 1_000)
    )]
    MayBeDeleted { last_known: Box<KnownState>, folder: String },
    #[error(
        "{} has moved {name:?} to a cell that is not known, or whose backup lacks it: add that cell, or see what \
         tenurectl backup list {name} has of earlier moments",
        .0.place(), name = .0.stay.name
    )]
    MovedAway(Box<KnownState>),
    #[error(
        "{name:?} has lived on in {}, and was deleted there, so it is not restored here: tenurectl tenant undelete \
         {name} --uid {} brings its last state back",
        .0.place(), .0.stay.uid, name = .0.stay.name
    )]
    DeletedElsewhere(Box<KnownState>),
    #[error(
        "{:?} has a later state in the folder {folder}, so it is not restored here: it comes back when that cell is \
         restored, with --backup-cell {folder}",
        .0.stay.name, folder = .0.folder
    )]
    LivesOn(Box<KnownState>),
    #[error(
        "{} serves a tenant {:?}, so it is not restored here{}",
        .served.place(), .served.stay.name, way_beside(.missed.as_deref())
    )]
    ServedElsewhere { served: Box<KnownState>, missed: Option<Box<KnownState>> },
    #[error("tenant {:?} exists in {}: delete it first", .0.stay.name, .0.place())]
    InUse(Box<KnownState>),
    #[error("{} still serves it: repeat the move without --take-over", .0.place())]
    StillServed(Box<KnownState>),
    #[error("its last cell is not among the known ones: say with --cell where it goes")]
    NoHome(Box<KnownState>),
    #[error(
        "{} has every write of that copy, and is the later state, so the copy is not served: restore the tenant's cell if it \
         is lost, and then repeat the move without --take-over",
        .later.place()
    )]
    OlderCopy { copy: Box<KnownState>, later: Box<KnownState> },
    #[error(
        "no folder has a deletion of {:?}, and {} may have its only copy: confirm with --uid {}",
        .0.stay.name, .0.place(), .0.stay.uid
    )]
    NotDeleted(Box<KnownState>),
    #[error("no cell's backup has it: {}", .0.join("; "))]
    InNoFolder(Vec<String>),
    #[error(
        "that cell went on in the folder {0}, which has its later writes: take that one, with --at for an earlier moment"
    )]
    Superseded(String),
    #[error("the store has the backups of several cells: say which with --backup-cell: {}", .0.join(", "))]
    SeveralCells(Vec<String>),
    #[error(
        "a cell still writes the folder {0}, so two cells would serve its tenants: if that cell should go on, add it \
         with tenurectl cell add, and otherwise stop its members first. If that folder is a replica, \
         wait until it has caught up"
    )]
    StillWritten(String),
    #[error(
        "cell {cell:?} has another CA than the folder {folder}, so no client would get in: this CA is that of \
         --backup-cell {}",
        shell_word(.matching)
    )]
    MixedUp { cell: String, folder: String, matching: String },
    #[error("the folder {0} cannot be read again, so its cell may still run: check the store, and repeat the command")]
    NotReadAgain(String),
    #[error(
        "this store has the folder {folder} until {}, and the store of cell {cell:?} has it until {}, with the later \
         writes and revocations: give --backup the value that the members of that cell have",
        moment(.until_seconds * 1_000), moment(.newer_seconds * 1_000)
    )]
    OlderFolder { folder: String, until_seconds: i64, cell: String, newer_seconds: i64 },
    #[error(
        "a cell still writes the folder {folder}: if that cell should go on, add it with tenurectl cell add, and \
         otherwise stop its members first. For a rehearsal, start cell {cell:?} anew without --backup, because in the \
         same store a real restore would take the rehearsal's deletions and revocations for real"
    )]
    RehearsalInStore { folder: String, cell: String },
}

/// Returns the advice for a state whose writes the served tenant lacks.
fn way_beside(missed: Option<&KnownState>) -> String {
    let Some(KnownState { folder, stay, .. }) = missed else { return String::new() };
    let name = &stay.name;
    let at = moment(stay.until_seconds * 1_000);
    format!(
        ", although it lacks writes that this folder has: to look at those, run tenurectl tenant restore {name} --at \
         {at} --as {name}-lost --backup-cell {folder} with the same --backup"
    )
}

impl LifeError {
    pub fn candidates(&self) -> Vec<&KnownState> {
        match self {
            Self::SeveralTenants(states) | Self::InDoubt { states, .. } => states.iter().collect(),
            Self::Expired { last_known: state, .. }
            | Self::MayBeDeleted { last_known: state, .. }
            | Self::MovedAway(state)
            | Self::DeletedElsewhere(state)
            | Self::LivesOn(state)
            | Self::NotDeleted(state) => vec![state],
            Self::ServedElsewhere { served, missed } => [&**served].into_iter().chain(missed.as_deref()).collect(),
            Self::OlderCopy { copy, later } => vec![copy, later],
            Self::InUse(_)
            | Self::StillServed(_)
            | Self::NoHome(_)
            | Self::InNoFolder(_)
            | Self::Superseded(_)
            | Self::SeveralCells(_)
            | Self::StillWritten(_)
            | Self::NotReadAgain(_)
            | Self::OlderFolder { .. }
            | Self::RehearsalInStore { .. }
            | Self::MixedUp { .. } => Vec::new(),
        }
    }
}
