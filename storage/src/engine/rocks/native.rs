//! The calls of RocksDB that its C API lacks. `native.cc` makes them in C++.

use std::ffi::{CStr, c_char, c_void};
use std::os::unix::ffi::OsStrExt as _;

use librocksdb_sys as ffi;
use rocksdb::{AsColumnFamilyRef as _, AsRawPtr as _, ColumnFamily, DB, Options};

use super::levels::Table;
use crate::error::Fault;

#[repr(C)]
#[derive(Clone, Copy)]
struct RawBytes {
    data: *const u8,
    length: usize,
}

#[repr(C)]
struct RawTable {
    number: u64,
    bytes: u64,
    oldest_sequence: u64,
    newest_sequence: u64,
    oldest_blob_file: u64,
    first_key: RawBytes,
    last_key: RawBytes,
    checksum: RawBytes,
    level: u8,
    is_busy: bool,
}

#[repr(C)]
struct RawCompaction {
    tables: *const u64,
    table_count: usize,
    table_bytes_max: u64,
    context: *const c_void,
    ends_table: unsafe extern "C" fn(*const c_void, RawBytes, RawBytes) -> bool,
    is_relocated: unsafe extern "C" fn(*const c_void, RawBytes) -> bool,
    output_level: u8,
}

type RawFamily = *mut ffi::rocksdb_column_family_handle_t;
type VisitTable = unsafe extern "C" fn(*mut c_void, &RawTable);
type VisitRow = unsafe extern "C" fn(*mut c_void, RawBytes, RawBytes, bool) -> bool;

unsafe extern "C" {
    safe fn tenure_headers_fit() -> bool;
    fn tenure_options_use_own_files(options: *mut ffi::rocksdb_options_t);
    fn tenure_manager_create(options: *mut ffi::rocksdb_options_t) -> *mut c_void;
    fn tenure_manager_destroy(manager: *mut c_void);
    fn tenure_manager_admit(manager: *mut c_void, input_bytes: u64);
    fn tenure_options_allow_steps(options: *mut ffi::rocksdb_options_t);
    fn tenure_tables(db: *mut ffi::rocksdb_t, family: RawFamily, context: *mut c_void, visit: VisitTable);
    fn tenure_table_rows(path: RawBytes, from: RawBytes, context: *mut c_void, visit: VisitRow) -> *mut c_char;
    fn tenure_compact(
        db: *mut ffi::rocksdb_t,
        family: RawFamily,
        compaction: &RawCompaction,
        is_refused: &mut bool,
    ) -> *mut c_char;
}

impl RawBytes {
    fn of(bytes: &[u8]) -> Self {
        RawBytes { data: bytes.as_ptr(), length: bytes.len() }
    }

    /// # Safety
    /// The bytes stay unchanged for `'a`. RocksDB's slices are never null.
    unsafe fn get<'a>(self) -> &'a [u8] {
        // SAFETY: The caller promises it.
        unsafe { std::slice::from_raw_parts(self.data, self.length) }
    }
}

/// Keeps a database from opening its directory in a way that a child process inherits.
pub(super) fn hide_directory_from_children(options: &mut Options) {
    // With other headers, `FileManager::install` refuses the database.
    if tenure_headers_fit() {
        // SAFETY: `options` is borrowed exclusively while its pointer is used.
        unsafe { tenure_options_use_own_files(options.as_raw_ptr()) }
    }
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

    /// Lets no compaction begin that would bring the inputs of all running ones above this size.
    /// RocksDB tries a refused compaction again each second, and counts a failed job each time.
    pub(super) fn admit(&self, input_bytes: u64) {
        // SAFETY: The manager lives as long as `self`.
        unsafe { tenure_manager_admit(self.0, input_bytes) }
    }
}

impl Drop for FileManager {
    fn drop(&mut self) {
        // SAFETY: The pointer is from `tenure_manager_create`, and is not used again. The database
        // has a shared reference of its own to the manager.
        unsafe { tenure_manager_destroy(self.0) }
    }
}

/// Prepares the options of a family for [`Compaction`]. RocksDB's own compactions do not change.
pub(super) fn allow_steps(options: &mut Options) {
    // SAFETY: `options` is borrowed exclusively while its pointer is used.
    unsafe { tenure_options_allow_steps(options.as_raw_ptr()) }
}

/// Returns the tables of a family, by level. Level 0 begins with its newest table, and every other
/// level with its lowest keys.
pub(super) fn tables(db: &DB, family: &ColumnFamily) -> Vec<Table> {
    unsafe extern "C" fn visit(tables: *mut c_void, table: &RawTable) {
        // SAFETY: `tables` is the vector below, and the keys live during this call.
        let (tables, first_key, last_key) =
            unsafe { (&mut *tables.cast::<Vec<Table>>(), table.first_key.get(), table.last_key.get()) };
        // SAFETY: The checksum lives during this call too.
        let checksum = unsafe { table.checksum.get() };
        tables.push(Table {
            number: table.number,
            level: table.level,
            bytes: table.bytes,
            first_key: first_key.to_vec(),
            last_key: last_key.to_vec(),
            oldest_sequence: table.oldest_sequence,
            newest_sequence: table.newest_sequence,
            oldest_blob_file: Some(table.oldest_blob_file).filter(|number| *number > 0),
            checksum: checksum.try_into().ok().map(u32::from_be_bytes),
            is_busy: table.is_busy,
        });
    }

    let mut tables: Vec<Table> = Vec::new();
    // SAFETY: `db` is open and has `family` during the call, which is the only one to use `tables`.
    unsafe { tenure_tables(db.as_raw_ptr(), family.inner(), (&raw mut tables).cast(), visit) };
    tables
}

/// What a table stores for a key.
#[derive(Clone, Copy)]
pub(super) enum Stored<'a> {
    /// A tombstone's value is empty.
    Value(&'a [u8]),
    /// The place of the value in a blob file.
    Pointer(&'a [u8]),
}

type RowVisitor<'a> = &'a mut dyn FnMut(&[u8], Stored<'_>) -> bool;

/// Reads the rows of one table from a key on, while `visitor` returns true. Rows that a tombstone
/// hides are among them.
///
/// # Errors
/// The table cannot be read. RocksDB may have removed it meanwhile.
pub(super) fn read_table(db: &DB, table: &Table, from: &[u8], mut visitor: RowVisitor<'_>) -> Result<(), Fault> {
    unsafe extern "C" fn visit(visitor: *mut c_void, key: RawBytes, value: RawBytes, is_pointer: bool) -> bool {
        // SAFETY: `visitor` is the one below, and the row lives during this call.
        let (visitor, key, value) = unsafe { (&mut *visitor.cast::<RowVisitor<'_>>(), key.get(), value.get()) };
        visitor(key, if is_pointer { Stored::Pointer(value) } else { Stored::Value(value) })
    }

    let path = db.path().join(format!("{:06}.sst", table.number));
    let path = RawBytes::of(path.as_os_str().as_bytes());
    // SAFETY: All arguments outlive the call, and its result is null or a text for the caller.
    unsafe { result_of(tenure_table_rows(path, RawBytes::of(from), (&raw mut visitor).cast(), visit)) }
}

/// An engine compaction of chosen tables.
pub(super) struct Compaction<'a> {
    pub(super) tables: &'a [Table],
    pub(super) output_level: u8,
    pub(super) table_bytes_max: u64,
    /// Keys that no new table reaches from below, in ascending order.
    pub(super) cuts: &'a [Vec<u8>],
    /// Keys whose values leave their blob files, in ascending order. They go to new blob files, or
    /// into the tables if the family writes no blob files.
    pub(super) relocated: &'a [Vec<u8>],
}

/// Why a compaction has changed nothing.
pub(super) enum CompactionError {
    /// It has not begun, because another one has taken its tables or its room.
    Refused(Fault),
    Failed(Fault),
}

impl Compaction<'_> {
    /// Runs the compaction on this thread.
    pub(super) fn run(&self, db: &DB, family: &ColumnFamily) -> Result<(), CompactionError> {
        unsafe extern "C" fn ends_table(of: *const c_void, previous_key: RawBytes, key: RawBytes) -> bool {
            // SAFETY: `of` is `self`, and the keys live during this call.
            let (of, previous_key, key) = unsafe { (&*of.cast::<Compaction<'_>>(), previous_key.get(), key.get()) };
            let next_cut = of.cuts.get(of.cuts.partition_point(|cut| cut[..] <= *previous_key));
            next_cut.is_some_and(|cut| cut[..] <= *key)
        }

        unsafe extern "C" fn is_relocated(of: *const c_void, key: RawBytes) -> bool {
            // SAFETY: `of` is `self`, and the key lives during this call.
            let (of, key) = unsafe { (&*of.cast::<Compaction<'_>>(), key.get()) };
            of.relocated.binary_search_by(|relocated| relocated[..].cmp(key)).is_ok()
        }

        let numbers: Vec<u64> = self.tables.iter().map(|table| table.number).collect();
        let raw = RawCompaction {
            tables: numbers.as_ptr(),
            table_count: numbers.len(),
            table_bytes_max: self.table_bytes_max,
            context: std::ptr::from_ref(self).cast(),
            ends_table,
            is_relocated,
            output_level: self.output_level,
        };

        let mut is_refused = false;
        // SAFETY: `db` is open and has `family`. The call uses `raw` only until it returns, and its
        // result is null or a text for the caller.
        let result = unsafe { result_of(tenure_compact(db.as_raw_ptr(), family.inner(), &raw, &mut is_refused)) };
        result.map_err(if is_refused { CompactionError::Refused } else { CompactionError::Failed })
    }
}

/// # Safety
/// `error` is null, or a C string from `malloc` that nothing else uses.
unsafe fn result_of(error: *mut c_char) -> Result<(), Fault> {
    if error.is_null() {
        return Ok(());
    }

    // SAFETY: The caller promises it.
    unsafe {
        let text = CStr::from_ptr(error).to_string_lossy().into_owned();
        ffi::rocksdb_free(error.cast());
        Err(Fault::Engine(text))
    }
}
