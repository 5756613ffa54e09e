//! Notifications to systemd (`sd_notify(3)`), as etcd sends them. systemd waits for them with units
//! that have `Type=notify`, and kills a process that never sends one.
//!
//! A notification is one datagram to the socket that the environment names. Without that name
//! nothing is sent. The code is shorter than a library for it would be.

use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// This process serves.
pub const READY: &str = "READY=1";

/// This process was told to stop, and is stopping.
pub const STOPPING: &str = "STOPPING=1";

/// Sends a notification, if the environment names a socket. A failure is only logged, so that the
/// member goes on.
pub fn tell(what: &str) {
    let Some(socket) = std::env::var_os("NOTIFY_SOCKET").filter(|socket| !socket.is_empty()) else { return };
    let told = || {
        let address = match socket.as_bytes().strip_prefix(b"@") {
            Some(name) => tenure_system::abstract_address(name)?,
            None => SocketAddr::from_pathname(&socket)?,
        };
        UnixDatagram::unbound()?.send_to_addr(what.as_bytes(), &address)
    };
    if let Err(error) = told() {
        tracing::warn!(%error, "tell the service manager");
    }
}
