//! Each cause, on the figures of a cell of three whose leader is m1.

use tenure_admin_api::v1::tenant_waits::Watch;

use super::shares::{Cause, verdict};
use super::window::{MemberWindow, TenantWindow};

/// Five seconds of healthy members, each with 100 calls of `acme` and of `globex`.
fn healthy() -> [MemberWindow; 3] {
    let tenant = TenantWindow { calls: 100, received_bytes: 100_000, work: 0.02, ..TenantWindow::default() };
    [1, 2, 3].map(|id| MemberWindow {
        id,
        name: format!("m{id}"),
        leader_id: 1,
        length: 5.0,
        cpu: 0.1,
        cpu_wait: 0.000_02,
        log_write: 0.002,
        apply: 0.000_2,
        round_trips: [1, 2, 3].into_iter().filter(|other| *other != id).map(|other| (other, 0.001)).collect(),
        tenants: ["acme", "globex"].map(|name| (name.to_string(), tenant.clone())).into(),
    })
}

/// Changes each member, and the tenants `acme` and `globex` there. Returns the largest share of
/// `acme`.
fn largest(change: impl Fn(&mut MemberWindow, &mut TenantWindow, &mut TenantWindow)) -> Option<(Cause, String)> {
    let mut members = healthy();
    for member in &mut members {
        let [mut acme, mut globex] = ["acme", "globex"].map(|name| member.tenants[name].clone());
        change(member, &mut acme, &mut globex);
        member.tenants = [("acme".to_string(), acme), ("globex".to_string(), globex)].into();
    }
    verdict("acme", &members, &[1, 2, 3]).shares.into_iter().next().map(|share| (share.cause, share.seen))
}

fn cause(change: impl Fn(&mut MemberWindow, &mut TenantWindow, &mut TenantWindow)) -> Option<Cause> {
    largest(change).map(|(cause, _)| cause)
}

/// Makes half of the calls writes of 200 ms.
fn write_slowly(tenant: &mut TenantWindow) {
    (tenant.slow_calls, tenant.slow, tenant.commit) = (50, 10.0, 10.0);
}

#[test]
fn the_store_is_not_the_cause_of_a_single_hiccup_or_of_a_flood_that_hurts_nobody() {
    assert_eq!(cause(|_, _, _| {}), None);
    assert_eq!(cause(|_, acme, _| (acme.slow_calls, acme.slow, acme.commit) = (1, 0.06, 0.06)), None);
    assert_eq!(cause(|member, _, globex| (member.cpu, globex.work) = (5.0, 4.0)), None);
}

#[test]
fn a_limit_and_a_pace_are_the_tenants_own() {
    let limited = cause(|_, acme, _| (acme.slow_calls, acme.slow, acme.queue, acme.limit) = (50, 10.0, 9.8, 9.7));
    assert_eq!(limited, Some(Cause::OwnLimit));

    let paced = cause(|_, acme, _| {
        write_slowly(acme);
        acme.pace = 9.0;
    });
    assert_eq!(paced, Some(Cause::OwnPace));
}

#[test]
fn slow_writes_are_blamed_on_what_costs_a_write_most() {
    let with = |change: fn(&mut MemberWindow)| {
        cause(|member, acme, _| {
            write_slowly(acme);
            change(member);
        })
    };
    assert_eq!(with(|member| member.log_write = 0.12), Some(Cause::Disk));
    assert_eq!(with(|member| member.round_trips.values_mut().for_each(|trip| *trip = 0.15)), Some(Cause::OtherMembers));
    assert_eq!(with(|_| {}), Some(Cause::OtherMembers), "nothing that is measured explains the wait");
}

#[test]
fn a_starved_machine_is_blamed_neither_on_its_disk_or_network_nor_on_its_busiest_tenant() {
    let starved = cause(|member, acme, globex| {
        write_slowly(acme);
        (member.cpu_wait, member.log_write, member.apply) = (0.02, 0.06, 0.01);
        member.round_trips.values_mut().for_each(|trip| *trip = 0.7);
        globex.work = 4.0;
    });
    assert_eq!(starved, Some(Cause::StarvedMachine));
}

#[test]
fn a_neighbour_is_named_if_it_really_uses_the_processors_or_the_disks() {
    let of_processors = largest(|member, acme, globex| {
        write_slowly(acme);
        (member.cpu, member.cpu_wait, globex.work) = (5.0, 0.02, 4.0);
    });
    let of_disks = largest(|member, acme, globex| {
        write_slowly(acme);
        (member.log_write, globex.received_bytes) = (0.1, 100 << 20);
    });
    for (cause, seen) in [of_processors.unwrap(), of_disks.unwrap()] {
        assert!(cause == Cause::Neighbour && seen.contains("\"globex\""), "{cause:?}: {seen}");
    }
}

#[test]
fn a_members_own_upkeep_is_not_blamed_on_its_busiest_tenant() {
    let found = cause(|member, acme, globex| {
        write_slowly(acme);
        (member.cpu, globex.work) = (2.0, 0.1);
    });
    assert_eq!(found, Some(Cause::OtherMembers));
}

#[test]
fn a_client_that_receives_slowly_is_not_blamed_on_the_store() {
    assert_eq!(cause(|_, acme, _| (acme.slow_calls, acme.slow, acme.confirm) = (50, 10.0, 0.1)), None);
}

#[test]
fn one_slow_disk_that_no_write_waits_for_is_not_blamed() {
    let found = cause(|member, acme, _| match member.id {
        3 => member.log_write = 2.0,
        _ => {
            write_slowly(acme);
            member.round_trips.values_mut().for_each(|trip| *trip = 0.15);
        }
    });
    assert_eq!(found, Some(Cause::OtherMembers));
}

#[test]
fn one_large_list_shows_among_very_many_fast_calls() {
    let found = cause(|_, acme, _| (acme.calls, acme.slow_calls, acme.slow, acme.list) = (10_000, 1, 2.0, 1.2));
    assert_eq!(found, Some(Cause::LargeList));
}

#[test]
fn a_watch_is_unread_unless_a_limit_holds_it_back() {
    let watch = || Some(Watch { lag_us: 30_000_000, is_unread: true, host: "10.0.4.7".to_string() });
    let (found, seen) = largest(|_, acme, _| acme.watch = watch()).unwrap();
    assert!(found == Cause::UnreadWatch && seen.contains("10.0.4.7"), "{found:?}: {seen}");
    assert_eq!(cause(|_, acme, _| (acme.watch, acme.limit) = (watch(), 4.0)), Some(Cause::OwnLimit));
}
