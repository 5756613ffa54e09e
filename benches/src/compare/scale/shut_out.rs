//! Tenants that are suspended, or whose certificates are rotated or revoked, under load and over
//! TLS: the time until their connections are closed.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use serde_json::{Value, json};
use tenure_admin_api::v1 as api;
use tenure_provisioner::credentials::{CLIENT_CERT, of_tenant_in};

use super::active::{self, p99};
use crate::compare::plan::{Audience, Plan, base};
use crate::load::{self, Held, Load, Target, Workload};
use crate::report;
use crate::servers::admin::connect_admin;
use crate::servers::server::{Kind, Server, Setup, tenant_name};
use crate::servers::tls;

/// Connections, each with a watch, that are open when the tenant is shut out.
const HELD_CONNECTIONS: usize = 100;

/// Longest wait until they are closed.
const CLOSE_MAX: Duration = Duration::from_secs(300);

/// Shuts out the first tenant in each way there is, while a second one works.
pub(super) fn measure(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Value> {
    let (data_dir, tls_dir) = (plan.dir.join("data").join("closing"), plan.dir.join("data").join("closing-tls"));
    // Certificates: the first tenant's, the second tenant's, and the one that replaces the first.
    let [old, other, new] = [0, 1, 2];
    tls::make(&tls_dir, &[0, 1, 0])?;
    std::fs::copy(tls_dir.join(format!("{old}.crt")), tls_dir.join(CLIENT_CERT))?;
    let serial = of_tenant_in(&tls_dir, &tenant_name(0))?.serial;
    let mut client_tls = Vec::new();
    for number in [old, other, new] {
        let (certificate, key) = (tls_dir.join(format!("{number}.crt")), tls_dir.join(format!("{number}.key")));
        client_tls.push(Arc::new(tls::client(&tls_dir.join("ca.crt"), Some((&certificate, &key)))?));
    }
    let program = plan.tenured.clone();
    let setup = Setup {
        kind: Kind::Tenured,
        program,
        data_dir: data_dir.clone(),
        tenants: 2,
        tls_dir: Some(tls_dir),
        flags: Vec::new(),
    };
    let server = Server::start(setup)?;
    let with = |identity: usize| Target { tls: vec![client_tls[identity].clone()], ..Target::of("tenured", &server) };
    let (neighbour, renewed) = (with(other), with(new));
    let name = tenant_name(0);
    let state = |state: api::State| api::SetTenantStateRequest { name: name.clone(), state: state.into() };
    let load = Load { duration: 2 * plan.extent.duration, ..base(plan, Workload::Put) };
    let working = std::thread::spawn({
        let load = Load { rate: Some(active::RATE), duration: 4 * plan.extent.duration, ..load.clone() };
        move || load::block_on(load::run(&neighbour, &load, &|_, _| {}))
    });
    let mut figures = Vec::new();
    for way in ["suspend", "rotate", "revoke"] {
        let shut_out = if way == "revoke" { renewed.clone() } else { with(old) };
        // Clients that already use the new certificate must not notice the rotation.
        let goes_on = (way == "rotate").then(|| {
            let (target, load) = (renewed.clone(), load.clone());
            std::thread::spawn(move || load::block_on(load::run(&target, &load, &|_, _| {})))
        });
        let noise = std::thread::spawn({
            let (target, load) = (shut_out.clone(), load.clone());
            // It ends with an error, because its connections are closed.
            move || drop(load::block_on(load::run(&target, &load, &|_, _| {})))
        });
        let (answered, closed) = load::block_on(async {
            let mut admin = connect_admin(&data_dir).await?;
            let held = Held::open(&shut_out, HELD_CONNECTIONS).await?;
            tokio::time::sleep(load.warm_up).await;
            let from = Instant::now();
            let call = async {
                let tenant = name.clone();
                let revoke = match way {
                    "suspend" => {
                        admin.set_tenant_state(state(api::State::Suspended)).await?;
                        return Ok(from.elapsed());
                    }
                    "rotate" => api::RevokeCredentialsRequest { tenant, serial: serial.clone(), ..Default::default() },
                    _ => api::RevokeCredentialsRequest { tenant, all: true, ..Default::default() },
                };
                admin.revoke_credentials(revoke).await?;
                anyhow::Ok(from.elapsed())
            };
            let closed = async {
                tokio::time::timeout(CLOSE_MAX, held.closed()).await.context("connections stay open")?;
                anyhow::Ok(from.elapsed())
            };
            let (answered, closed) = tokio::try_join!(call, closed)?;
            anyhow::ensure!(Held::open(&shut_out, 1).await.is_err(), "{way}: it is let in again");
            if way == "suspend" {
                admin.set_tenant_state(state(api::State::Active)).await?;
                drop(Held::open(&shut_out, 1).await.context("it was resumed")?);
            }
            anyhow::Ok((answered, closed))
        })?;
        noise.join().map_err(|_| anyhow::anyhow!("the load panicked"))?;
        if let Some(goes_on) = goes_on {
            let measured = goes_on.join().map_err(|_| anyhow::anyhow!("the load panicked"))??;
            anyhow::ensure!(measured.errors == 0, "{way}: {} errors with the new credentials", measured.errors);
        }
        audience.line(&format!(
            "{way} under load: answered after {:.1} ms, \
             the last of {HELD_CONNECTIONS} connections closed after {:.1} ms",
            answered.as_secs_f64() * 1e3,
            closed.as_secs_f64() * 1e3,
        ));
        figures.push(json!({
            "way": way,
            "answered_seconds": answered.as_secs_f64(),
            "closed_seconds": closed.as_secs_f64(),
        }));
    }
    let meanwhile = working.join().map_err(|_| anyhow::anyhow!("the neighbour panicked"))??;
    audience.line(&format!("meanwhile the neighbour: p99 {} µs, errors {}", p99(&meanwhile), meanwhile.errors));
    Ok(json!({ "ways": figures, "neighbour": report::json(Workload::Put, "tenured", &meanwhile) }))
}
