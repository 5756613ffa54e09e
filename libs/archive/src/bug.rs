//! Mistakes that the simulation plants, to show that it finds them. Outside of tests there are
//! none.

/// Most bring back a fault of format 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlantedBug {
    /// A writer takes any backup in its folder for its own past.
    IgnoreForks,
    /// A tenant counts as unchanged while its revision stands.
    SettingsNeedRevision,
    /// The status comes from the writer's memory.
    TrustMemory,
    /// Expiry goes by the newest reading of the wall clock.
    TrustClock,
    /// Data is dropped before the backup has it.
    DropFirst,
    /// A restore takes the revocations of its moment.
    GuardsOfThen,
    /// A reader overlooks that a section is missing.
    OverlookHoles,
    /// A writer whose clock has gone back writes into hours that listings leave out.
    IgnoreEarlierHours,
    /// A pack leaves out what its objects have changed in the catalog.
    PackWithoutAmendments,
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<PlantedBug>> = const { std::cell::Cell::new(None) };
}

impl PlantedBug {
    pub(crate) fn is_planted(self) -> bool {
        #[cfg(test)]
        return PLANTED.get() == Some(self);
        #[cfg(not(test))]
        false
    }
}
