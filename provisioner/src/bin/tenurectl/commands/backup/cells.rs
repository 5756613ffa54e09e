//! Commands for the cells that a store has: listing them, and restoring one that is lost.

use anyhow::{Context as _, bail};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use tenure_archive::summary::{FolderSummary, MemberDescription, StayEnd};
use tenure_provisioner::cells::Cell;
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::life::{
    CellPlan, CellWish, Evidence, KnownState, RestoreStep, TenantLife, Witnesses, is_recent,
};
use tenure_provisioner::fleet::lockout::AccessChange;
use tenure_provisioner::output::{self, Format, TENANT_HEAD, tenant_row};
use tenure_provisioner::transfer::TransferError;
use tenure_provisioner::transfer::cell::{Rebuild, Rebuilt, carry_out, is_rehearsal, plan};
use tenure_x509::files::certificates_of;
use tonic::transport::Uri;

use super::{store, time};
use crate::args::{CellRestoreArgs, StoreArgs};
use crate::commands::going_back::{GoingBack, once_restored};
use crate::commands::lockout;
use crate::commands::print::{print_as, print_candidates, warn_of_quota};
use crate::commands::terminal::Terminal;
use crate::target::Target;

/// Lists the folders of a store, or of the stores of the known cells.
pub(crate) async fn list(target: &Target, format: Format, args: &StoreArgs) -> anyhow::Result<()> {
    let store = store::open(args)?;
    let cells = match target.reached().await {
        // After the loss of a region there is nothing but the store.
        Err(_) if store.is_some() => Vec::new(),
        reached => reached?.reached.into_iter().map(CellClient::from).collect(),
    };

    let mut witnesses = Witnesses { cells, store };
    let mut evidence = witnesses.ask::<anyhow::Error>(None).await?;
    let mut folders = if witnesses.store.is_some() && !witnesses.cells.is_empty() {
        // The cells' stores may have other folders than the named one, and later copies.
        witnesses.cells.clear();
        witnesses.ask::<anyhow::Error>(None).await?.folders
    } else {
        evidence.folders.clone()
    };
    folders.sort_by_key(|folder| std::cmp::Reverse(folder.until_seconds));

    let unserved: Vec<KnownState> = evidence.lives().iter().filter_map(TenantLife::unserved).collect();
    let (rows, data): (Vec<_>, Vec<_>) = folders.iter().map(|folder| describe(&evidence, folder, &unserved)).unzip();
    let head = ["FOLDER", "STATE", "LAST WRITE", "TENANTS", "MEMBERS", "ADDRESS", "CA"];
    print_as(format, || output::table(&head, &rows), || Value::Array(data))?;

    evidence.require_folders(None).context("what is printed is not all")?;
    anyhow::ensure!(!rows.is_empty(), "there is no backup: give --backup the value that the members had");
    Ok(())
}

fn describe(evidence: &Evidence, folder: &FolderSummary, unserved: &[KnownState]) -> (Vec<String>, Value) {
    let mut cell = folder.cell.clone().unwrap_or_default();
    cell.members.sort_by(|one, other| one.name.cmp(&other.name));
    let unserved: Vec<_> = unserved.iter().filter(|state| state.folder == folder.name).collect();

    let now_seconds = std::time::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs().cast_signed());
    let writer = evidence.writer(&folder.name).map(|cell| &cell.name);
    let successor = evidence.successor(&folder.name, None).map(|later| &later.name);
    let state = match (writer, successor) {
        (Some(cell), _) => format!("cell {cell}"),
        (None, _) if !folder.unreadable.is_empty() => format!("unreadable: {}", folder.unreadable),
        (None, Some(later)) => format!("continued in {later}"),
        (None, None) if is_recent(folder, now_seconds) => "written just now".to_string(),
        (None, None) if unserved.is_empty() => "ended".to_string(),
        (None, None) => "lost".to_string(),
    };

    let open = folder.stays.iter().filter(|stay| stay.end() == StayEnd::Open && stay.name != "default");
    let tenants: Vec<&String> = open.map(|stay| &stay.name).collect();
    let mut addresses = folder.client_urls.clone();
    if addresses.is_empty() {
        addresses = cell.members.iter().flat_map(|member| member.client_urls.clone()).collect();
    }
    let ca = fingerprint(&cell.ca_pem);

    let row = vec![
        folder.name.clone(),
        state.clone(),
        time(folder.until_seconds),
        tenants.len().to_string(),
        cell.members.iter().map(as_flag).collect::<Vec<_>>().join(" "),
        addresses.join(","),
        ca.chars().take(11).collect(),
    ];
    let data = json!({
        "folder": folder.name,
        "state": state,
        "cell": writer,
        "continued_in": successor,
        "last_write": time(folder.until_seconds),
        "tenants": tenants,
        "unserved_tenants": unserved.iter().map(|state| &state.stay.name).collect::<Vec<_>>(),
        "members": cell.members.iter().map(member_data).collect::<Vec<_>>(),
        "addresses": addresses,
        "domain": cell.domain,
        "ca_sha256": ca,
        "ca_pem": cell.ca_pem,
    });
    (row, data)
}

fn member_data(member: &MemberDescription) -> Value {
    json!({ "name": member.name, "peer_urls": member.peer_urls, "client_urls": member.client_urls })
}

/// Returns a member as `cell init --member` takes it.
fn as_flag(member: &MemberDescription) -> String {
    let url = member.peer_urls.first().and_then(|url| url.parse::<Uri>().ok());
    format!("{}={}", member.name, url.as_ref().and_then(Uri::host).unwrap_or("?"))
}

/// Returns the first certificate's fingerprint, as `openssl x509 -fingerprint -sha256` prints it.
fn fingerprint(pem: &str) -> String {
    let Some(first) = certificates_of(pem).unwrap_or_default().into_iter().next() else { return String::new() };
    Sha256::digest(&first).iter().map(|byte| format!("{byte:02X}")).collect::<Vec<_>>().join(":")
}

/// Restores a cell that is gone.
pub(crate) async fn restore(target: &Target, format: Format, args: CellRestoreArgs) -> anyhow::Result<()> {
    let cell = CellClient::from(target.only_cell().await?);
    if cell.status.tenants == 1 {
        lockout::ask(target, &cell.cell, AccessChange::Share).await?;
    }

    let name = cell.cell.name.clone();
    let place = store::open(&args.backup.store)?.context("say where the backup is: --backup URL")?;
    let others = target.beside(&cell).await.into_iter().map(CellClient::from);
    let witnesses = Witnesses { cells: [cell.clone()].into_iter().chain(others).collect(), store: Some(place.clone()) };
    let mut evidence = witnesses.ask::<TransferError>(None).await?;
    if !args.allow_stale {
        evidence.require_folders(Some(&name)).context("another cell's backup may have later states")?;
    }

    let backup = store::meant(&args.backup, &place, &evidence, Some(&name)).await?;
    let wish = CellWish { at_seconds: args.at, allows_stale: args.allow_stale };
    let planned = plan(&evidence, &name, &backup, wish, &Terminal::default()).await;
    let planned = planned.map_err(|error| or_flag(error, "say --allow-stale with --backup-cell FOLDER"))?;

    let rehearses =
        is_rehearsal(&witnesses, &evidence, &name, &planned, args.allow_running, &Terminal::default()).await?;
    let going_back =
        if rehearses { GoingBack::default() } else { GoingBack::announce("each restored control plane", args.watch) };
    if args.dry_run {
        eprintln!("tenurectl: cell {name:?} would be restored from {}", planned.folders().join(" and "));
        return print_plan(format, &name, &planned);
    }

    going_back.allow_interrupt().await?;
    let how = Rebuild { at_seconds: args.at, keeps_revisions: args.keep_revisions, replaces_data: args.replace };
    let Rebuilt { seconds, tenants, left_out } = carry_out(&cell, &backup, planned, how, &Terminal::default()).await?;
    note_new_identity(target, &cell.cell).await;
    eprintln!("tenurectl: {} tenants are back from {}, as of {}", tenants.len(), backup.name(), time(seconds));

    tenants.iter().for_each(warn_of_quota);
    let rows = || tenants.iter().map(|tenant| tenant_row(&name, tenant)).collect::<Vec<_>>();
    let data = || tenants.iter().map(|tenant| output::tenant(&name, tenant)).collect();
    print_as(format, || output::table(&TENANT_HEAD, &rows()), data)?;

    let watched = once_restored(going_back.watch(&cell, &tenants)).await;
    if left_out.is_empty() {
        return watched;
    }

    print_candidates(left_out.iter().flat_map(TransferError::candidates));
    let goes_on = if left_out.iter().any(TransferError::is_retryable) { ", and the same command goes on" } else { "" };
    let mut reasons: Vec<String> = left_out.iter().map(ToString::to_string).collect();
    if let Err(error) = watched {
        reasons.push(error.to_string());
    }
    bail!("not everything is restored{goes_on}: {}", reasons.join("; "))
}

/// The restored `default` has another id and time of creation, which are a part of the identity.
async fn note_new_identity(target: &Target, cell: &Cell) {
    let (Ok(mut known), Ok((_, identity))) = (target.known_cells(), cell.identify().await) else { return };
    if known.identity_of(&cell.name).is_some_and(|bound| bound.shares_timeline(&identity)) {
        // The timeline alone is enough until the cell is forced.
        let _ = known.bind(&cell.name, identity);
    }
}

/// Adds to a refusal of the resolver which flag overrules it.
fn or_flag(error: TransferError, advice: &'static str) -> TransferError {
    if matches!(error, TransferError::Life(_)) { error.or_flag(advice) } else { error }
}

/// Prints what would become of each tenant. Fails if one would be left out.
fn print_plan(format: Format, cell: &str, plan: &CellPlan) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    let mut data = Vec::new();
    let mut left_out = 0;
    for (name, state, step) in &plan.tenants {
        let (action, why) = match step {
            RestoreStep::Restore(guards) if guards.has_ended => ("restore", "it needs new credentials".to_string()),
            RestoreStep::Restore(_) => ("restore", String::new()),
            RestoreStep::Skip(why) => ("skip", why.to_string()),
            RestoreStep::LeaveOut(why) => ("leave out", why.to_string()),
        };
        if matches!(step, RestoreStep::LeaveOut(_)) {
            left_out += 1;
        }

        let revision = state.as_ref().map(|state| state.stay.revision);
        let keys = state.as_ref().and_then(|state| state.stay.keys);
        let [revision_text, keys_text] = [revision.map(i64::unsigned_abs), keys]
            .map(|count| count.map_or("?".to_string(), |count| count.to_string()));
        rows.push(vec![cell.to_string(), name.clone(), revision_text, keys_text, action.to_string(), why.clone()]);
        data.push(
            json!({ "name": name, "last_revision": revision, "last_keys": keys, "action": action, "reason": why }),
        );
    }

    let table = || output::table(&["CELL", "TENANT", "LAST REVISION", "LAST KEYS", "WOULD", "BECAUSE"], &rows);
    let data = || {
        json!({
            "cell": cell,
            "folder": plan.folder,
            "keeps_settings": plan.keeps_settings,
            "has_other_ca": plan.has_other_ca,
            "tenants": data,
        })
    };
    print_as(format, table, data)?;

    anyhow::ensure!(left_out == 0, "{left_out} tenants would be left out");
    Ok(())
}
