// The calls of RocksDB that its C API lacks. `native.rs` is the only caller, and documents them.
// This file decides nothing.

#include <cstdint>
#include <cstring>
#include <memory>
#include <string>

#include "rocksdb/db.h"
#include "rocksdb/file_system.h"
#include "rocksdb/sst_file_manager.h"
#include "rocksdb/version.h"

using namespace rocksdb;

// As RocksDB's C API defines them.
struct rocksdb_options_t {
  Options rep;
};

namespace {

// The file system, as the manager of files sees it.
//
// An engine compaction of RocksDB 11.8.1 reports a finished blob file under the path of its last
// table. That table is already deleted if it held only an obsolete range tombstone. The manager
// then cannot find its size, and the database refuses all further writes (facebook/rocksdb#14897).
// The manager only adds sizes up, so here a missing table has none.
class ManagedFiles : public FileSystemWrapper {
 public:
  using FileSystemWrapper::FileSystemWrapper;

  const char* Name() const override { return "TenureManagedFiles"; }

  IOStatus GetFileSize(const std::string& path, const IOOptions& options, uint64_t* bytes,
                       IODebugContext* debug) override {
    IOStatus status = target()->GetFileSize(path, options, bytes, debug);
    if (status.IsPathNotFound() && path.ends_with(".sst")) {
      *bytes = 0;
      return IOStatus::OK();
    }
    return status;
  }
};

}  // namespace

extern "C" {

bool tenure_headers_fit() {
  return GetRocksVersionAsString(false) ==
         std::to_string(ROCKSDB_MAJOR) + "." + std::to_string(ROCKSDB_MINOR);
}

std::shared_ptr<SstFileManager>* tenure_manager_create(rocksdb_options_t* options) {
  Env* env = options->rep.env;
  auto files = std::make_shared<ManagedFiles>(env->GetFileSystem());
  options->rep.sst_file_manager.reset(NewSstFileManager(env, files));
  return new std::shared_ptr<SstFileManager>(options->rep.sst_file_manager);
}

void tenure_manager_destroy(std::shared_ptr<SstFileManager>* manager) { delete manager; }

}  // extern "C"
