//! A cell of several members in this process, whose machines can be restarted and replaced.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use tenure_etcd_shim::Tenure;
use tenure_tests::cluster::{Claim, free_address};
use tenure_tests::wait::until;
use tokio::runtime::{Builder, Runtime};

use super::fleet::{cell_dir, start_member};

pub(super) struct Machine {
    pub(super) name: String,
    pub(super) client: SocketAddr,
    pub(super) admin: SocketAddr,
    peer: SocketAddr,
    /// The member has a runtime of its own, so that its tasks end with it as those of a process do.
    running: Option<(Tenure, Runtime)>,
    _ports: [Claim; 3],
}

impl Machine {
    fn new(number: usize) -> Self {
        let ports = [(); 3].map(|()| free_address());
        let [client, admin, peer] = ports.each_ref().map(|(address, _)| *address);
        Machine {
            name: format!("m{number}"),
            client,
            admin,
            peer,
            running: None,
            _ports: ports.map(|(_, claim)| claim),
        }
    }

    fn start(&mut self, dir: &Path, flags: &str) {
        let Machine { name, admin, peer, .. } = self;
        let flags = format!(
            "--name {name} --data-dir {{}}/{name} --listen-admin-urls https://{admin} --listen-peer-urls http://{peer} \
             --initial-advertise-peer-urls http://{peer} --strict-reconfig-check=false --backup file://{{}}/store \
             --backup-key-file {{}}/key --backup-interval 1s {flags}"
        );
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        self.running = Some((runtime.block_on(start_member(dir, self.client, &flags)), runtime));
    }

    pub(super) fn stop(&mut self) {
        if let Some((member, runtime)) = self.running.take() {
            runtime.block_on(member.stop_hurried_by(async {}));
        }
    }

    /// Makes the member's clock fast, or slow. It holds until the member stops.
    pub(super) fn set_clock(&self, ahead_ms: i64) {
        let (_, runtime) = self.running.as_ref().unwrap();
        runtime.block_on(runtime.spawn(async move { tenure_cell::PLANTED_CLOCK_ERROR_MS.set(ahead_ms) })).unwrap();
    }

    pub(super) fn leads(&self) -> bool {
        self.running.as_ref().unwrap().0.cell().raft_status().is_leader
    }

    fn id(&self) -> u64 {
        self.running.as_ref().unwrap().0.cell().member_id()
    }

    /// Proposes a change of members through this one, until the list of members is as wanted.
    fn change(&self, propose: impl AsyncFn(&tenure_cell::Cell), is_done: impl Fn(&[tenure_storage::Member]) -> bool) {
        let (member, runtime) = self.running.as_ref().unwrap();
        runtime.block_on(until("the members change", async || {
            propose(member.cell()).await;
            is_done(&member.cell().membership().members).then_some(())
        }));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop();
    }
}

pub(super) struct Machines {
    /// The oldest first.
    pub(super) all: Vec<Machine>,
    /// They keep their ports, so that no other cell answers at a former address.
    former: Vec<Machine>,
    dir: TempDir,
}

impl Machines {
    pub(super) fn new(count: usize) -> Self {
        let mut cell = Machines { all: (1..=count).map(Machine::new).collect(), former: Vec::new(), dir: cell_dir() };
        std::fs::create_dir(cell.path("store")).unwrap();
        cell.start("new");
        cell
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts the members that are down, all at once.
    fn start(&mut self, state: &str) {
        let cluster = Vec::from_iter(self.all.iter().map(|of| format!("{}=http://{}", of.name, of.peer))).join(",");
        let (dir, flags) = (self.dir.path(), &format!("--initial-cluster {cluster} --initial-cluster-state {state}"));
        std::thread::scope(|scope| {
            for machine in self.all.iter_mut().filter(|machine| machine.running.is_none()) {
                scope.spawn(move || machine.start(dir, flags));
            }
        });
    }

    pub(super) fn restart(&mut self) {
        self.all.iter_mut().for_each(Machine::stop);
        self.start("existing");
    }

    /// Restarts one member with further flags.
    pub(super) fn restart_with(&mut self, at: usize, flags: &str) {
        self.all[at].stop();
        self.all[at].start(self.dir.path(), flags);
    }

    /// Adds a voter at a new address.
    pub(super) fn add(&mut self) {
        let (new, count) = (Machine::new(self.all.len() + self.former.len() + 1), self.all.len() + 1);
        let urls = vec![format!("http://{}", new.peer)];
        self.all[0].change(async |cell| drop(cell.add_member(urls.clone(), true).await), |all| all.len() == count);
        self.all.push(new);
        self.start("existing");
        let id = self.all[count - 1].id();
        for machine in &self.all {
            let is_voter = |of: &tenure_storage::Member| of.id == id && !of.is_learner;
            machine.change(async |cell| drop(cell.promote_member(id).await), |all| all.iter().any(is_voter));
        }
    }

    pub(super) fn remove_oldest(&mut self) {
        let mut old = self.all.remove(0);
        let id = old.id();
        self.all[0].change(async |cell| drop(cell.remove_member(id).await), |all| all.iter().all(|of| of.id != id));
        old.stop();
        self.former.push(old);
    }
}
