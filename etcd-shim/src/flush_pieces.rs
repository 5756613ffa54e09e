//! Has a flush wait until the disk has stored each piece, while a flood waits for that flush
//! (docs/design/fairness.md, "The pace of writes").
//!
//! RocksDB hands each piece of a file to `sync_file_range`, and its C API has no hook there. So the
//! program defines that function in place of the C library's. A library must not do that to its
//! host.
//!
//! What must hold: the caller gets all that it has asked for, and each error of that.

use std::ffi::{c_int, c_uint, c_void};
use std::fs::File;
use std::sync::LazyLock;

use libc::off64_t;
use tenure_cell::fairness::flush_wait::file_to_drain_by;

type SyncFileRange = unsafe extern "C" fn(c_int, off64_t, off64_t, c_uint) -> c_int;

static OF_C_LIBRARY: LazyLock<SyncFileRange> = LazyLock::new(|| {
    // SAFETY: the name is a C string. The function of that name has this type, and null is `None`.
    let found = unsafe {
        let address = libc::dlsym(libc::RTLD_NEXT, c"sync_file_range".as_ptr());
        std::mem::transmute::<*mut c_void, Option<SyncFileRange>>(address)
    };
    found.expect("glibc has sync_file_range")
});

// SAFETY: the function has the type and the effects of the one whose name it takes.
#[unsafe(no_mangle)]
extern "C" fn sync_file_range(file: c_int, offset: off64_t, bytes: off64_t, flags: c_uint) -> c_int {
    // SAFETY: the call takes only numbers, and reports a wrong one as an error.
    let call = |flags: c_uint| unsafe { OF_C_LIBRARY(file, offset, bytes, flags) };

    // Without flags, RocksDB only asks whether the file system has the call.
    let unchanged = if flags == 0 { None } else { file_to_drain_by() };
    let Some(unchanged) = unchanged else { return call(flags) };

    let result = call(flags | libc::SYNC_FILE_RANGE_WAIT_AFTER);
    if result == 0 {
        // No data depends on this sync, and the log's own syncs report a failing disk.
        let _ = File::open(unchanged).and_then(|unchanged| unchanged.sync_data());
    }
    result
}
