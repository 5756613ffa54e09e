//! `tenant mirror --fall-back`, and the cell's record of it.
//!
//! What must hold: without `--without-cell`, the command succeeds only if the etcd serves.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use tenure_admin_api::FALLEN_BACK_LABEL;
use tenure_admin_api::v1 as api;
use tenure_etcd_client::{Etcd, EtcdAddress, EtcdError};
use tenure_provisioner::cells::{CellsError, Reached, find};
use tenure_provisioner::fleet::hosted::{Loss, has_fallen_back};
use tenure_provisioner::fleet::{FailureKind, Residence};
use tenure_provisioner::output::{Format, moment, printable};
use tenure_provisioner::transfer::mirror::{
    EtcdState, FallBack, FallBackEnd, MirrorError, MirrorFile, fence_revision, rescue,
};
use tenure_units::without_passwords;
use tonic::Code;

use crate::args::MirrorArgs;
use crate::commands::etcd_start::{data_dir_of, print_start};
use crate::commands::print::print_tenant;
use crate::commands::tenant::write_suspension;
use crate::target::{Answering, Target};

const UNCHANGED: &str = "nothing is changed";

/// The fall-back has done all that it can without the etcd's owner.
#[derive(Debug, thiserror::Error)]
#[error(
    "one step is left, and the etcd refuses writes until then. Stop the etcd and the mirror, keep the etcd's data \
     directory, and start the etcd with the printed commands and its other flags. Then repeat this command, to confirm"
)]
pub(crate) struct RestartLeft;

#[derive(Debug, thiserror::Error)]
#[error("no cell that answers has the tenant, but another cell may have it")]
struct MayBeElsewhere;

pub(super) async fn run(target: &Target, format: Format, name: &str, args: &MirrorArgs) -> anyhow::Result<()> {
    let path = free_path(name);
    let fall_back = FallBack { name, to: &args.etcd()?, path: &path };

    let (cell, tenant) = match find_served(target, name).await {
        Ok(found) => found,
        Err(unreached) => return beside_lost_cell(format, &fall_back, args, unreached).await,
    };
    fall_back.check(&tenant).await.context(UNCHANGED)?;

    let (cell, tenant) = close(&target.narrowed(&cell.cell), cell, tenant).await?;
    let end = fall_back.finish(cell.clone().into()).await.map_err(|error| unfinished(name, error))?;

    if let Some(loss) = Loss::of(&tenant.labels) {
        say(&format!("warning: in the cell, {}. tenurectl check says who else may have them", loss.amount()));
    }
    report(format, &fall_back, end)?;
    print_tenant(format, &cell.cell, Some(tenant))
}

/// Adds the state and the next step to an error that comes after the suspension.
fn unfinished(name: &str, error: MirrorError) -> anyhow::Error {
    let place =
        if matches!(error, MirrorError::Save(_)) { " in a directory where it can write a snapshot" } else { "" };
    anyhow::Error::from(error).context(format!(
        "{name:?} is suspended, and the fall-back is unfinished: repeat the command{place}. If no client uses the etcd, \
         tenurectl tenant resume {name} --end-fall-back gives up"
    ))
}

pub(super) async fn without_cell(format: Format, name: &str, to: &EtcdAddress, path: &Path) -> anyhow::Result<()> {
    let file = rescue(name, to, path).await?;
    warn_of_missing(file);
    say(
        "the etcd refuses writes now, because it would repeat revisions. Stop it and the mirror, and start it with these \
         commands and its other flags. Then give the clients its address, and restart the controllers. If the cell \
         answers, now or later, repeat the command without --without-cell, which suspends the tenant",
    );
    print_start(format, path, file)
}

/// Returns a file in this directory that no earlier fall-back has used.
fn free_path(name: &str) -> PathBuf {
    let mut number = 1;
    loop {
        let path = PathBuf::from(format!("{name}-fall-back-{number}.db"));
        if !path.exists() && !data_dir_of(&path).exists() {
            return path;
        }
        number += 1;
    }
}

/// Another cell that is away is no obstacle, because only one cell serves a tenant.
async fn find_served(target: &Target, name: &str) -> anyhow::Result<(Reached, api::Tenant)> {
    let Answering { reached, missing } = target.reached().await?;
    match find(reached, name).await {
        Ok((cell, tenant)) if Residence::of(&tenant).is_served() => Ok((cell, tenant)),
        Ok(_) | Err(CellsError::NoTenant(_)) if missing > 0 => bail!(MayBeElsewhere),
        Ok(_) => bail!(CellsError::NoTenant(name.to_string())),
        Err(error) => Err(error.into()),
    }
}

/// Suspends the tenant, and records why. The record comes first, so that no suspension lacks it.
///
/// A cell refuses both for a tenant whose settings it cannot decode, but has stopped that tenant.
async fn close(target: &Target, mut cell: Reached, tenant: api::Tenant) -> anyhow::Result<(Reached, api::Tenant)> {
    let name = tenant.name.clone();
    if !has_fallen_back(&tenant) {
        let labels = HashMap::from([(FALLEN_BACK_LABEL.to_string(), moment(chrono::Utc::now().timestamp_millis()))]);
        let request = api::UpdateTenantRequest { name: name.clone(), labels, ..Default::default() };
        match update(&mut cell, request).await {
            Ok(_) => {}
            Err(error) if error.is_retryable() => return Err(error).context("repeat the command"),
            Err(error) => say(&format!("warning: the fall-back is not recorded, so never resume {name:?}: {error}")),
        }
    }

    match write_suspension(target, name.clone()).await {
        Ok(suspended) => Ok(suspended),
        Err(_) if tenant.state() == api::State::Suspended => Ok((cell, tenant)),
        Err(error) => Err(error.context(format!("{name:?} may not be suspended yet: repeat the command"))),
    }
}

/// Goes on with what the etcd has, unless the fault may lie only in the way to the cell.
async fn beside_lost_cell(
    format: Format,
    fall_back: &FallBack<'_>,
    args: &MirrorArgs,
    unreached: anyhow::Error,
) -> anyhow::Result<()> {
    let name = fall_back.name;
    let refusal = |why: &str| format!("{UNCHANGED}, because {why} (--without-cell FILE takes the etcd as it is)");
    let cause = unreached.downcast_ref::<CellsError>();
    let is_unknown = matches!(cause, Some(CellsError::NoTenant(_)));
    let is_away =
        unreached.is::<MayBeElsewhere>() || cause.is_some_and(|error| error.kind() == FailureKind::Unavailable);
    if !is_unknown && !is_away {
        return Err(unreached.context(refusal("the cell was not asked")));
    }

    let unproven = "only the tenant's credentials would show whether it still serves";
    let from = args.with_endpoints(args.tenant_access()?).with_context(|| refusal(unproven))?;
    if from.endpoints.is_empty() {
        return Err(unreached.context(refusal(&format!("{unproven}: add --credentials DIR"))));
    }
    let Some(failures) = failed_reads(&from).await else {
        return Err(unreached.context(refusal("the tenant serves its clients: get access to its cell")));
    };
    for failure in failures {
        // A cell denies every request for a tenant that it lacks.
        if is_unknown && matches!(failure, EtcdError::Call { .. }) {
            continue;
        }
        if !is_down(&failure) {
            let why = "a member answers, but not to these credentials, so the tenant may still serve its clients";
            return Err(MirrorError::Tenant(failure)).context(refusal(why));
        }
        say(&format!("warning: the tenant: {failure}"));
    }

    say(&format!("warning: {unreached}"));
    let because = "the tenant serves no client, and no cell answers for it".to_string();
    let end = fall_back.finish_without_cell(because).await?;
    say(&format!(
        "warning: no cell has recorded the fall-back. If {name:?} comes back, repeat this command at once, so that the \
         tenant is suspended"
    ));
    report(format, fall_back, end)
}

/// Returns why each member fails a client's read. `None`: a member serves that read.
async fn failed_reads(tenant: &EtcdAddress) -> Option<Vec<EtcdError>> {
    let read = |endpoint: &String| {
        let member = EtcdAddress { endpoints: vec![endpoint.clone()], ..tenant.clone() };
        async move { Etcd::connect_as_mirror(&member).await?.revision().await }
    };

    let answers = futures::future::join_all(tenant.endpoints.iter().map(read)).await;
    answers.into_iter().map(Result::err).collect()
}

/// Returns whether a client with other credentials would fail too. A failed handshake proves
/// nothing, and neither does a member that hangs up, because a refused certificate can look so.
#[expect(clippy::wildcard_enum_match_arm, reason = "an error that is not known here proves nothing")]
fn is_down(failure: &EtcdError) -> bool {
    const OF_DIALING: [&str; 7] =
        ["connection refused", "unreachable", "no route", "failed to lookup", "timed out", "timeout", "has elapsed"];

    match failure {
        EtcdError::Transport { error, .. } => OF_DIALING.iter().any(|part| error.to_lowercase().contains(part)),
        EtcdError::Call { status, .. } => matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded),
        EtcdError::Timeout { .. } | EtcdError::NoLeader { .. } | EtcdError::Learner { .. } => true,
        _ => false,
    }
}

/// Says what the etcd has, and what comes next. Fails while the etcd does not serve.
fn report(format: Format, fall_back: &FallBack<'_>, end: FallBackEnd) -> anyhow::Result<()> {
    let name = fall_back.name;
    let file = match end {
        FallBackEnd::TookOver { revision } => {
            say(&format!(
                "the etcd has taken over, with all writes of {name:?} up to its last revision {revision}. Next: give the \
                 clients the etcd's address, and stop the mirror"
            ));
            return Ok(());
        }
        FallBackEnd::HadTakenOver { inherited, gone_on_to: None } => {
            say(&format!(
                "the etcd has taken over from {name:?} at the tenant's revision {inherited}, and serves. Next: give the \
                 clients the etcd's address, restart the controllers, and stop the mirror if it runs"
            ));
            return Ok(());
        }
        FallBackEnd::HadTakenOver { inherited, gone_on_to: Some(present) } => {
            say(&format!(
                "warning: the etcd has taken over from {name:?} earlier, at the tenant's revision {inherited}. The \
                 tenant has gone on to revision {present}, and the etcd lacks all writes between the two"
            ));
            say(&format!(
                "the etcd serves, and is the right one if this fall-back has just started it, or if the clients use it \
                 already. Otherwise it is outdated, so give it no client: name the present mirror with --to, or run \
                 tenurectl tenant resume {name} --end-fall-back"
            ));
            return Ok(());
        }
        FallBackEnd::RestartOnTenant { file, because, left_behind } => {
            say(&format!("the running etcd cannot take over, because {because}"));
            say(&format!("{} has all that the tenant has", fall_back.path.display()));
            if let Some(etcd) = left_behind {
                warn_of_left_behind(file, etcd);
            }
            file
        }
        FallBackEnd::RestartOnEtcd { file, because } => {
            say(&format!("{} has the etcd's own data, because {because}", fall_back.path.display()));
            warn_of_missing(file);
            file
        }
    };
    print_start(format, fall_back.path, file)?;
    bail!(RestartLeft)
}

fn warn_of_left_behind(file: MirrorFile, etcd: EtcdState) {
    say(&format!(
        "warning: that file may lack writes that the etcd has, as after a restore or a forced start. The etcd is at \
         revision {}, with all writes until {}. The tenant is at revision {}, and does not show the etcd's last write. \
         To take the etcd's data instead, repeat the command with --without-cell FILE before you stop the etcd",
        etcd.revision,
        moment(etcd.complete_seconds * 1_000),
        file.revision
    ));
}

fn warn_of_missing(file: MirrorFile) {
    let complete_at = moment(file.complete_seconds * 1_000);
    if file.has_differed {
        say(&format!(
            "warning: the mirror had stopped because this etcd differs from the tenant. So earlier data may be wrong \
             too, and any write after {complete_at} may be missing. Prefer a backup of the cell"
        ));
    } else {
        say(&format!(
            "warning: all writes after revision {} are missing, if there were any. Those were made after {complete_at}, \
             and a backup of the cell may have some of them",
            file.revision
        ));
    }
}

fn say(text: &str) {
    eprintln!("tenurectl: {}", printable(&without_passwords(text)));
}

/// Returns whether an etcd has taken over from a tenant of this name.
pub(super) async fn has_taken_over(etcd: &EtcdAddress, name: &str) -> Result<bool, EtcdError> {
    Ok(fence_revision(&Etcd::connect(etcd).await?, name).await?.is_some())
}

/// Removes the record of a fall-back, and returns the tenant.
pub(super) async fn end_record(cell: &mut Reached, name: &str) -> Result<api::Tenant, CellsError> {
    let remove_labels = vec![FALLEN_BACK_LABEL.to_string()];
    update(cell, api::UpdateTenantRequest { name: name.to_string(), remove_labels, ..Default::default() }).await
}

async fn update(cell: &mut Reached, request: api::UpdateTenantRequest) -> Result<api::Tenant, CellsError> {
    let changed = cell.client.update_tenant(request).await.map_err(|status| cell.cell.call_error(status))?;
    Ok(changed.into_inner().tenant.unwrap_or_default())
}
