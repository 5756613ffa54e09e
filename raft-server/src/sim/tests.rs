//! Runs of the simulation: many seeds, the ones that found something, and deliberate mistakes.

use std::collections::BTreeSet;
use std::ops::Range;
use std::panic::UnwindSafe;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use raft::eraftpb::MessageType;
use rand::SeedableRng;
use rand::rngs::StdRng;
use tenure_storage::{Command, Envelope, PutRequest, TenantId};

use super::disk::Cut;
use super::member::Life;
use super::world::FAR_ROUND_TRIP;
use super::{Bug, Run, Violation, World, fatal, run, sickness};
use crate::PACED_LANE;
use crate::event::MembersChange;
use crate::transport::PeerMessage;

/// Seeds of `make test`, and of `make test-release`, which sets `TENURE_FULL`. `TENURE_SIM_SEEDS`
/// overrides both; 0 means without end.
const SEEDS: u64 = 60;
const SEEDS_FULL: u64 = 2_000;

/// Seeds that found a mistake which no other test covers, with a description. A seed stands for its
/// run only while the scheduler draws in the same way. A change of the scheduler removes the
/// entries, and keeps what they found as a test or as a [`Bug`], like [`Bug::LateRecord`].
const FOUND_BEFORE: [(u64, &str); 0] = [];

/// Runs a seed. A panic of a member is a violation too, because its assertions are checks.
fn run_in_scratch(seed: u64, bug: Bug) -> Result<Run, Violation> {
    in_scratch(|dir| run(seed, bug, dir))
}

fn run_sick(seed: u64, bug: Bug) -> Result<Run, Violation> {
    in_scratch(|dir| sickness::run(seed, bug, dir))
}

fn run_fatal(seed: u64, bug: Bug) -> Result<(Run, usize), Violation> {
    in_scratch(|dir| fatal::run(seed, bug, dir))
}

fn in_scratch<T>(run: impl FnOnce(&Path) -> Result<T, Violation> + UnwindSafe) -> Result<T, Violation> {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let ran = std::panic::catch_unwind(|| run(dir.path()));
    ran.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string));
        Err(Violation::Panicked(text.unwrap_or_default()))
    })
}

#[test]
fn no_seed_breaks_a_promise() {
    let Range { start: first, end: last } = tenure_seeds::chosen(SEEDS, SEEDS_FULL);
    for (seed, what) in FOUND_BEFORE {
        assert_eq!(run_in_scratch(seed, Bug::None).err(), None, "seed {seed}: {what}");
    }
    let (next, acknowledged) = (AtomicU64::new(first), AtomicU64::new(0));
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= last {
                        return;
                    }
                    let ran = run_sick(seed, Bug::None).and_then(|_| run_fatal(seed, Bug::None));
                    match ran.and_then(|_| run_in_scratch(seed, Bug::None)) {
                        Ok(run) => acknowledged.fetch_add(run.acknowledged as u64, Ordering::Relaxed),
                        Err(violation) => panic!("{violation:?}: make sim FIRST={seed} SEEDS=1"),
                    };
                }
            });
        }
    });
    let acknowledged = acknowledged.into_inner();
    assert!(acknowledged > 20 * (last - first), "runs in which nothing happens show nothing: {acknowledged}");
}

/// In these seeds four tenants exhaust the memory while a member is down.
#[test]
fn leaders_that_die_in_turn_wait_once_for_a_member_that_is_down() {
    for seed in [65, 420] {
        assert_eq!(run_fatal(seed, Bug::None).err(), None, "seed {seed}");
    }
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in 0..20 {
        assert_eq!(run_in_scratch(seed, Bug::None), run_in_scratch(seed, Bug::None), "seed {seed}");
    }
    assert_ne!(run_in_scratch(1, Bug::None), run_in_scratch(2, Bug::None));
}

/// Returns the first violation within some seeds.
fn found(bug: Bug) -> Option<Violation> {
    // Few seeds find this bug, so the search begins at one that did.
    let first = if matches!(bug, Bug::LateRole) { 508 } else { 0 };
    (first..1_000).chain(0..first).find_map(|seed| run_in_scratch(seed, bug).err())
}

#[test]
fn mistakes_made_on_purpose_are_found() {
    let stale = found(Bug::StaleRead);
    assert!(matches!(stale, Some(Violation::StaleRead { .. })), "{stale:?}");
    let twice = found(Bug::RetryTooEarly);
    assert!(matches!(twice, Some(Violation::Twice { .. })), "{twice:?}");
    let order = found(Bug::ApplyOutOfOrder);
    let seen =
        matches!(&order, Some(Violation::Differ { .. } | Violation::Lost { .. } | Violation::WatchDiffers { .. }));
    assert!(seen, "{order:?}");
    let dropped = found(Bug::DroppedEvent);
    assert!(matches!(dropped, Some(Violation::WatchDiffers { .. })), "{dropped:?}");
    let late_role = found(Bug::LateRole);
    assert!(matches!(late_role, Some(Violation::StaleRead { .. })), "{late_role:?}");
    let old_addresses = found(Bug::OldAddresses);
    assert!(matches!(old_addresses, Some(Violation::Stuck { .. })), "{old_addresses:?}");
    let late = found(Bug::LateRecord);
    // A voter that does not know that it is one gives no vote.
    let seen =
        matches!(late, Some(Violation::DifferInMembers { .. } | Violation::Panicked(_) | Violation::Stuck { .. }));
    assert!(seen, "{late:?}");
}

#[test]
fn mistakes_beside_a_sick_machine_are_found() {
    let found = |bug| (0..SEEDS).find_map(|seed| run_sick(seed, bug).err());
    for bug in [Bug::BlindToApply, Bug::NoStepDown, Bug::DeafToForwards] {
        let found = found(bug);
        assert!(matches!(found, Some(Violation::Unserved { .. } | Violation::Misjudged { .. })), "{bug:?}: {found:?}");
    }
    let silent = found(Bug::HeartbeatIsHealth);
    assert!(matches!(silent, Some(Violation::Misjudged { .. })), "{silent:?}");
    let restless = found(Bug::OthersArePrompt);
    assert!(matches!(restless, Some(Violation::NeedlessElection { .. })), "{restless:?}");
    let rotten = found(Bug::UnverifiedSnapshot);
    assert!(matches!(rotten, Some(Violation::Differ { .. } | Violation::DifferElsewhere { .. })), "{rotten:?}");
}

#[test]
fn mistakes_about_fatal_commands_are_found() {
    let found = |bug| (0..1_000).find_map(|seed| run_fatal(seed, bug).err());
    let silent = found(Bug::ForgottenLife);
    assert!(matches!(silent, Some(Violation::LostInSilence { .. })), "{silent:?}");
    // It also causes false alarms.
    assert!(found(Bug::OtherProposer).is_some());
    let dropped = found(Bug::NothingKept);
    assert!(matches!(dropped, Some(Violation::NotKept { .. })), "{dropped:?}");
    let half_changed = found(Bug::NothingDiscarded);
    assert!(half_changed.is_some());
}

#[test]
fn runs_with_fatal_commands_lose_writes_and_report_them() {
    let has_lost = |seed| run_fatal(seed, Bug::None).is_ok_and(|(_, lost)| lost > 0);
    assert!((0..SEEDS).any(has_lost), "an oracle that is never asked shows nothing");
}

/// Returns a group without trouble, and its leader.
fn led(founders: u64, dir: &Path) -> (World, u64) {
    led_at_distance(founders, dir, None)
}

fn led_at_distance(founders: u64, dir: &Path, round_trip: Option<Duration>) -> (World, u64) {
    let mut world = World::new(StdRng::seed_from_u64(0), founders, Bug::None, dir, round_trip);
    let everybody: Vec<u64> = (1..=founders).collect();
    rounds(&mut world, &everybody, &|world| leader(world, &everybody).is_some());
    let leader = leader(&world, &everybody).expect("one leads");
    // The first write creates the tenant.
    write(&mut world, leader, &everybody);
    (world, leader)
}

fn leader(world: &World, among: &[u64]) -> Option<u64> {
    among.iter().copied().find(|id| world.lives[id].handle().status().is_leader)
}

/// Ticks the clocks of these members until the condition holds.
fn rounds(world: &mut World, ticking: &[u64], until: &dyn Fn(&World) -> bool) {
    for _ in 0..500 {
        if until(world) {
            return;
        }
        world.round(ticking).expect("no promise is broken");
    }
    panic!("it does not come to that");
}

/// Of two writes, one has no lease that might be missing.
fn write(world: &mut World, member: u64, ticking: &[u64]) {
    let before = world.acknowledged;
    world.write(member);
    world.write(member);
    rounds(world, ticking, &|world| world.acknowledged > before);
}

/// A leader answers a request for a read at once if it is a quorum together with the member that
/// asks; see the essay of [`reads`](crate::reads). Here they are two of five, so they are not.
/// Their clocks stand still, so they do not notice that the others have elected another leader.
#[test]
fn a_leader_and_a_reader_that_are_too_few_confirm_nothing() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, old) = led(5, dir.path());
    let mut others = (1..=5).filter(|id| *id != old);
    let reader = others.next().expect("there are five");
    let others: Vec<u64> = others.collect();
    world.cut_off(&BTreeSet::from([old, reader]));
    rounds(&mut world, &others, &|world| leader(world, &others).is_some());
    write(&mut world, others[0], &others);
    world.read(reader);
    world.read(old);
    for _ in 0..20 {
        world.round(&others).expect("no promise is broken");
    }
    assert_eq!(leader(&world, &[old]), Some(old), "nobody told it");
    assert_eq!(world.reading.len(), 2, "nobody may answer");
    world.cut.clear();
    rounds(&mut world, &[1, 2, 3, 4, 5], &|world| world.reading.is_empty());
}

/// The disk of a leader hangs. The others follow it, because it still sends heartbeats, and commit
/// what it sends. But it applies nothing, so its clients would wait for a write, a read or a lease
/// for ever.
#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, old) = led(3, dir.path());
    let everybody = [1, 2, 3];
    let others: Vec<u64> = everybody.into_iter().filter(|id| *id != old).collect();
    world.lives.get_mut(&old).expect("it lives").disk_hangs = true;
    world.write(old);
    rounds(&mut world, &everybody, &|world| leader(world, &others).is_some());
    write(&mut world, others[0], &everybody);
    world.lives.get_mut(&old).expect("it lives").disk_hangs = false;
    write(&mut world, old, &everybody);
}

/// In a group of three, the leader and the member that asks are a quorum. The read needs no answer
/// but the leader's.
#[test]
fn a_leader_and_a_reader_that_are_a_quorum_ask_nobody_else() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader) = led(3, dir.path());
    let reader = (1..=3).find(|id| *id != leader).expect("there are three");
    for _ in 0..3 {
        world.round(&[]).expect("no promise is broken");
    }
    world.read(reader);
    // The request, and the answer.
    for _ in 0..3 {
        world.round(&[]).expect("no promise is broken");
    }
    assert!(world.reading.is_empty());
    // A reader of the leader needs the answer of one follower. No clock ticks, so raft asks nobody.
    world.read(leader);
    for _ in 0..3 {
        world.round(&[]).expect("no promise is broken");
    }
    assert!(world.reading.is_empty());
}

/// Returns a group at rest, its leader and a follower, one round trip after a write at that
/// follower: the follower has just received the leader's answer.
fn one_round_trip_after_a_write(founders: u64, dir: &Path) -> (World, u64, u64) {
    let (mut world, leader) = led(founders, dir);
    let follower = leader % founders + 1;
    without_ticks(&mut world, 10);
    world.write(follower);
    without_ticks(&mut world, 2);
    (world, leader, follower)
}

/// Lets messages travel this many times.
fn without_ticks(world: &mut World, rounds: usize) {
    for _ in 0..rounds {
        world.round(&[]).expect("no promise is broken");
    }
}

#[test]
fn a_write_at_a_follower_takes_one_round_trip_only_if_two_disks_of_three_have_it() {
    for (founders, disk_hangs, acknowledged) in [(3, false, 1), (3, true, 0), (5, false, 0)] {
        let dir = tempfile::tempdir().expect("a directory for snapshots");
        let (mut world, _, follower) = one_round_trip_after_a_write(founders, dir.path());
        let before = world.acknowledged;
        world.lives.get_mut(&follower).expect("it lives").disk_hangs = disk_hangs;
        without_ticks(&mut world, 1);
        assert_eq!(world.acknowledged - before, acknowledged, "{founders} members, disk hangs: {disk_hangs}");
    }
}

#[test]
fn a_leader_does_not_vouch_for_what_its_disk_lacks() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader) = led(3, dir.path());
    without_ticks(&mut world, 10);
    let (follower, before) = (leader % 3 + 1, world.acknowledged);
    world.cut_off(&BTreeSet::from([leader, follower]));
    world.lives.get_mut(&leader).expect("it lives").disk_hangs = true;
    world.write(follower);
    without_ticks(&mut world, 10);
    assert_eq!(world.acknowledged, before);
    world.lives.get_mut(&leader).expect("it lives").disk_hangs = false;
    without_ticks(&mut world, 10);
    assert_eq!(world.acknowledged, before + 1);
}

/// The leader hears of no disk but its own, so its commit index stays behind the write.
#[test]
fn reads_see_a_write_that_only_a_follower_knows_to_be_committed() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader, follower) = one_round_trip_after_a_write(3, dir.path());
    let (third, before) = (follower % 3 + 1, world.acknowledged);
    world.cut_off(&BTreeSet::from([follower]));
    world.lives.get_mut(&third).expect("it lives").disk_hangs = true;
    without_ticks(&mut world, 1);
    assert_eq!(world.acknowledged, before + 1);
    world.read(leader);
    world.read(third);
    // With ticks, so that raft repeats a round for which the follower was asked.
    for _ in 0..8 {
        world.round(&[leader]).expect("no read is stale");
    }
    assert_eq!(world.reading.len(), 2);
    world.lives.get_mut(&third).expect("it lives").disk_hangs = false;
    without_ticks(&mut world, 10);
    assert!(world.reading.is_empty());
}

/// Proposes this many writes at a member, one in each step of the messages.
fn write_in_a_row(world: &mut World, member: u64, writes: usize) {
    for _ in 0..writes {
        world.write(member);
        without_ticks(world, 1);
    }
}

#[test]
fn batches_follow_each_other_only_between_members_that_are_far() {
    // Between near members only full batches follow the first.
    let near = Some(Duration::from_micros(200));
    for (round_trip, entries) in [(None, 1..=4), (near, 1..=4), (Some(FAR_ROUND_TRIP), 16..=16)] {
        for is_at_leader in [true, false] {
            let dir = tempfile::tempdir().expect("a directory for snapshots");
            let (mut world, leader) = led_at_distance(3, dir.path(), round_trip);
            without_ticks(&mut world, 10);
            let last_index = |world: &World| world.lives[&leader].handle().status().last_index;
            let before = last_index(&world);
            // Nothing that the leader sends arrives, so no batch is answered.
            world.cut = (1..=3).map(|to| (leader, to)).collect();
            write_in_a_row(&mut world, if is_at_leader { leader } else { leader % 3 + 1 }, 20);
            let made = last_index(&world) - before;
            assert!(entries.contains(&made), "{made} at {round_trip:?}, at the leader: {is_at_leader}");
        }
    }
}

#[test]
fn a_reader_does_not_wait_for_entries_that_were_lost_with_their_leader() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, old) = led_at_distance(3, dir.path(), Some(FAR_ROUND_TRIP));
    without_ticks(&mut world, 10);
    let others = [old % 3 + 1, (old + 1) % 3 + 1];
    others.iter().for_each(|id| world.lives.get_mut(id).expect("it lives").disk_hangs = true);
    write_in_a_row(&mut world, others[0], 5);
    without_ticks(&mut world, 2);
    world.read(old);
    without_ticks(&mut world, 4);
    assert_eq!(world.reading.len(), 1, "its read point is the last of those entries");
    world.cut_off(&BTreeSet::from([old]));
    for id in others {
        world.lose(id);
        world.begin(id);
    }
    rounds(&mut world, &others, &|world| leader(world, &others).is_some());
    world.cut.clear();
    // Half as many ticks as a reader may wait.
    for _ in 0..20 {
        world.round(&[1, 2, 3]).expect("no read is stale");
    }
    assert!(world.reading.is_empty());
}

/// A leader that does not know yet that it was replaced asks a follower for its readers. A follower
/// that follows the new leader, or has only voted for it, does not answer.
#[test]
fn a_leader_that_was_replaced_reads_nothing() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, old) = led(3, dir.path());
    let others: Vec<u64> = (1..=3).filter(|id| *id != old).collect();
    world.cut_off(&BTreeSet::from([old]));
    rounds(&mut world, &others, &|world| leader(world, &others).is_some());
    write(&mut world, others[0], &others);
    world.cut.clear();
    world.read(old);
    world.arrive().expect("no promise is broken");
    rounds(&mut world, &[1, 2, 3], &|world| world.reading.is_empty());
    assert_eq!(leader(&world, &[old]), None, "it heard of it with the answer");
}

/// Installing a snapshot takes longer than an election timeout, and the leader is gone. Raft
/// panicked when such a member became a candidate. A seed in six thousand found it.
#[test]
fn a_member_that_installs_a_snapshot_does_not_stand_for_election() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader) = led(3, dir.path());
    let mut others: Vec<u64> = (1..=3).collect();
    let late = others.remove(if leader == 3 { 0 } else { 2 });
    world.cut_off(&BTreeSet::from([late]));
    for _ in 0..20 {
        write(&mut world, leader, &others);
    }
    world.disks[&leader].flush_state();
    write(&mut world, leader, &others);
    world.cut.clear();
    for _ in 0..500 {
        for id in &others {
            let life = world.lives.get_mut(id).expect("it is alive");
            life.tick().and_then(|()| life.work_off()).expect("memory has no faults");
        }
        let life = world.lives.get_mut(&late).expect("it is alive");
        life.turn(usize::MAX).expect("memory has no faults");
        if life.is_installing() {
            break;
        }
        life.work_off().expect("memory has no faults");
        world.arrive().expect("no promise is broken");
    }
    let life = world.lives.get_mut(&late).expect("it is alive");
    assert!(life.is_installing(), "there was a snapshot to install");
    for _ in 0..100 {
        life.tick().expect("memory has no faults");
    }
    assert!(life.is_installing(), "its log and its state did nothing meanwhile");
    rounds(&mut world, &[1, 2, 3], &|world| !world.lives[&late].is_installing());
    write(&mut world, late, &[1, 2, 3]);
}

/// Before a member becomes a candidate, raft searches everything that is committed and not applied.
/// If that is much, it has to be applied first.
#[test]
fn a_member_that_has_much_to_apply_does_not_stand_for_election() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader) = led(3, dir.path());
    let late = if leader == 3 { 1 } else { 3 };
    for _ in 0..200 {
        world.write(leader);
        for (id, life) in &mut world.lives {
            let worked = if *id == late { life.work_but_apply() } else { life.work_off() };
            worked.expect("memory has no faults");
        }
        world.arrive().expect("no promise is broken");
    }
    world.cut_off(&BTreeSet::from([late]));
    let asks_for_votes = |life: &mut Life| {
        life.take_sent();
        for _ in 0..100 {
            life.tick().and_then(|()| life.work_but_apply()).expect("memory has no faults");
        }
        let asks = |message: &PeerMessage| matches!(message, PeerMessage::Raft(raft) if raft.msg_type == MessageType::MsgRequestPreVote);
        life.take_sent().messages.iter().any(asks)
    };
    let life = world.lives.get_mut(&late).expect("it lives");
    assert!(!asks_for_votes(life));
    life.work_off().expect("memory has no faults");
    assert!(asks_for_votes(life));
}

/// A sole voter reads what it has applied. But a learner hears of commits too, may have applied
/// more, and answers its own clients. A seed in six thousand found it.
#[test]
fn a_sole_voter_with_a_learner_does_not_read_freely() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, _) = led(1, dir.path());
    let reads_freely = |world: &World| world.lives[&1].handle().read_point_now().is_some();
    assert!(reads_freely(&world));
    world.propose_change(1, MembersChange::AddLearner(2));
    rounds(&mut world, &[1, 2], &|world| world.lives[&2].handle().status().is_learner);
    write(&mut world, 2, &[1, 2]);
    assert!(!reads_freely(&world));
    // It does not ask the learner either, because a read would then wait for a learner that is
    // away.
    world.cut_off(&BTreeSet::from([2]));
    world.read(1);
    world.round(&[]).expect("no promise is broken");
    assert!(world.reading.is_empty());
    world.cut.clear();
    world.propose_change(1, MembersChange::Remove(2));
    rounds(&mut world, &[1, 2], &reads_freely);
}

/// Each member paces its own floods. Without the leader's rule, an ordinary write would wait behind
/// the large values of all members.
#[test]
fn a_paced_command_waits_for_the_one_before_and_others_pass_it() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader) = led_at_distance(3, dir.path(), Some(FAR_ROUND_TRIP));
    let entries_after = |world: &mut World, lane: u32| {
        let put = Command::Put(PutRequest::new("k", "v"));
        let command = Envelope::new(TenantId(2), leader, put).encode();
        let answer = world.lives[&leader].handle().enqueue(lane, command, None).expect("there is room");

        let last_index = |world: &World| world.lives[&leader].handle().status().last_index;
        let before = last_index(world);
        world.life(leader).work_off().expect("the power is there");
        (answer, last_index(world) - before)
    };

    let proposed = [PACED_LANE | 1, PACED_LANE | 2, 3].map(|lane| entries_after(&mut world, lane));
    assert_eq!(proposed.each_ref().map(|(_, entries)| *entries), [1, 0, 1]);

    let last_index = world.lives[&leader].handle().status().last_index + 1;
    rounds(&mut world, &[], &|world| world.lives[&leader].handle().status().applied_index >= last_index);
}

/// One of two members is removed, and stops when it hears that this is committed. If the other one
/// lost power before it had written the new configuration, it would come back with two voters, and
/// nobody would be there to vote for it.
#[test]
fn who_is_removed_hears_of_it_when_that_is_on_the_disk() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, stays) = led(2, dir.path());
    let goes = 3 - stays;
    world.round(&[]).expect("no promise is broken");
    world.propose_change(stays, MembersChange::Remove(goes));
    // Both write the entry, and the answer of the removed one arrives.
    for id in [stays, goes] {
        world.lives.get_mut(&id).expect("it lives").work_off().expect("the power is there");
        world.arrive().expect("no promise is broken");
    }
    world.disks[&stays].log.cut_power(Cut { batches: 0, last_is_whole: false });
    let life = world.lives.get_mut(&stays).expect("it lives");
    assert!(life.turn(usize::MAX).is_err(), "what it writes first is who is in the group");
    world.lose(stays);
    world.arrive().expect("no promise is broken");
    let life = world.lives.get_mut(&goes).expect("it lives");
    life.work_off().expect("the power is there");
    assert!(!*life.handle().removed().borrow(), "it is still needed");

    world.begin(stays);
    rounds(&mut world, &[1, 2], &|world| leader(world, &[1, 2]).is_some());
    write(&mut world, stays, &[1, 2]);
}

/// Between members that are far, some batch is always under way.
#[test]
fn steady_writes_do_not_hold_a_change_of_members_back() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader) = led_at_distance(3, dir.path(), Some(FAR_ROUND_TRIP));
    write_in_a_row(&mut world, leader, 5);
    world.propose_change(leader, MembersChange::AddLearner(4));
    write_in_a_row(&mut world, leader, 10);
    assert_eq!(world.lives[&leader].conf().state.learners, [4]);
    without_ticks(&mut world, 20);
    assert!((0..world.writes_requested()).all(|number| world.is_answered(number)));
}

#[test]
fn a_waiting_change_of_members_is_not_made_once_its_caller_has_left() {
    let dir = tempfile::tempdir().expect("a directory for snapshots");
    let (mut world, leader) = led(3, dir.path());
    without_ticks(&mut world, 10);
    world.life(leader).disk_hangs = true;
    write_in_a_row(&mut world, leader, 1);
    world.propose_change(leader, MembersChange::AddLearner(4));
    without_ticks(&mut world, 5);
    world.changes.clear();
    world.life(leader).disk_hangs = false;
    write(&mut world, leader, &[1, 2, 3]);
    without_ticks(&mut world, 10);
    assert!(world.lives[&leader].conf().state.learners.is_empty());
}
