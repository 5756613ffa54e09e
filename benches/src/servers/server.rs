//! Servers as child processes: started on fresh data, restarted, killed.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

/// Longest time from a server's start to its first response.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Kind of a server's program, which decides its flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Tenured,
    Etcd,
    Floor,
}

impl Kind {
    pub fn name(self) -> &'static str {
        match self {
            Kind::Tenured => "tenured",
            Kind::Etcd => "etcd",
            Kind::Floor => "floor",
        }
    }
}

/// Settings of a server.
#[derive(Clone, Debug)]
pub struct Setup {
    pub kind: Kind,
    pub program: PathBuf,
    pub data_dir: PathBuf,
    /// With more than one, each tenant of tenured has a listener of its own (cleartext) or a
    /// certificate (TLS).
    pub tenants: usize,
    /// Certificates made by [`super::tls::make`].
    pub tls_dir: Option<PathBuf>,
    /// Further flags of each member.
    pub flags: Vec<String>,
}

/// A member's part in a cell of several.
#[derive(Clone, Debug)]
struct Seat {
    name: String,
    /// Value of `--initial-cluster`.
    cluster: String,
    /// Where the others reach this member.
    peer_url: String,
    /// Value of `--initial-cluster-state`.
    state: &'static str,
}

/// A running server; killed when dropped.
pub struct Server {
    setup: Setup,
    child: Child,
    port: u16,
    peer_port: u16,
    seat: Option<Seat>,
}

/// A port that was free a moment ago. It is below 30,000, because outgoing connections take theirs
/// from above.
pub(crate) fn free_port() -> anyhow::Result<u16> {
    // Counted, so that servers which start together get different ports.
    static NEXT: LazyLock<AtomicU16> = LazyLock::new(|| AtomicU16::new(rand::random()));
    for _ in 0..1000 {
        let port = 12_000 + NEXT.fetch_add(1, Ordering::Relaxed) % (1 << 14);
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return Ok(port);
        }
    }
    bail!("no free port")
}

/// Loopback address of a tenant's own listener.
fn tenant_host(tenant: usize) -> String {
    format!("127.1.{}.{}", tenant / 250, tenant % 250 + 1)
}

/// Name of a tenant in tenured.
pub fn tenant_name(tenant: usize) -> String {
    format!("bench-{tenant:04}")
}

impl Server {
    /// Starts a server and waits until it serves.
    ///
    /// # Errors
    /// If the process ends, or takes too long.
    pub fn start(setup: Setup) -> anyhow::Result<Server> {
        Server::start_with(setup, |_| {})
    }

    /// Does the same with further flags or variables, which a restart does not keep.
    pub(crate) fn start_with(setup: Setup, add: impl FnOnce(&mut Command)) -> anyhow::Result<Server> {
        let (port, peer_port) = (free_port()?, free_port()?);
        let mut command = command_of(&setup, port, peer_port, None);
        add(&mut command);
        let child = spawn(&setup, command)?;
        let mut server = Server { setup, child, port, peer_port, seat: None };
        server.wait()?;
        Ok(server)
    }

    /// Starts a cell with this number of members and waits until all serve. Each has a directory of
    /// its own below that of the setup.
    ///
    /// # Errors
    /// Those of [`Server::start`].
    pub fn start_cell(setup: &Setup, members: usize) -> anyhow::Result<Vec<Server>> {
        Server::start_cell_behind(setup, members, Ok)
    }

    /// Starts a cell whose members reach each other through proxies. `proxy` returns a port that
    /// leads to the given one.
    pub(crate) fn start_cell_behind(
        setup: &Setup,
        members: usize,
        proxy: impl Fn(u16) -> std::io::Result<u16>,
    ) -> anyhow::Result<Vec<Server>> {
        let mut ports = Vec::new();
        for number in 1..=members {
            let peer_port = free_port()?;
            ports.push((
                format!("m{number}"),
                free_port()?,
                peer_port,
                format!("http://127.0.0.1:{}", proxy(peer_port)?),
            ));
        }
        let pairs = ports.iter().map(|(name, .., peer_url)| format!("{name}={peer_url}"));
        let cluster = pairs.collect::<Vec<_>>().join(",");
        let mut servers = Vec::new();
        for (name, port, peer_port, peer_url) in ports {
            let setup = Setup { data_dir: setup.data_dir.join(&name), ..setup.clone() };
            let seat = Some(Seat { name, cluster: cluster.clone(), peer_url, state: "new" });
            let child = launch(&setup, port, peer_port, seat.as_ref())?;
            servers.push(Server { setup, child, port, peer_port, seat });
        }
        for server in &mut servers {
            server.wait()?;
        }
        Ok(servers)
    }

    /// Launches one more member of this one's cell, after `add` has told the cell its peer URL.
    /// Does not wait until it serves.
    pub(crate) fn launch_joiner(&self, add: impl FnOnce(String) -> anyhow::Result<()>) -> anyhow::Result<Server> {
        let (name, port, peer_port) = ("joiner".to_owned(), free_port()?, free_port()?);
        let peer_url = format!("http://127.0.0.1:{peer_port}");
        add(peer_url.clone())?;
        let cluster = format!("{},{name}={peer_url}", self.seat.as_ref().context("a member of a cell")?.cluster);
        let setup = Setup { data_dir: self.setup.data_dir.with_file_name(&name), ..self.setup.clone() };
        let seat = Some(Seat { name, cluster, peer_url, state: "existing" });
        Ok(Server { child: launch(&setup, port, peer_port, seat.as_ref())?, setup, port, peer_port, seat })
    }

    /// Ends the server with SIGKILL. On return the process has exited.
    ///
    /// # Errors
    /// If the process cannot be killed or waited for.
    pub fn kill(&mut self) -> anyhow::Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Starts the server again on the same data and addresses. Does not wait until it serves.
    ///
    /// # Errors
    /// If the program cannot be started.
    pub fn launch_again(&mut self) -> anyhow::Result<()> {
        self.child = launch(&self.setup, self.port, self.peer_port, self.seat.as_ref())?;
        Ok(())
    }

    /// Ends the server as an operator would, with SIGTERM, and starts it on the same data. Returns
    /// the time from its start until it served.
    ///
    /// # Errors
    /// Those of [`Server::start`].
    pub fn restart(&mut self) -> anyhow::Result<Duration> {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, rustix::process::Signal::TERM)?;
        self.child.wait()?;
        let from = Instant::now();
        self.launch_again()?;
        self.wait()?;
        Ok(from.elapsed())
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// `host:port` of each tenant.
    pub fn addresses(&self) -> Vec<String> {
        let listeners = if self.has_own_listeners() { self.setup.tenants } else { 1 };
        (0..listeners).map(|tenant| self.address(tenant)).collect()
    }

    /// `host:port` of one tenant.
    pub(crate) fn address(&self, tenant: usize) -> String {
        if self.has_own_listeners() { format!("{}:{}", tenant_host(tenant), self.port) } else { self.common_address() }
    }

    /// `host:port` of `--listen-client-urls`.
    pub(crate) fn common_address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    fn has_own_listeners(&self) -> bool {
        self.setup.kind == Kind::Tenured && self.setup.tls_dir.is_none() && self.setup.tenants > 1
    }

    fn wait(&mut self) -> anyhow::Result<()> {
        let from = Instant::now();
        let address = self.addresses().pop().context("an address")?;
        let tls = self.setup.tls_dir.is_some();
        while !(if tls { std::net::TcpStream::connect(&address).is_ok() } else { answers(&address) }) {
            if let Some(status) = self.child.try_wait()? {
                let log = std::fs::read_to_string(log_path(&self.setup.data_dir)).unwrap_or_default();
                let end: Vec<&str> = log.lines().rev().take(3).collect();
                bail!("{} ended: {status}: {}", self.setup.kind.name(), end.join(" | "));
            }
            if from.elapsed() > START_TIMEOUT {
                bail!("{} does not answer at {address}", self.setup.kind.name());
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        Ok(())
    }
}

/// True if a server speaks HTTP/2 at this address. It may listen before it serves.
fn answers(address: &str) -> bool {
    use std::io::{Read, Write};
    let Ok(mut stream) = std::net::TcpStream::connect(address) else { return false };
    let _ = stream.set_read_timeout(Some(Duration::from_secs(60)));
    // The client preface of HTTP/2 with empty settings. The server sends its own once it serves.
    let hello = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    stream.write_all(hello).is_ok() && stream.read_exact(&mut [0; 9]).is_ok()
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn log_path(data_dir: &Path) -> PathBuf {
    data_dir.with_extension("log")
}

fn launch(setup: &Setup, port: u16, peer_port: u16, seat: Option<&Seat>) -> anyhow::Result<Child> {
    spawn(setup, command_of(setup, port, peer_port, seat))
}

fn command_of(setup: &Setup, port: u16, peer_port: u16, seat: Option<&Seat>) -> Command {
    let mut command = Command::new(&setup.program);
    let scheme = if setup.tls_dir.is_some() { "https" } else { "http" };
    let client_url = format!("{scheme}://127.0.0.1:{port}");
    let peer_url = format!("http://127.0.0.1:{peer_port}");
    if setup.kind == Kind::Floor {
        command.args(["floor", "--listen", &format!("127.0.0.1:{port}")]);
    } else {
        command.arg("--data-dir").arg(&setup.data_dir);
        command.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
        command.args(["--quota-backend-bytes", "34359738368"]);
    }
    if let Some(tls) = &setup.tls_dir {
        command.arg("--cert-file").arg(tls.join("server.crt")).arg("--key-file").arg(tls.join("server.key"));
        if setup.tenants > 1 {
            command.arg("--client-cert-auth").arg("--trusted-ca-file").arg(tls.join("ca.crt"));
        }
    }
    if let Some(Seat { name, cluster, peer_url: advertised, state }) = seat {
        command.args(["--name", name, "--initial-cluster", cluster, "--initial-cluster-state", state]);
        command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", advertised]);
    }
    match setup.kind {
        Kind::Etcd if seat.is_none() => {
            command.args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
            command.args(["--initial-cluster", &format!("default={peer_url}")]);
        }
        Kind::Tenured if setup.tenants > 1 => {
            for tenant in 0..setup.tenants {
                let host = tenant_host(tenant);
                command.args(["--tenant-listen", &format!("{}=http://{host}:{port}", tenant_name(tenant))]);
            }
        }
        Kind::Tenured | Kind::Etcd | Kind::Floor => {}
    }
    command.args(&setup.flags);
    command
}

fn spawn(setup: &Setup, mut command: Command) -> anyhow::Result<Child> {
    std::fs::create_dir_all(setup.data_dir.parent().context("a data directory inside another")?)?;
    let log = std::fs::File::create(log_path(&setup.data_dir))?;
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    command.spawn().with_context(|| format!("start {}", setup.program.display()))
}
