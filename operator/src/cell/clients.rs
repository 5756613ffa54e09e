//! What a cell's clients are given, and whether they have it.
//!
//! A kube-apiserver reads its CAs only when it starts, and a server cannot see which ones a client
//! has. So the pods that mount a tenant's Secret tell, or else a person does. The members are asked
//! last, because they also see the clients that have a copy of a Secret.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kube::api::{ApiResource, ListParams};
use kube::core::Object;
use kube::{Api, ResourceExt as _};
use serde_json::Value;
use tenure_provisioner::connect::is_relayed;
use tenure_provisioner::fleet::lockout::AccessChange;
use tenure_provisioner::fleet::members::Members;
use tenure_x509::dial::Dialer;
use tenure_x509::files::{certificates_of, only_certificates};
use tenure_x509::sign::Certified;
use tokio::time::timeout;

use super::authority::CaStage;
use super::scope::ManagedScope;
use crate::api::cell::{CellObjectStatus, ClientSettings};
use crate::api::schema::short_hash;
use crate::api::tenant::{TenantObject, TenantObjectStatus};
use crate::context::{has_problem, now_seconds, time_of};
use crate::link::{CellLink, ONCE};
use crate::objects::AS_PERSON;
use crate::problem::Problem;
use crate::{lockout, planes};

/// Annotation of a `Cell` by which a person confirms one stage for all clients.
const CONFIRMED_ANNOTATION: &str = "tenure.dev/clients-ready";

/// So many resyncs pass before pods count as having a changed Secret. That is three minutes by
/// default, and a kubelet takes up to one and a half.
const MOUNT_RESYNCS: i64 = 3;

/// A member that signs may have a clock that is behind the operator's by this much.
const CLOCK_LAG_SECONDS: i64 = 2;

/// The most clients that a condition names.
const NAMED_MAX: usize = 5;

/// Puts new settings into the status, once all members that answer have their CAs and show
/// `server`. Returns whether the status has them.
pub(super) async fn publish(
    link: &CellLink,
    status: &mut CellObjectStatus,
    mut wanted: ClientSettings,
    server: Option<&Certified>,
) -> bool {
    let same = status.clients.as_ref().filter(|old| old.ca_bundle == wanted.ca_bundle);
    wanted.ca_bundle_time = same.map_or(Some(time_of(now_seconds())), |old| old.ca_bundle_time.clone());
    if status.clients.as_ref() == Some(&wanted) {
        return true;
    }

    let Ok(members) = Members::of_client(link).await else { return false };
    for member in members.reached() {
        if only_certificates(&member.status.ca_pem).ok().as_ref() != Some(&wanted.ca_bundle) {
            return false;
        }
        if let Some(server) = server
            && !member.cell.endpoints.iter().any(|endpoint| is_relayed(endpoint))
            && shows(link, &member.cell.endpoints, server).await != Some(true)
        {
            return false;
        }
    }

    status.clients = Some(wanted);
    true
}

async fn shows(link: &CellLink, endpoints: &[String], server: &Certified) -> Option<bool> {
    let dialer = Dialer::new(endpoints.first()?.strip_prefix("https://")?)?;
    let config = Arc::new(link.tls()?.clone());
    let stream = timeout(ONCE.answer_timeout, dialer.tls(config)).await.ok()?.ok()?;

    let shown = stream.get_ref().1.peer_certificates()?.first();
    Some(shown == certificates_of(&server.pem).ok()?.first())
}

/// Returns what a stage still waits for. `bundle` has the CAs of that stage, and `wanted` those
/// after the last one. With `is_late` clients that have not restarted do not count.
pub(super) async fn awaited(
    cell: ManagedScope<'_>,
    status: &CellObjectStatus,
    (bundle, wanted): (&str, &str),
    stage: CaStage,
    is_late: bool,
) -> Result<Option<String>, Problem> {
    let name = cell.object.name_any();
    let hash = short_hash(bundle);
    let published =
        status.clients.as_ref().filter(|of| of.ca_bundle == bundle).and_then(|of| of.ca_bundle_time.as_ref());
    let are_up = status.members.iter().all(|member| member.up);
    let (Some(published), Some(mut unknown), true) = (published, cell.operator.listings.names(&name), are_up) else {
        return Ok(Some("not all members are up with these CAs".to_string()));
    };
    let is_confirmed = is_late || cell.object.annotations().get(CONFIRMED_ANNOTATION) == Some(&hash);

    // A spec that cannot be decoded must not stop this.
    let kind = ApiResource::erase::<TenantObject>(&());
    let tenants = Api::<Object<Value, TenantObjectStatus>>::all_with(cell.operator.client.clone(), &kind);
    let mut newest = published.0.as_second();
    let mut lagging = Vec::new();
    let mut pods_namespace = String::new();
    let mut pods = Vec::new();
    for tenant in tenants.list(&ListParams::default()).await? {
        let namespace = tenant.namespace().unwrap_or_default();
        let own = tenant.status.clone().unwrap_or_default();
        let is_here = own.cell.as_ref() == Some(&name);
        let was_here = own.former_cells.iter().flatten().any(|former| *former == name);
        if !is_here && !was_here {
            continue;
        }
        unknown.remove(&own.name_in_cell.clone().unwrap_or_default());
        let title = format!("Tenant {namespace}/{}", tenant.name_any());

        // Former cells are clients of the tenant's own.
        let is_forwarded = !is_here || own.is_forwarded(bundle, "");
        let trusted = own.trusted.iter().flatten().find(|of| of.cell == name && of.ca_hash == hash);
        let (Some(trusted), true) = (trusted, is_forwarded) else {
            // One with a problem may never get them, so a person has to decide.
            if !is_confirmed && !has_problem(&own.conditions) {
                return Ok(Some(format!("{title} is getting the CAs")));
            }
            lagging.push(format!("{title} lacks them, as its conditions tell"));
            continue;
        };

        let since = trusted.time.0.as_second();
        newest = newest.max(since);
        if is_confirmed || lagging.len() >= NAMED_MAX {
            continue;
        }

        // Kubernetes lists by namespace, so the pods of each are read once.
        if pods_namespace != namespace {
            pods = cell.operator.api_beside::<Pod>(&tenant).list(&ListParams::default()).await?.items;
            pods_namespace = namespace;
        }
        let secrets = || own.secret_name.iter().chain(own.further_secret_names.iter().flatten());
        let is_client = |pod: &&Pod| secrets().any(|secret| mounts(pod, Some(secret)));
        let mut clients: Vec<Pod> = pods.iter().filter(is_client).cloned().collect();
        if let Some(store) = &own.data_store_name {
            clients.extend(planes::pods(cell.operator, store).await?);
        }
        clients.retain(|pod| !planes::has_ended(pod));

        let is_older = |pod: &&Pod| pod.creation_timestamp().is_none_or(|made| made.0.as_second() < since);
        // vCluster's syncer reads its certificate only when it starts, too.
        let mut further = tenant.spec["credentials"]["secrets"].as_array().into_iter().flatten();
        let needs_restart = stage == CaStage::Trusting || further.any(|secret| secret["form"] == "vCluster");
        if clients.is_empty() {
            lagging.push(format!("no pod mounts the Secret of {title}"));
        } else if needs_restart && let Some(pod) = clients.iter().find(is_older) {
            lagging.push(format!("pod {}/{} has to restart", pod.namespace().unwrap_or_default(), pod.name_any()));
        }
    }

    lagging.extend(unknown.into_iter().map(|tenant| format!("{tenant} has no Tenant")));
    if !is_confirmed && !lagging.is_empty() {
        let done = if stage == CaStage::Trusting { "have restarted with" } else { "have" };
        lagging.truncate(NAMED_MAX);
        return Ok(Some(format!(
            "when all clients {done} the present credentials, run kubectl annotate --overwrite cell {name} \
             {CONFIRMED_ANNOTATION}={hash} {AS_PERSON}; the operator sees that {}",
            lagging.join(", ")
        )));
    }

    let resync_seconds = cell.operator.resync.as_secs().cast_signed();
    let mounted_seconds = newest + MOUNT_RESYNCS * resync_seconds;
    let watched_seconds = if stage == CaStage::Renewing { resync_seconds } else { 0 };
    if now_seconds() < mounted_seconds + watched_seconds {
        return Ok(Some("pods are getting the changed Secrets".to_string()));
    }

    let change = match stage {
        CaStage::Trusting if is_late => return Ok(None),
        CaStage::Trusting => AccessChange::SignWithNextCa {
            present_pem: bundle,
            offered_at_ms: (published.0.as_second() - CLOCK_LAG_SECONDS) * 1_000,
        },
        // An open connection keeps its certificate, so only a late one shows that files are old.
        CaStage::Renewing => {
            let renewed_at_ms = mounted_seconds * 1_000;
            AccessChange::DropCa { present_pem: bundle, next_pem: wanted, renewed_at_ms }
        }
    };
    lockout::ask_cell(cell.operator, cell.object, change, &hash).await?;
    Ok(None)
}

fn mounts(pod: &Pod, secret: Option<&String>) -> bool {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).any(|volume| {
        let projected = volume.projected.iter().flat_map(|of| of.sources.iter().flatten());
        let mut names = projected.filter_map(|source| source.secret.as_ref().map(|of| &of.name));
        volume.secret.as_ref().is_some_and(|of| of.secret_name.as_ref() == secret) || names.any(|of| Some(of) == secret)
    })
}
