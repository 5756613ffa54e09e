//! The calls of RocksDB that its C API lacks. `native.cc` makes them in C++.

use std::ffi::c_void;

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Options};

use crate::error::Fault;

unsafe extern "C" {
    safe fn tenure_headers_fit() -> bool;
    fn tenure_manager_create(options: *mut ffi::rocksdb_options_t) -> *mut c_void;
    fn tenure_manager_destroy(manager: *mut c_void);
}

/// RocksDB's manager of one database's files. Unlike the default one, it cannot fail a compaction
/// that writes a blob file.
pub(super) struct FileManager(*mut c_void);

// SAFETY: RocksDB's manager has a lock of its own, and belongs to no thread.
unsafe impl Send for FileManager {}
// SAFETY: The same.
unsafe impl Sync for FileManager {}

impl FileManager {
    /// Gives the options of a database a new manager.
    ///
    /// # Errors
    /// The program was linked with another RocksDB than it was compiled for. No other call of this
    /// file is safe then, so every database begins with this one.
    pub(super) fn install(options: &mut Options) -> Result<Self, Fault> {
        if !tenure_headers_fit() {
            let cause = "the linked RocksDB is not the release whose headers were compiled: \
                build again with ROCKSDB_INCLUDE_DIR set to its headers, or without ROCKSDB_LIB_DIR";
            return Err(Fault::Engine(cause.to_string()));
        }

        // SAFETY: `options` is borrowed exclusively while its pointer is used.
        Ok(FileManager(unsafe { tenure_manager_create(options.as_raw_ptr()) }))
    }
}

impl Drop for FileManager {
    fn drop(&mut self) {
        // SAFETY: The pointer is from `tenure_manager_create`, and is not used again. The database
        // has a shared reference of its own to the manager.
        unsafe { tenure_manager_destroy(self.0) }
    }
}
