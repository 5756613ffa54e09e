//! Commands that say which cells get new tenants, and whether a cell is still needed.

use anyhow::bail;
use serde_json::json;
use tenure_provisioner::cells::Cell;
use tenure_provisioner::fleet::CellClient;
use tenure_provisioner::fleet::placement::{PlacementChange, change, hosted};
use tenure_provisioner::output::{self, Format};
use tenure_provisioner::transfer::retire::needs;

use crate::commands::print::print_as;
use crate::target::Target;

/// Returns a known cell, and all the others.
pub(super) async fn among_others(target: &Target, name: &str) -> anyhow::Result<(CellClient, Vec<Cell>)> {
    let cells = target.fleet().await?;
    let cell = cells.named(name)?.reach().await?.into();
    Ok((cell, cells.cells.into_iter().filter(|cell| cell.name != name).collect()))
}

pub(super) async fn set(target: &Target, format: Format, name: &str, wanted: PlacementChange) -> anyhow::Result<()> {
    let mut cell = CellClient::from(target.named(&target.fleet().await?, name)?.reach().await?);
    let placement = change(&mut cell, wanted).await?;

    let of = |used: String, most: Option<String>| format!("{used} of {}", most.as_deref().unwrap_or("any"));
    let tenants = hosted(&cell.status);
    let stored_bytes = cell.status.stored_bytes;
    let row = vec![
        name.to_string(),
        if placement.is_cordoned { "yes" } else { "no" }.to_string(),
        of(tenants.to_string(), placement.tenants.map(|most| most.to_string())),
        of(output::bytes(stored_bytes), placement.stored_bytes.map(output::bytes)),
    ];
    let data = json!({
        "cell": name,
        "cordoned": placement.is_cordoned,
        "tenants": tenants,
        "stored_bytes": stored_bytes,
        "capacity": { "tenants": placement.tenants, "stored_bytes": placement.stored_bytes },
    });
    print_as(format, || output::table(&["CELL", "CORDONED", "TENANTS", "STORED"], &[row]), || data)
}

pub(super) async fn retire(target: &Target, format: Format, name: &str, keeps_backup: bool) -> anyhow::Result<()> {
    let (mut cell, others) = among_others(target, name).await?;
    let needs: Vec<String> = needs(&mut cell, &others, keeps_backup).await?.iter().map(ToString::to_string).collect();
    let rows: Vec<_> = needs.iter().map(|need| vec![name.to_string(), need.clone()]).collect();
    print_as(format, || output::table(&["CELL", "NEEDED BECAUSE"], &rows), || json!({ "cell": name, "needs": needs }))?;

    if !needs.is_empty() {
        bail!("cell {name:?} is still needed: keep its members running");
    }
    let word = output::shell_word(name);
    eprintln!("tenurectl: nothing needs cell {name:?}: stop its members, and run tenurectl cell remove {word}");
    Ok(())
}
