//! The size and kind of the values in a row, and the load that updates them.

use std::fmt;
use std::time::Duration;

use crate::compare::plan::{Plan, base};
use crate::load::{Load, Values, Workload};

const CLIENTS_MAX: u64 = 50;
const CONNECTIONS: usize = 10;

/// Most bytes of values in the open requests. Version 0.4.0 refuses a tenant's writes when 16 MiB
/// of them wait, and clients that retry at once would measure refusals.
const OPEN_BYTES_MAX: u64 = 12_000_000;

/// More keys would only make the fill of small values long.
const KEYS_MAX: u64 = 20_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Object {
    pub(super) bytes: usize,
    pub(super) values: Values,
}

impl Object {
    /// Returns each chosen size in each chosen kind. `usual` are the sizes of a whole run.
    pub(super) fn chosen(plan: &Plan, usual: &[usize]) -> Vec<Object> {
        let choice = &plan.extent.choice;
        let mut objects = Vec::new();
        for &bytes in choice.sizes_or(usual) {
            for &values in choice.values() {
                objects.push(Object { bytes, values });
            }
        }
        objects
    }

    /// Returns guarded updates as fast as the server takes them, of objects that together have
    /// about `total_bytes`. They have no warm-up, so that every write is counted.
    pub(super) fn updates(self, plan: &Plan, total_bytes: u64) -> Load {
        let clients = (OPEN_BYTES_MAX / self.bytes as u64).clamp(1, CLIENTS_MAX);
        Load {
            clients,
            connections: CONNECTIONS,
            keys: (total_bytes / self.bytes as u64).clamp(clients, KEYS_MAX),
            value_bytes: self.bytes,
            values: Some(self.values),
            warm_up: Duration::ZERO,
            ..base(plan, Workload::KubeTxn)
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.values.name();
        if self.bytes.is_multiple_of(1_000_000) {
            write!(out, "{} MB {kind}", self.bytes / 1_000_000)
        } else if self.bytes.is_multiple_of(1_000) {
            write!(out, "{} KB {kind}", self.bytes / 1_000)
        } else {
            write!(out, "{} B {kind}", self.bytes)
        }
    }
}
