//! A cell of several `tenured` processes.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use rustix::process::Signal;

use crate::child::{self, Lines};
use crate::client::http;
use crate::size::small_or_full;

/// A member, running or not. It keeps its addresses and its data between starts.
pub struct Member {
    arguments: Vec<String>,
    told: Told,
    pub client: SocketAddr,
    /// URL that its peers reach it by.
    pub peer_url: String,
    pub data_dir: PathBuf,
    /// Addresses that it serves clients on since its last start: `client`, then those of
    /// `--tenant-listen`.
    pub addresses: Vec<SocketAddr>,
    child: Option<Child>,
    /// Log lines of its newest process.
    said: Option<Lines>,
    _claims: [Claim; 2],
}

/// The way a member receives its flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    OnTheCommandLine,
    /// Only `ETCD_*` variables.
    InVariables,
    /// Only `--config-file`.
    InAFile,
}

/// Members of one cell. They are killed when it is dropped.
pub struct Cluster {
    pub members: Vec<Member>,
}

impl Cluster {
    /// Starts `count` members on data directories below `dir` and waits until all are ready.
    pub fn start(count: usize, dir: &Path, flags: &[&str]) -> Cluster {
        let mut cluster = Self::new("http", count, dir, flags);
        cluster.start_all();
        cluster
    }

    /// Creates members without starting them. Their peer URLs have this scheme.
    pub fn new(scheme: &str, count: usize, dir: &Path, flags: &[&str]) -> Cluster {
        let members = (0..count).map(|at| {
            let [(client, client_claim), (peer, peer_claim)] = [free_address(), free_address()];
            Member {
                arguments: vec![format!("--name=m{at}")],
                told: Told::OnTheCommandLine,
                client,
                peer_url: format!("{scheme}://{peer}"),
                data_dir: dir.join(format!("m{at}")),
                addresses: Vec::new(),
                child: None,
                said: None,
                _claims: [client_claim, peer_claim],
            }
        });
        let mut cluster = Cluster { members: members.collect() };
        let initial = cluster.initial_cluster(count);
        for member in &mut cluster.members {
            member.set_up(&initial, flags);
        }
        cluster
    }

    /// Starts all and waits until all are ready.
    pub fn start_all(&mut self) {
        self.members.iter_mut().for_each(|member| member.spawn_with(&[]));
        self.members.iter_mut().for_each(Member::wait_until_ready);
    }

    /// The flag `--initial-cluster` with the first `count` members.
    pub fn initial_cluster(&self, count: usize) -> String {
        let pairs = self.members[..count].iter().enumerate().map(|(at, member)| format!("m{at}={}", member.peer_url));
        format!("--initial-cluster={}", pairs.collect::<Vec<_>>().join(","))
    }
}

/// Counts the ports that were tried, for all tests of the process. No port is used twice.
static NEXT_PORT: AtomicU16 = AtomicU16::new(0);

/// Keeps a port for a member while the member is down. It holds the same port of another address of
/// this machine. Other test programs find the port taken.
pub type Claim = TcpListener;

/// Ports below those that the system gives to outgoing connections. An outgoing connection could
/// take a member's port while the member is down.
fn ports() -> Range<u16> {
    let outgoing = std::fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
    let first_outgoing: u16 = outgoing.split_whitespace().next().unwrap().parse().unwrap();
    10_000..first_outgoing.clamp(11_000, 30_000)
}

/// Finds an address that nobody listens on.
pub fn free_address() -> (SocketAddr, Claim) {
    let ports = ports();
    let count = ports.end - ports.start;
    // Test programs that run side by side begin at different ports.
    let offset = u16::try_from(std::process::id().wrapping_mul(1_499) % u32::from(count)).unwrap();
    let mut candidates = (0..count).map(|_| {
        let next = NEXT_PORT.fetch_add(1, Ordering::Relaxed) % count;
        ports.start + (offset + next) % count
    });
    candidates.find_map(claim_address).expect("a port is free")
}

/// Claims the address with this port, unless another test has the port.
pub fn claim_address(port: u16) -> Option<(SocketAddr, Claim)> {
    let claim = TcpListener::bind((Ipv4Addr::new(127, 0, 0, 2), port)).ok()?;
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    TcpListener::bind(address).ok().map(|_| (address, claim))
}

impl Member {
    fn set_up(&mut self, initial_cluster: &str, flags: &[&str]) {
        self.arguments.extend([
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls=http://{}", self.client),
            format!("--advertise-client-urls=http://{}", self.client),
            format!("--listen-peer-urls={}", self.peer_url),
            format!("--initial-advertise-peer-urls={}", self.peer_url),
            initial_cluster.to_string(),
        ]);
        self.arguments.extend(small_or_full(Some("--peer-healthy-after=500ms".to_string()), None));
        self.arguments.extend(flags.iter().map(ToString::to_string));
    }

    /// Reads all of the member's metrics.
    pub fn metrics(&self) -> String {
        http(self.client, "GET", "/metrics", "")
    }

    /// Reads one of the member's metrics, by name and labels.
    pub fn metric(&self, name: &str) -> f64 {
        let answer = self.metrics();
        let value = answer.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok());
        value.unwrap_or_else(|| panic!("no {name} in {answer}"))
    }

    /// Starts the member with further flags, which it must refuse. Returns its one line about the
    /// reason.
    pub fn refusal(&mut self, flags: &[&str]) -> String {
        self.spawn_with(flags);
        self.failure()
    }

    /// Waits until the member fails by itself. Returns its one line about the reason.
    pub fn failure(&mut self) -> String {
        let Ended { in_good_order, said } = self.wait_for_end();
        assert!(!in_good_order, "it must not end well: {said:?}");
        let mut told: Vec<String> = said.into_iter().filter(|line| !is_ordinary(line)).collect();
        assert_eq!(told.len(), 1, "one line says why: {told:?}");
        told.remove(0)
    }

    /// Waits until the member ends by itself.
    pub fn wait_for_end(&mut self) -> Ended {
        let said = self.said.take().unwrap();
        // The lines end when the process has ended or has closed its output.
        let said = std::iter::from_fn(|| said.next()).collect();
        Ended { in_good_order: self.child.take().unwrap().wait().unwrap().success(), said }
    }

    /// Waits for a log line that contains this text.
    pub fn wait_for(&self, text: &str) {
        let said = self.said.as_ref().expect("it was started");
        while !said.next().unwrap_or_else(|| panic!("the member ended before it said {text:?}")).contains(text) {}
    }

    /// Waits until the member has a leader and has caught up.
    pub fn wait_until_ready(&mut self) {
        self.addresses = self.said.as_ref().expect("it was started").until_ready();
    }

    /// Starts the member with further flags, for this start only, and waits until it is ready.
    pub fn start_with(&mut self, flags: &[&str]) {
        self.spawn_with(flags);
        self.wait_until_ready();
    }

    /// Starts the member with further flags, for this start only. Waits until it has tried to reach
    /// a peer, before which it must not become ready.
    pub fn start_unready(&mut self, flags: &[&str]) {
        self.spawn_with(flags);
        self.wait_for("cannot reach a peer");
    }

    /// Starts the member with further flags, for this start only. It need not become ready.
    pub fn spawn_with(&mut self, flags: &[&str]) {
        let mut command = self.command(flags);
        command.stdin(Stdio::null()).stderr(Stdio::piped());
        let child = self.child.insert(child::spawn(command));
        self.said = Some(child::lines_of(child.stderr.take().unwrap()));
    }

    /// Leaves out the flags with these names from the next start on.
    pub fn forget_flags(&mut self, names: &[&str]) {
        let is_one = |flag: &String| {
            let name = flag.trim_start_matches('-').split('=').next().unwrap_or_default();
            names.contains(&name)
        };
        self.arguments.retain(|flag| !is_one(flag));
    }

    /// Changes how the member receives its flags from the next start on.
    pub fn tell(&mut self, told: Told) {
        self.told = told;
    }

    fn command(&self, further: &[&str]) -> Command {
        let mut command = Command::new(child::program("tenured"));
        let arguments = self.arguments.iter().map(String::as_str).chain(further.iter().copied());
        let flags = arguments.clone().map(|flag| flag.trim_start_matches('-').split_once('=').expect("--NAME=VALUE"));
        match self.told {
            Told::OnTheCommandLine => {
                command.args(arguments);
            }
            Told::InVariables => {
                let variable = |name: &str| format!("ETCD_{}", name.replace('-', "_").to_uppercase());
                command.envs(flags.map(|(name, value)| (variable(name), value)));
            }
            Told::InAFile => {
                let path = self.data_dir.with_extension("yaml");
                let lines: String = flags.map(|(name, value)| format!("{name}: '{value}'\n")).collect();
                std::fs::write(&path, lines).unwrap();
                command.arg(format!("--config-file={}", path.display()));
            }
        }
        command
    }

    /// Starts the member again and waits until it has a leader and has caught up.
    pub fn start(&mut self) {
        self.start_with(&[]);
    }

    /// Sends SIGKILL. On return nothing of the process is left.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends SIGTERM and waits until the process has ended. Returns whether it ended in good order.
    pub fn stop(&mut self) -> bool {
        let Some(mut child) = self.child.take() else { return false };
        child::signal(&child, Signal::TERM);
        child.wait().unwrap().success()
    }

    /// Sends SIGTERM, and does not wait.
    pub fn begin_stop(&self) {
        child::signal(self.child.as_ref().expect("it was started"), Signal::TERM);
    }

    /// Sends SIGSTOP or SIGCONT.
    pub fn pause(&self, paused: bool) {
        if let Some(child) = &self.child {
            child::signal(child, if paused { Signal::STOP } else { Signal::CONT });
        }
    }
}

/// How a member ended that was not asked to.
pub struct Ended {
    pub in_good_order: bool,
    /// Log lines since the last call that read them.
    pub said: Vec<String>,
}

/// Tells whether a log line reports no error.
fn is_ordinary(line: &str) -> bool {
    line.starts_with('{') && !line.contains("\"level\":\"error\"")
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}
