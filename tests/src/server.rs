//! One `tenured` as a child process.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

use crate::child::{self, Lines};

/// A server gives up a request after two election timeouts and five seconds, seven seconds by
/// default. The disk of a busy machine may need that for one write. A member alone elects itself at
/// once, whatever the timeout.
pub const PATIENT: &str = "--election-timeout=50000";

/// A running server. It is killed with SIGKILL when dropped.
pub struct Server {
    child: Child,
    /// In the order of the log.
    pub addresses: Vec<SocketAddr>,
    said: Lines,
}

impl Server {
    /// Starts a server on a data directory and waits until it is ready. Each tenant has a listener
    /// of its own on a free port.
    pub fn start(data_dir: &Path, tenants: &[&str]) -> Server {
        Self::start_with_flags(&[], data_dir, tenants)
    }

    /// Starts a server like [`Server::start`], with further flags.
    pub fn start_with_flags(flags: &[&str], data_dir: &Path, tenants: &[&str]) -> Server {
        let mut command = Command::new(child::program("tenured"));
        // If a flag is given twice, the later one counts.
        command.arg(PATIENT).args(flags);
        Self::spawn(command, data_dir, tenants)
    }

    /// Sends SIGSTOP or SIGCONT.
    pub fn pause(&self, paused: bool) {
        self.signal(if paused { Signal::STOP } else { Signal::CONT });
    }

    pub fn signal(&self, signal: Signal) {
        child::signal(&self.child, signal);
    }

    /// Log lines after the ready line, until the process ends.
    pub fn said(&self) -> impl Iterator<Item = String> {
        std::iter::from_fn(|| self.said.next())
    }

    /// Waits until the process ends. Returns whether it ended in good order.
    pub fn ends_well(&mut self) -> bool {
        self.child.wait().unwrap().success()
    }

    /// Starts a server like [`Server::start`], under these arguments of `ulimit`.
    pub fn start_within(limit: &str, data_dir: &Path, tenants: &[&str]) -> Server {
        let mut command = Command::new("sh");
        command
            .args(["-c", &format!("ulimit {limit} && exec \"$0\" \"$@\"")])
            .arg(child::program("tenured"))
            .arg(PATIENT);
        Self::spawn(command, data_dir, tenants)
    }

    /// Starts a server like [`Server::start`], for a service manager that listens on this socket.
    pub fn start_managed(socket: &Path, data_dir: &Path, tenants: &[&str]) -> Server {
        let mut command = Command::new(child::program("tenured"));
        command.arg(PATIENT).env("NOTIFY_SOCKET", socket);
        Self::spawn(command, data_dir, tenants)
    }

    /// Starts a server that must refuse this data directory. Returns its error output.
    pub fn refusal(data_dir: &Path) -> String {
        let mut command = Command::new(child::program("tenured"));
        command.arg("--data-dir").arg(data_dir).args(["--listen-client-urls=http://127.0.0.1:0", PATIENT]);
        command.stderr(Stdio::piped());
        let mut child = child::spawn(command);
        let lines = child::lines_of(child.stderr.take().unwrap());
        let said: Vec<String> = std::iter::from_fn(|| lines.next()).collect();
        assert!(!child.wait().unwrap().success(), "it started: {said:?}");
        said.join("\n")
    }

    /// Starts this command like [`Server::start`], with the default election timeout.
    pub fn spawn(mut command: Command, data_dir: &Path, tenants: &[&str]) -> Server {
        // No test uses the listener of `default`, but a server has always one.
        command.arg("--data-dir").arg(data_dir).arg("--listen-client-urls=http://127.0.0.1:0");
        for tenant in tenants {
            command.args(["--tenant-listen", &format!("{tenant}=http://127.0.0.1:0")]);
        }
        command.stderr(Stdio::piped());
        let mut child = child::spawn(command);
        let said = child::lines_of(child.stderr.take().unwrap());
        let mut server = Server { child, addresses: Vec::new(), said };
        server.addresses = server.said.until_ready();
        server
    }

    /// Address of the listener of a tenant, by the tenant's position in the list given at the
    /// start.
    pub fn address(&self, tenant: usize) -> SocketAddr {
        self.addresses[tenant + 1]
    }

    /// Sends SIGKILL. On return nothing of the process is left.
    pub fn kill(self) {
        drop(self);
    }

    /// Tells whether the process still runs.
    pub fn is_alive(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Resident memory now, in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.status_kib("VmRSS:") << 10
    }

    /// Highest resident memory since [`Server::forget_peak`], in bytes.
    pub fn peak_bytes(&self) -> u64 {
        self.status_kib("VmHWM:") << 10
    }

    /// Starts a new measurement of the peak.
    pub fn forget_peak(&self) {
        // The value 5 means "reset the peak resident set size", see proc(5).
        std::fs::write(format!("/proc/{}/clear_refs", self.child.id()), "5").unwrap();
    }

    fn status_kib(&self, field: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(field)).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
