//! The CA of a managed cell, and the certificates of its members and of the operator.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use kube::runtime::events::EventType;
use tenure_admin_api::ADMIN_URI;
use tenure_x509::Roots;
use tenure_x509::files::certificates_of;
use tenure_x509::sign::{Bearer, Certified, DAY_SECONDS, PrivateKey, SKEW_SECONDS};

use super::authority::{CaStage, next_issuer};
use super::scope::ManagedScope;
use super::{addresses, clients};
use crate::api::cell::CellObjectStatus;
use crate::context::{now_seconds, set_condition};
use crate::objects::{MANAGER, apply, delete_own, get_own, merge, tls_secret};
use crate::pki::certified_in;
use crate::problem::Problem;
use crate::reason::Reason;

/// Suffixes of the Secrets that the CA signs for.
const SECRETS: [&str; 3] = ["server", "peer", "admin"];

const LIFE_SECONDS: i64 = 365 * DAY_SECONDS;

/// A CA that ends sooner than this signs no longer, whichever clients lack the new one.
const LAST_SECONDS: i64 = 3_600;

pub(super) const REPLACING_CA: &str = "ReplacingCa";

/// Returns the CAs that the members are to have now. The first one signs.
pub(super) async fn issuer(
    cell: ManagedScope<'_>,
    status: &mut CellObjectStatus,
    is_founded: bool,
) -> Result<Certified, Problem> {
    let secrets = cell.operator.own_api::<Secret>();
    let name = cell.names.of("issuer");
    let found = get_own(&secrets, &name, cell.object).await?;
    let present = found.as_ref().map(certified_in).transpose()?;
    let wanted = wanted(cell, present.as_ref(), is_founded).await?;
    let present = present.as_ref().unwrap_or(&wanted);

    let (mut next, mut stage) = next_issuer(&wanted, present, false, now_seconds())?;
    let mut awaited = "the members are getting the CAs".to_string();
    if let Some(waiting) = stage
        && next.pem == present.pem
    {
        let is_late = waiting == CaStage::Trusting && present.end_seconds() < now_seconds() + LAST_SECONDS;
        match clients::awaited(cell, status, (&present.pem, &wanted.pem), waiting, is_late).await {
            Ok(None) => (next, stage) = next_issuer(&wanted, present, true, now_seconds())?,
            Ok(Some(what)) | Err(Problem { message: what, .. }) => awaited = what,
        }
    }

    let secret = tls_secret(&name, &[("tls.crt", &next.pem), ("tls.key", &next.key.pem()?)]);
    apply(&secrets, found, secret, cell.object).await?;

    let reason = stage.map_or("Replaced".to_string(), |stage| format!("{stage:?}"));
    if next.pem != present.pem {
        cell.operator.event(cell.object, EventType::Normal, &reason, "the members get other CAs").await;
    }
    match stage {
        Some(_) => set_condition(cell.object, &mut status.conditions, (REPLACING_CA, true), &reason, &awaited),
        None => status.conditions.retain(|condition| condition.type_ != REPLACING_CA),
    }
    Ok(next)
}

/// Returns the CA that is to sign in the end, which may be one that a person has put there.
async fn wanted(cell: ManagedScope<'_>, present: Option<&Certified>, is_founded: bool) -> Result<Certified, Problem> {
    let secrets = cell.operator.own_api::<Secret>();
    let name = cell.names.of("ca");
    let found = secrets.get_opt(&name).await?;
    if let Some(found) = &found {
        let ca = certified_in(found)?;
        if present.is_some_and(|present| !present.pem.contains(&ca.pem)) {
            check_signs(&ca).map_err(|why| Problem::new(Reason::InvalidSecret, format!("Secret {name}: {why}")))?;
        }

        let is_present = present.is_some_and(|present| present.pem == ca.pem);
        let is_due = is_present && ca.is_like_new_ca(&cell.names.set) && now_seconds() >= ca.renewal_seconds(i64::MAX);
        if !is_due {
            return Ok(ca);
        }
    } else if is_founded {
        let message =
            format!("the cell's CA is gone, and a new one would shut all clients out: restore the Secret {name}");
        return Err(Problem::new(Reason::SecretNotFound, message));
    }

    let ca = Certified::new_ca(&[("CN", &cell.names.set)], PrivateKey::generate()?, now_seconds())?;
    let secret = tls_secret(&name, &[("tls.crt", &ca.pem), ("tls.key", &ca.key.pem()?)]);
    match &found {
        Some(found) => merge(&secrets, found, secret).await?,
        None => {
            secrets.create(&PostParams::default(), &serde_json::from_value(secret).expect("it is a Secret")).await?
        }
    };
    Ok(ca)
}

fn check_signs(ca: &Certified) -> Result<(), String> {
    if !(ca.begin_seconds() - SKEW_SECONDS..ca.end_seconds()).contains(&now_seconds()) {
        return Err("the CA in it has expired, or is not valid yet".to_string());
    }

    let first = Roots::new(certificates_of(&ca.pem).into_iter().flatten().take(1));
    first.map_err(|error| error.to_string())?.check_all_may_sign()
}

/// Signs the certificates that are missing or due. Members read them without a restart. Returns
/// the one that they show to clients, and why it keeps hosts that the spec has dropped.
pub(super) async fn renew(
    cell: ManagedScope<'_>,
    ca: &Certified,
    address: &[String],
) -> Result<(Certified, Option<Problem>), Problem> {
    let secrets = cell.operator.own_api::<Secret>();
    let names = cell.names;

    // `localhost` and its address are for `kubectl port-forward`.
    let mut hosts = vec![format!("*.{}", names.service_host("members")), "localhost".to_string()];
    hosts.extend(["admin", "client"].map(|service| names.service_host(service)));
    let of_address = address.iter().filter_map(|url| url.strip_prefix("https://")?.rsplit_once(':'));
    let further = of_address.map(|(host, _)| host.trim_matches(['[', ']']).to_string());
    let further = further.chain(["127.0.0.1".to_string()]);
    hosts.extend(further.chain(cell.spec.server_names.iter().flatten().cloned()).collect::<BTreeSet<_>>());

    let wanted = Bearer::Server { name: "member", hosts: &hosts };
    let mut objection = None;
    let present = get_own(&secrets, &names.of("server"), cell.object).await?;
    if let Some(present) = present.and_then(|secret| certified_in(&secret).ok())
        && !present.is_for(wanted, &ca.pem)
    {
        let next = ca.sign(wanted, now_seconds() - SKEW_SECONDS, LIFE_SECONDS)?;
        if let Some((needed, why)) = addresses::needed_hosts(cell, &present, &next).await {
            hosts.extend(needed);
            objection = Some(why);
        }
    }

    let bearers = [
        Bearer::Server { name: "member", hosts: &hosts },
        Bearer::Peer { name: "member", hosts: &hosts[..1] },
        Bearer::Client { uri: ADMIN_URI, user: MANAGER },
    ];
    let mut all = Vec::new();
    for (suffix, bearer) in SECRETS.into_iter().zip(bearers) {
        let name = names.of(suffix);
        let found = get_own(&secrets, &name, cell.object).await?;
        let certified = match found.as_ref().map(certified_in) {
            Some(Ok(old)) if old.is_for(bearer, &ca.pem) && now_seconds() < old.renewal_seconds(LIFE_SECONDS) => old,
            _ => ca.sign(bearer, now_seconds() - SKEW_SECONDS, LIFE_SECONDS)?,
        };
        let entries = [("ca.crt", ca.pem.as_str()), ("tls.crt", &certified.pem), ("tls.key", &certified.key.pem()?)];
        apply(&secrets, found, tls_secret(&name, &entries), cell.object).await?;
        all.push(certified);
    }
    Ok((all.remove(0), objection))
}

/// Deletes all Secrets that can be made again from the CA.
pub(super) async fn delete(cell: ManagedScope<'_>) -> Result<(), Problem> {
    let secrets = cell.operator.own_api::<Secret>();
    let wanted = secrets.get_opt(&cell.names.of("ca")).await?;
    let present = secrets.get_opt(&cell.names.of("issuer")).await?;
    let is_issuer_the_ca = pem_of(wanted) == pem_of(present);

    for suffix in SECRETS {
        delete_own(&secrets, &cell.names.of(suffix), cell.object).await?;
    }
    if is_issuer_the_ca {
        delete_own(&secrets, &cell.names.of("issuer"), cell.object).await?;
    }
    Ok(())
}

fn pem_of(secret: Option<Secret>) -> Option<String> {
    Some(certified_in(&secret?).ok()?.pem)
}
