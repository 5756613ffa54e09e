//! Gives a folder that a cell has left in format 3 a newest catalog of format 2, for a downgrade.
//!
//! The catalog goes into a pack of the folder's last object. So the folder gets no later number and
//! no later second, and nobody takes it for one that a cell still writes.
//!
//! What must hold: nothing is deleted, and no catalog of format 2 hides that something is missing.
//!
//! Left out: a copy of the cell that still writes the folder. Its next whole catalog has format 3.

use super::folder::Folder;
use super::head::FolderHead;
use super::messages::{Catalog, Contents};
use super::names::ChainLink;
use crate::error::ArchiveError;

/// Returns false if the folder must keep format 3.
pub(crate) async fn lower(folder: &Folder) -> Result<bool, ArchiveError> {
    let Ok(head) = FolderHead::read(folder, &["changes"]).await? else { return Ok(true) };
    if !head.may_be_amended {
        return Ok(true);
    }
    head.require_answer_on_names()?;

    // Readers could take either of two packs with one number.
    if head.last.is_pack || head.may_lack_settings() || head.require_names().is_err() {
        return Ok(false);
    }

    // Listings leave out hours before the first pack, so that one must begin the chain.
    let has_pack = head.chain.links().any(|link| link.is_pack);
    if !has_pack
        && let Some(first) = head.chain.links().next()
        && first != head.last
    {
        pack_alone(folder, first, None).await?;
    }

    let catalog = Catalog { tenants: head.tenants.values().cloned().collect(), ..head.catalog.clone() };
    pack_alone(folder, head.last, Some(catalog)).await?;
    Ok(true)
}

/// Writes a pack of one object. A given catalog replaces what the object says of the catalog.
async fn pack_alone(folder: &Folder, link: ChainLink, mut catalog: Option<Catalog>) -> Result<(), ArchiveError> {
    let opened = folder.open(link, u64::MAX).await?;
    let sections: Option<Vec<_>> = opened.rows().map(|(_, range)| opened.slice(&range)).collect();
    let sections = sections.ok_or_else(|| folder.damaged(link.place(), 0))?;

    let mut contents: Contents = opened.contents.clone();
    if catalog.is_some() {
        contents.amendments.clear();
    } else if link.has_catalog {
        catalog = Some(folder.catalog(&opened).await?);
    }

    let pack = ChainLink { is_pack: true, has_catalog: catalog.is_some(), ..link };
    folder.put_link(pack, &contents, sections, catalog).await.map(drop)
}
