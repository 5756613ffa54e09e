//! Commands that move tenants to another cell while they serve.
//!
//! Life of a move:
//!
//! 1. The history is written to the new cell. What was written to the tenant meanwhile follows,
//!    again and again, until little is missing.
//! 2. The tenant's writes wait, and the rest follows. The new cell has the tenant now, and serves
//!    nobody.
//! 3. The old cell lets the tenant go, and passes its clients on from then on.
//!
//! If the command ends before step 3, the old cell goes on serving by itself. If it ends after it,
//! the new cell serves.

mod drain;
#[path = "history.rs"]
mod source;

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail};
use indicatif::ProgressBar;
use rcgen::{CertificateParams, KeyPair};
use tenure_admin_api::v1 as api;
use tenure_provisioner::cells::Reached;
use tenure_provisioner::credentials::certificates_from;
use tenure_provisioner::output::Format;
use tonic::Code;

pub(super) use self::drain::drain;
use self::source::{LastRead, LiveHistory};
use crate::commands::access::warn_of_sharing;
use crate::commands::history::{FAILURES_MAX, again, write};
use crate::commands::print::print_tenant;
use crate::commands::restore::{bar, warn_of_quota};
use crate::target::Target;

/// A round that took no longer has left little to write, so that the tenant's writes need not wait
/// long.
const SHORT: Duration = Duration::from_millis(300);

/// Rounds after which the move goes on though they did not get shorter.
const ROUNDS_MAX: u32 = 30;

/// Attempts to decide a move that took too long, or whose history was compacted on the way.
const ATTEMPTS_MAX: u32 = 5;

/// A tenant that has moved.
pub(super) struct Moved {
    tenant: Option<api::Tenant>,
    /// How long its writes waited.
    pause: Duration,
}

pub(super) async fn run(target: &Target, format: Format, name: &str, to_cell: &str) -> anyhow::Result<()> {
    let mut to = target.known_cells()?.named(to_cell)?.reach().await?;
    let (mut from, tenant) = target.tenant(name).await?;
    // Cells that were made by the same flags have the same cluster id.
    if from.cell.name == to.cell.name {
        eprintln!("tenurectl: {name:?} is in cell {to_cell:?} already");
        return print_tenant(format, &to.cell, Some(tenant));
    }
    let bar = bar();
    let moved = move_tenant(&mut from, &mut to, &tenant, &bar).await;
    let Moved { tenant, pause } = moved.with_context(|| format!("move {name:?} to {to_cell:?}"))?;
    bar.finish_and_clear();
    tenant.iter().for_each(warn_of_quota);
    eprintln!(
        "tenurectl: {name:?} is served by {to_cell:?}; its writes waited {} ms. Cell {:?} passes its clients on until they have \
         new credentials: tenurectl tenant credentials {name} --out DIR, with a new DIR, then restart them with its flags",
        pause.as_millis(),
        from.cell.name
    );
    print_tenant(format, &to.cell, tenant)
}

/// Moves a tenant. If that fails, the tenant stays where it is.
pub(super) async fn move_tenant(
    from: &mut Reached,
    to: &mut Reached,
    tenant: &api::Tenant,
    bar: &ProgressBar,
) -> anyhow::Result<Moved> {
    let name = &tenant.name;
    if from.is_same_cell(to).await {
        anyhow::bail!(
            "{:?} and {:?} are one cell: tenurectl cell remove takes a name away",
            from.cell.name,
            to.cell.name
        );
    }
    warn_of_sharing(to, name).await;
    bar.set_length(tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes));
    let mut last = None;
    for _ in 0..ATTEMPTS_MAX {
        let begin = api::BeginRestoreRequest {
            name: name.clone(),
            source: format!("move {} {}", from.cell.name, tenant.id).into_bytes(),
            replace: may_replace(to, name).await?,
            ..Default::default()
        };
        let history = LiveHistory::new(from, name);
        bar.set_message("copy");
        match copy(to, &begin, &history, bar).await {
            Ok(()) => {}
            Err(error) if history.seen().is_compacted => {
                last = Some(error);
                continue;
            }
            Err(error) => return Err(error),
        }
        bar.set_message("hand over");
        match hand_over(from, to, &begin, &history, bar).await? {
            Ok(moved) => return Ok(moved),
            Err(status) => last = Some(from.cell.call_error(status).into()),
        }
    }
    Err(last.unwrap_or_else(|| anyhow!("the tenant is written to faster than it can be copied")))
}

/// Returns whether the new cell has a tenant of that name that gives way: an empty one, or one that
/// had left.
async fn may_replace(to: &mut Reached, name: &str) -> anyhow::Result<bool> {
    let found = match to.client.get_tenant(api::GetTenantRequest { name: name.to_string() }).await {
        Ok(answer) => answer.into_inner().tenant.unwrap_or_default(),
        Err(status) if status.code() == Code::NotFound => return Ok(false),
        Err(status) => return Err(to.cell.call_error(status).into()),
    };
    if !found.is_elsewhere && found.usage.is_some_and(|usage| usage.revision > 1) {
        bail!("cell {:?} has another tenant {name:?}: delete it first, or take another cell", to.cell.name);
    }
    Ok(true)
}

/// Writes the history, and then what came since, until little is missing.
async fn copy(
    to: &mut Reached,
    begin: &api::BeginRestoreRequest,
    history: &LiveHistory,
    bar: &ProgressBar,
) -> anyhow::Result<()> {
    for _ in 0..ROUNDS_MAX {
        let began = Instant::now();
        write(to, begin, history, bar).await?;
        if began.elapsed() <= SHORT {
            break;
        }
    }
    Ok(())
}

/// Lets the writes wait, writes the rest, and lets the tenant go. The inner error says that the old
/// cell goes on serving, and that the move may be tried again.
async fn hand_over(
    from: &mut Reached,
    to: &mut Reached,
    begin: &api::BeginRestoreRequest,
    history: &LiveHistory,
    bar: &ProgressBar,
) -> anyhow::Result<Result<Moved, tonic::Status>> {
    let name = &begin.name;
    let key = KeyPair::generate().context("make a key")?;
    let csr_der = CertificateParams::default().serialize_request(&key).context("make a key")?.der().to_vec();
    let prepared = to.client.prepare_move(api::PrepareMoveRequest { name: name.clone(), csr_der }).await;
    let api::PrepareMoveResponse { certificate_pem, ca_pem, endpoints } =
        prepared.map_err(|status| to.cell.call_error(status))?.into_inner();
    let (ca_pem, certificate_pem) =
        (certificates_from(&to.cell, &ca_pem)?, certificates_from(&to.cell, &certificate_pem)?);
    let number: u64 = rand::random();
    let pause = api::PauseTenantRequest { name: name.clone(), number, resume: false };
    let began = Instant::now();
    if let Err(status) = from.client.pause_tenant(pause.clone()).await {
        let may_pass = matches!(status.code(), Code::Aborted | Code::Unavailable);
        return if may_pass { Ok(Err(status)) } else { Err(from.cell.call_error(status).into()) };
    }
    let arrived = async {
        let id = write(to, begin, history, bar).await?;
        let LastRead { end, .. } = history.seen();
        let (end, profile) = end.context("the history has no end")?;
        let (end, profile) = (end.encode().into(), profile.encode().into());
        let arrive = api::AwaitTenantRequest { name: name.clone(), id, end, profile };
        to.client.await_tenant(arrive).await.map_err(|status| to.cell.call_error(status))?;
        anyhow::Ok(())
    };
    if let Err(error) = arrived.await {
        // Without this the old cell goes on by itself, some seconds later.
        let _ = from.client.pause_tenant(api::PauseTenantRequest { resume: true, ..pause }).await;
        return Err(error);
    }
    let go = api::LetTenantGoRequest {
        name: name.clone(),
        number,
        endpoints,
        ca_pem,
        certificate_pem,
        key_pem: key.serialize_pem(),
    };
    let mut failures = 0;
    while let Err(status) = from.client.let_tenant_go(go.clone()).await {
        if status.code() == Code::Aborted {
            return Ok(Err(status));
        }
        again(from, status, &mut failures).await?;
    }
    let pause = began.elapsed();
    // If this fails, the first client that is passed on says the same.
    let mut failures = FAILURES_MAX / 2;
    let tenant = loop {
        match to.client.serve_tenant(api::ServeTenantRequest { name: name.clone() }).await {
            Ok(answer) => break answer.into_inner().tenant,
            Err(status) => again(to, status, &mut failures).await?,
        }
    };
    Ok(Ok(Moved { tenant, pause }))
}
