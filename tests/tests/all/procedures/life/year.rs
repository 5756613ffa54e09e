//! An ordinary year: certificates end, machines are replaced, tenants move and members restart.
//!
//! The clients keep their credentials and addresses until a problem of `check` names their tenant.
//! The administrator ignores notes, and may put problems off, but never before removing a member.
//!
//! The oracle: whenever `check` exits with 0, each client that was not revoked can connect anew,
//! also after a restart of all members. Each name then leads to its own cell, and all clocks are
//! right. And the advice of `check` always leads to 0.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tenure_tests::small_or_full;
use tenure_tests::wait::PATIENCE;

use crate::procedures::machines::Machines;
use crate::procedures::site::{CELLS, Plane, Site};

/// The first tenant begins in the first cell, and so on in turn.
const TENANTS: [&str; 3] = ["acme", "globex", "initech"];

/// Numbers are those of a cell or of a tenant.
#[derive(Clone, Copy, Debug)]
enum Happening {
    ReplaceMachine(usize),
    Restart(usize),
    /// The certificate of the tenant's client ends, and somebody makes another for a snapshot.
    Expire(usize),
    Move {
        tenant: usize,
        cell: usize,
    },
    /// The client is revoked and keeps trying, and a new one starts.
    Revoke(usize),
    Stranger(usize),
    /// No member sees the tenant's client any more, not even its attempts.
    CutOff(usize),
    /// The administrator's list has each cell's endpoints under the other's name, for one command.
    SwapEndpoints,
    /// One member of the first cell has a wrong clock, until a problem of `check` says so.
    WrongClock {
        ahead_ms: i64,
    },
    /// The administrator follows `check` until it passes.
    Obey,
}

struct Year {
    planes: Vec<Plane>,
    revoked: Vec<Plane>,
    site: Site,
    /// A planted bug: the kinds of findings that `check` misses.
    missed: &'static str,
    /// What the administrator has yet to mend, beside the clients.
    mistake: Option<&'static str>,
}

pub(super) fn run(seed: u64) -> Result<()> {
    let mut random = StdRng::seed_from_u64(seed);
    let draw = |_| {
        let (tenant, cell) = (random.random_range(0..TENANTS.len()), usize::from(random.random_ratio(1, 3)));
        match random.random_range(0..19) {
            0..4 => Happening::ReplaceMachine(cell),
            4..6 => Happening::Restart(cell),
            6..8 => Happening::Expire(tenant),
            8..11 => Happening::Move { tenant, cell: random.random_range(0..CELLS.len()) },
            11 => Happening::Revoke(tenant),
            12 => Happening::Stranger(tenant),
            13..15 => Happening::CutOff(tenant),
            15 => Happening::SwapEndpoints,
            16..18 => Happening::WrongClock { ahead_ms: if random.random() { 8_000 } else { -8_000 } },
            _ => Happening::Obey,
        }
    };
    live(&[3, 1], &Vec::from_iter((0..small_or_full(6, 16)).map(draw)), "")
}

fn live(sizes: &[usize], happenings: &[Happening], missed: &'static str) -> Result<()> {
    let site = Site::new(sizes);
    let planes = TENANTS.iter().zip(CELLS.iter().cycle()).map(|(tenant, cell)| site.host(tenant, cell)).collect();
    let mut year = Year { planes, revoked: Vec::new(), site, missed, mistake: None };
    year.planes.iter().for_each(|plane| year.site.settle(plane));
    for (at, happening) in happenings.iter().enumerate() {
        year.suffer(*happening)
            .and_then(|()| year.check())
            .with_context(|| format!("after {:?}", &happenings[..=at]))?;
    }
    year.obey().with_context(|| format!("after {happenings:?}"))?;
    year.site.cells.iter_mut().for_each(Machines::restart);
    year.try_all().with_context(|| format!("after {happenings:?} and a restart"))
}

impl Year {
    fn suffer(&mut self, happening: Happening) -> Result<()> {
        let site = &mut self.site;
        match happening {
            Happening::ReplaceMachine(cell) => {
                site.cells[cell].add();
                self.obey()?;
                self.site.cells[cell].remove_oldest();
            }
            Happening::Restart(cell) => site.cells[cell].restart(),
            Happening::Expire(at) => {
                self.planes[at] = site.start_expired(TENANTS[at]);
                site.must(&format!("tenant credentials {} --out snapshot --force", TENANTS[at]));
            }
            Happening::Move { tenant, cell } => {
                let moved = site.run(&format!("tenant move {} --to-cell {}", TENANTS[tenant], CELLS[cell]));
                let is_refused = String::from_utf8_lossy(&moved.stderr).contains("--allow-lockout");
                ensure!(moved.status.success() || (is_refused && !site.gets_in(&self.planes[tenant])), "{moved:?}");
            }
            Happening::Revoke(at) => {
                let tenant = TENANTS[at];
                site.must(&format!("tenant revoke {tenant} --all"));
                site.must(&format!("tenant credentials {tenant} --out credentials/{tenant} --force"));
                self.revoked.push(std::mem::replace(&mut self.planes[at], site.start(tenant)));
            }
            Happening::Stranger(at) => site.intrude(TENANTS[at]),
            Happening::CutOff(at) => {
                self.planes[at].cut_off();
                // The members learn of a closed connection a moment later.
                let get = format!("tenant clients {}", TENANTS[at]);
                site.wait("the client has gone", || !site.must(&get).contains("  connected"));
            }
            Happening::SwapEndpoints => {
                site.swap_endpoints();
                for (tenant, cell) in TENANTS.iter().flat_map(|tenant| CELLS.map(|cell| (tenant, cell))) {
                    let deleted = site.run(&format!("tenant delete {tenant} --cell {cell} --yes"));
                    ensure!(!deleted.status.success(), "a command for {cell} has reached the other cell");
                }
                self.check_while("a name leads to another cell")?;
                self.site.swap_endpoints();
            }
            Happening::WrongClock { ahead_ms } => {
                site.cells[0].all[0].set_clock(ahead_ms);
                self.check_while("a clock is wrong")?;
                self.site.cells[0].all[0].set_clock(0);
            }
            Happening::Obey => self.obey()?,
        }
        Ok(())
    }

    /// Runs `check`, which must not pass because of this mistake.
    fn check_while(&mut self, mistake: &'static str) -> Result<()> {
        self.mistake = Some(mistake);
        self.check()?;
        self.mistake = None;
        Ok(())
    }

    /// Returns the problems. If there are none, all clients must get in.
    fn check(&mut self) -> Result<Vec<serde_json::Value>> {
        self.planes.iter_mut().chain(&mut self.revoked).for_each(|plane| self.site.reconnect(plane));
        let mut problems = self.site.problems();
        problems.retain(|problem| self.missed.split(' ').all(|kind| problem["kind"] != kind));
        if problems.is_empty() {
            self.try_all()?;
        }
        Ok(problems)
    }

    fn try_all(&self) -> Result<()> {
        ensure!(self.mistake.is_none(), "check has passed, although {}", self.mistake.unwrap_or_default());
        for plane in &self.planes {
            ensure!(self.site.gets_in(plane), "check has passed, and the client of {} is shut out", plane.tenant);
        }
        Ok(())
    }

    fn obey(&mut self) -> Result<()> {
        let began = Instant::now();
        let mut mended = Vec::new();
        loop {
            let problems = self.check()?;
            if problems.is_empty() {
                return Ok(());
            }

            let stays = problems.iter().find(|problem| mended.contains(*problem));
            ensure!(stays.is_none(), "a remedy has not mended {stays:?}");
            mended = Vec::from_iter(problems.iter().filter(|problem| problem["fixes"] == true).cloned());

            // Well before a refusal stops counting by itself.
            ensure!(began.elapsed() < PATIENCE / 2, "the advice of check does not mend {problems:?}");
            for problem in problems {
                let [kind, what, remedy] = ["kind", "what", "remedy"].map(|field| problem[field].as_str().unwrap());
                self.site.run(remedy.strip_prefix("tenurectl ").unwrap());
                if ["certificate", "refused", "address", "deserted"].contains(&kind) {
                    self.site.run("tenant rotate --all --out credentials --days 365");
                    for plane in self.planes.iter_mut().filter(|plane| what.contains(&plane.tenant)) {
                        *plane = self.site.start(&plane.tenant);
                    }
                }
            }
        }
    }
}

#[test]
fn a_check_that_misses_a_kind_of_finding_is_found() {
    use Happening::{CutOff, Expire, Move, ReplaceMachine, Restart, Revoke, SwapEndpoints, WrongClock};

    let cases: [(&str, &[Happening]); 7] = [
        ("deserted", &[CutOff(0), Restart(0)]),
        ("unreachable", &[SwapEndpoints]),
        ("clock", &[WrongClock { ahead_ms: 8_000 }]),
        ("certificate", &[Expire(0)]),
        ("refused deserted", &[Expire(0), Restart(0)]),
        ("address deserted", &[ReplaceMachine(0)]),
        // The second cell has only a proxied client, so no renewal of credentials mends the record.
        (
            "forwarding deserted",
            &[Move { tenant: 1, cell: 0 }, Revoke(1), Move { tenant: 0, cell: 1 }, ReplaceMachine(1)],
        ),
    ];
    std::thread::scope(|scope| {
        // A client of a dead forwarding record waits ten seconds for each refusal.
        for (missed, happenings) in cases.into_iter().take(small_or_full(6, 7)) {
            scope.spawn(move || {
                let failure = format!("{:#}", live(&[1, 1], happenings, missed).expect_err(missed));
                assert!(failure.contains("check has passed"), "{missed}: {failure}");
            });
        }
    });
}
