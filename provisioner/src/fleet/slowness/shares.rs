//! Divides the time that a tenant has lost among the causes. Times are seconds.
//!
//! A limit, a pace, a list and a watch are measured directly. The wait for replication is not,
//! because a write waits for disks, the network and processors at once. It is divided by what each
//! of those costs one write now.

use std::collections::BTreeMap;

use super::window::{MemberWindow, TenantWindow, seconds};
use crate::output::bytes;

/// A tenant is slow if it loses this part of the time, summed over its calls.
const LOST_PART_MIN: f64 = 0.05;

/// A few slow calls among very many are no trouble, unless they take this long.
const SLOW_CALLS_PART_MIN: f64 = 0.01;
const VERY_SLOW_CALL: f64 = 0.5;

/// How often a write waits for a processor on its way, how often a sync of the log does, and how
/// often a round trip does at each of its ends.
const WAKES_PER_WRITE: f64 = 8.0;
const WAKES_PER_SYNC: f64 = 3.0;
const WAKES_PER_TRIP: f64 = 4.0;

/// A round trip says nothing of the network if its two ends together wait so long for a processor.
const TRIP_CPU_WAITS_MAX: f64 = 0.02;

/// A call waits for the end of the step before its own, and steps differ. So a measured cost
/// explains a wait of up to so many times its length.
const EXPLAINS_MAX: f64 = 3.0;

/// A tenant floods the processors from this many on, and the disks from this rate on. It must also
/// cause at least half of all load.
const FLOOD_PROCESSORS: f64 = 0.25;
const FLOOD_BYTES_PER_SECOND: f64 = (4 << 20) as f64;

/// A tenant's work in threads and in `apply` causes further work in raft, the engine and the
/// kernel, up to so many times as much in all.
const CPU_PER_WORK_MAX: f64 = 4.0;

/// What makes a tenant slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    OwnLimit,
    OwnPace,
    Neighbour,
    Disk,
    OtherMembers,
    StarvedMachine,
    LargeList,
    UnreadWatch,
}

/// One cause, with its part of the lost time.
#[derive(Clone, Debug)]
pub struct Share {
    pub cause: Cause,
    /// From 0 to 1.
    pub part: f64,
    /// The measurement that shows the cause.
    pub seen: String,
}

/// How a tenant has fared between two readings.
#[derive(Clone, Debug, Default)]
pub struct Verdict {
    pub seconds: f64,
    pub calls: u64,
    pub slow_calls: u64,
    /// The sum over the slow calls.
    pub slow_seconds: f64,
    /// The largest first. Empty: the store has not made the tenant slow.
    pub shares: Vec<Share>,
}

/// A cause, and the measurement that shows it.
type Blame = (Cause, String);

/// The lost time by cause. Each keeps the measurement of its largest entry.
#[derive(Default)]
struct Ledger(BTreeMap<Cause, Account>);

#[derive(Default)]
struct Account {
    lost: f64,
    largest: f64,
    seen: String,
}

impl Ledger {
    fn add(&mut self, (cause, seen): Blame, lost: f64) {
        if lost <= 0.0 {
            return;
        }

        let account = self.0.entry(cause).or_default();
        account.lost += lost;
        if lost > account.largest {
            account.largest = lost;
            account.seen = seen;
        }
    }

    fn lost(&self) -> f64 {
        self.0.values().map(|account| account.lost).sum()
    }

    fn into_shares(self) -> Vec<Share> {
        let all = self.lost();
        let share = |(cause, account): (Cause, Account)| Share { cause, part: account.lost / all, seen: account.seen };
        let mut shares = Vec::from_iter(self.0.into_iter().map(share));
        shares.sort_by(|one, other| other.part.total_cmp(&one.part));
        shares
    }
}

pub(super) fn verdict(tenant: &str, members: &[MemberWindow], voters: &[u64]) -> Verdict {
    let scene = Scene { tenant, members, voters };
    let mut verdict = Verdict { seconds: scene.length(), ..Verdict::default() };
    let mut ledger = Ledger::default();
    let mut is_held_or_lags = false;
    for member in members {
        let Some(own) = member.tenants.get(tenant) else { continue };
        verdict.calls += own.calls;
        verdict.slow_calls += own.slow_calls;
        verdict.slow_seconds += own.slow;
        is_held_or_lags |= own.watch.is_some() || own.limit + own.pace + own.engine >= LOST_PART_MIN * member.length;
        scene.divide(member, own, &mut ledger);
    }

    // The rest went into sending responses to slow clients.
    let is_in_store = ledger.lost() >= verdict.slow_seconds / 4.0;
    if is_held_or_lags || (verdict.has_slow_calls() && is_in_store) {
        verdict.shares = ledger.into_shares();
    }
    verdict
}

impl Verdict {
    fn has_slow_calls(&self) -> bool {
        let slow_calls = self.slow_calls as f64;
        let are_many = slow_calls >= SLOW_CALLS_PART_MIN * self.calls as f64;
        let are_very_slow = self.slow_seconds >= VERY_SLOW_CALL * slow_calls;
        self.slow_seconds >= LOST_PART_MIN * self.seconds && (are_many || are_very_slow)
    }
}

/// One tenant, and the members of its cell that have answered.
struct Scene<'a> {
    tenant: &'a str,
    members: &'a [MemberWindow],
    voters: &'a [u64],
}

impl Scene<'_> {
    fn length(&self) -> f64 {
        self.members.iter().map(|member| member.length).fold(0.0, f64::max)
    }

    /// Enters what the tenant has lost at one member.
    fn divide(&self, member: &MemberWindow, own: &TenantWindow, ledger: &mut Ledger) {
        let name = &member.name;
        ledger.add((Cause::OwnLimit, format!("its rates held it back for {} at {name}", time(own.limit))), own.limit);
        ledger.add(self.own_load(), own.pace);
        ledger.add((Cause::Disk, format!("the engine of {name} is behind with its compactions")), own.engine);

        // A limit holds a call back before its work, and a response after it.
        let sending = (own.slow - own.queue - own.confirm - own.read - own.list - own.commit).max(0.0);
        let queue = (own.queue - own.limit).max(0.0);
        let sending = (sending - (own.limit - own.queue).max(0.0)).max(0.0);
        let (list, sending) = if own.list > 0.0 { (own.list + sending, 0.0) } else { (0.0, sending) };
        ledger.add(
            (Cause::LargeList, format!("reading and sending large responses took {} at {name}", time(list))),
            list,
        );

        let of_processors = self.of_processors(member);
        if let Some(blame) = of_processors.clone() {
            ledger.add(blame, sending);
        }
        let slow_read = (Cause::Disk, format!("small reads took {} at {name}", time(own.read)));
        ledger.add(of_processors.clone().unwrap_or(slow_read), own.read);
        let slow_request = (Cause::OwnPace, format!("its requests took {} to reach {name} whole", time(queue)));
        ledger.add(of_processors.clone().unwrap_or(slow_request), queue);

        let replication = own.confirm + (own.commit - own.pace - own.engine).max(0.0);
        self.divide_replication(member, own.calls, replication, ledger);

        if let Some(watch) = &own.watch {
            let lag = seconds(watch.lag_us);
            let blame = if !watch.is_unread {
                let catches_up = format!("a watch has read history at {name} for {}", time(lag));
                of_processors.unwrap_or((Cause::LargeList, catches_up))
            } else if own.limit > 0.0 {
                (Cause::OwnLimit, format!("its rates hold a watch back by {} at {name}", time(lag)))
            } else {
                let from = if watch.host.is_empty() { String::new() } else { format!(" at {}", watch.host) };
                (Cause::UnreadWatch, format!("events have waited at {name} for {}, for a client{from}", time(lag)))
            };
            ledger.add(blame, lag.min(member.length));
        }
    }

    fn divide_replication(&self, member: &MemberWindow, calls: u64, waited: f64, ledger: &mut Ledger) {
        let costs = [
            self.cost_of_log(member),
            self.cost_of_apply(member),
            self.cost_of_network(member),
            self.cost_of_cpu(member),
        ];
        let costs = Vec::from_iter(costs.into_iter().flatten());
        let of_one_write: f64 = costs.iter().map(|(_, cost)| cost).sum();

        let explained = waited.min(of_one_write * EXPLAINS_MAX * calls as f64);
        if explained > 0.0 {
            for (blame, cost) in costs {
                ledger.add(blame, explained * cost / of_one_write);
            }
        }

        // An election, lost packets, or a stall that the means hide.
        let name = &member.name;
        let rest = waited - explained;
        let blame = if self.voters.len() > 1 {
            (
                Cause::OtherMembers,
                format!("{name} waited {} for them, although disks and round trips are fast", time(rest)),
            )
        } else {
            (Cause::Disk, format!("{name} waited {} for its log and its engine", time(rest)))
        };
        ledger.add(self.cost_of_cpu(member).map_or(blame, |(of_processors, _)| of_processors), rest);
    }

    /// A write waits for the log of its own member, and for those of a majority.
    fn cost_of_log(&self, member: &MemberWindow) -> Option<(Blame, f64)> {
        let cost = |of: &MemberWindow| (of.log_write - WAKES_PER_SYNC * of.cpu_wait).max(0.0);
        let mut voters = Vec::from_iter(self.members.iter().filter(|of| self.voters.contains(&of.id)));
        voters.sort_by(|one, other| cost(one).total_cmp(&cost(other)));

        let needed = voters.into_iter().take(self.voters.len() / 2 + 1).chain([member]);
        let slowest = needed.max_by(|one, other| cost(one).total_cmp(&cost(other)))?;
        let seen = format!("a write of the log takes {} at {}", time(slowest.log_write), slowest.name);
        Some((self.flood_of_disks().unwrap_or((Cause::Disk, seen)), cost(slowest)))
    }

    fn cost_of_apply(&self, member: &MemberWindow) -> Option<(Blame, f64)> {
        let cost = (member.apply - member.cpu_wait).max(0.0);
        let heavy = member.tenants.iter().find(|(_, of)| of.apply >= FLOOD_PROCESSORS * member.length);
        let blame = match heavy {
            Some((name, _)) if name == self.tenant => self.own_load(),
            Some((name, of)) => {
                let percent = 100.0 * of.apply / member.length;
                (
                    Cause::Neighbour,
                    format!("the writes of {name:?} take {percent:.0} % of the time of apply at {}", member.name),
                )
            }
            None => (Cause::Disk, format!("a round of apply takes {} at {}", time(member.apply), member.name)),
        };
        Some((blame, cost))
    }

    /// A follower waits for the leader, and the leader for a majority.
    fn cost_of_network(&self, member: &MemberWindow) -> Option<(Blame, f64)> {
        let mut trips = Vec::from_iter(member.round_trips.iter().filter(|(id, _)| self.voters.contains(id)));
        trips.sort_by(|(_, one), (_, other)| one.total_cmp(other));

        let of_majority = trips.get((self.voters.len() / 2).checked_sub(1)?);
        let (id, trip) = *trips.iter().find(|(id, _)| **id == member.leader_id).or(of_majority)?;
        let other = self.member(*id).map_or_else(|| format!("member {id:x}"), |other| other.name.clone());
        let seen = format!("a round trip from {} to {other} takes {}", member.name, time(*trip));
        let cpu_waits = member.cpu_wait + self.member(*id).map_or(0.0, |other| other.cpu_wait);
        if cpu_waits >= TRIP_CPU_WAITS_MAX {
            return None;
        }
        Some(((Cause::OtherMembers, seen), (trip - WAKES_PER_TRIP * cpu_waits).max(0.0)))
    }

    /// A write needs the processors of its own member, and those of the leader.
    fn cost_of_cpu(&self, member: &MemberWindow) -> Option<(Blame, f64)> {
        let leader = self.member(member.leader_id).filter(|leader| leader.cpu_wait > member.cpu_wait);
        let slowest = leader.unwrap_or(member);
        Some((self.of_processors(slowest)?, WAKES_PER_WRITE * slowest.cpu_wait))
    }

    fn member(&self, id: u64) -> Option<&MemberWindow> {
        self.members.iter().find(|member| member.id == id)
    }

    /// Returns who keeps a member's threads from their work, if anybody does.
    fn of_processors(&self, member: &MemberWindow) -> Option<Blame> {
        self.flood_of_processors().or_else(|| {
            let wait = time(member.starved_wait()?);
            let used = member.cpu / member.length;
            let seen = format!(
                "a thread of {} waits {wait} for a processor, while the member uses {used:.2} of one",
                member.name
            );
            Some((Cause::StarvedMachine, seen))
        })
    }

    /// A tenant's time in threads includes their waits, so only its part of the real time counts.
    fn flood_of_processors(&self) -> Option<Blame> {
        let all: f64 = self.members.iter().map(|member| member.cpu / member.length).sum();
        let mut processors = BTreeMap::<&str, f64>::new();
        for member in self.members {
            let work: f64 = member.tenants.values().map(|of| of.work).sum();
            for (name, of) in member.tenants.iter().filter(|(_, of)| of.work > 0.0) {
                // A member also works for no tenant, as in engine compactions.
                let cpu = (of.work / work * member.cpu).min(CPU_PER_WORK_MAX * of.work);
                *processors.entry(name).or_default() += cpu / member.length;
            }
        }

        let (name, used) = processors.into_iter().find(|(_, used)| *used >= FLOOD_PROCESSORS.max(all / 2.0))?;
        Some(self.of_flood(name, format!("{name:?} takes {used:.2} of the {all:.2} processors that the members use")))
    }

    fn flood_of_disks(&self) -> Option<Blame> {
        let mut rates = BTreeMap::<&str, u64>::new();
        for (name, of) in self.members.iter().flat_map(|member| &member.tenants) {
            *rates.entry(name).or_default() += of.received_bytes;
        }

        let all: u64 = rates.values().sum();
        let least = FLOOD_BYTES_PER_SECOND * self.length();
        let (name, written) = rates.into_iter().find(|(_, written)| *written >= all / 2 && *written as f64 >= least)?;
        Some(self.of_flood(name, format!("{name:?} has written {} in {}", bytes(written), time(self.length()))))
    }

    fn of_flood(&self, name: &str, seen: String) -> Blame {
        if name == self.tenant { self.own_load() } else { (Cause::Neighbour, seen) }
    }

    /// Returns the blame for time that the tenant's own load has cost it.
    fn own_load(&self) -> Blame {
        let own = || self.members.iter().filter_map(|member| member.tenants.get(self.tenant));
        let lists: f64 = own().map(|own| own.list).sum();
        if lists > 0.0 && 4.0 * lists >= own().map(|own| own.work).sum() {
            return (Cause::LargeList, format!("reading large responses took {}", time(lists)));
        }

        let calls: u64 = own().map(|own| own.calls).sum();
        let received = bytes(own().map(|own| own.received_bytes).sum());
        (Cause::OwnPace, format!("it has made {calls} calls with {received} in {}", time(self.length())))
    }
}

fn time(seconds: f64) -> String {
    match seconds {
        1.0.. => format!("{seconds:.1} s"),
        0.01.. => format!("{:.0} ms", seconds * 1e3),
        _ => format!("{:.1} ms", seconds * 1e3),
    }
}
