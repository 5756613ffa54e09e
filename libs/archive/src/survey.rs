//! What an operator asks of a whole backup: what it can restore, which keys it needs, and that it
//! forget a tenant.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::{GetOptions, ObjectStoreExt as _};
use tenure_storage::Lineage;

use crate::backup::{FolderState, StoredBackup};
use crate::error::ArchiveError;
use crate::v1::cell_archive::CellArchive;
use crate::v1::ledger::Ledger;
use crate::v2::chain::whole_copies;
use crate::v2::head::{FolderHead, around_damage};
use crate::v2::messages::Listed;
use crate::v2::names::{SHREDDED, salt_place};

/// A tenant under one id, in one folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SurveyedTenant {
    pub folder: String,
    pub name: String,
    pub id: u32,
    /// `None` in format 1, where only reading the tenant tells.
    pub lineage: Option<Lineage>,
    pub since_seconds: i64,
    /// When it was deleted, replaced or moved; 0 = it is there.
    pub gone_seconds: i64,
    pub revision: i64,
    /// The seconds of its copies, the oldest first.
    pub copied_seconds: Vec<i64>,
    /// The first and the last second of each span that can be restored. `None`: not determined.
    pub restorable: Option<Vec<(i64, i64)>>,
}

/// A key of the key file, or one that the backup needs and the file lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyUse {
    /// The same on every machine, and no secret. 0 stands for the keys of format 1.
    pub id: u32,
    /// Its place among the keys of the file, from 1; 0 = it is not there.
    pub position: usize,
    pub objects: u64,
    /// The newest second that needs it.
    pub newest_seconds: i64,
    /// The folders that have those objects.
    pub folders: Vec<String>,
}

/// A tenant under one id whose data can still be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadableTenant {
    /// `None` if its key of format 1 is gone. The store may have former versions of that.
    pub lineage: Option<Lineage>,
    pub folder: String,
    pub id: u32,
    /// Another cell may still serve the tenant, because it has written this folder lately.
    pub is_in_use: bool,
}

/// Seconds without an object after which no cell is taken to write a folder.
const ABANDONED_SECONDS: i64 = 600;

impl StoredBackup {
    /// Returns the tenants of this name or all, by name and then the oldest first. `with_times`
    /// reads every index and the former folders too, to tell which seconds can be restored.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn survey(&self, name: Option<&str>, with_times: bool) -> Result<Vec<SurveyedTenant>, ArchiveError> {
        let mut all = Vec::new();
        let mut before = i64::MAX;
        let folders_to_read = if with_times { self.folders.len() } else { 1 };

        for at in 0..folders_to_read {
            let state = self.state(at).await?;
            let mut tenants = match &*state {
                FolderState::First(archive, ledger) => survey_first(archive, ledger, name).await?,
                FolderState::Second(head) => match survey_second(head, name, with_times).await {
                    Err(ArchiveError::Damaged(_)) => {
                        around_damage(|| async {
                            match FolderHead::read(&head.folder, &["changes"]).await? {
                                Ok(head) => survey_second(&head, name, with_times).await,
                                Err(_) => Ok(Vec::new()),
                            }
                        })
                        .await?
                    }
                    surveyed => surveyed?,
                },
                FolderState::Empty => Vec::new(),
            };

            for tenant in &mut tenants {
                tenant.folder.clone_from(&self.folders[at].0);
                if let Some(spans) = &mut tenant.restorable {
                    spans.retain_mut(|(from, until)| {
                        *until = (*until).min(before - 1);
                        from <= until
                    });
                }
            }

            before = before.min(state.since_seconds().unwrap_or(i64::MAX));
            all.splice(..0, tenants);
        }

        all.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(all)
    }

    /// Returns the keys of the key file, and then the others that objects are sealed with.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn keys(&self) -> Result<Vec<KeyUse>, ArchiveError> {
        let ids = self.place.keys.ids().enumerate();
        let of_file = ids.map(|(at, id)| (id, KeyUse { id, position: at + 1, ..KeyUse::default() }));
        let mut all: BTreeMap<u32, KeyUse> = of_file.rev().collect();

        for (at, (name, _)) in self.folders.iter().enumerate() {
            let inventory = self.place.folder(name).list(&["changes", "copies"]).await?;
            let links = inventory.links.iter().map(|link| (link.name.key, link.name.until));
            let parts = inventory.parts.iter().map(|part| (part.name.copy.key, part.name.copy.seconds));
            let mut uses: Vec<_> = links.chain(parts).collect();
            if uses.is_empty()
                && let FolderState::First(_, ledger) = &*self.state(at).await?
            {
                uses = vec![(0, ledger.until_seconds); inventory.objects];
            }

            for (id, seconds) in uses {
                let key = all.entry(id).or_insert_with(|| KeyUse { id, ..KeyUse::default() });
                key.objects += 1;
                key.newest_seconds = key.newest_seconds.max(seconds);
                if !key.folders.contains(name) {
                    key.folders.push(name.clone());
                }
            }
        }

        let mut all: Vec<KeyUse> = all.into_values().collect();
        all.sort_by_key(|key| (key.position == 0, key.position));
        Ok(all)
    }

    /// Returns every tenant of this name whose data can still be read.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn readable(&self, name: &str) -> Result<Vec<ReadableTenant>, ArchiveError> {
        let until = self.span().await?.restorable_until;
        let mut all = Vec::new();
        for (at, (folder, _)) in self.folders.iter().enumerate() {
            let state = self.state(at).await?;
            let is_written = at > 0 && state.until_seconds() > Some(until - ABANDONED_SECONDS);
            let mut add = |lineage, id, gone_seconds: i64| {
                all.push(ReadableTenant {
                    lineage,
                    folder: folder.clone(),
                    id,
                    is_in_use: is_written && gone_seconds == 0,
                });
            };

            match &*state {
                FolderState::First(archive, ledger) => {
                    for entry in ledger.tenants.values().filter(|entry| entry.name == name) {
                        match archive.profile_of(entry).await {
                            Ok(profile) => add(Some(profile.lineage(name)), entry.id, entry.gone_seconds),
                            Err(ArchiveError::Shredded(_)) => add(None, entry.id, entry.gone_seconds),
                            Err(ArchiveError::NoTenant(_)) => {}
                            Err(error) => return Err(error),
                        }
                    }
                }
                FolderState::Second(head) => {
                    for tenant in head.tenants.values().filter(|tenant| tenant.name == name) {
                        add(Some(head.profile(tenant)?.lineage(name)), tenant.id, tenant.gone_seconds);
                    }
                }
                FolderState::Empty => {}
            }
        }
        Ok(all)
    }

    /// Returns the folders that have salts, and nothing readable that says whose they are. Their
    /// key is not in the key file, or their changes are missing.
    ///
    /// # Errors
    /// [`ArchiveError`].
    pub async fn unread_folders(&self) -> Result<Vec<String>, ArchiveError> {
        let mut unread = Vec::new();
        for (at, (name, _)) in self.folders.iter().enumerate() {
            let is_unread = matches!(*self.state(at).await?, FolderState::Empty);
            if is_unread && self.place.folder(name).list(&["keys"]).await?.objects > 0 {
                unread.push(name.clone());
            }
        }
        Ok(unread)
    }

    /// Deletes the salt and the copies of a tenant, so that nobody can read its sections either.
    /// Returns the salt's path if the store keeps former versions of what is deleted.
    ///
    /// # Errors
    /// [`ArchiveError::Store`].
    pub async fn shred(&self, folder: &str, tenant: u32) -> Result<Option<String>, ArchiveError> {
        let folder = self.place.folder(folder);
        let store = &self.place.store;
        let salt = folder.at(&salt_place(tenant));

        // The salt is replaced first, which reaches a replica and tells whether the store keeps
        // versions. A store may lock what is written, and may allow only one of the two steps.
        let is_kept = |version: &String| version != "null";
        let (is_replaced, found) = match store.head(&salt).await {
            Err(object_store::Error::NotFound { .. }) => (false, None),
            found => found.map(|found| (found.size == SHREDDED.len() as u64, found.version.filter(is_kept)))?,
        };
        let replace = async || store.put(&salt, Bytes::from_static(SHREDDED).into()).await.map(|put| put.version);
        let mut replaced = if is_replaced { Ok(None) } else { replace().await };

        let deleted = folder.delete(vec![salt.clone()]).await;
        if replaced.is_err() {
            deleted?;
            // Only a new object can tell whether a salt without a version has left one.
            if found.is_none() {
                replaced = Ok(replace().await?);
                let _ = folder.delete(vec![salt.clone()]).await;
            }
        }

        let copies = store.list(Some(&folder.at(&format!("copies/{tenant:08x}"))));
        // Copies that are locked cannot be read any more, and expire later.
        let _ = folder.delete(copies.map_ok(|object| object.location).try_collect().await?).await;

        let Some(version) = found.or(replaced.ok().flatten().filter(is_kept)) else { return Ok(None) };
        match store.get_opts(&salt, GetOptions::new().with_version(Some(version))).await {
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            // A store that hides its versions from these credentials may have some too.
            Ok(_) | Err(_) => Ok(Some(salt.to_string())),
        }
    }
}

async fn survey_first(
    archive: &CellArchive,
    ledger: &Ledger,
    name: Option<&str>,
) -> Result<Vec<SurveyedTenant>, ArchiveError> {
    let mut tenants = Vec::new();
    for entry in ledger.tenants.values().filter(|entry| name.is_none_or(|name| entry.name == name)) {
        let copies = if name.is_some() { archive.copies(entry.id).await? } else { Vec::from_iter(entry.copy.clone()) };
        tenants.push(SurveyedTenant {
            name: entry.name.clone(),
            id: entry.id,
            since_seconds: entry.since_seconds,
            gone_seconds: entry.gone_seconds,
            revision: entry.revision,
            copied_seconds: copies.iter().map(|copy| copy.seconds).collect(),
            ..SurveyedTenant::default()
        });
    }
    Ok(tenants)
}

async fn survey_second(
    head: &FolderHead,
    name: Option<&str>,
    with_times: bool,
) -> Result<Vec<SurveyedTenant>, ArchiveError> {
    let tenants: Vec<&Listed> =
        head.tenants.values().filter(|tenant| name.is_none_or(|name| tenant.name == name)).collect();

    let own: Vec<String> = tenants.iter().map(|tenant| format!("copies/{:08x}", tenant.id)).collect();
    let mut places: Vec<&str> = if name.is_some() { own.iter().map(String::as_str).collect() } else { vec!["copies"] };
    places.extend(["keys", "changes/damaged"]);
    let copies = head.folder.list(&places).await?;

    let times = if with_times { head.restorable(&tenants, &copies).await? } else { Vec::new() };
    let mut times = times.into_iter();

    let mut surveyed = Vec::new();
    for tenant in tenants {
        surveyed.push(SurveyedTenant {
            folder: String::new(),
            name: tenant.name.clone(),
            id: tenant.id,
            lineage: Some(head.profile(tenant)?.lineage(&tenant.name)),
            since_seconds: tenant.since_seconds,
            gone_seconds: tenant.gone_seconds,
            revision: tenant.revision,
            copied_seconds: whole_copies(&copies, tenant.id).map(|copy| copy.name.seconds).collect(),
            restorable: times.next().map(|spans| spans.iter().map(|span| (span.from, span.until)).collect()),
        });
    }
    Ok(surveyed)
}
