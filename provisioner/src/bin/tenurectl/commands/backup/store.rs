//! Opens the store that the flags name, and finds the folder that is meant.

use anyhow::{Context as _, bail};
use tenure_archive::{Archive, ArchiveError, BackupPlace, OperatorKeys, StoredBackup};
use tenure_provisioner::fleet::life::{Evidence, Witnesses, choose_folder};
use tenure_provisioner::transfer::locate::NamedStore;

use crate::args::{BackupArgs, StoreArgs};

/// Opens the store that the flags name, or returns `None` if they name none.
pub(crate) fn open(args: &StoreArgs) -> anyhow::Result<Option<BackupPlace>> {
    let Some(url) = &args.backup else { return Ok(None) };

    let path = args.backup_key_file.as_ref().context("say with which key: --backup-key-file FILE")?;
    let content = std::fs::read(path).with_context(|| format!("read {}", path.display()))?;
    let keys = OperatorKeys::parse(&content).with_context(|| path.display().to_string())?;

    let archive = Archive::open(url, keys)?;
    Ok(Some(archive.as_ref().clone()))
}

/// Does the same, with the folder that the flags name.
pub(crate) fn named(args: &BackupArgs) -> anyhow::Result<Option<NamedStore>> {
    let folder = args.backup_cell.as_deref().map(|typed| folder_name(typed).to_string());
    Ok(open(&args.store)?.map(|place| NamedStore { place, folder }))
}

/// Returns a folder's name as the store has it.
pub(crate) fn folder_name(typed: &str) -> &str {
    typed.trim().trim_end_matches('/')
}

/// Opens the backup that the flags name, to read it. Returns `None` if they name no store.
pub(crate) async fn in_store(args: &BackupArgs) -> anyhow::Result<Option<StoredBackup>> {
    let Some(store) = open(&args.store)? else { return Ok(None) };

    let store_to_list = if args.backup_cell.is_none() { Some(store.clone()) } else { None };
    let witnesses = Witnesses { cells: Vec::new(), store: store_to_list };
    let evidence = witnesses.ask::<anyhow::Error>(None).await?;
    Ok(Some(meant(args, &store, &evidence, None).await?))
}

/// Opens the folder that the flags name, or else the only one that can be meant. `target` is the
/// cell that is being restored.
pub(crate) async fn meant(
    args: &BackupArgs,
    store: &BackupPlace,
    evidence: &Evidence,
    target: Option<&str>,
) -> anyhow::Result<StoredBackup> {
    if let Some(name) = &args.backup_cell {
        return Ok(StoredBackup::open(store, folder_name(name)).await?);
    }

    let in_store = store.folder_names().await?;
    if let Some(folder) = choose_folder(evidence, &in_store, target.and_then(|cell| evidence.cell(cell)))? {
        return Ok(StoredBackup::open(store, &folder.name).await?);
    }

    // Opening tells why a folder cannot be read.
    for name in &in_store {
        match StoredBackup::open(store, name).await {
            Ok(_) | Err(ArchiveError::NoCell(_)) => {}
            Err(error) => return Err(error.into()),
        }
    }

    let url = args.store.backup.as_deref().unwrap_or_default();
    if let Some((name, later)) = in_store.iter().find_map(|name| Some((name, evidence.successor(name, None)?))) {
        bail!(
            "there is no backup of a lost cell at {url}: its folder {name} is continued in {}: see tenurectl \
             backup cells",
            later.name
        );
    }
    bail!(
        "there is no backup of a lost cell at {url}: want the value of the members' --backup, without a cell's folder"
    )
}
