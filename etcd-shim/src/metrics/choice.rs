//! Chooses the tenants that have series of their own, in a cell with too many for all.
//!
//! These are the busiest tenants, and some that are in each kind of [`Trouble`]. So each alert on a
//! tenant can name any tenant.
//!
//! What must hold: a tenant keeps its place while its trouble lasts, because an alert needs the
//! series for up to an hour. No trouble takes the places of another kind.
//!
//! Each member chooses by its own calls. A member that leaves a tenant out has too few failed or
//! slow calls of it for an alert. So a ratio over the other members is never too low to fire one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tenure_storage::TenantId;

/// Each kind of trouble has one place for so many places of busy tenants.
const BUSY_PER_TROUBLED: usize = 5;

/// Time after which half of a tenant's requests are forgotten.
const HALF_LIFE: Duration = Duration::from_secs(600);

/// A tenant takes the place of one of the busiest only if it is so many times as busy.
const LEAD: f64 = 2.0;

/// Time for which a trouble counts after it was last seen. No alert's rate looks further back.
const TROUBLE_KEPT_FOR: Duration = Duration::from_secs(900);

/// What may fire an alert of `deploy/prometheus/alerts.yaml`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    Throttled,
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
    pub(super) troubles: Vec<Trouble>,
}

#[derive(Default)]
pub(super) struct Choice {
    chosen_at: Option<Instant>,
    /// The requests of each tenant that has made any. Older ones count less.
    requests: BTreeMap<TenantId, f64>,
    busiest: BTreeSet<TenantId>,
    /// The tenants that have a place for each trouble, with when they last had that trouble.
    troubled: BTreeMap<Trouble, BTreeMap<TenantId, Instant>>,
}

impl Choice {
    /// Chooses up to `places` busy tenants, and those in trouble. `sightings` has all tenants, the
    /// oldest first. Among equals the older one wins.
    pub(super) fn choose(&mut self, sightings: &[Sighting], places: usize, now: Instant) {
        self.count_requests(sightings, now);

        let mut busy = Vec::from_iter(sightings.iter().map(|sighting| (self.weight(sighting), sighting.tenant)));
        busy.sort_by(|(one, _), (other, _)| other.total_cmp(one));
        self.busiest = busy.into_iter().take(places).map(|(_, tenant)| tenant).collect();

        self.place_troubled(sightings, places.div_ceil(BUSY_PER_TROUBLED), now);
    }

    pub(super) fn has(&self, tenant: TenantId) -> bool {
        self.busiest.contains(&tenant) || self.troubled.values().any(|placed| placed.contains_key(&tenant))
    }

    fn count_requests(&mut self, sightings: &[Sighting], now: Instant) {
        let elapsed = self.chosen_at.replace(now).map_or(Duration::ZERO, |before| now - before);
        let kept_part = 0.5_f64.powf(elapsed.div_duration_f64(HALF_LIFE));

        let before = std::mem::take(&mut self.requests);
        for sighting in sightings {
            let kept = before.get(&sighting.tenant).map_or(0.0, |requests| requests * kept_part);
            let requests = kept + sighting.requests as f64;
            if requests > 0.0 {
                self.requests.insert(sighting.tenant, requests);
            }
        }
    }

    fn weight(&self, sighting: &Sighting) -> f64 {
        if sighting.is_first {
            return f64::INFINITY;
        }
        let requests = self.requests.get(&sighting.tenant).copied().unwrap_or(0.0);
        if self.busiest.contains(&sighting.tenant) { requests * LEAD } else { requests }
    }

    fn place_troubled(&mut self, sightings: &[Sighting], places: usize, now: Instant) {
        for placed in self.troubled.values_mut() {
            placed.retain(|_, seen_at| now < *seen_at + TROUBLE_KEPT_FOR);
        }

        for sighting in sightings {
            for trouble in &sighting.troubles {
                let placed = self.troubled.entry(*trouble).or_default();
                let gets_place = placed.len() < places && !self.busiest.contains(&sighting.tenant);
                if gets_place || placed.contains_key(&sighting.tenant) {
                    placed.insert(sighting.tenant, now);
                }
            }
        }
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
        fn during<const N: usize>(&mut self, minutes: u32, each: [(u64, Option<Trouble>); N]) -> Vec<u32> {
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
        assert_eq!(scrapes.during(1, [busy, busy, (0, Some(Trouble::RefusesWrites))]), [0, 1, 2]);
        assert_eq!(scrapes.during(14, [busy, busy, (0, None)]), [0, 1, 2]);
        assert_eq!(scrapes.during(1, [busy, busy, (0, None)]), [0, 1]);
    }

    #[test]
    fn a_stall_of_all_tenants_neither_ends_nor_hides_another_trouble() {
        let (mut scrapes, busy, well) = (Scrapes::new(), (100, None), (0, None));
        let [slow, full, alarm] = [Trouble::CallsSlow, Trouble::AlmostFull, Trouble::Alarm].map(|of| (0, Some(of)));
        assert_eq!(scrapes.during(1, [busy, busy, well, well, full, well]), [0, 1, 4]);
        assert_eq!(scrapes.during(1, [busy, busy, slow, slow, full, slow]), [0, 1, 2, 4]);
        assert_eq!(scrapes.during(1, [busy, busy, slow, full, full, alarm]), [0, 1, 2, 4, 5]);
    }
}
