//! RocksDB's limit on the rate of flushes and engine compactions, changeable while it runs.

use librocksdb_sys as ffi;
use rocksdb::{AsRawPtr as _, Options};

/// A rate that no flush reaches. A higher one would leave more credit to a lower one that follows.
const UNLIMITED_BYTES_PER_SECOND: u32 = u32::MAX;

/// Time between two grants of credit.
const REFILL_US: i64 = 2_000;

/// One grant in so many goes to engine compactions while a flush waits. RocksDB's default.
const FAIRNESS: i32 = 10;

/// RocksDB's default rate for writes while it lags. With a limiter it would take that one's rate.
const DELAYED_WRITES: &str = "delayed_write_rate=16777216";

unsafe extern "C" {
    fn tenure_ratelimiter_set_rate(limiter: *mut ffi::rocksdb_ratelimiter_t, bytes_per_second: i64);
    #[cfg(test)]
    fn tenure_ratelimiter_rate(limiter: *mut ffi::rocksdb_ratelimiter_t) -> i64;
}

/// Begins without a limit.
pub(super) struct RateLimiter(*mut ffi::rocksdb_ratelimiter_t);

// SAFETY: the handle never changes, and the limiter behind it has a mutex.
unsafe impl Send for RateLimiter {}
// SAFETY: the same.
unsafe impl Sync for RateLimiter {}

impl RateLimiter {
    pub(super) fn new() -> Self {
        // SAFETY: all three numbers are positive.
        RateLimiter(unsafe { ffi::rocksdb_ratelimiter_create(UNLIMITED_BYTES_PER_SECOND.into(), REFILL_US, FAIRNESS) })
    }

    /// Returns the options of a database that this limiter governs.
    pub(super) fn govern(&self, mut options: Options) -> Options {
        let options = options.get_options_from_string(DELAYED_WRITES).expect("RocksDB has such an option");
        // SAFETY: both pointers are valid, and nobody else has the options. They become another
        // owner of the limiter, and may outlive this handle.
        unsafe { ffi::rocksdb_options_set_ratelimiter(options.as_raw_ptr(), self.0) };
        options
    }

    pub(super) fn limit(&self, bytes_per_second: Option<u32>) {
        let rate = bytes_per_second.unwrap_or(UNLIMITED_BYTES_PER_SECOND).max(1);
        // SAFETY: the handle is valid, and the rate is positive.
        unsafe { tenure_ratelimiter_set_rate(self.0, rate.into()) }
    }

    #[cfg(test)]
    pub(super) fn is_limited(&self) -> bool {
        // SAFETY: the handle is valid.
        unsafe { tenure_ratelimiter_rate(self.0) < UNLIMITED_BYTES_PER_SECOND.into() }
    }
}

impl Drop for RateLimiter {
    fn drop(&mut self) {
        // SAFETY: the handle is valid, and is not used again.
        unsafe { ffi::rocksdb_ratelimiter_destroy(self.0) }
    }
}
