//! The registry of tenants under kill -9. It is equal on all members, and every call happens as a
//! whole or not at all.
//!
//! Why: a tenant that exists on one member only, or has half of its limits, is an outage that the
//! customer cannot explain. Operators of different members create, change and delete tenants, while
//! one member after another is killed. Then all members must report the same, and all that was
//! acknowledged.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tenure_admin_api::v1 as api;
use tenure_admin_api::v1::admin_client::AdminClient;
use tenure_tests::admin;
use tenure_tests::cluster::{Cluster, Member};
use tenure_tests::load::PATIENCE;
use tenure_tests::wait::until;
use tonic::transport::Channel;
use tonic::{Code, Status};

const ROUNDS: usize = 6;
const OPERATORS: usize = 3;

/// State of one operator's tenants: the number that both limits and a label were last set to, or
/// `None` if the tenant was deleted. After a call without a response there are two possible states.
type Known = BTreeMap<String, Vec<Option<u64>>>;

/// The cell's own limits stand under this name, which no tenant can have.
const CELL: &str = "(cell)";

fn connect(member: &Path) -> AdminClient<Channel> {
    admin::connect(&member.join("admin.sock"))
}

/// Tells whether the call may have happened, or may be tried again.
fn is_unclear(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal
    )
}

fn both(value: u64) -> Option<api::Limits> {
    Some(api::Limits { leases: Some(value), watchers: Some(value), ..Default::default() })
}

fn labelled(value: u64) -> HashMap<String, String> {
    [("value".to_string(), value.to_string())].into()
}

/// Creates, changes, suspends and deletes tenants until it is stopped, each time through the next
/// member. Each operator has tenants of its own. The first one also changes the cell's limits.
async fn operate(number: usize, members: Vec<std::path::PathBuf>, stop: Arc<AtomicBool>) -> Known {
    let cells = (number == 0).then(|| (CELL.to_string(), vec![Some(1)]));
    let mut known: Known = cells.into_iter().collect();
    for turn in 0_usize.. {
        let value = turn as u64;
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let name = format!("t{number}-{}", turn / 5);
        let mut admin = connect(&members[(turn + number) % members.len()]);
        // Each tenant is created, changed and suspended. Every second one is deleted.
        let (name, wanted, answer) = match turn % 5 {
            0 => {
                let request = api::CreateTenantRequest { name: name.clone(), limits: both(1), labels: labelled(1) };
                (name, Some(1), admin.create_tenant(request).await.map(drop))
            }
            1 => {
                let (limits, labels) = (both(value), labelled(value));
                let request = api::UpdateTenantRequest { name: name.clone(), limits, labels, ..Default::default() };
                (name, Some(value), admin.update_tenant(request).await.map(drop))
            }
            2 => {
                let request = api::SetTenantStateRequest { name: name.clone(), state: api::State::Suspended.into() };
                match admin.set_tenant_state(request).await {
                    Ok(_) => {}
                    Err(status) => assert!(is_unclear(&status) || status.code() == Code::NotFound, "{status:?}"),
                }
                continue;
            }
            3 if number == 0 => {
                let request = api::UpdateCellRequest { default_limits: both(value), ..Default::default() };
                (CELL.to_string(), Some(value), admin.update_cell(request).await.map(drop))
            }
            4 if (turn / 5) % 2 == 0 => {
                let request = api::DeleteTenantRequest { name: name.clone(), id: None };
                (name, None, admin.delete_tenant(request).await.map(drop))
            }
            _ => continue,
        };
        let before = known.entry(name.clone()).or_insert_with(|| vec![None]);
        match answer {
            Ok(()) => *before = vec![wanted],
            // An earlier call to create the tenant had no response, and did not happen.
            Err(status) if status.code() == Code::NotFound => assert!(before.contains(&None), "{name}: {status:?}"),
            Err(status) => {
                assert!(is_unclear(&status), "{name}: {status:?}");
                before.push(wanted);
            }
        }
    }
    known
}

/// Everything that must be equal on all members: complete tenants, those being deleted, and the
/// cell's own data.
#[derive(Debug, PartialEq)]
struct Told {
    tenants: BTreeMap<String, api::Tenant>,
    deleting: BTreeMap<u32, String>,
    cell: api::GetCellResponse,
}

/// Repeats both requests until the member responds to both.
async fn told(member: &Member) -> Told {
    let both = async || {
        let mut admin = connect(&member.data_dir);
        let list = admin.list_tenants(api::ListTenantsRequest { deleting: true, ..Default::default() }).await?;
        Ok((list.into_inner(), admin.get_cell(api::GetCellRequest {}).await?.into_inner()))
    };
    let check = |status: &Status| assert!(is_unclear(status), "{status:?}");
    let (list, mut cell) = until("the member answers", async || both().await.inspect_err(check).ok()).await;
    assert!(list.next_page_token.is_empty(), "one page");
    let (deleting, tenants): (Vec<_>, Vec<_>) =
        list.tenants.into_iter().partition(|tenant| tenant.state() == api::State::Deleting);
    let whole = |mut tenant: api::Tenant| {
        // These numbers belong to the member that responds.
        if let Some(usage) = &mut tenant.usage {
            (usage.watchers, usage.connections) = (0, 0);
        }
        (tenant.name.clone(), tenant)
    };
    // These too, and the time. The leader may change between two responses.
    (cell.disk_free_bytes, cell.now_ms) = (0, 0);
    cell.members.iter_mut().for_each(|member| member.is_leader = false);
    Told {
        tenants: tenants.into_iter().map(whole).collect(),
        deleting: deleting.into_iter().map(|tenant| (tenant.id, tenant.name)).collect(),
        cell,
    }
}

/// Reads the state like [`told`], once no tenant is being deleted any more. During a deletion two
/// members may be read at different steps of it.
async fn told_at_last(member: &Member) -> Told {
    until("what is deleted is forgotten", async || Some(told(member).await).filter(|told| told.deleting.is_empty()))
        .await
}

fn both_of(limits: Option<api::Limits>) -> u64 {
    let limits = limits.unwrap();
    assert_eq!(limits.leases, limits.watchers, "half of a change");
    limits.leases.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_is_equal_and_every_call_all_or_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(3, dir.path(), &[]);
    let stop = Arc::new(AtomicBool::new(false));
    let members: Vec<_> = cluster.members.iter().map(|member| member.data_dir.clone()).collect();
    let defaults = api::UpdateCellRequest { default_limits: both(1), ..Default::default() };
    connect(&members[0]).update_cell(defaults).await.unwrap();
    let operators: Vec<_> =
        (0..OPERATORS).map(|number| tokio::spawn(operate(number, members.clone(), Arc::clone(&stop)))).collect();
    for round in 0..ROUNDS {
        let at = round % cluster.members.len();
        let mut cluster_then = cluster;
        // Both calls block until the process has ended or is ready.
        cluster = tokio::task::spawn_blocking(move || {
            cluster_then.members[at].kill();
            cluster_then.members[at].start();
            cluster_then
        })
        .await
        .unwrap();
    }
    stop.store(true, Ordering::Relaxed);
    let mut known = Known::new();
    for operator in operators {
        known.extend(tokio::time::timeout(PATIENCE, operator).await.expect("an operator is answered").unwrap());
    }
    assert!(known.len() > OPERATORS, "something was done: {known:?}");

    let first = told_at_last(&cluster.members[0]).await;
    for member in &cluster.members[1..] {
        assert_eq!(told_at_last(member).await, first, "all members tell the same");
    }
    let mut ids: Vec<u32> = first.tenants.values().map(|tenant| tenant.id).collect();
    ids.sort_unstable();
    ids.dedup();
    assert_eq!(ids.len(), first.tenants.len(), "an id is one tenant's");
    let defaults = both_of(first.cell.default_limits);
    assert!(known.remove(CELL).unwrap().contains(&Some(defaults)), "the cell's limits are {defaults}");
    for (name, possible) in &known {
        let is = first.tenants.get(name).map(|tenant| {
            let value = both_of(tenant.limits);
            assert_eq!(tenant.labels["value"], value.to_string(), "{name} has half of a change");
            value
        });
        assert!(possible.contains(&is), "{name} is {is:?}, of {possible:?}");
    }
}
