//! Refuses a change that would shut out connected clients, unless `--allow-lockout` is given.

use anyhow::Context as _;
use tenure_provisioner::cells::{Cell, Reached};
use tenure_provisioner::fleet::client_list::some_of;
use tenure_provisioner::fleet::lockout::{AccessChange, shut_out_by};
use tenure_provisioner::fleet::members::Members;

use crate::target::Target;

#[derive(Debug, thiserror::Error)]
#[error("nothing is changed, because this would shut out {whom}. {advice}. To go on regardless, say --allow-lockout")]
pub(super) struct Lockout {
    pub(super) whom: String,
    pub(super) advice: &'static str,
}

pub(super) async fn ask(target: &Target, cell: &Cell, change: AccessChange<'_>) -> anyhow::Result<()> {
    if target.allow_lockout {
        return Ok(());
    }

    let asked = async { shut_out_by(&Members::of(cell).await?, change).await }.await;
    let (clients, unasked) = asked.context("ask whom this would shut out, which --allow-lockout skips")?;

    if !clients.is_empty() {
        let whom = format!("connected clients of cell {:?}: {}", cell.name, some_of(&clients));
        return Err(Lockout { whom, advice: change.advice() }.into());
    }
    if unasked > 0 {
        let name = &cell.name;
        eprintln!("tenurectl: {unasked} members of cell {name:?} are down or too old to say whom this shuts out");
    }
    Ok(())
}

/// Asks before a cell gets a tenant of this name, because a second tenant makes it a shared one.
pub(super) async fn ask_before_adding(target: &Target, cell: &Reached, name: &str) -> anyhow::Result<()> {
    if name != "default" && cell.clone().would_shut_out().await {
        ask(target, &cell.cell, AccessChange::Share).await?;
    }
    Ok(())
}
