//! The calls of Linux. Those about files go through the C library, where tests intercept them.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::fd::{AsFd, AsRawFd as _};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use rustix::fs::Mode;
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use rustix::net::{SocketAddrUnix, sockopt};

pub use crate::portable::{Space, at_exit};

/// Returns the space of the file system that has `path`.
pub fn space(path: &Path) -> io::Result<Space> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    let mut found = std::mem::MaybeUninit::<libc::statvfs64>::uninit();
    // SAFETY: the path is a C string and the structure is there to be filled, both for as long as
    // the call takes.
    let failed = unsafe { libc::statvfs64(path.as_ptr(), found.as_mut_ptr()) };
    if failed != 0 {
        return Err(io::Error::last_os_error());
    }

    // SAFETY: the call succeeded, so it filled the structure.
    let found = unsafe { found.assume_init() };
    Ok(Space {
        free_bytes: found.f_bavail.saturating_mul(found.f_frsize),
        total_bytes: found.f_blocks.saturating_mul(found.f_frsize),
    })
}

/// Reserves space for a part of a file, if the file system can. The file may grow by zeros.
pub fn allocate(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    // SAFETY: the descriptor is open while `file` is borrowed, and the call takes no pointer.
    if unsafe { libc::fallocate64(file.as_raw_fd(), 0, offset.cast_signed(), bytes.cast_signed()) } == 0 {
        return Ok(());
    }
    let error = io::Error::last_os_error();
    if error.raw_os_error() == Some(libc::EOPNOTSUPP) { Ok(()) } else { Err(error) }
}

/// Opens a file for reads from the disk itself, and not from the system's cache. Buffers, offsets
/// and lengths must be multiples of 4 KiB. A file system without such reads gives `InvalidInput`.
pub fn open_uncached(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECT).open(path)
}

/// Has the disk begin to write what the cache holds of a file. Otherwise the file's sync writes all
/// of it at once, and syncs of the log wait behind that. That sync also reports any error.
pub fn begin_writeback(file: &File) {
    // SAFETY: the descriptor is open while `file` is borrowed, and the call takes no pointer.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Does the same after the disk has written the piece before. So one piece at most is under way.
pub fn continue_writeback(file: &File) {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE | libc::SYNC_FILE_RANGE_WRITE;
    // SAFETY: the descriptor is open while `file` is borrowed, and the call takes no pointer.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, flags) };
}

/// Returns false only if a read of this byte would wait for the disk.
pub fn is_cached(file: &File, offset: u64) -> bool {
    let read = preadv2(file, &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT);
    read != Err(Errno::AGAIN)
}

/// Returns a count that rises when the calling thread reads from a disk, and not from the cache.
pub fn disk_reads_of_thread() -> u64 {
    let mut usage = std::mem::MaybeUninit::<libc::rusage>::uninit();
    // SAFETY: the structure is there to be filled for as long as the call takes.
    if unsafe { libc::getrusage(libc::RUSAGE_THREAD, usage.as_mut_ptr()) } != 0 {
        return 0;
    }

    // SAFETY: the call succeeded, so it filled the structure.
    let usage = unsafe { usage.assume_init() };
    u64::try_from(usage.ru_inblock).unwrap_or(0)
}

/// Binds a socket to a new file with this mode. The file gets the mode of the socket that creates
/// it. A umask is no way to do this, because it applies to every thread.
pub fn bind_with_mode(socket: impl AsFd, path: &Path, mode: Mode) -> io::Result<()> {
    rustix::fs::fchmod(&socket, mode)?;
    Ok(rustix::net::bind(socket, &SocketAddrUnix::new(path)?)?)
}

/// Ends a TCP connection whose sent bytes stay unacknowledged for this long.
pub fn limit_unacknowledged(socket: impl AsFd, longest: Duration) -> io::Result<()> {
    Ok(sockopt::set_tcp_user_timeout(socket, u32::try_from(longest.as_millis()).unwrap_or(u32::MAX))?)
}

/// Lets a TCP socket take no more writes while so many of its bytes are not sent yet.
pub fn limit_unsent(socket: impl AsFd, bytes: u32) -> io::Result<()> {
    let (descriptor, length) = (socket.as_fd().as_raw_fd(), u32::BITS / 8);
    // SAFETY: the descriptor is open while `socket` lives, and the call only reads `bytes`.
    let result = unsafe {
        libc::setsockopt(descriptor, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, (&raw const bytes).cast(), length)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the address of a socket that has a name and no file.
pub fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// Asks for time slices of this length for the calling thread.
pub fn ask_for_slices(length: Duration) -> io::Result<()> {
    let mut attributes = attributes()?;
    attributes.sched_runtime = u64::try_from(length.as_nanos()).unwrap_or(u64::MAX);
    // Started threads do not inherit the slices: the apply thread starts those on which RocksDB
    // compacts.
    attributes.sched_flags |= u64::from(libc::SCHED_FLAG_RESET_ON_FORK.unsigned_abs());

    // SAFETY: the kernel reads `size` bytes, no more than it has written there in `attributes`, and
    // they outlive the call. Thread 0 is the calling one.
    match unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Returns how the kernel schedules the calling thread.
fn attributes() -> io::Result<libc::sched_attr> {
    let mut attributes = libc::sched_attr {
        size: 0,
        sched_policy: 0,
        sched_flags: 0,
        sched_nice: 0,
        sched_priority: 0,
        sched_runtime: 0,
        sched_deadline: 0,
        sched_period: 0,
    };
    let size = size_of_val(&attributes);
    // SAFETY: the kernel writes at most `size` bytes, all of them integers, and they outlive the
    // call. Thread 0 is the calling one.
    match unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut attributes, size, 0) } {
        0 => Ok(attributes),
        _ => Err(io::Error::last_os_error()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Kernels that ignore the request report slices of 0.
    #[test]
    fn a_thread_asks_for_itself_and_keeps_its_share() {
        let of_thread = || {
            let attributes = attributes().unwrap();
            (attributes.sched_runtime, attributes.sched_nice)
        };
        let (usual_ns, nice) = of_thread();
        let asks = move || {
            ask_for_slices(Duration::from_micros(600)).unwrap();
            (of_thread(), std::thread::spawn(of_thread).join().unwrap())
        };
        let (asked, started) = std::thread::spawn(asks).join().unwrap();
        assert_eq!(asked, (usual_ns.min(600_000), nice));
        assert_eq!(started, (usual_ns, nice), "a thread that it started");
        assert_eq!(of_thread(), (usual_ns, nice), "the thread that had started it");
    }
}
