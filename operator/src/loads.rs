//! How full each cell was when its `Cell` was last reconciled, for the metrics.

use std::collections::BTreeMap;

use parking_lot::Mutex;

#[derive(Clone, Copy)]
pub(crate) struct CellRoom {
    pub(crate) tenants: u64,
    /// Further tenants that the cell takes.
    pub(crate) free: u64,
}

#[derive(Default)]
pub(crate) struct CellLoads(Mutex<BTreeMap<String, CellRoom>>);

impl CellLoads {
    pub(crate) fn set(&self, cell: &str, room: CellRoom) {
        self.0.lock().insert(cell.to_string(), room);
    }

    pub(crate) fn forget(&self, cell: &str) {
        self.0.lock().remove(cell);
    }

    /// Returns the metrics in Prometheus' text format. A Cell's name needs no escaping.
    pub(crate) fn text(&self) -> String {
        let mut tenants = gauge_head("tenure_operator_cell_tenants", "Tenants of a Cell, without default.");
        let mut free = gauge_head("tenure_operator_cell_free_places", "Further tenants that a Cell takes.");
        for (cell, room) in self.0.lock().iter() {
            tenants += &format!("tenure_operator_cell_tenants{{cell=\"{cell}\"}} {}\n", room.tenants);
            free += &format!("tenure_operator_cell_free_places{{cell=\"{cell}\"}} {}\n", room.free);
        }
        tenants + &free
    }
}

fn gauge_head(name: &str, help: &str) -> String {
    format!("# HELP {name} {help}\n# TYPE {name} gauge\n")
}
