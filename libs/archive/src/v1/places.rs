//! Where the archive has the history of a tenant: the objects to be read, in their order.

use std::ops::Range;

use futures::TryStreamExt as _;
use futures::future::try_join_all;

use crate::error::ArchiveError;
use crate::moment::{ObjectMoment, file_name, hour_name};
use crate::v1::cell_archive::{CellArchive, LAST, READS_TOGETHER, moment_of, place_of};
use crate::v1::format::{Copy, Entry, Index};
use crate::v2::chain::{WholeCopy, whole_copies};
use crate::wanted::Until;

/// A section of a tenant's history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SectionPlace {
    pub(crate) object: String,
    /// `None`: the whole object.
    pub(crate) range: Option<Range<u64>>,
}

impl CellArchive {
    /// Returns the sections of a tenant's history up to the one that has `until`.
    pub(crate) async fn places(&self, entry: &Entry, until: Until) -> Result<Vec<SectionPlace>, ArchiveError> {
        let copy = self.copy_for(entry, until).await?;
        let mut places = self.parts(entry.id, &copy.name).await?;

        // Most of a cell's tenants are idle, and need no search. Settings and leases change without
        // a revision, and every section after the copy leaves a checksum.
        let has_more = match until {
            Until::Revision(wanted) => wanted > copy.revision,
            Until::Newest | Until::Seconds(_) => entry.leases_checksum != 0,
        };

        // A copy that stays beyond the retention has no changes after it any more.
        let is_alone = until == Until::Revision(copy.revision)
            || (until == Until::Seconds(copy.seconds)
                && self.hours().await?.first().is_none_or(|first| *first > hour_name(copy.seconds)));

        if !is_alone && (copy.revision < entry.revision || has_more) {
            self.changes_since(entry, &copy, until, &mut places).await?;
        }
        Ok(places)
    }

    /// Returns the newest copy that is not later than `until`.
    async fn copy_for(&self, entry: &Entry, until: Until) -> Result<Copy, ArchiveError> {
        let fits = |copy: &Copy| match until {
            Until::Newest => true,
            Until::Seconds(seconds) => copy.seconds <= seconds,
            Until::Revision(revision) => copy.revision <= revision,
        };
        if let Some(copy) = entry.copy.as_ref().filter(|copy| fits(copy)) {
            return Ok(copy.clone());
        }

        let copies = self.copies(entry.id).await?;
        let oldest = copies.first().map(|copy| copy.seconds);
        copies.into_iter().rfind(fits).ok_or_else(|| match (until, oldest) {
            (Until::Revision(revision), _) => ArchiveError::NoRevision(revision),
            (Until::Seconds(seconds), Some(oldest)) => {
                ArchiveError::TooOld { name: entry.name.clone(), seconds, oldest }
            }
            (Until::Seconds(_) | Until::Newest, _) => ArchiveError::NoTenant(entry.name.clone()),
        })
    }

    /// Returns the complete copies of a tenant, the oldest first. They have no lengths.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn copies(&self, tenant: u32) -> Result<Vec<Copy>, ArchiveError> {
        if let Some(folder) = &self.second {
            let listed = folder.list(&[&format!("copies/{tenant:08x}")]).await?;
            return Ok(whole_copies(&listed, tenant).map(|copy| Copy::of(&copy)).collect());
        }

        let objects = self.store.list(Some(&self.at(&format!("copies/{tenant:08x}"))));
        let mut copies: Vec<Copy> = objects
            .try_filter_map(|object| async move {
                let mut parts = object.location.parts();
                let last = parts.next_back();
                let folder = parts.next_back();
                let is_last = last.is_some_and(|last| last.as_ref().ends_with(LAST));
                if !is_last {
                    return Ok(None);
                }
                Ok(folder.and_then(|folder| Copy::parse(folder.as_ref())))
            })
            .try_collect()
            .await?;
        copies.sort_by_key(|copy| (copy.seconds, copy.revision));
        Ok(copies)
    }

    /// Returns the copy that was begun last, if it is complete. It has no length.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn last_copy(&self, tenant: u32) -> Result<Option<Copy>, ArchiveError> {
        let last = self.folders(&format!("copies/{tenant:08x}")).await?.into_iter().max();
        Ok(self.copies(tenant).await?.into_iter().find(|copy| Some(&copy.name) == last.as_ref()))
    }

    /// Returns the parts of a copy.
    pub(crate) async fn parts(&self, tenant: u32, copy: &str) -> Result<Vec<SectionPlace>, ArchiveError> {
        let folder = format!("copies/{tenant:08x}/{copy}");
        let objects = self.store.list(Some(&self.at(&folder)));
        let mut names: Vec<String> =
            objects.map_ok(|object| file_name(&object.location).to_string()).try_collect().await?;
        names.retain(|name| u32::from_str_radix(name.trim_end_matches(LAST), 16).is_ok());
        names.sort_unstable();

        let is_whole = names.iter().enumerate().all(|(number, name)| {
            let is_last = number + 1 == names.len();
            *name == format!("{number:08x}{}", if is_last { LAST } else { "" })
        });
        if names.is_empty() || !is_whole {
            return Err(ArchiveError::Damaged(folder));
        }

        Ok(names.iter().map(|name| SectionPlace { object: format!("{folder}/{name}"), range: None }).collect())
    }

    /// Adds the sections that follow a copy.
    async fn changes_since(
        &self,
        entry: &Entry,
        copy: &Copy,
        until: Until,
        places: &mut Vec<SectionPlace>,
    ) -> Result<(), ArchiveError> {
        let first = hour_name(copy.seconds);
        let mut known_until = copy.seconds;
        let mut revision = copy.revision;

        for hour in self.hours().await?.into_iter().filter(|hour| *hour >= first) {
            let mut names = self.changes_of(&hour).await?;
            // An object is written after the last second that it tells of.
            names.retain(|name| moment_of(name).is_some_and(|moment| moment.seconds >= copy.seconds));

            for names in names.chunks(READS_TOGETHER) {
                let indexes = try_join_all(names.iter().map(|name| self.index(name))).await?;
                for (name, (index, mut at)) in names.iter().zip(indexes) {
                    for of in &index.tenants {
                        let range = at..at + of.section_bytes;
                        at = range.end;
                        if of.id != entry.id {
                            continue;
                        }

                        if !range.is_empty() {
                            places.push(SectionPlace { object: place_of(name), range: Some(range) });
                        } else if of.revision > revision {
                            // The tenant had compacted the changes before they could be written.
                            return Err(ArchiveError::Gap(known_until, index.until_seconds));
                        }
                        revision = revision.max(of.revision);
                    }

                    if is_reached(until, &index, revision, known_until)? {
                        return Ok(());
                    }
                    known_until = known_until.max(index.until_seconds);
                }
            }
        }

        match until {
            Until::Newest => Ok(()),
            Until::Seconds(_) => Err(ArchiveError::TooNew(known_until)),
            Until::Revision(revision) => Err(ArchiveError::NoRevision(revision)),
        }
    }
}

/// Returns whether an object of changes is the last that a history needs.
fn is_reached(until: Until, index: &Index, revision: i64, known_until: i64) -> Result<bool, ArchiveError> {
    Ok(match until {
        Until::Newest => false,
        Until::Revision(wanted) => revision >= wanted,
        Until::Seconds(seconds) if index.until_seconds < seconds => false,
        // The leader did not record at which revisions tenants were then.
        Until::Seconds(seconds) if index.from_seconds > seconds && known_until < seconds => {
            return Err(ArchiveError::Gap(known_until, index.from_seconds));
        }
        Until::Seconds(_) => true,
    })
}

impl Copy {
    /// Returns a copy that begins now, of a tenant at this revision.
    pub fn named(moment: ObjectMoment, revision: i64) -> Self {
        Copy { name: format!("{}-{revision}", moment.name()), seconds: moment.seconds, revision, bytes: 0 }
    }

    pub(crate) fn of(copy: &WholeCopy) -> Self {
        Copy {
            name: format!("{:016x}", copy.name.number),
            seconds: copy.name.seconds,
            revision: copy.name.revision,
            bytes: copy.bytes(),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        let (moment, revision) = name.rsplit_once('-')?;
        let copy = Copy::named(ObjectMoment::parse(moment)?, revision.parse().ok()?);
        (copy.name == name).then_some(copy)
    }
}
