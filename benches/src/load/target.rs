//! The server that a run drives.

use std::sync::Arc;

use crate::servers::process;
use crate::servers::server::Server;

/// Addresses of a server, and the processes to account for.
#[derive(Clone)]
pub struct Target {
    pub name: String,
    /// `host:port` by tenant. The last one serves all further tenants.
    pub addresses: Vec<String>,
    /// TLS configuration by tenant, as `addresses`. Empty: cleartext.
    pub tls: Vec<Arc<rustls::ClientConfig>>,
    /// `host:port` of every member, if the server is a cell of several. Connections are spread over
    /// them, and `addresses` holds one of them. For runs with one tenant only.
    pub members: Vec<String>,
    /// The server's processes, whose CPU time, memory and disk writes are counted.
    pub pids: Vec<u32>,
}

impl Target {
    /// A server at one address, in cleartext. Its processes are unknown.
    pub fn at(name: &str, address: &str) -> Target {
        Target {
            name: name.to_string(),
            addresses: vec![address.to_string()],
            tls: Vec::new(),
            members: Vec::new(),
            pids: Vec::new(),
        }
    }

    /// A server that this process started, in cleartext, with all its tenants.
    pub fn of(name: &str, server: &Server) -> Target {
        Target { addresses: server.addresses(), pids: vec![server.pid()], ..Target::at(name, "") }
    }

    /// CPU time and written bytes of all processes; `None` without processes.
    pub(super) fn usage(&self) -> anyhow::Result<Option<process::Usage>> {
        let all = process::usage_of_all(&self.pids)?;
        Ok((!self.pids.is_empty()).then_some(all))
    }

    /// Sum of the peak memory of all processes; `None` without processes.
    pub(super) fn peak_rss_bytes(&self) -> Option<u64> {
        let peaks = self.pids.iter().map(|pid| process::peak_rss_bytes(*pid));
        (!self.pids.is_empty()).then(|| peaks.sum())
    }
}
