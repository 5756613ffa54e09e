//! Moves a tenant to another cell while it serves (docs/design/tenants.md, "Moves").
//!
//! The history is written to the new cell, and then what came since, until little is missing. The
//! tenant's writes wait only for the rest.
//!
//! What must hold: [`Step::LetGo`] alone decides. If the move ends before it, the old cell goes on
//! serving by itself. If it ends after it, the new cell serves the first client that the old one
//! proxies, or after [`complete`].
//!
//! The old cell has the data until [`forwarding::settle`].

mod cancel;
pub mod forwarding;
mod source;
mod take_over;

use std::time::Duration;

use bytes::Bytes;
use tenure_admin_api::v1 as api;
use tenure_archive::PastEnd;
use tenure_x509::files::certificates_of;
use tokio::time::Instant;
use tonic::Code;

pub use self::cancel::{abandon, cancel};
pub use self::take_over::{take_over, take_over_with};
use super::error::TransferError;
use super::history::LiveHistory;
use super::preflight::{MoveOptions, check, gives_way, prepare};
use super::progress::{Progress, Reporter, Step, TransferNotice, warn_of_sharing};
use super::writer::{HistoryWriter, NewTenant};
use crate::cells::CellsError;
use crate::fleet::features::empty_if_unknown;
use crate::fleet::{AdminRefusal, CellClient, Residence, call, retry};

pub const STEPS: [Step; 9] = [
    Step::Check,
    Step::Begin,
    Step::Write,
    Step::Prepare,
    Step::Pause,
    Step::WriteRest,
    Step::Await,
    Step::LetGo,
    Step::Serve,
];

/// A round that took no longer has left little to write, so that the tenant's writes need not wait
/// long.
const SHORT: Duration = Duration::from_millis(300);

/// Rounds after which the move goes on though they did not get shorter.
const ROUNDS_MAX: u32 = 30;

/// Attempts to decide a move that took too long, or whose history was compacted on the way.
const ATTEMPTS_MAX: u32 = 5;

/// A tenant that has moved.
#[derive(Debug)]
pub struct Moved {
    pub tenant: api::Tenant,
    /// How long its writes waited.
    pub pause: Duration,
}

/// Moves `tenant`, as `from` has described it.
pub async fn move_tenant(
    from: &mut CellClient,
    to: &mut CellClient,
    tenant: &api::Tenant,
    options: MoveOptions,
    progress: &dyn Progress,
) -> Result<Moved, TransferError> {
    let report = Reporter(progress, &tenant.name);
    report.step(Step::Check).await;
    check(from, to, tenant, options).await?;
    warn_of_sharing(to, &tenant.name, progress).await;

    let mut tenant = tenant.clone();
    for _ in 1..ATTEMPTS_MAX {
        match attempt(from, to, &tenant, report).await {
            Err(error)
                if matches!(error, TransferError::GivenUp(_)) || error.refusal() == Some(AdminRefusal::Compacted) => {}
            moved => return moved,
        }

        // The copy has the writes since the last look, and would seem to be later than the tenant.
        let now = retry!(from, from.tenant(&tenant.name).await)?;
        tenant = now.filter(|now| now.id == tenant.id).unwrap_or(tenant);
    }
    match attempt(from, to, &tenant, report).await {
        Err(error) if error.refusal() == Some(AdminRefusal::Compacted) => Err(outrun(&tenant)),
        moved => moved,
    }
}

/// Says how a tenant gets a history that lasts for its move.
fn outrun(tenant: &api::Tenant) -> TransferError {
    let keep = "lengthen --etcd-compaction-interval of its kube-apiservers, or its label tenure.dev/history-seconds";
    TransferError::Outrun(match near_limit(tenant) {
        Some(limit) => {
            let name = &tenant.name;
            let raised = limit.saturating_mul(2);
            format!(
                "make room for history with tenurectl tenant limits {name} --stored-bytes {raised}, and move it again; \
                 if that is not enough, {keep}"
            )
        }
        None => format!("{keep}, and move it again"),
    })
}

/// Returns the limit of a tenant that is so full that its cell may drop history early.
fn near_limit(tenant: &api::Tenant) -> Option<u64> {
    let limit = tenant.effective_limits?.stored_bytes.filter(|limit| *limit > 0)?;
    (tenant.usage.as_ref()?.stored_bytes > limit / 2).then_some(limit)
}

async fn attempt(
    from: &mut CellClient,
    to: &mut CellClient,
    tenant: &api::Tenant,
    report: Reporter<'_>,
) -> Result<Moved, TransferError> {
    let name = &tenant.name;
    let new = NewTenant { name: name.clone(), replace: gives_way(to, tenant).await?, ..NewTenant::default() };
    let (source, former) = source::of(from, tenant);
    let earlier = source::left_by_earlier_move(from, to, tenant).await?;
    let mut writer = HistoryWriter::begin_in_place_of(to, new, source.into_bytes(), former, earlier, report).await?;

    report.step(Step::Write).await;
    report.bytes(0, tenant.usage.as_ref().map_or(0, |usage| usage.stored_bytes));
    let mut history = catch_up(from, &mut writer, name).await?;

    report.step(Step::Prepare).await;
    let mut go = prepare(writer.cell, name).await?;
    writer.cell.refresh_features().await;
    if from.features().keeps_lineage && !writer.cell.features().keeps_lineage {
        report.notice(TransferNotice::LosesUid(name.clone(), writer.cell.cell.name.clone()));
    }

    let arriving = api::GetSignedFromRequest { name: name.clone() };
    let next = &mut *writer.cell;
    let signed_from_ms = empty_if_unknown(retry!(next.get_signed_from(arriving.clone())))?.signed_from_ms;

    report.step(Step::Pause).await;
    let pause = |number, resume| api::PauseTenantRequest { name: name.clone(), number, resume };
    let mut began;
    let paused = retry!(from, {
        // A failed call may still be applied later. With the same number it would pause the tenant
        // again after writes that the new cell lacks, and the move would be decided.
        go.number = rand::random();
        began = Instant::now();
        call!(from.pause_tenant(pause(go.number, false)))
    });
    if paused.as_ref().is_err_and(|error| !error.is_retryable()) {
        writer.discard().await;
    }
    paused?;

    if let Err(error) = write_rest(from, &mut writer, &mut history, tenant, signed_from_ms).await {
        // Without this the old cell goes on by itself, some seconds later.
        let _ = from.client.pause_tenant(pause(go.number, true)).await;
        return Err(error);
    }

    report.step(Step::LetGo).await;
    retry!(
        from,
        match call!(from.let_tenant_go(go.clone())) {
            Err(error) if error.status().is_some_and(|status| status.code() == Code::Aborted) => {
                return Err(TransferError::GivenUp(error));
            }
            gone => gone,
        }
    )?;
    let pause = began.elapsed();
    Ok(Moved { tenant: serve(to, report).await?, pause })
}

/// Writes the history of a tenant that serves, until little is missing.
async fn catch_up(
    from: &mut CellClient,
    writer: &mut HistoryWriter<'_>,
    name: &str,
) -> Result<LiveHistory, TransferError> {
    let tenant = retry!(from, from.tenant(name).await)?.unwrap_or_default();
    let usage = tenant.usage.clone().unwrap_or_default();
    let has_little_room = near_limit(&tenant).is_some();

    let mut history = LiveHistory::new(from, name);
    if has_little_room {
        history.keep_after(usage.revision);
    }

    for _ in 0..ROUNDS_MAX {
        let began = Instant::now();
        writer.write(&mut history).await?;

        // With all that was written during the move, the tenant would arrive above its limit.
        if has_little_room && let Some(past) = &history.end {
            let request = api::CompactRestoreRequest { id: writer.id, revision: past.end.compact_revision };
            let to = &mut *writer.cell;
            empty_if_unknown(retry!(to.compact_restore(request)))?;
        }
        if began.elapsed() <= SHORT {
            break;
        }
    }
    Ok(history)
}

/// Writes the rest of a paused tenant, which the new cell then has whole. That cell refuses what
/// it has signed for the name before `signed_from_ms`.
async fn write_rest(
    from: &mut CellClient,
    writer: &mut HistoryWriter<'_>,
    history: &mut LiveHistory,
    tenant: &api::Tenant,
    signed_from_ms: i64,
) -> Result<(), TransferError> {
    writer.report.step(Step::WriteRest).await;
    writer.write(history).await?;

    writer.report.step(Step::Await).await;
    let PastEnd { end, profile } = history.end.take().expect("a history that was sent has an end");
    let timeline = format!("{:016x}", profile.lineage(&tenant.name).timeline);
    if tenant.lineage.as_ref().is_some_and(|begun| begun.timeline != timeline) {
        writer.discard().await;
        return Err(TransferError::Forked);
    }

    let api::GetCellResponse { ca_pem, now_ms, .. } = call!(from.get_cell(api::GetCellRequest {}))?;
    // The first certificate of an issuer's file signs. Version 0.1.0 may have handed out its key.
    let own = if ca_pem.contains("PRIVATE KEY") { None } else { cas_in(&ca_pem).into_iter().next() };
    let next = cas_in(&writer.cell.status.ca_pem);
    let profile = profile.moved_to(&tenant.name, (own, now_ms), (&next, signed_from_ms));
    let profile = if writer.cell.features().keeps_lineage { profile } else { profile.without_lineage() };

    let request = api::AwaitTenantRequest {
        name: writer.name(),
        id: writer.id,
        end: end.encode().into(),
        profile: profile.encode().into(),
    };
    let to = &mut *writer.cell;
    call!(to.await_tenant(request))?;
    Ok(())
}

fn cas_in(pem: &str) -> Vec<Bytes> {
    certificates_of(pem).unwrap_or_default().into_iter().map(|der| Bytes::from(der.to_vec())).collect()
}

async fn serve(to: &mut CellClient, report: Reporter<'_>) -> Result<api::Tenant, CellsError> {
    report.step(Step::Serve).await;
    Ok(retry!(to.serve_tenant(api::ServeTenantRequest { name: report.1.to_string() }))?.tenant.unwrap_or_default())
}

/// Completes a move that ended between its last two steps. Returns the tenant and the place of its
/// cell in `fleet`, or `None` if there is no such move.
///
/// `fleet` must have all cells. An undecided move leaves the same in its new cell as a decided one,
/// and only the absence of a cell that still serves the tenant tells them apart.
pub async fn complete(
    fleet: &mut [CellClient],
    name: &str,
    progress: &dyn Progress,
) -> Result<Option<(usize, api::Tenant)>, TransferError> {
    let mut found = Vec::new();
    for (at, cell) in fleet.iter_mut().enumerate() {
        if let Some(tenant) = cell.tenant(name).await? {
            found.push((at, tenant));
        }
    }
    if found.iter().any(|(_, tenant)| Residence::of(tenant).is_served()) {
        return Ok(None);
    }

    let revision = |of: &api::Tenant| of.usage.as_ref().map(|usage| usage.revision);
    for (from, left) in &found {
        for (to, there) in found.iter().filter(|(to, there)| to != from && revision(there) == revision(left)) {
            let members = &fleet[*from].status.members;
            let residence = Residence::of(there);
            // Otherwise the tenant has moved on from there.
            if residence.is_proxied() && !members.iter().any(|member| residence.leads_to(&member.client_urls)) {
                continue;
            }

            if Residence::of(left).leads_to(&prepare(&mut fleet[*to], name).await?.endpoints) {
                let serve = api::ServeTenantRequest { name: name.to_string() };
                let cell = &mut fleet[*to];
                progress.step(name, Step::Serve).await;
                match call!(cell.serve_tenant(serve)) {
                    // After a move back, the two cells name each other, and this is the old one.
                    Err(_) if residence.is_proxied() => {}
                    served => return Ok(served?.tenant.map(|tenant| (*to, tenant))),
                }
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_nearly_full_tenant_is_told_to_raise_its_limit() {
        let advice_at = |stored_bytes| {
            let tenant = api::Tenant {
                name: "acme".to_string(),
                usage: Some(api::Usage { stored_bytes, ..Default::default() }),
                effective_limits: Some(api::Limits { stored_bytes: Some(1_000), ..Default::default() }),
                ..Default::default()
            };
            outrun(&tenant).to_string()
        };
        assert!(advice_at(700).contains("tenurectl tenant limits acme --stored-bytes 2000"));
        assert!(!advice_at(200).contains("--stored-bytes"));
    }
}
