//! The fallbacks, which use only what every Unix has. `linux.rs` says what each call is for.

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustix::fs::Mode;
use rustix::net::SocketAddrUnix;

#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// Bytes free for a process without privileges.
    pub free_bytes: u64,
    pub total_bytes: u64,
}

pub fn space(path: &Path) -> io::Result<Space> {
    let found = rustix::fs::statvfs(path)?;
    Ok(Space {
        free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
    })
}

/// Reads may come from the cache.
pub fn open_uncached(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Each write finds its own space.
pub fn allocate(_file: &File, _offset: u64, _bytes: u64) -> io::Result<()> {
    Ok(())
}

/// The file's sync writes all of it.
pub fn begin_writeback(_file: &File) {}

/// Nobody connects before the mode is set, because the socket does not listen yet.
pub fn bind_with_mode(socket: impl AsFd, path: &Path, mode: Mode) -> io::Result<()> {
    rustix::net::bind(socket, &SocketAddrUnix::new(path)?)?;
    Ok(rustix::fs::chmod(path, mode)?)
}

/// The system's own limit on retransmissions applies.
pub fn limit_unacknowledged(_socket: impl AsFd, _longest: Duration) -> io::Result<()> {
    Ok(())
}

/// The socket's buffer is the limit.
pub fn limit_unsent(_socket: impl AsFd, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// The system writes the file when it likes.
pub fn continue_writeback(_file: &File) {}

/// The system does not tell.
pub fn is_cached(_file: &File, _offset: u64) -> bool {
    true
}

/// The system does not count them.
pub fn disk_reads_of_thread() -> u64 {
    0
}

pub fn abstract_address(_name: &[u8]) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux has abstract sockets"))
}

/// All threads keep the system's usual slices.
pub fn ask_for_slices(_length: Duration) -> io::Result<()> {
    Ok(())
}

/// Has `exit` call `handler`, before all handlers and destructors that were registered earlier.
pub fn at_exit(handler: extern "C" fn()) -> io::Result<()> {
    // SAFETY: the handler is a function, so it is there for as long as this code is.
    let failed = unsafe { libc::atexit(handler) };
    if failed == 0 { Ok(()) } else { Err(io::ErrorKind::OutOfMemory.into()) }
}
