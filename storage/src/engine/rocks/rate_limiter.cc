// Changes the rate of a limiter that RocksDB's C interface has made.

#include <memory>

#include "rocksdb/rate_limiter.h"

// The handle, as RocksDB defines it in its C interface.
struct rocksdb_ratelimiter_t {
  std::shared_ptr<rocksdb::RateLimiter> rep;
};

extern "C" void tenure_ratelimiter_set_rate(rocksdb_ratelimiter_t* limiter, int64_t bytes_per_second) {
  limiter->rep->SetBytesPerSecond(bytes_per_second);
}

extern "C" int64_t tenure_ratelimiter_rate(rocksdb_ratelimiter_t* limiter) {
  return limiter->rep->GetBytesPerSecond();
}
