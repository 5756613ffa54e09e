//! Counters of single operations of one tenant, which dashboards for etcd show.

use tenure_cell::Tenant;

use crate::metrics::rpc::RpcMetrics;
use crate::metrics::text::metric;

pub(super) fn render(out: &mut String, tenant: &Tenant, calls: &RpcMetrics) {
    let applied = tenant.reader().applied_counts();
    let asked = |method| calls.messages_received(tenant.id(), method);
    for (name, help, count) in [
        ("etcd_mvcc_put_total", "Puts that this member has applied, those in txns included", applied.puts),
        ("etcd_mvcc_delete_total", "Keys whose deletion this member has applied", applied.deletes),
        ("etcd_mvcc_range_total", "Ranges that clients asked this member for", asked("Range") + asked("RangeStream")),
        ("etcd_mvcc_txn_total", "Txns that clients sent to this member", asked("Txn")),
        ("etcd_debugging_lease_granted_total", "Leases that were granted", applied.leases_granted),
        ("etcd_debugging_lease_revoked_total", "Leases that were revoked or expired", applied.leases_revoked),
        ("etcd_debugging_lease_renewed_total", "Keep-alives that clients sent to this member", asked("LeaseKeepAlive")),
    ] {
        metric(out, name, "counter", help, count);
    }

    let lagging = tenant.reader().lagging_watchers();
    metric(out, "etcd_debugging_mvcc_slow_watcher_total", "gauge", "Watchers that read history to catch up", lagging);
    let auth_revision = tenant.reader().auth().unwrap_or_default().revision;
    metric(out, "etcd_debugging_auth_revision", "gauge", "Revision of the tenant's users and roles", auth_revision);
}
