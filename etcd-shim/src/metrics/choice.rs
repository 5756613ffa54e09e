//! Chooses the tenants that have series of their own, in a cell with too many for all.
//!
//! These are the busiest tenants, and some that are in each kind of [`Trouble`]. So each alert on a
//! tenant can name any tenant.
//!
//! What must hold: a tenant loses its place only to one whose trouble is much worse, because an
//! alert needs the series for up to an hour. No trouble takes the places of another kind.
//!
//! Each member chooses by its own calls. A member that leaves a tenant out has too few failed or
//! slow calls of it for an alert. So a ratio over the other members is never too low to fire one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_storage::TenantId;

/// Each kind of trouble has one place for so many places of busy tenants.
const BUSY_PER_TROUBLED: usize = 5;

/// Time after which half of a tenant's weight is forgotten.
const HALF_LIFE: Duration = Duration::from_secs(600);

/// A tenant takes the place of another only if it has so many times the weight.
const LEAD: f64 = 2.0;

/// Time for which a weight counts after it has last grown. No alert's rate looks further back.
const KEPT_FOR: Duration = Duration::from_secs(900);

/// What may fire an alert of `deploy/prometheus/alerts.yaml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    Throttled,
    LargeList,
    WatchLags,
    DoesNotCompact,
    AlmostFull,
    CallsSlow,
    CallsFail,
    RefusesWrites,
    Alarm,
}

/// What a scrape has found of one tenant since the scrape before.
pub(super) struct Sighting {
    pub(super) tenant: TenantId,
    /// It counts as the busiest, whatever it does.
    pub(super) is_first: bool,
    pub(super) requests: u64,
    /// Each with its severity, which compares only within that kind.
    pub(super) troubles: Vec<(Trouble, f64)>,
}

#[derive(Default)]
pub(super) struct Choice {
    chosen_at: Option<Instant>,
    busy: Ranking,
    troubled: BTreeMap<Trouble, Ranking>,
}

impl Choice {
    /// Chooses up to `places` busy tenants, and those in trouble. `sightings` has all tenants.
    pub(super) fn choose(&mut self, sightings: &[Sighting], places: usize, now: Instant) {
        let elapsed = self.chosen_at.replace(now).map_or(Duration::ZERO, |before| now - before);
        for ranking in self.troubled.values_mut().chain([&mut self.busy]) {
            ranking.age(elapsed, now);
        }

        for sighting in sightings {
            let requests = if sighting.is_first { f64::INFINITY } else { sighting.requests as f64 };
            self.busy.add(sighting.tenant, requests, now);
            for (trouble, severity) in &sighting.troubles {
                self.troubled.entry(*trouble).or_default().add(sighting.tenant, *severity, now);
            }
        }

        self.busy.place(sightings.iter().map(|sighting| sighting.tenant).collect(), places);
        for ranking in self.troubled.values_mut() {
            let without_series = ranking.weights.keys().filter(|tenant| !self.busy.placed.contains(tenant));
            ranking.place(without_series.copied().collect(), places.div_ceil(BUSY_PER_TROUBLED));
        }
    }

    pub(super) fn has(&self, tenant: TenantId) -> bool {
        self.troubled.values().chain([&self.busy]).any(|ranking| ranking.placed.contains(&tenant))
    }
}

/// The tenants that compete for one kind of place.
#[derive(Default)]
struct Ranking {
    weights: BTreeMap<TenantId, Weight>,
    placed: BTreeSet<TenantId>,
}

/// A tenant's requests, or the severities of its trouble. Older ones count less.
struct Weight {
    sum: f64,
    added_at: Instant,
}

impl Ranking {
    fn age(&mut self, elapsed: Duration, now: Instant) {
        self.weights.retain(|_, weight| now < weight.added_at + KEPT_FOR);

        let kept_part = 0.5_f64.powf(elapsed.div_duration_f64(HALF_LIFE));
        for weight in self.weights.values_mut() {
            weight.sum *= kept_part;
        }
    }

    fn add(&mut self, tenant: TenantId, amount: f64, now: Instant) {
        if amount > 0.0 {
            let before = self.weights.get(&tenant).map_or(0.0, |weight| weight.sum);
            self.weights.insert(tenant, Weight { sum: before + amount, added_at: now });
        }
    }

    /// Gives the places to the heaviest candidates. Among equals the older tenant wins.
    fn place(&mut self, candidates: Vec<TenantId>, places: usize) {
        let mut ranked = Vec::from_iter(candidates.into_iter().map(|tenant| (self.claim(tenant), tenant)));
        ranked.sort_by(|(one, older), (other, newer)| other.total_cmp(one).then(older.cmp(newer)));
        self.placed = ranked.into_iter().take(places).map(|(_, tenant)| tenant).collect();
    }

    fn claim(&self, tenant: TenantId) -> f64 {
        let sum = self.weights.get(&tenant).map_or(0.0, |weight| weight.sum);
        if self.placed.contains(&tenant) { sum * LEAD } else { sum }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Scrapes of tenants with the ids from 0 on, for two busy ones and one in each trouble.
    struct Scrapes(Choice, Instant);

    impl Scrapes {
        fn new() -> Self {
            Scrapes(Choice::default(), Instant::now())
        }

        /// Scrapes once a minute. Returns the tenants that the last scrape has chosen.
        fn during<const N: usize>(&mut self, minutes: u32, each: [(u64, Option<(Trouble, f64)>); N]) -> Vec<u32> {
            let sighting = |(id, (requests, trouble))| Sighting {
                tenant: TenantId(id),
                is_first: false,
                requests,
                troubles: Vec::from_iter(trouble),
            };
            let sightings = Vec::from_iter((0..).zip(each).map(sighting));
            for _ in 0..minutes {
                self.1 += Duration::from_secs(60);
                self.0.choose(&sightings, 2, self.1);
            }
            (0..).take(N).filter(|id| self.0.has(TenantId(*id))).collect()
        }
    }

    #[test]
    fn only_a_much_busier_tenant_takes_a_place() {
        let mut scrapes = Scrapes::new();
        assert_eq!(scrapes.during(1, [0, 0, 0, 0].map(|requests| (requests, None))), [0, 1]);
        assert_eq!(scrapes.during(60, [0, 100, 90, 110].map(|requests| (requests, None))), [1, 3]);
        assert_eq!(scrapes.during(60, [0, 100, 150, 110].map(|requests| (requests, None))), [1, 3]);
        assert_eq!(scrapes.during(10, [900, 100, 150, 110].map(|requests| (requests, None))), [0, 3]);
    }

    #[test]
    fn an_idle_tenant_has_series_while_an_alert_may_need_them() {
        let (mut scrapes, busy) = (Scrapes::new(), (100, None));
        assert_eq!(scrapes.during(1, [busy, busy, (0, Some((Trouble::RefusesWrites, 1.0)))]), [0, 1, 2]);
        assert_eq!(scrapes.during(14, [busy, busy, (0, None)]), [0, 1, 2]);
        assert_eq!(scrapes.during(1, [busy, busy, (0, None)]), [0, 1]);
    }

    #[test]
    fn a_tenant_whose_calls_are_all_slow_displaces_one_with_a_slow_list() {
        let (mut scrapes, busy) = (Scrapes::new(), (100, None));
        let slow = |part| (0, Some((Trouble::CallsSlow, part)));
        assert_eq!(scrapes.during(60, [busy, busy, slow(0.02), (0, None)]), [0, 1, 2]);
        assert_eq!(scrapes.during(60, [busy, busy, slow(0.02), slow(0.03)]), [0, 1, 2]);
        assert_eq!(scrapes.during(1, [busy, busy, slow(0.02), slow(1.0)]), [0, 1, 3]);
    }

    #[test]
    fn a_stall_of_all_tenants_neither_ends_nor_hides_another_trouble() {
        let (mut scrapes, busy, well) = (Scrapes::new(), (100, None), (0, None));
        let [slow, full, alarm] =
            [Trouble::CallsSlow, Trouble::AlmostFull, Trouble::Alarm].map(|of| (0, Some((of, 1.0))));
        assert_eq!(scrapes.during(1, [busy, busy, well, well, full, well]), [0, 1, 4]);
        assert_eq!(scrapes.during(1, [busy, busy, slow, slow, full, slow]), [0, 1, 2, 4]);
        assert_eq!(scrapes.during(1, [busy, busy, slow, full, full, alarm]), [0, 1, 2, 4, 5]);
    }
}
