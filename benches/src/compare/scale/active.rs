//! The tenants with clients, whose latency shows the effect of the other tenants.

use std::ops::Range;

use anyhow::Context as _;

use crate::compare::plan::{Plan, base};
use crate::load::{Load, Measured, Target, Workload};
use crate::servers::server::Server;

/// Tenants with clients.
pub(super) const TENANTS: usize = 100;

/// Kube txns a second of all of them together.
pub(in crate::compare) const RATE: f64 = 500.0;

/// The server as these tenants see it.
pub(super) fn target(server: &Server, tenants: Range<usize>) -> anyhow::Result<Target> {
    let addresses = server.addresses().get(tenants).context("so many tenants")?.to_vec();
    Ok(Target { addresses, ..Target::of("tenured", server) })
}

/// The load of this number of tenants.
pub(in crate::compare) fn load(plan: &Plan, tenants: usize) -> Load {
    Load {
        clients: 200,
        connections: 1,
        keys: 10,
        tenants,
        zipf: 0.0,
        rate: Some(RATE),
        duration: 2 * plan.extent.duration,
        ..base(plan, Workload::KubeTxn)
    }
}

pub(in crate::compare) fn p99(measured: &Measured) -> u64 {
    measured.latency_us.value_at_quantile(0.99)
}
