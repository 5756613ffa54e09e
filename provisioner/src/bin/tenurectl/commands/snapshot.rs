//! `tenant snapshot`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use tenure_archive::Until;
use tenure_provisioner::files::make_dir;
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::output::{Format, bytes, moment, printable, table};
use tenure_provisioner::transfer::restore::procedure::RestoreFleet as _;
use tenure_provisioner::transfer::snapshot::all::{ListedTenant, Listing, Saver, list};
use tenure_provisioner::transfer::snapshot::{SavedSnapshot, save};
use tenure_provisioner::transfer::{Progress as _, ProgressEvent};
use tokio::signal::unix::{SignalKind, signal};

use crate::args::SnapshotArgs;
use crate::commands::backup::store;
use crate::commands::into_etcd::Bump;
use crate::commands::print::print_as;
use crate::commands::terminal::Terminal;
use crate::target::{Answering, Mistake, Target};

struct SavedTenant<'a> {
    /// Its place in the listing.
    position: usize,
    name: &'a str,
    path: PathBuf,
    snapshot: SavedSnapshot,
}

pub(super) async fn run(target: &Target, format: Format, args: SnapshotArgs) -> anyhow::Result<()> {
    if args.out.as_os_str() == "-" {
        bail!(Mistake("--out must name a file, because the snapshot is read again to verify it".to_string()));
    }

    let terminal = Terminal::default();
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        ended = save_all(target, format, &args, &terminal) => return ended,
        never = terminal.write_lines() => return never,
        _ = terminated.recv() => {}
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
    bail!("interrupted: each file is whole, or as it was before")
}

/// Saves one tenant after the other. A tenant that fails does not cost the others their files.
async fn save_all(target: &Target, format: Format, args: &SnapshotArgs, terminal: &Terminal) -> anyhow::Result<()> {
    let until = args.at.at.map(Until::Seconds).or(args.at.at_revision.map(Until::Revision)).unwrap_or(Until::Newest);
    let Listing { tenants, mut problems } = wanted(target, args).await?;
    let is_directory = args.all || args.out.is_dir() || args.out.to_string_lossy().ends_with('/');
    if is_directory {
        make_dir(&args.out).with_context(|| format!("make the directory {}", args.out.display()))?;
    }

    let mut namesakes = HashMap::<&str, usize>::new();
    for tenant in &tenants {
        *namesakes.entry(&tenant.name).or_default() += 1;
    }
    let mut by_place: Vec<(usize, &ListedTenant)> = tenants.iter().enumerate().collect();
    by_place.sort_by_key(|(_, tenant)| &tenant.place);

    let mut saved = Vec::new();
    let mut failed = Vec::new();
    let mut saver = Saver::default();
    for (position, tenant @ ListedTenant { name, cells, store, .. }) in by_place {
        let is_unique = namesakes[name.as_str()] == 1;
        let path = if is_directory { path_in(&args.out, tenant, is_unique) } else { args.out.clone() };
        let result = if args.all {
            saver.save(tenant, until, &path, terminal).await
        } else {
            save(cells.clone(), store.as_ref(), name, until, &path, terminal).await
        };

        terminal.event(name, ProgressEvent::Ended);
        match result {
            Ok(snapshot) => saved.push(SavedTenant { position, name, path, snapshot }),
            Err(error) if args.all => {
                eprintln!("tenurectl: save {name:?} as {}: {}", path.display(), printable(&error.to_string()));
                failed.push(name.as_str());
            }
            Err(error) => return Err(error).with_context(|| format!("save {name:?} as {}", path.display())),
        }
    }

    saved.sort_by_key(|saved| saved.position);
    print(format, &saved)?;
    if !args.all
        && let ([only], [listed]) = (&saved[..], &tenants[..])
    {
        Bump::of(only.snapshot.revision, present_revision(listed).await).advise(&only.path);
    }
    for SavedTenant { name, .. } in saved.iter().filter(|saved| saved.snapshot.is_deleted) {
        eprintln!("tenurectl: warning: {name:?} is deleted, and the file has its last state");
    }

    for SavedTenant { name, .. } in saved.iter().filter(|saved| saved.snapshot.is_older) {
        problems.push(format!("{name:?} may have later writes, which this backup lacks"));
    }
    if !failed.is_empty() {
        problems.push(format!("these tenants have failed: {}", failed.join(", ")));
    }
    let reads_whole_store = args.all && args.backup.store.backup.is_some() && args.backup.backup_cell.is_none();
    if !problems.is_empty() && reads_whole_store {
        problems.push("--backup-cell takes only one of the folders that tenurectl backup cells lists".to_string());
    }
    ensure!(problems.is_empty(), "not everything is saved: {}", problems.join("; "));
    ensure!(!saved.is_empty(), "there is no tenant to save: check --at, --cell and --backup");
    Ok(())
}

/// Returns the highest revision that a cell has under the tenant's name, or 0.
async fn present_revision(tenant: &ListedTenant) -> i64 {
    let mut highest = 0;
    for mut cell in tenant.cells.clone() {
        let usage = cell.tenant(&tenant.name).await.ok().flatten().and_then(|present| present.usage);
        highest = highest.max(usage.map_or(0, |usage| usage.revision));
    }
    highest
}

async fn wanted(target: &Target, args: &SnapshotArgs) -> anyhow::Result<Listing> {
    let store = store::named(&args.backup)?;
    if let (Some(url), Some(store)) = (&args.backup.store.backup, &store) {
        if target.cell.is_some() {
            bail!(Mistake("with --backup no cell is asked: name a cell's folder with --backup-cell".to_string()));
        }
        eprintln!("tenurectl: reading the backup in {}, and no cell", tenure_units::without_passwords(url));
        ensure!(
            store.folder.is_some() || !store.place.folder_names().await?.is_empty(),
            "there is no backup: give --backup the value that the members had"
        );
    }

    match (&args.name, store) {
        (Some(name), store) => {
            let cells = if store.is_some() { Vec::new() } else { target.candidates(name).await? };
            let tenant = ListedTenant { name: name.clone(), place: String::new(), cells, store };
            Ok(Listing { tenants: vec![tenant], problems: Vec::new() })
        }
        (None, Some(store)) => Ok(list(Vec::new(), Some(&store), args.at.at).await?),
        (None, None) => {
            let Answering { reached, missing } = target.reached().await?;
            let mut listing = list(reached.into_iter().map(CellClient::from).collect(), None, args.at.at).await?;
            if missing > 0 {
                listing.problems.push(format!("{missing} cells do not answer"));
            }
            Ok(listing)
        }
    }
}

/// Returns `NAME.db`, or `NAME.PLACE.db` for a name that several places have.
fn path_in(directory: &Path, tenant: &ListedTenant, is_unique: bool) -> PathBuf {
    let stem = if is_unique { tenant.name.clone() } else { format!("{}.{}", tenant.name, tenant.place) };
    directory.join(format!("{}.db", stem.replace('/', "_")))
}

fn print(format: Format, saved: &[SavedTenant<'_>]) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    let mut data = Vec::new();
    for SavedTenant { name, path, snapshot, .. } in saved {
        let SavedSnapshot { revision, keys, bytes: size, seconds, .. } = *snapshot;
        let at = moment(seconds * 1_000);
        let file = path.display().to_string();
        data.push(json!({ "name": name, "at": at, "revision": revision, "keys": keys, "bytes": size, "file": file }));
        rows.push(vec![name.to_string(), at, revision.to_string(), keys.to_string(), bytes(size), file]);
    }

    print_as(format, || table(&["TENANT", "AS OF", "REVISION", "KEYS", "SIZE", "FILE"], &rows), || Value::Array(data))
}
