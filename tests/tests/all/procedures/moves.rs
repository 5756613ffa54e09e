//! Moves, drains and placement.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_admin_api::v1 as api;
use tenure_cell::client::WatchOptions;
use tenure_etcd_client::Etcd;
use tenure_etcd_shim::client::Client;
use tenure_provisioner::fleet::placement::{Order, PlaceError, UNSCHEDULABLE_LABEL, choose};
use tenure_provisioner::fleet::{CellClient, RetryPolicy};
use tenure_provisioner::transfer::clone::clone_tenant;
use tenure_provisioner::transfer::drain::{self, drain};
use tenure_provisioner::transfer::moves::forwarding::delete_everywhere;
use tenure_provisioner::transfer::moves::{self, Moved, complete, move_tenant};
use tenure_provisioner::transfer::preflight::MoveOptions;
use tenure_provisioner::transfer::{NewTenant, Progress, Silent, Step, TransferError};
use tenure_storage::{DeleteRangeRequest, KeyRange, PutRequest, RangeRequest};
use tenure_x509::sign::PrivateKey;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::Notify;

use super::fleet::{Steps, TestCell, new_tenant, stop_before};

async fn two_cells() -> (TestCell, TestCell) {
    tokio::join!(TestCell::start(""), TestCell::start(""))
}

/// Moves a tenant as an administrator does who calls the old cell `from_name`.
async fn moved(
    from: &TestCell,
    from_name: &str,
    to: &TestCell,
    name: &str,
    progress: &dyn Progress,
) -> Result<Moved, TransferError> {
    let tenant = from.tenant(name).await.unwrap();
    move_tenant(&mut from.admin(from_name).await, &mut to.admin("to").await, &tenant, MoveOptions::default(), progress)
        .await
}

#[tokio::test]
async fn a_colleague_completes_a_move_that_stopped_before_any_step() {
    let (west, east) = &two_cells().await;
    join_all(moves::STEPS.map(async |step| {
        let name = &format!("{step:?}").to_lowercase();
        let client = west.filled(name).await;
        let mut content = west.content(name).await;
        stop_before(step, async |progress| moved(west, "west", east, name, progress).await).await;
        assert!(east.tenant(name).await.is_none_or(|tenant| tenant.is_elsewhere), "{step:?}");
        assert_eq!(west.tenant(name).await.unwrap().is_elsewhere, step == Step::Serve);
        let completed = complete(&mut [west.admin("w").await, east.admin("e").await], name, &Silent).await.unwrap();
        assert_eq!(completed.is_some(), step == Step::Serve);
        let tenant = match completed {
            Some((_, tenant)) => tenant,
            None => {
                // This waits until the old cell has given the move up.
                client.put("later", "").await.unwrap();
                content = west.content(name).await;
                moved(west, "my-west", east, name, &Silent).await.unwrap().tenant
            }
        };
        assert!(!tenant.is_elsewhere && west.tenant(name).await.unwrap().is_elsewhere, "{step:?}");
        assert_eq!(east.content(name).await, content, "{step:?}");
    }))
    .await;
    assert_eq!(east.unfinished().await.first(), None);
}

#[tokio::test]
async fn only_a_decided_move_is_completed_however_the_tenant_came() {
    let ((a, b), c) = &tokio::join!(two_cells(), TestCell::start(""));
    let mut fleet = [a.admin("a").await, b.admin("b").await, c.admin("c").await];
    let mut completed = async |name| complete(&mut fleet, name, &Silent).await.unwrap().map(|(at, _)| at);
    for (name, to, at) in [("on", c, 2), ("back", a, 0)] {
        a.filled(name).await;
        moved(a, "a", b, name, &Silent).await.unwrap();
        stop_before(Step::Serve, async |progress| moved(b, "b", to, name, progress).await).await;
        assert_eq!(completed(name).await, Some(at));
    }
    // `a` still proxies to `b`, where only an undecided move from `c` waits.
    b.member.cell().delete_tenant(&b.member.cell().tenant("on").unwrap()).await.unwrap();
    stop_before(Step::LetGo, async |progress| moved(c, "c", b, "on", progress).await).await;
    assert_eq!(completed("on").await, None);
}

/// The client knows only `a`, which proxies to `b`. The tenant is moving back there from `c`.
#[tokio::test]
async fn a_client_of_an_earlier_cell_completes_only_a_decided_move() {
    let ((a, b), c) = &tokio::join!(two_cells(), TestCell::start(""));
    for (name, step) in [("undecided", Step::LetGo), ("decided", Step::Serve)] {
        a.filled(name).await;
        let address = a.address(name).await;
        moved(a, "a", b, name, &Silent).await.unwrap();
        moved(b, "b", c, name, &Silent).await.unwrap();
        stop_before(step, async |progress| moved(c, "c", b, name, progress).await).await;
        Etcd::connect(&address).await.unwrap().revision().await.unwrap();
        let serves = async |cell: &TestCell| !cell.tenant(name).await.unwrap().is_elsewhere;
        assert_eq!([serves(b).await, serves(c).await], [step == Step::Serve, step == Step::LetGo], "{name}");
    }
}

/// `a` proxies to `b` with a certificate that names no move, as those of version 0.1.0 do.
#[tokio::test]
async fn a_certificate_of_no_move_completes_none() {
    let ((a, b), c) = &tokio::join!(two_cells(), TestCell::start(""));
    a.filled("acme").await;
    let (address, name, key) = (a.address("acme").await, "acme".to_string(), PrivateKey::generate().unwrap());
    moved(a, "a", b, &name, &Silent).await.unwrap();
    moved(b, "b", c, &name, &Silent).await.unwrap();
    let prepare = api::PrepareMoveRequest { name: name.clone(), csr_der: key.signing_request().unwrap() };
    let api::PrepareMoveResponse { certificate_pem, ca_pem, endpoints } =
        b.admin("b").await.client.prepare_move(prepare).await.unwrap().into_inner();
    let key_pem = key.pem().unwrap();
    let to = Some(api::LetTenantGoRequest { endpoints, ca_pem, certificate_pem, key_pem, ..Default::default() });
    let forward = api::ForwardTenantRequest { id: a.tenant(&name).await.unwrap().id, name, to, ..Default::default() };
    a.admin("a").await.client.forward_tenant(forward).await.unwrap();

    stop_before(Step::LetGo, async |progress| moved(c, "c", b, "acme", progress).await).await;
    Etcd::connect(&address).await.unwrap().revision().await.unwrap();
    assert!(b.tenant("acme").await.unwrap().is_elsewhere);
}

#[tokio::test]
async fn a_deletion_cancels_the_tenants_own_move_and_no_other() {
    let ((west, east), north) = &tokio::join!(two_cells(), TestCell::start(""));
    west.filled("acme").await;
    stop_before(Step::Prepare, async |progress| moved(west, "west", east, "acme", progress).await).await;
    north.filled("acme").await;
    for (home, unfinished) in [(north, 1), (west, 0)] {
        let (tenant, others) = (home.tenant("acme").await.unwrap(), vec![east.named("east").reach().await.unwrap()]);
        delete_everywhere(&*home.admin("home").await, others, &tenant, &Silent).await.unwrap();
        assert_eq!(east.unfinished().await.len(), unfinished);
    }
}

#[tokio::test]
async fn a_move_leaves_the_record_of_a_namesake() {
    let ((west, east), north) = &tokio::join!(two_cells(), TestCell::start(""));
    west.filled("acme").await;
    moved(west, "west", east, "acme", &Silent).await.unwrap();
    north.filled("acme").await;
    let refusal = moved(north, "north", west, "acme", &Silent).await.unwrap_err();
    assert!(matches!(refusal, TransferError::OtherTenant { .. }), "{refusal}");
}

#[tokio::test]
async fn a_revocation_during_the_pause_is_not_lost_in_silence() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    let (mut admin, mut revoked) = (west.admin("west").await, None);
    let revoke = api::RevokeCredentialsRequest { tenant: "acme".to_string(), all: true, ..Default::default() };
    // The call holds the move up, so the old cell gives it up, and the next attempt has the change.
    let steps = Steps::before(Step::LetGo, async { revoked = Some(admin.client.revoke_credentials(revoke).await) });
    let tenant = moved(west, "west", east, "acme", &steps).await.unwrap().tenant;
    drop(steps);
    revoked.unwrap().unwrap();
    assert_ne!(tenant.credentials_valid_from_ms, 0);
}

#[tokio::test]
async fn a_second_attempt_replaces_the_first_ones_copy_with_later_writes() {
    let (west, east) = &two_cells().await;
    let client = west.filled("acme").await;
    let at_the_start = west.tenant("acme").await.unwrap();
    client.put("in the first copy", "").await.unwrap();

    // This write waits until the old cell has given the first attempt up.
    let steps = Steps::before(Step::LetGo, async { _ = client.put("in the second copy", "").await.unwrap() });
    let (from, to) = (&mut west.admin("west").await, &mut east.admin("east").await);
    let moved = move_tenant(from, to, &at_the_start, MoveOptions::default(), &steps).await.unwrap();
    assert!(steps.taken().iter().filter(|step| **step == Step::Begin).count() > 1);
    assert_eq!(moved.tenant.usage.unwrap().revision, at_the_start.usage.unwrap().revision + 2);
}

#[tokio::test]
async fn the_new_cell_alone_suspends_and_resumes() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    let address = west.address("acme").await;
    let set = async |cell: &TestCell, state: api::State| {
        let request = api::SetTenantStateRequest { name: "acme".to_string(), state: state.into() };
        cell.admin("any").await.client.set_tenant_state(request).await
    };
    set(west, api::State::Suspended).await.unwrap();
    moved(west, "west", east, "acme", &Silent).await.unwrap();
    let refusal = set(west, api::State::Active).await.unwrap_err();
    assert!(refusal.message().contains(&west.tenant("acme").await.unwrap().served_by[0]), "{refusal}");
    assert!(Etcd::connect(&address).await.is_err());
    set(east, api::State::Active).await.unwrap();
    Etcd::connect(&address).await.unwrap().revision().await.unwrap();
}

#[tokio::test]
async fn a_drain_does_not_overlook_a_tenant_that_has_just_come() {
    let (west, east) = &two_cells().await;
    east.filled("acme").await;
    stop_before(Step::Serve, async |progress| moved(east, "east", west, "acme", progress).await).await;
    let drained = drain(&mut west.admin("west").await, &[], None, MoveOptions::default(), &Silent).await.unwrap();
    assert!(matches!(drained.staying[..], [(_, TransferError::Awaited)]), "{drained:?}");
    // A controller runs it as a task.
    let (mut admin, others) = (west.admin("west").await, [east.named("east")]);
    tokio::spawn(async move { drain(&mut admin, &others, None, MoveOptions::default(), &Silent).await })
        .await
        .unwrap()
        .unwrap();
    assert!(!east.tenant("acme").await.unwrap().is_elsewhere);
}

#[tokio::test]
async fn a_drain_waits_for_a_history_that_is_being_written() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    let begin = api::BeginRestoreRequest { name: "acme".to_string(), replace: true, ..Default::default() };
    west.admin("west").await.client.begin_restore(begin).await.unwrap();
    let drained = drain(&mut west.admin("west").await, &[east.named("east")], None, MoveOptions::default(), &Silent)
        .await
        .unwrap();
    assert!(matches!(drained.staying[..], [(_, TransferError::Receiving(_))]), "{drained:?}");
    moved(west, "west", east, "default", &Silent).await.unwrap_err();
    assert_eq!((east.tenant("acme").await, east.unfinished().await.len()), (None, 0));
}

#[tokio::test]
async fn a_move_continues_what_version_0_1_began() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    let source = format!("move west {}", west.tenant("acme").await.unwrap().id).into_bytes();
    let begin = api::BeginRestoreRequest { name: "acme".to_string(), source, ..Default::default() };
    let id = east.admin("east").await.client.begin_restore(begin).await.unwrap().into_inner().id;
    let steps = Steps::default();
    assert_eq!(moved(west, "west", east, "acme", &steps).await.unwrap().tenant.id, id);
    assert_eq!(steps.taken()[..moves::STEPS.len() - 1], moves::STEPS[..moves::STEPS.len() - 1]);
}

#[tokio::test]
async fn a_repeated_move_ends_whatever_became_of_the_tenant_that_it_was_to_replace() {
    let (west, east) = &two_cells().await;
    for (name, was_there, is_there) in [("deleted", true, false), ("created", false, true), ("exchanged", true, true)] {
        west.filled(name).await;
        let content = west.content(name).await;
        if was_there {
            east.member.cell().create_tenant(name).await.unwrap();
        }
        stop_before(Step::Prepare, async |progress| moved(west, "west", east, name, progress).await).await;

        if was_there {
            east.member.cell().delete_tenant(&east.member.cell().tenant(name).unwrap()).await.unwrap();
        }
        if is_there {
            east.member.cell().create_tenant(name).await.unwrap();
        }
        moved(west, "west", east, name, &Silent).await.expect(name);
        assert_eq!((east.content(name).await, east.unfinished().await), (content, Vec::new()), "{name}");
    }
}

#[tokio::test]
async fn a_move_replaces_what_was_begun_from_the_tenants_former_cell() {
    let ((a, b), c) = &tokio::join!(two_cells(), TestCell::start(""));
    // The cells have the same id, so the tenant must get another one in `b`.
    b.filled("neighbour").await;
    a.filled("acme").await;
    let content = a.content("acme").await;
    stop_before(Step::Prepare, async |progress| moved(a, "a", c, "acme", progress).await).await;

    moved(a, "a", b, "acme", &Silent).await.unwrap();
    moved(b, "b", c, "acme", &Silent).await.unwrap();
    assert_eq!((c.content("acme").await, c.unfinished().await), (content, Vec::new()));
}

/// A drain moves the tenants as it has listed them at its start.
#[tokio::test]
async fn an_outdated_mover_leaves_the_history_of_a_later_move() {
    let ((a, b), c) = &tokio::join!(two_cells(), TestCell::start(""));
    b.filled("neighbour").await;
    a.filled("acme").await;
    let outdated = a.tenant("acme").await.unwrap();
    moved(a, "a", b, "acme", &Silent).await.unwrap();

    let steps = Steps::before(Step::Prepare, async {
        let (from, to) = (&mut a.admin("a").await, &mut c.admin("c").await);
        let refusal = move_tenant(from, to, &outdated, MoveOptions::default(), &Silent).await.unwrap_err();
        assert!(refusal.to_string().contains("another history is arriving"), "{refusal}");
    });
    moved(b, "b", c, "acme", &steps).await.unwrap();
}

#[tokio::test]
async fn a_move_continues_what_a_colleague_has_just_begun_in_place_of_a_stale_history() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    stop_before(Step::Prepare, async |progress| moved(west, "west", east, "acme", progress).await).await;
    east.member.cell().create_tenant("acme").await.unwrap();

    let (has_looked, has_begun) = (Notify::new(), Notify::new());
    let steps = Steps::before(Step::Begin, async {
        has_looked.notify_one();
        has_begun.notified().await;
    });
    let colleague = async {
        has_looked.notified().await;
        stop_before(Step::Prepare, async |progress| moved(west, "west", east, "acme", progress).await).await;
        let begun = east.unfinished().await;
        has_begun.notify_one();
        begun
    };
    let (moved, begun) = tokio::join!(moved(west, "west", east, "acme", &steps), colleague);
    assert_eq!(begun, [moved.unwrap().tenant.id]);
}

#[tokio::test]
async fn a_move_leaves_what_version_0_1_began_for_a_namesake_with_its_id() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    let source = format!("move north {}", west.tenant("acme").await.unwrap().id).into_bytes();
    let begin = api::BeginRestoreRequest { name: "acme".to_string(), source, ..Default::default() };
    let id = east.admin("east").await.client.begin_restore(begin).await.unwrap().into_inner().id;
    let refusal = moved(west, "west", east, "acme", &Silent).await.unwrap_err();
    assert!(refusal.to_string().contains("another history is arriving"), "{refusal}");
    assert_eq!(east.unfinished().await, [id]);
}

/// The two old cells have the same id, and so have their tenants.
#[tokio::test]
async fn a_namesake_of_another_cell_does_not_continue_a_move() {
    let ((west, east), north) = &tokio::join!(two_cells(), TestCell::start(""));
    west.filled("acme").await;
    stop_before(Step::Prepare, async |progress| moved(west, "old", east, "acme", progress).await).await;
    north.filled("acme").await;
    let refusal = moved(north, "old", east, "acme", &Silent).await.unwrap_err();
    assert!(refusal.to_string().contains("another history is arriving"), "{refusal}");
}

#[tokio::test]
async fn what_happens_just_before_the_pause_arrives() {
    let (west, east) = &two_cells().await;
    let client = west.filled("acme").await;
    let ended = client.grant_lease(Duration::from_secs(600)).await.unwrap().id;
    let mut content = Vec::new();
    let steps = Steps::before(Step::Pause, async {
        client.revoke_lease(ended).await.unwrap();
        client.put("late", "").await.unwrap();
        content = west.content("acme").await;
    });
    let tenant = moved(west, "west", east, "acme", &steps).await.unwrap().tenant;
    drop(steps);
    assert_eq!((east.content("acme").await, tenant.usage.unwrap().leases), (content, 0));
}

#[tokio::test]
async fn an_embedders_reads_and_watches_end_when_the_tenant_moves() {
    let (west, east) = &two_cells().await;
    let client = west.filled("acme").await;
    let mut watcher = client.watch(WatchOptions::new(KeyRange::key("a"))).unwrap();
    let (watched, moved) = tokio::join!(watcher.next(), moved(west, "west", east, "acme", &Silent));
    assert!(moved.is_ok() && watched.is_err(), "{watched:?}");
    client.range_local(RangeRequest::new(KeyRange::key("a"))).await.unwrap_err();
}

#[tokio::test]
async fn a_move_begins_again_if_a_compaction_overtakes_it() {
    let (west, east) = &two_cells().await;
    let client = west.filled("acme").await;
    let steps = Steps::before(Step::Pause, async {
        client.delete(DeleteRangeRequest { range: KeyRange::key("a"), prev_kv: false }).await.unwrap();
        client.compact(client.put("late", "").await.unwrap().revision).await.unwrap();
    });
    moved(west, "west", east, "acme", &steps).await.unwrap();
    assert!(steps.taken().iter().filter(|step| **step == Step::Begin).count() > 1);
    let there = east.member.client("acme").unwrap();
    assert!(there.get("a").await.unwrap().is_none() && there.get("late").await.unwrap().is_some());
}

#[tokio::test]
async fn a_tenant_moves_that_was_not_written_to_since_it_went_back() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    let (from, new) = (west.tenant("acme").await.unwrap(), NewTenant { replace: true, ..new_tenant("acme") });
    clone_tenant(&mut west.admin("west").await, &from, 3, new, &Silent).await.unwrap();
    let content = west.content("acme").await;
    let there = moved(west, "west", east, "acme", &Silent).await.unwrap().tenant;
    assert_eq!((east.content("acme").await, there.lineage.unwrap().uid), (content, from.lineage.unwrap().uid));
}

#[tokio::test]
async fn a_tenant_keeps_its_uid_in_a_cell_that_had_no_timeline_when_it_was_reached() {
    let (west, east) = &two_cells().await;
    west.member.cell().know_timeline().await.unwrap();
    west.filled("acme").await;
    let (tenant, mut to) = (west.tenant("acme").await.unwrap(), east.admin("east").await);
    to.status.timeline.clear();
    let moved = move_tenant(&mut west.admin("west").await, &mut to, &tenant, MoveOptions::default(), &Silent).await;
    assert_eq!(moved.unwrap().tenant.lineage.unwrap().uid, tenant.lineage.unwrap().uid);
}

#[tokio::test]
async fn a_drained_cell_gets_no_new_tenants_until_it_is_opened() {
    let (west, east) = &two_cells().await;
    west.filled("acme").await;
    let (steps, others) = (Steps::default(), [east.named("east")]);
    let drained = drain(&mut west.admin("west").await, &others, None, MoveOptions::default(), &steps).await.unwrap();
    assert!(drained.staying.is_empty() && drained.left.len() == 1, "{drained:?}");
    assert_eq!([steps.taken()[0], *steps.taken().last().unwrap()], drain::STEPS);
    // By either order the old cell is now the less loaded one.
    east.filled("other").await;
    let chosen = async |order| {
        let cells = vec![west.named("w").reach().await.unwrap(), east.named("e").reach().await.unwrap()];
        choose(cells, order).await.unwrap().cell.name
    };
    assert_eq!([chosen(Order::FewestBytes).await, chosen(Order::FewestTenants).await], ["e", "e"]);
    let back = drain(&mut east.admin("east").await, &[west.named("west")], None, MoveOptions::default(), &Silent)
        .await
        .unwrap();
    assert!(matches!(back.staying[..], [(_, TransferError::Place(PlaceError::Closed(_))), _]), "{back:?}");

    let remove_labels = vec![UNSCHEDULABLE_LABEL.to_string()];
    let open = api::UpdateTenantRequest { name: "default".to_string(), remove_labels, ..Default::default() };
    west.admin("west").await.client.update_tenant(open).await.unwrap();
    assert_eq!(chosen(Order::FewestBytes).await, "w");
}

#[tokio::test]
async fn the_two_orders_weigh_bytes_and_tenants() {
    let (few, small) = &two_cells().await;
    few.member.client("default").unwrap().put("large", vec![0; 100_000]).await.unwrap();
    small.filled("acme").await;
    let cells = vec![few.named("few").reach().await.unwrap(), small.named("small").reach().await.unwrap()];
    assert_eq!(choose(cells.clone(), Order::FewestBytes).await.unwrap().cell.name, "small");
    assert_eq!(choose(cells, Order::FewestTenants).await.unwrap().cell.name, "few");
}

#[tokio::test]
async fn a_repeated_drain_completes_its_moves_and_names_newcomers() {
    let (west, east) = &two_cells().await;
    let others = [east.named("east")];
    let run = async |progress: &dyn Progress| {
        drain(&mut west.admin("west").await, &others, None, MoveOptions::default(), progress).await
    };
    for step in [Step::Mark, Step::Prepare, Step::Serve, Step::Count] {
        let name = &format!("{step:?}").to_lowercase();
        west.filled(name).await;
        stop_before(step, run).await;
        assert!(run(&Silent).await.unwrap().staying.is_empty(), "{step:?}");
        assert!(!east.tenant(name).await.unwrap().is_elsewhere, "{step:?}");
    }
    let drained = run(&Steps::before(Step::Count, async { drop(west.filled("late").await) })).await.unwrap();
    assert!(matches!(&drained.staying[..], [(name, TransferError::Newcomer)] if name == "late"), "{drained:?}");
}

/// Returns an administrator of a cell, and a signal for when the cell has sent it `text`.
async fn overheard(cell: &TestCell, text: &'static str) -> (CellClient, Arc<Notify>) {
    let [socket, target] = ["overheard.sock", "data/admin.sock"].map(|name| cell.dir.path().join(name));
    let (listener, heard) = (UnixListener::bind(&socket).unwrap(), Arc::new(Notify::new()));
    let signal = Arc::clone(&heard);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut requests, mut to_client) = client.into_split();
            let (mut responses, mut to_cell) = UnixStream::connect(&target).await.unwrap().into_split();
            let (signal, mut sent) = (Arc::clone(&signal), Vec::with_capacity(1 << 20));
            tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_cell).await });
            tokio::spawn(async move {
                while matches!(responses.read_buf(&mut sent).await, Ok(1..)) && to_client.write_all(&sent).await.is_ok()
                {
                    if String::from_utf8_lossy(&sent).contains(text) {
                        signal.notify_one();
                    }
                    sent.clear();
                }
            });
        }
    });
    let mut listed = cell.named("overheard");
    listed.endpoints = vec![format!("unix:{}", socket.display())];
    (CellClient::connect(&listed, None, RetryPolicy::default()).await.unwrap(), heard)
}

/// Returns two cells, and the client of a tenant `acme` that fills 92 % of its limit in the first.
async fn nearly_full() -> (TestCell, TestCell, Client) {
    let (west, east) = tokio::join!(TestCell::start("--quota-backend-bytes 1000000"), TestCell::start(""));
    let client = west.filled("acme").await;
    client.put("large", vec![0; 900_000]).await.unwrap();
    (west, east, client)
}

#[tokio::test]
async fn a_nearly_full_tenant_moves_although_its_history_is_compacted() {
    let (west, east, client) = nearly_full().await;
    let (mut from, heard) = overheard(&west, "the last write").await;
    let lease = client.grant_lease(Duration::from_secs(600)).await.unwrap().id;
    let mut content = Vec::new();
    let steps = Steps::before(Step::Prepare, async {
        client.revoke_lease(lease).await.unwrap();
        let lease = client.grant_lease(Duration::from_secs(600)).await.unwrap().id;
        client.put_with(PutRequest { lease, ..PutRequest::new("leased", "") }).await.unwrap();
        client.delete(KeyRange::key("a").into()).await.unwrap();
        let revision = client.put("b", "the last write").await.unwrap().revision;
        tokio::time::timeout(Duration::from_secs(60), heard.notified()).await.expect("the move reads ahead");
        client.compact(revision).await.unwrap();
        client.put("c", "").await.unwrap();
        content = west.content("acme").await;
    });
    let tenant = west.tenant("acme").await.unwrap();
    move_tenant(&mut from, &mut east.admin("to").await, &tenant, MoveOptions::default(), &steps).await.unwrap();
    assert_eq!(steps.taken(), moves::STEPS, "one attempt");
    drop(steps);
    assert_eq!(east.content("acme").await, content);
    let arrived = east.member.cell().tenant("acme").unwrap();
    let [(lease, _)] = arrived.reader().leases().unwrap()[..] else { panic!("want one lease") };
    assert_eq!(arrived.reader().lease_keys(lease).unwrap(), ["leased"]);
}

#[tokio::test]
async fn the_copy_of_a_nearly_full_tenant_is_compacted_before_it_serves() {
    let (west, east, client) = nearly_full().await;
    let copied_versions = async || {
        stop_before(Step::Pause, async |progress| moved(&west, "west", &east, "acme", progress).await).await;
        east.member.cell().arrivals()[0].usage.versions
    };
    assert_eq!(copied_versions().await, 4);
    client.compact(5).await.unwrap();
    assert_eq!(copied_versions().await, 3);
}

#[tokio::test]
async fn a_move_that_compactions_outrun_names_the_remedy() {
    struct Compacts(Client);
    #[tonic::async_trait]
    impl Progress for Compacts {
        async fn step(&self, _: &str, step: Step) {
            if step == Step::Prepare {
                self.0.compact(self.0.put("a", "").await.unwrap().revision).await.unwrap();
            }
        }
    }
    let (west, east) = &two_cells().await;
    let compacts = Compacts(west.filled("acme").await);
    let error = moved(west, "west", east, "acme", &compacts).await.unwrap_err().to_string();
    assert!(error.contains("copied: lengthen --etcd-compaction-interval"), "{error}");
    compacts.0.put("still", "served").await.unwrap();
    assert_eq!(east.unfinished().await.first(), None);
}
