//! The names of deleted tenants, once they are too many to be repeated in each catalog.
//!
//! A name never expires, because it keeps a deleted customer's certificates and older stays out.
//! A list is stored twice, as two copies of a tenant that no cell has. So it is listed and counted
//! as copies are, and a writer of format 2 lets it expire.
//!
//! What must hold: a list that cannot be read, for whatever reason, costs a reader only its names.

use prost::Message as _;
use tenure_storage::CellRecord;

use super::folder::{Folder, offload, open, seal};
use super::messages::{Catalog, VERSION};
use super::names::{ChainLink, CopyName, CopyPart};
use crate::error::{ArchiveError, is_of_whole_store};

/// The tenant under which the lists are stored.
pub(crate) const NO_TENANT: u32 = 0;

pub(crate) struct NameList {
    /// Either has all names.
    pub(crate) twins: Vec<CopyPart>,
    /// As [`Catalog::deleted_names`] returns them.
    pub(crate) names: Catalog,
}

/// Why a list cannot be read.
pub(crate) struct UnreadList {
    /// The twin that was tried last, and why a store that has it does not return it.
    pub(crate) place: String,
    /// The store has not answered for a twin, so a later attempt may succeed.
    pub(crate) may_pass: bool,
}

impl Catalog {
    /// Returns the part of the catalog that grows with each name that is deleted.
    pub(crate) fn deleted_names(&self) -> Catalog {
        let mut records = self.records.clone();
        records.retain(|record| matches!(CellRecord::decode(record.clone()), Ok(CellRecord::Former(_))));
        Catalog {
            records,
            adopted_names: self.adopted_names.clone(),
            forwarded_names: self.forwarded_names.clone(),
            ..Catalog::default()
        }
    }
}

impl NameList {
    /// Writes the names that the catalog has after the object `head`.
    pub(crate) async fn write(folder: &Folder, head: ChainLink, names: Catalog) -> Result<Self, ArchiveError> {
        let key_id = folder.keys.first();
        let mut twins = Vec::new();
        // The revision only tells the twins apart.
        for revision in [0, 1] {
            let ChainLink { last: number, era, until: seconds, .. } = head;
            let copy = CopyName { tenant: NO_TENANT, number, era, seconds, key: key_id, revision };
            let part = CopyPart { copy, is_last: true, ..CopyPart::default() };

            let key = folder.key(key_id, &[])?;
            let own = names.clone();
            let sealed = offload(own.encoded_len(), move || seal(&key, &part.label(), &own)).await;
            let content = [&[VERSION][..], &sealed].concat();

            let part = CopyPart { bytes: content.len() as u64, checksum: crc32fast::hash(&content), ..part };
            folder.put(&part.place(), content.into()).await?;
            twins.push(part);
        }
        Ok(NameList { twins, names })
    }

    /// Reads the list that a catalog names.
    pub(crate) async fn read(folder: &Folder, places: &[String]) -> Result<Self, UnreadList> {
        let twins: Vec<CopyPart> = places.iter().filter_map(|place| CopyPart::parse(place)).collect();
        let mut failure = UnreadList { place: places.join(" and "), may_pass: false };
        for part in twins.clone() {
            match read_twin(folder, part).await {
                Ok(names) => return Ok(NameList { twins, names }),
                Err(ArchiveError::Damaged(place)) => failure.place = place,
                Err(error) => {
                    failure.may_pass |= is_of_whole_store(&error);
                    failure.place = format!("{} ({error})", part.place());
                }
            }
        }
        Err(failure)
    }

    /// Returns how many twins the store returns as they were written.
    pub(crate) async fn sound_twins(&self, folder: &Folder) -> usize {
        let mut sound = 0;
        for part in &self.twins {
            sound += usize::from(folder.part(*part).await.is_ok());
        }
        sound
    }
}

async fn read_twin(folder: &Folder, part: CopyPart) -> Result<Catalog, ArchiveError> {
    let sealed = folder.part(part).await?;
    open(&folder.key(part.copy.key, &[])?, &part.label(), &sealed).ok_or_else(|| ArchiveError::Damaged(part.place()))
}
