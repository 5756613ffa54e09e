//! A cell of very many tenants: the time and memory to create one, the time to start with all of
//! them, the others' latency while a large one is deleted, and the time to close the connections of
//! one that is shut out.
//!
//! etcd has no tenants to compare with. The figures are of tenured alone; latencies of the other
//! tenants are compared within the run.

pub(super) mod active;
mod create;
mod delete;
mod shut_out;

use serde_json::{Value, json};

use super::plan::{Audience, Plan};
use crate::servers::server::{Kind, Server, Setup};

/// Measures.
pub(super) fn run(plan: &Plan, audience: &dyn Audience) -> anyhow::Result<Value> {
    let setup = Setup { tenants: active::TENANTS, ..plan.setup(Kind::Tenured, "scale") };
    let data_dir = setup.data_dir.clone();
    let mut server = Server::start(setup)?;
    let made = create::measure(plan, audience, &server, &data_dir)?;
    let restart = server.restart()?;
    audience.line(&format!("a start with all of them: {:.2} s", restart.as_secs_f64()));
    let deleted = delete::measure(plan, audience, &server, &data_dir)?;
    drop(server);
    let closed = shut_out::measure(plan, audience)?;
    Ok(json!({ "made": made, "start_seconds": restart.as_secs_f64(), "deleted": deleted, "closed": closed }))
}
