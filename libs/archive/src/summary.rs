//! What a folder says of its cell and of its tenants, read from its newest catalog.
//!
//! A summary is protobuf, because a cell sends it to `tenurectl`. Its messages grow with releases.
//!
//! What must hold: a summary has no secret, because a read-only administrator may get it.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use prost::{Enumeration, Message};
use tenure_storage::{CellRecord, Lineage, Profile, Transit};

use crate::backup::{FolderState, StoredBackup};
pub use crate::description::{CellDescription, MemberDescription};
use crate::error::{ArchiveError, is_of_whole_store};
use crate::location::BackupPlace;
use crate::v1::cell_archive::CellArchive;
use crate::v1::ledger::Ledger;
use crate::v2::head::FolderHead;
use crate::v2::messages::Listed;

/// Folders that are read at the same time.
const FOLDERS_TOGETHER: usize = 4;

/// One folder of a store.
#[derive(Clone, PartialEq, Message)]
pub struct FolderSummary {
    #[prost(string, tag = "1")]
    pub name: String,
    /// The folders that have the cell's past, the newest first.
    #[prost(string, repeated, tag = "2")]
    pub former_folders: Vec<String>,
    /// The ends of its oldest object and of its newest whole one. Both are 0 in an empty folder.
    #[prost(int64, tag = "3")]
    pub oldest_seconds: i64,
    #[prost(int64, tag = "4")]
    pub until_seconds: i64,
    /// `None` in a folder that version 0.2.0 or an earlier one has written last.
    #[prost(message, optional, tag = "5")]
    pub cell: Option<CellDescription>,
    /// The cell's stable address, if it has one.
    #[prost(string, repeated, tag = "6")]
    pub client_urls: Vec<String>,
    #[prost(message, repeated, tag = "7")]
    pub stays: Vec<Stay>,
    /// Stays that had ended may be missing, because they have expired.
    #[prost(bool, tag = "8")]
    pub has_forgotten: bool,
    /// The names of tenants that may have been deleted in this cell, in ascending order.
    #[prost(string, repeated, tag = "9")]
    pub deleted_names: Vec<String>,
    #[prost(message, repeated, tag = "10")]
    pub forwardings: Vec<ForwardedName>,
    /// Why the folder cannot be read. Then only its name and `key_ids` are set.
    #[prost(string, tag = "11")]
    pub unreadable: String,
    /// The keys that its objects are sealed with, if those were asked for. 0 stands for format 1.
    #[prost(fixed32, repeated, tag = "12")]
    pub key_ids: Vec<u32>,
    /// The names that the cell has proxied once, in ascending order.
    #[prost(string, repeated, tag = "13")]
    pub once_forwarded: Vec<String>,
    /// The list of deleted names cannot be read, and stays have expired. So the cell may have
    /// deleted a tenant of any name.
    #[prost(bool, tag = "14")]
    pub lacks_deleted_names: bool,
}

/// A forwarding record: the cell proxies the clients of this tenant to these URLs.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ForwardedName {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, repeated, tag = "2")]
    pub urls: Vec<String>,
}

/// The time that a tenant has spent in one cell under one id. A move or a restore begins another.
#[derive(Clone, PartialEq, Message)]
pub struct Stay {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(uint32, tag = "2")]
    pub id: u32,
    #[prost(string, tag = "3")]
    pub uid: String,
    #[prost(enumeration = "StayEnd", tag = "4")]
    pub end: i32,
    #[prost(int64, tag = "5")]
    pub since_seconds: i64,
    /// When it ended, or else the folder's last second.
    #[prost(int64, tag = "6")]
    pub until_seconds: i64,
    #[prost(int64, tag = "7")]
    pub revision: i64,
    /// `None` if version 0.2.0 or an earlier one has written its last change.
    #[prost(uint64, optional, tag = "8")]
    pub keys: Option<u64>,
    /// These four are those of its [`Lineage`].
    #[prost(fixed64, tag = "9")]
    pub timeline: u64,
    #[prost(fixed64, tag = "10")]
    pub parent: u64,
    #[prost(int64, tag = "11")]
    pub fork_revision: i64,
    #[prost(int64, tag = "12")]
    pub restored_seconds: i64,
    /// Its last settings, as a cell stores them. Empty in format 1, whose index lacks them.
    #[prost(bytes = "bytes", tag = "13")]
    pub profile: Bytes,
    /// Its salt is gone, so nothing of it can be restored.
    #[prost(bool, tag = "14")]
    pub is_shredded: bool,
}

/// How a stay has ended, as far as its folder knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum StayEnd {
    /// The cell served the tenant at the folder's last second.
    Open = 0,
    /// It was deleted, or a restore has replaced it.
    Deleted = 1,
    Moved = 2,
    /// It is the whole copy of a move, and has served nobody.
    Awaited = 3,
}

/// Which parts of a summary are wanted.
#[derive(Clone, Debug, Default)]
pub struct SummaryScope {
    /// Only the stays of tenants with this name. `None`: all.
    pub tenant: Option<String>,
    /// Also [`FolderSummary::key_ids`], which takes a listing of all copies.
    pub with_keys: bool,
}

impl SummaryScope {
    fn has(&self, name: &str) -> bool {
        self.tenant.as_ref().is_none_or(|tenant| tenant == name)
    }
}

impl Stay {
    /// Returns a stay that has only what a lineage says.
    fn of_lineage(name: &str, id: u32, lineage: Lineage) -> Self {
        let Lineage { timeline, parent, fork_revision, restored_seconds, .. } = lineage;
        let name = name.to_string();
        let uid = lineage.uid_text();
        Stay { name, id, uid, timeline, parent, fork_revision, restored_seconds, ..Stay::default() }
    }
}

impl BackupPlace {
    /// Returns the names of all folders in the store.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn folder_names(&self) -> Result<Vec<String>, ArchiveError> {
        self.folders().await
    }

    /// Reads these folders in their order. Only a store that does not answer is an error.
    pub fn summaries(
        &self,
        folders: Vec<String>,
        scope: SummaryScope,
    ) -> impl Stream<Item = Result<FolderSummary, ArchiveError>> + Send + use<> {
        let place = self.clone();
        let read = move |folder: String| summary(StoredBackup::new(&place, &folder, &[]), scope.clone());
        stream::iter(folders).map(read).buffered(FOLDERS_TOGETHER)
    }
}

async fn summary(backup: StoredBackup, scope: SummaryScope) -> Result<FolderSummary, ArchiveError> {
    let read = async {
        match &*backup.state(0).await? {
            FolderState::First(archive, ledger) => of_first_format(archive, ledger, &scope).await,
            FolderState::Second(head) => of_second_format(head, &scope).await,
            FolderState::Empty => Ok(FolderSummary::default()),
        }
    };
    let mut summary = match read.await {
        Err(error) if is_of_whole_store(&error) => return Err(error),
        Err(error) => FolderSummary { unreadable: error.to_string(), ..FolderSummary::default() },
        Ok(summary) => summary,
    };
    summary.name = backup.name().to_string();

    if scope.with_keys {
        summary.key_ids = match backup.keys().await {
            Err(error) if is_of_whole_store(&error) => return Err(error),
            // Any key may be needed.
            Err(_) => vec![0],
            Ok(keys) => keys.iter().filter(|key| key.objects > 0).map(|key| key.id).collect(),
        };
    }
    Ok(summary)
}

async fn of_first_format(
    archive: &CellArchive,
    ledger: &Ledger,
    scope: &SummaryScope,
) -> Result<FolderSummary, ArchiveError> {
    let mut stays = Vec::new();
    for entry in ledger.tenants.values().filter(|entry| scope.has(&entry.name)) {
        let lineage = match archive.profile_of(entry).await {
            Ok(profile) => profile.lineage(&entry.name),
            Err(error @ ArchiveError::Store(_)) => return Err(error),
            // Nothing can be restored of it, because it is shredded or has no whole copy.
            Err(_) => continue,
        };

        let is_gone = entry.gone_seconds != 0;
        stays.push(Stay {
            end: if is_gone { StayEnd::Deleted } else { StayEnd::Open }.into(),
            since_seconds: entry.since_seconds,
            until_seconds: if is_gone { entry.gone_seconds } else { ledger.until_seconds },
            revision: entry.revision,
            ..Stay::of_lineage(&entry.name, entry.id, lineage)
        });
    }

    Ok(FolderSummary { until_seconds: ledger.until_seconds, stays, ..FolderSummary::default() })
}

async fn of_second_format(head: &FolderHead, scope: &SummaryScope) -> Result<FolderSummary, ArchiveError> {
    let catalog = &head.catalog;
    let mut summary = FolderSummary {
        former_folders: catalog.former_folders.clone(),
        oldest_seconds: head.chain.links().next().map_or(head.last.until, |first| first.until),
        until_seconds: head.last.until,
        cell: catalog.cell.clone(),
        has_forgotten: catalog.has_forgotten,
        lacks_deleted_names: catalog.has_forgotten && head.require_names().is_err(),
        ..FolderSummary::default()
    };

    let salts = head.folder.list(&["keys"]).await?.salts;
    let mut deleted_names = BTreeSet::new();
    if summary.lacks_deleted_names {
        // Version 0.4.0 does not know that field.
        deleted_names.extend(scope.tenant.clone());
    }
    for listed in head.tenants.values().filter(|listed| scope.has(&listed.name)) {
        let is_shredded = !salts.contains(&listed.id);
        if let Some(stay) = stay_of(head, listed)? {
            summary.stays.push(Stay { is_shredded, ..stay });
        }

        // The name of a deleted tenant is not recorded while a later tenant has it.
        if catalog.has_forgotten {
            deleted_names.insert(listed.name.clone());
        }
    }

    // Version 0.2.0 does not tell a deleted tenant from one that a restore has not brought back.
    let tells_deletions = catalog.cell.is_some() || catalog.has_forgotten;
    let not_deleted: BTreeSet<&String> = catalog.adopted_names.iter().chain(&catalog.forwarded_names).collect();
    for record in &catalog.records {
        match CellRecord::decode(record.clone()).map_err(|_| head.is_newer())? {
            CellRecord::Access(access) => summary.client_urls = access.client_urls,
            CellRecord::Former(name) if tells_deletions && scope.has(&name) && !not_deleted.contains(&name) => {
                deleted_names.insert(name);
            }
            CellRecord::Tenant(name, profile) if scope.has(&name) => {
                let urls = profile.served_by().map(|cell| cell.endpoints.clone()).unwrap_or_default();
                summary.forwardings.push(ForwardedName { name, urls });
            }
            CellRecord::Former(_) | CellRecord::Tenant(..) | CellRecord::Folder(_) => {}
            CellRecord::Defaults(_) | CellRecord::Issued(..) | _ => {}
        }
    }

    summary.once_forwarded = catalog.forwarded_names.iter().filter(|name| scope.has(name)).cloned().collect();
    summary.once_forwarded.sort();
    summary.deleted_names = deleted_names.into_iter().collect();
    Ok(summary)
}

/// Returns `None` for the copy of a move that was cancelled.
fn stay_of(head: &FolderHead, listed: &Listed) -> Result<Option<Stay>, ArchiveError> {
    let mut profile = Profile::with_lineage(head.profile(listed)?, &listed.name);
    // A forwarding record has the private key with which the cell proxies.
    let end = match (profile.transit.take(), listed.is_gone()) {
        (Some(Transit::Awaited { .. }), true) => return Ok(None),
        (Some(Transit::Awaited { .. }), false) => StayEnd::Awaited,
        (Some(Transit::Moved { .. }), _) => StayEnd::Moved,
        (Some(Transit::Paused { .. }) | None, true) => StayEnd::Deleted,
        (Some(Transit::Paused { .. }) | None, false) => StayEnd::Open,
    };

    Ok(Some(Stay {
        end: end.into(),
        since_seconds: listed.since_seconds,
        until_seconds: if listed.is_gone() { listed.gone_seconds } else { head.last.until },
        revision: listed.revision,
        keys: listed.keys,
        profile: profile.encode(),
        ..Stay::of_lineage(&listed.name, listed.id, profile.lineage(&listed.name))
    }))
}
