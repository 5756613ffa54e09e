//! What callers rely on, with this system's calls and with the fallbacks.

use std::os::unix::fs::{FileExt as _, PermissionsExt as _};
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use rustix::fs::Mode;

use crate::portable;

#[test]
fn both_find_the_same_disk() {
    let dir = tempfile::tempdir().unwrap();
    let [own, fallback] = [crate::space, portable::space].map(|space| space(dir.path()).unwrap());
    assert_eq!(own.total_bytes, fallback.total_bytes);
    assert!((1..=fallback.total_bytes).contains(&fallback.free_bytes));
    assert!(portable::space(&dir.path().join("missing")).is_err());
}

#[test]
fn hints_change_no_data() {
    let file = tempfile::tempfile().unwrap();
    file.write_all_at(b"kept", 0).unwrap();
    for allocate in [portable::allocate, crate::allocate] {
        allocate(&file, 0, 4_096).unwrap();
    }
    for begin_writeback in [portable::begin_writeback, crate::begin_writeback] {
        begin_writeback(&file);
    }
    let mut read = [0; 4];
    file.read_exact_at(&mut read, 0).unwrap();
    assert_eq!(&read, b"kept");
}

#[test]
fn a_read_from_the_cache_is_no_read_of_the_disk() {
    let file = tempfile::tempfile().unwrap();
    file.write_all_at(b"kept", 0).unwrap();
    for count in [crate::disk_reads_of_thread, portable::disk_reads_of_thread] {
        // The first round may load this program's own code.
        let [_, reads] = [(); 2].map(|()| {
            let before = count();
            file.read_exact_at(&mut [0; 4], 0).unwrap();
            count() - before
        });
        assert_eq!(reads, 0);
    }
}

#[test]
fn a_socket_file_gets_its_mode() {
    for bind in [crate::bind_with_mode, portable::bind_with_mode] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        bind(UnixDatagram::unbound().unwrap(), &path, Mode::from_raw_mode(0o600)).unwrap();
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[test]
fn of_the_other_fallbacks_only_an_abstract_address_fails() {
    for limit in [crate::limit_unacknowledged, portable::limit_unacknowledged] {
        limit(std::net::TcpListener::bind("127.0.0.1:0").unwrap(), Duration::from_secs(1)).unwrap();
    }
    portable::ask_for_slices(Duration::from_millis(1)).unwrap();
    assert_eq!(portable::abstract_address(b"name").unwrap_err().kind(), std::io::ErrorKind::Unsupported);
}
