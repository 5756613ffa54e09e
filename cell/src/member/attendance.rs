//! Which tenants have clients, and which should have some. `background/attendance.rs` has the rule.

use std::sync::OnceLock;

use parking_lot::Mutex;
use tenure_storage::profile::{HAD_CLIENTS_LABEL, IDLE_LABEL};
use tenure_storage::{Profile, TenantId, TenantPhase};

type ListOfTenants = Box<dyn Fn() -> Vec<TenantId> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Attendance {
    /// Lists the tenants with a connection to this member. Only the listeners know them.
    pub(crate) connected: OnceLock<ListOfTenants>,
    /// The tenants that have lost their clients. Empty unless this member leads.
    pub(crate) deserted: Mutex<Vec<String>>,
}

impl Attendance {
    pub(crate) fn connected(&self) -> Vec<TenantId> {
        self.connected.get().map(|list| list()).unwrap_or_default()
    }
}

/// Returns whether a tenant at this revision is in trouble if it has no connection.
///
/// Acme's kube-apiserver has watched once, so acme expects clients until somebody suspends it or
/// declares it idle. Somebody has watched `default` once, but nothing was ever written to it.
pub(crate) fn expects_clients(profile: &Profile, revision: i64) -> bool {
    let is_in_use = profile.labels.contains_key(HAD_CLIENTS_LABEL) && revision > 1;
    let is_served = profile.phase != TenantPhase::Suspended && profile.transit.is_none();
    let is_idle = profile.labels.get(IDLE_LABEL).is_some_and(|value| value != "false");
    is_in_use && is_served && !is_idle
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labelled(labels: &[(&str, &str)]) -> Profile {
        let mut profile = Profile::default();
        profile.labels.extend(labels.iter().map(|(name, value)| (name.to_string(), value.to_string())));
        profile
    }

    #[test]
    fn a_tenant_that_is_new_suspended_or_idle_expects_nobody() {
        let used = (HAD_CLIENTS_LABEL, "true");
        assert!(expects_clients(&labelled(&[used]), 2));
        assert!(expects_clients(&labelled(&[used, (IDLE_LABEL, "false")]), 2));

        assert!(!expects_clients(&labelled(&[]), 2));
        assert!(!expects_clients(&labelled(&[used]), 1));
        assert!(!expects_clients(&labelled(&[used, (IDLE_LABEL, "true")]), 2));

        let mut suspended = labelled(&[used]);
        suspended.phase = TenantPhase::Suspended;
        assert!(!expects_clients(&suspended, 2));
    }
}
