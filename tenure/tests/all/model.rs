//! Three hosts, each with a member, that a seed drives through the public API beside a model.
//!
//! The seed chooses the steps: writes, dropped futures, leases, sessions, locks, campaigns,
//! restores, and the end of one host at a time. After each step the test asks every holder and
//! every leader. The members run on the real clock, so a seed repeats its steps but not their
//! timing.
//!
//! No lease expires by itself. The test revokes one instead, so that a holder which is not told of
//! a restore stays in the way.
//!
//! `TENURE_SIM_FIRST` and `TENURE_SIM_SEEDS` choose the seeds. 0 seeds have no end.
//!
//! Left out: a killed host drops its handles, so its member hands nothing over but closes its
//! files. `tests/` kills processes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tempfile::TempDir;
use tenure::hosting::RestorePoint;
use tenure::{
    Builder, Bytes, Client, Compare, Error, ErrorKind, KeyRange, KeyValue, Leader, Leaders, LeaseId, Lock, Mirror,
    PutRequest, Session, Tenure, TxnOp, TxnRequest, Update,
};
use tokio::time::timeout;

const NAMES: [&str; 3] = ["m1", "m2", "m3"];
const STEPS: usize = 150;
const TTL: Duration = Duration::from_secs(3_600);

/// The data lies below the election's name.
const ELECTION: &str = "e";
const DATA: &str = "e/data/";
const KEYS: [&str; 3] = ["e/data/x", "e/data/y", "e/data/z"];
const LOCK: &str = "lock";

/// The key that one session has, and the name of the `Lock`.
const SEAT: &str = "seat";
const MUTEX: &str = "mutex";

/// Ends a step that hangs.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// The text of a broken promise.
type Checked = Result<(), String>;

/// A bug between the test and the API, which the checks must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    /// A renewal succeeds although the tenant was restored.
    LeaseOutlivesRestore,
    /// A leader's write is not fenced.
    UnfencedWrite,
    /// A lock's write is not fenced.
    UnfencedLock,
    /// A session's put succeeds although the tenant was restored.
    SessionOutlivesRestore,
    /// A put is acknowledged before it is sent.
    LostWrite,
}

/// What each key may have.
#[derive(Clone, Default)]
struct Model {
    values: BTreeMap<&'static str, Bytes>,
    /// Puts without an answer, each of which may still be applied once.
    unanswered: BTreeSet<(&'static str, Bytes)>,
}

impl Model {
    fn observe(&mut self, key: &'static str, found: Option<Bytes>) -> Checked {
        let expected = self.values.get(key).cloned();
        match found {
            _ if found == expected => {}
            Some(value) if self.unanswered.remove(&(key, value.clone())) => _ = self.values.insert(key, value),
            _ => return Err(format!("wrong value: {key} has {found:?}, and not {expected:?}")),
        }
        Ok(())
    }
}

/// A state to which the tenant can be restored.
struct Mark {
    model: Model,
    file: PathBuf,
    /// `None` after a restore, which compacts the history.
    revision: Option<i64>,
}

struct Holder {
    lease: LeaseId,
    keeping: BoxFuture<'static, Error>,
}

/// All that one program holds.
struct Host {
    store: Tenure,
    client: Client,
    mirror: Mirror,
    copy: BTreeMap<Bytes, KeyValue>,
    holders: Vec<Holder>,
    campaigns: Vec<BoxFuture<'static, tenure::Result<Leader>>>,
    leaders: Vec<Leader>,
    observer: Leaders,
    observed: Option<KeyValue>,
    sessions: Vec<Session>,
    lock_calls: Vec<BoxFuture<'static, tenure::Result<Lock>>>,
    locks: Vec<Lock>,
}

impl Host {
    async fn start(builder: Builder) -> Host {
        let store = builder.start().await.unwrap();
        let client = retried(|| store.create_tenant("acme")).await.unwrap();
        let mirror = client.mirror(KeyRange::prefix(DATA));
        let observer = client.leaders(ELECTION);
        Host {
            store,
            client,
            mirror,
            copy: BTreeMap::new(),
            holders: vec![],
            campaigns: vec![],
            leaders: vec![],
            observer,
            observed: None,
            sessions: vec![],
            lock_calls: vec![],
            locks: vec![],
        }
    }

    /// Turns the calls that have won into leaders and locks.
    fn collect_wins(&mut self) {
        self.leaders.extend(take_finished(&mut self.campaigns));
        self.locks.extend(take_finished(&mut self.lock_calls));
    }

    /// The stream must come to the present leader. That may change meanwhile, without an item.
    async fn check_observer(&mut self) {
        while self.observed != retried(|| self.client.leader(ELECTION)).await.unwrap() {
            if let Ok(item) = timeout(Duration::from_millis(100), self.observer.next()).await {
                self.observed = item.unwrap().unwrap();
            }
        }
    }

    async fn check_mirror(&mut self) {
        loop {
            let stored = retried(|| self.client.range(KeyRange::prefix(DATA))).await.unwrap();
            if self.copy.values().eq(&stored.kvs) {
                return;
            }
            let update: Update = self.mirror.next().await.unwrap().unwrap();
            update.apply_to(&mut self.copy);
        }
    }
}

fn take_finished<T>(calls: &mut Vec<BoxFuture<'static, tenure::Result<T>>>) -> Vec<T> {
    let mut finished = Vec::new();
    calls.retain_mut(|call| {
        let won = call.now_or_never().map(Result::unwrap);
        let waits = won.is_none();
        finished.extend(won);
        waits
    });
    finished
}

fn may_pass(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Unavailable | ErrorKind::Indeterminate)
}

/// Repeats a call that is harmless twice, until a majority has answered it.
async fn retried<T, F: Future<Output = tenure::Result<T>>>(call: impl Fn() -> F) -> tenure::Result<T> {
    loop {
        match call().await {
            Err(error) if may_pass(&error) => {}
            answer => return answer,
        }
    }
}

/// Stands for the expiry of a lease.
async fn expire(client: &Client, lease: LeaseId) {
    if let Err(error) = retried(|| client.revoke_lease(lease)).await {
        assert_eq!(error.kind(), ErrorKind::LeaseNotFound, "{error}");
    }
}

struct World {
    rng: StdRng,
    bug: Option<Bug>,
    hosts: BTreeMap<&'static str, Host>,
    model: Model,
    mark: Option<Mark>,
    /// Counts the values and the files, so that each is unique.
    serial: usize,
    /// The highest token of the leaders so far.
    token: i64,
    /// The same for the holders of the `Lock`.
    lock_token: i64,
    /// Removed after the hosts have ended.
    dir: TempDir,
}

impl World {
    async fn new(seed: u64, bug: Option<Bug>) -> World {
        let (rng, dir) = (StdRng::seed_from_u64(seed), tempfile::tempdir().unwrap());
        let mut world = World {
            rng,
            bug,
            hosts: BTreeMap::new(),
            model: Model::default(),
            mark: None,
            serial: 0,
            token: 0,
            lock_token: 0,
            dir,
        };
        let hosts = futures::future::join_all(NAMES.map(|name| Host::start(world.builder(name)))).await;
        world.hosts.extend(NAMES.into_iter().zip(hosts));

        // A new cell can restore only once its leader has heard the versions of all members.
        world.set_mark(NAMES[0]).await;
        world.restore(NAMES[0], None).await;
        world.mark = None;
        world
    }

    fn builder(&self, name: &str) -> Builder {
        let members = NAMES.map(|name| (name, format!("unix://{}/{name}.sock", self.dir.path().display())));
        Tenure::builder(self.dir.path().join(name)).cluster(name, &members).unwrap()
    }

    fn host(&mut self, name: &str) -> &mut Host {
        self.hosts.get_mut(name).unwrap()
    }

    async fn step(&mut self) -> Checked {
        let name = *self.hosts.keys().nth(self.rng.random_range(0..self.hosts.len())).unwrap();
        let key = KEYS[self.rng.random_range(0..KEYS.len())];
        let patience = Duration::from_millis(self.rng.random_range(0..20));
        self.serial += 1;

        match self.rng.random_range(0..132) {
            0..14 => self.put(name, key, STEP_TIMEOUT).await,
            14..20 => self.put(name, key, patience / 8).await,
            20..32 => self.read(name, key).await?,
            32..38 => self.host(name).check_mirror().await,
            38..52 => self.lock(name).await,
            52..55 => self.unlock(name).await,
            55..67 => self.campaign(name).await?,
            67..70 => drop(self.host(name).campaigns.pop()),
            70..72 => drop(self.host(name).leaders.pop()),
            72..74 => self.resign(name).await,
            74..79 => self.depose(name, ELECTION).await?,
            79..86 => self.set_mark(name).await,
            86..90 => self.restore(name, None).await,
            90..93 => self.restore(name, Some(patience * 4)).await,
            93..98 => self.restart_or_end(name, false).await,
            98..100 => self.restart_or_end(name, true).await,
            100..110 => self.take_seat(name).await,
            110..112 => self.close_session(name).await,
            112..121 => self.call_lock(name).await?,
            121..123 => drop(self.host(name).lock_calls.pop()),
            123..125 => drop(self.host(name).locks.pop()),
            125..129 => self.depose(name, MUTEX).await?,
            _ => self.host(name).check_observer().await,
        }

        self.check_holders().await?;
        self.check_sessions().await?;
        self.check_locks().await?;
        self.check_leaders().await
    }

    /// Drops the future when its `patience` is over.
    async fn put(&mut self, name: &str, key: &'static str, patience: Duration) {
        let value = Bytes::from(self.serial.to_string());
        let is_lost = self.bug == Some(Bug::LostWrite) && self.serial.is_multiple_of(2);
        let put = self.hosts[name].client.put(key, value.clone());
        if is_lost || matches!(timeout(patience, put).await, Ok(Ok(_))) {
            self.model.values.insert(key, value);
        } else {
            self.model.unanswered.insert((key, value));
        }
    }

    async fn read(&mut self, name: &str, key: &'static str) -> Checked {
        let found = retried(|| self.hosts[name].client.get(key)).await.unwrap();
        self.model.observe(key, found.map(|kv| kv.value))
    }

    async fn lock(&mut self, name: &str) {
        let client = self.hosts[name].client.clone();
        let is_held = self.hosts.values().any(|host| !host.holders.is_empty());
        if !is_held && let Some(orphan) = retried(|| client.get(LOCK)).await.unwrap() {
            expire(&client, orphan.lease).await;
        }

        let lease = retried(|| client.grant_lease(TTL)).await.unwrap();
        let take = TxnOp::Put(PutRequest::new(LOCK, name).with_lease(lease));
        let taken = client.txn(TxnRequest::when([Compare::absent(LOCK)]).then(take)).await;
        if !taken.is_ok_and(|txn| txn.succeeded) {
            return expire(&client, lease).await;
        }
        let mut keeping = async move { client.keep_alive(lease).await }.boxed();
        if (&mut keeping).now_or_never().is_none() {
            self.host(name).holders.push(Holder { lease, keeping });
        }
    }

    async fn unlock(&mut self, name: &str) {
        let host = self.host(name);
        if let Some(Holder { lease, .. }) = host.holders.pop() {
            expire(&host.client, lease).await;
        }
    }

    async fn take_seat(&mut self, name: &str) {
        let client = self.hosts[name].client.clone();
        let is_taken = self.hosts.values().any(|host| !host.sessions.is_empty());
        if !is_taken && let Some(orphan) = retried(|| client.get(SEAT)).await.unwrap() {
            expire(&client, orphan.lease).await;
        }

        let session = client.session(TTL).await.unwrap();
        let take = TxnOp::Put(PutRequest::new(SEAT, name).with_lease(session.lease()));
        let taken = client.txn(TxnRequest::when([Compare::absent(SEAT)]).then(take)).await;
        if taken.is_ok_and(|txn| txn.succeeded) {
            self.host(name).sessions.push(session);
        }
    }

    async fn close_session(&mut self, name: &str) {
        if let Some(session) = self.host(name).sessions.pop() {
            assert!(session.close().await.err().is_none_or(|error| may_pass(&error)));
        }
    }

    /// Asks for the lock. If nobody holds it, it also waits until somebody does.
    async fn call_lock(&mut self, name: &str) -> Checked {
        let client = self.hosts[name].client.clone();
        self.host(name).lock_calls.push(async move { client.lock(MUTEX, TTL).await }.boxed());
        self.await_winner(name, MUTEX, |host| !host.locks.is_empty()).await
    }

    /// Adds a candidate. If nobody leads, it also waits until somebody does.
    async fn campaign(&mut self, name: &'static str) -> Checked {
        let client = self.hosts[name].client.clone();
        self.host(name).campaigns.push(async move { client.campaign(ELECTION, name, TTL).await }.boxed());
        self.await_winner(name, ELECTION, |host| !host.leaders.is_empty()).await
    }

    async fn await_winner(&mut self, name: &str, election: &str, has_won: fn(&Host) -> bool) -> Checked {
        let mut looks = tokio::time::interval(Duration::from_millis(20));
        let (mut patience, mut deposes_at) = (8, 8);
        for look in 1_usize.. {
            self.hosts.values_mut().for_each(Host::collect_wins);
            if self.hosts.values().any(has_won) {
                break;
            }
            // The first candidate may be one of a host that was killed, or of before a restore.
            // A restore brings many of those back, so the patience grows slowly.
            if look == deposes_at {
                self.depose(name, election).await?;
                patience += 2;
                deposes_at += patience;
            }
            looks.tick().await;
        }
        Ok(())
    }

    async fn resign(&mut self, name: &str) {
        if let Some(leader) = self.host(name).leaders.pop() {
            assert!(leader.resign().await.err().is_none_or(|error| may_pass(&error)));
        }
    }

    async fn depose(&self, name: &str, election: &str) -> Checked {
        let client = &self.hosts[name].client;
        let Some(first) = retried(|| client.leader(election)).await.unwrap() else { return Ok(()) };
        if first.key.starts_with(DATA.as_bytes()) {
            return Err(format!("data leads: {first:?}"));
        }
        expire(client, first.lease).await;
        Ok(())
    }

    async fn set_mark(&mut self, name: &str) {
        let Host { store, client, .. } = &self.hosts[name];
        let file = self.dir.path().join(format!("{}.db", self.serial));
        let revision = retried(|| client.put("mark", "")).await.unwrap().revision;
        retried(|| store.save_snapshot("acme", &file)).await.unwrap();
        self.mark = Some(Mark { model: self.model.clone(), file, revision: Some(revision) });
    }

    /// With `patience`, a first restore is dropped.
    async fn restore(&mut self, name: &str, patience: Option<Duration>) {
        let Some(mark) = &mut self.mark else { return };
        let store = &self.hosts[name].store;
        let from_file = || store.restore("acme", RestorePoint::Snapshot(mark.file.clone()));
        let mut restored = match (patience, mark.revision.take()) {
            (Some(patience), _) => timeout(patience, from_file()).await.ok(),
            (None, Some(revision)) => Some(store.restore("acme", RestorePoint::Revision(revision)).await),
            (None, None) => None,
        };
        // The last call of a dropped restore may overtake one repetition.
        for _ in 0..3 {
            if !matches!(restored, Some(Ok(()))) {
                restored = Some(retried(from_file).await);
            }
        }
        restored.unwrap().unwrap();

        self.model.values = mark.model.values.clone();
        self.model.unanswered.extend(mark.model.unanswered.clone());
    }

    async fn restart_or_end(&mut self, name: &str, hands_over: bool) {
        if let Some(down) = NAMES.into_iter().find(|name| !self.hosts.contains_key(name)) {
            let host = Host::start(self.builder(down)).await;
            self.hosts.insert(down, host);
            return;
        }
        let host = self.hosts.remove(name).unwrap();
        if hands_over {
            host.store.clone().stop().await;
        }
    }

    /// A holder whose lease is renewed must have the key, so there is at most one.
    async fn check_holders(&mut self) -> Checked {
        for host in self.hosts.values_mut() {
            for holder in std::mem::take(&mut host.holders) {
                let renewed = retried(|| host.client.renew_lease(holder.lease)).await.map_err(|error| error.kind());
                let was_restored = renewed == Err(ErrorKind::Compacted);
                if was_restored && self.bug != Some(Bug::LeaseOutlivesRestore) {
                    holder.keeping.await;
                    continue;
                }
                assert!(renewed.is_ok() || was_restored, "{renewed:?}");

                let owner = retried(|| host.client.get(LOCK)).await.unwrap().map(|kv| kv.lease);
                if owner != Some(holder.lease) {
                    return Err(format!("two holders: {:?} is renewed, but the lock is {owner:?}", holder.lease));
                }
                host.holders.push(holder);
            }
        }
        Ok(())
    }

    /// A session that can still write must have the seat. The others must learn of their loss.
    async fn check_sessions(&mut self) -> Checked {
        for host in self.hosts.values_mut() {
            for session in std::mem::take(&mut host.sessions) {
                let written = retried(|| session.put("alive", "")).await.map_err(|error| error.kind());
                let was_restored = written == Err(ErrorKind::Compacted);
                if was_restored && self.bug != Some(Bug::SessionOutlivesRestore) {
                    session.lost().await;
                    continue;
                }
                assert!(written.is_ok() || was_restored, "{written:?}");

                let owner = retried(|| host.client.get(SEAT)).await.unwrap().map(|kv| kv.lease);
                if owner != Some(session.lease()) {
                    return Err(format!("two holders: {session:?} has written, but the seat is {owner:?}"));
                }
                host.sessions.push(session);
            }
        }
        Ok(())
    }

    /// Only the holder with the highest token may write. The others must learn of their loss.
    async fn check_locks(&mut self) -> Checked {
        self.hosts.values_mut().for_each(Host::collect_wins);
        let write = || TxnRequest::default().then(TxnOp::Put(PutRequest::new("locked", "")));
        let tokens = self.hosts.values().flat_map(|host| &host.locks).map(Lock::token);
        self.lock_token = tokens.fold(self.lock_token, i64::max);

        let mut writers = 0;
        for host in self.hosts.values_mut() {
            for lock in std::mem::take(&mut host.locks) {
                let written = match self.bug {
                    Some(Bug::UnfencedLock) => retried(|| host.client.txn(write())).await,
                    _ => retried(|| lock.txn(write())).await,
                };
                if written.is_err() {
                    lock.lost().await;
                    continue;
                }

                writers += 1;
                if writers > 1 || lock.token() < self.lock_token {
                    return Err(format!("two holders: {} has written beside {}", lock.token(), self.lock_token));
                }
                host.locks.push(lock);
            }
        }
        Ok(())
    }

    /// Of those that have won, at most one may write. The others must learn of their loss.
    async fn check_leaders(&mut self) -> Checked {
        self.hosts.values_mut().for_each(Host::collect_wins);
        let write = || TxnRequest::default().then(TxnOp::Put(PutRequest::new("led", "")));
        let tokens = self.hosts.values().flat_map(|host| &host.leaders).map(Leader::token);
        self.token = tokens.fold(self.token, i64::max);
        let mut writers = 0;
        for host in self.hosts.values_mut() {
            for leader in std::mem::take(&mut host.leaders) {
                let written = match self.bug {
                    Some(Bug::UnfencedWrite) => retried(|| host.client.txn(write())).await,
                    _ => retried(|| leader.txn(write())).await,
                };
                if written.is_ok() && leader.token() < self.token {
                    return Err(format!("two leaders: {} has written after {} won", leader.token(), self.token));
                }
                if written.is_ok() {
                    writers += 1;
                    host.leaders.push(leader);
                } else {
                    leader.lost().await;
                }
            }
        }
        if writers > 1 { Err(format!("two leaders: {writers} have written")) } else { Ok(()) }
    }
}

async fn run(seed: u64, bug: Option<Bug>) -> Checked {
    let mut world = World::new(seed, bug).await;
    for step in 0..STEPS {
        let checked = timeout(STEP_TIMEOUT, world.step()).await.unwrap_or(Err("the step hangs".into()));
        checked.map_err(|broken| format!("seed {seed}, step {step}: {broken}"))?;
    }
    for name in Vec::from_iter(world.hosts.keys().copied()) {
        for key in KEYS {
            world.read(name, key).await.map_err(|broken| format!("seed {seed}, at the end: {broken}"))?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_seed_breaks_a_promise() {
    for seed in tenure_seeds::chosen(2, 30) {
        run(seed, None).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn planted_bugs_are_found() {
    let bugs = [
        (Bug::LeaseOutlivesRestore, "two holders"),
        (Bug::UnfencedWrite, "two leaders"),
        (Bug::UnfencedLock, "two holders"),
        (Bug::SessionOutlivesRestore, "two holders"),
        (Bug::LostWrite, "wrong value"),
    ];
    'bugs: for (bug, finding) in bugs {
        for seed in 0..10 {
            if let Err(broken) = run(seed, Some(bug)).await {
                assert!(broken.contains(finding), "{bug:?}: {broken}");
                continue 'bugs;
            }
        }
        panic!("no seed finds {bug:?}");
    }
}
