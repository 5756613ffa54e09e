// The calls of RocksDB that its C API lacks. `native.rs` is the only caller, and documents them.
// This file decides nothing.

#include <cstdint>
#include <cstring>
#include <memory>
#include <string>
#include <vector>

#include "rocksdb/compaction_filter.h"
#include "rocksdb/db.h"
#include "rocksdb/env.h"
#include "rocksdb/file_system.h"
#include "rocksdb/sst_file_manager.h"
#include "rocksdb/sst_file_reader.h"
#include "rocksdb/sst_partitioner.h"
#include "rocksdb/table.h"
#include "rocksdb/version.h"

using namespace rocksdb;

// As RocksDB's C API defines them.
struct rocksdb_options_t {
  Options rep;
};
struct rocksdb_t {
  DB* rep;
};
struct rocksdb_column_family_handle_t {
  ColumnFamilyHandle* rep;
  bool immortal;
};

// As `native.rs` defines them.
struct tenure_bytes {
  const char* data;
  size_t length;
};
struct tenure_table {
  uint64_t number;
  uint64_t bytes;
  uint64_t oldest_sequence;
  uint64_t newest_sequence;
  uint64_t oldest_blob_file;
  tenure_bytes first_key;
  tenure_bytes last_key;
  tenure_bytes checksum;
  uint8_t level;
  bool is_busy;
};
struct tenure_compaction {
  const uint64_t* tables;
  size_t table_count;
  uint64_t table_bytes_max;
  const void* context;
  bool (*ends_table)(const void* context, tenure_bytes previous_key, tenure_bytes key);
  bool (*is_relocated)(const void* context, tenure_bytes key);
  uint8_t output_level;
};

namespace {

// The compaction that this thread runs for `tenure_compact`. RocksDB's own threads have none.
thread_local const tenure_compaction* own_compaction = nullptr;

// More than any disk has. The manager fails flushes at its limit, so that limit is never reached.
constexpr uint64_t kManagedBytesMax = uint64_t{1} << 62;

tenure_bytes BytesOf(const Slice& slice) { return {slice.data(), slice.size()}; }

// Returns null, or the text of an error for `rocksdb_free`.
char* ErrorOf(const Status& status) {
  return status.ok() ? nullptr : strdup(status.ToString().c_str());
}

// The file system, as a database sees it.
//
// RocksDB asks for the sizes of the disk's requests at each open and at each compaction. It opens
// the directory for that without O_CLOEXEC, so a child of the host could inherit the directory.
// Neither size is needed. A direct read asks by its own file, and `options.rs` sets the read-ahead.
class DatabaseFiles : public FileSystemWrapper {
 public:
  using FileSystemWrapper::FileSystemWrapper;

  const char* Name() const override { return "TenureDatabaseFiles"; }

  Status RegisterDbPaths(const std::vector<std::string>&) override { return Status::OK(); }

  Status UnregisterDbPaths(const std::vector<std::string>&) override { return Status::OK(); }

  FileOptions OptimizeForCompactionTableRead(const FileOptions& of_file,
                                             const ImmutableDBOptions& of_db) const override {
    return FileSystem::OptimizeForCompactionTableRead(of_file, of_db);
  }
};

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

class Partitioner : public SstPartitioner {
 public:
  explicit Partitioner(const tenure_compaction& compaction) : compaction_(compaction) {}

  const char* Name() const override { return "TenurePartitioner"; }

  PartitionerResult ShouldPartition(const PartitionerRequest& request) override {
    bool ends = compaction_.ends_table(compaction_.context, BytesOf(*request.prev_user_key),
                                       BytesOf(*request.current_user_key));
    return ends ? kRequired : kNotRequired;
  }

  bool CanDoTrivialMove(const Slice&, const Slice&) override { return false; }

 private:
  const tenure_compaction& compaction_;
};

class Partitioners : public SstPartitionerFactory {
 public:
  const char* Name() const override { return "TenurePartitioners"; }

  std::unique_ptr<SstPartitioner> CreatePartitioner(const SstPartitioner::Context&) const override {
    return own_compaction ? std::make_unique<Partitioner>(*own_compaction) : nullptr;
  }
};

// Replaces chosen values by themselves, so that RocksDB writes them anew. It drops no row, and
// reads no other value from a blob file.
class Relocator : public CompactionFilter {
 public:
  explicit Relocator(const tenure_compaction& compaction) : compaction_(compaction) {}

  const char* Name() const override { return "TenureRelocator"; }

  // "Undetermined" has RocksDB read the value, and pass it to `FilterV2`.
  Decision FilterBlobByKey(int, const Slice& key, std::string*, std::string*) const override {
    return IsRelocated(key) ? Decision::kUndetermined : Decision::kKeep;
  }

  Decision FilterV2(int, const Slice& key, ValueType type, const Slice& value,
                    std::string* new_value, std::string*) const override {
    if (type != ValueType::kValue || !IsRelocated(key)) {
      return Decision::kKeep;
    }
    new_value->assign(value.data(), value.size());
    return Decision::kChangeValue;
  }

 private:
  bool IsRelocated(const Slice& key) const {
    return compaction_.is_relocated(compaction_.context, BytesOf(key));
  }

  const tenure_compaction& compaction_;
};

class Relocators : public CompactionFilterFactory {
 public:
  const char* Name() const override { return "TenureRelocators"; }

  // Flushes and RocksDB's own compactions have no filter.
  bool ShouldFilterTableFileCreation(TableFileCreationReason reason) const override {
    return reason == TableFileCreationReason::kCompaction && own_compaction;
  }

  std::unique_ptr<CompactionFilter> CreateCompactionFilter(
      const CompactionFilter::Context&) override {
    return own_compaction ? std::make_unique<Relocator>(*own_compaction) : nullptr;
  }
};

}  // namespace

extern "C" {

bool tenure_headers_fit() {
  return GetRocksVersionAsString(false) ==
         std::to_string(ROCKSDB_MAJOR) + "." + std::to_string(ROCKSDB_MINOR);
}

void tenure_options_use_own_files(rocksdb_options_t* options) {
  // Never destroyed, because a database may still be open at the exit.
  static Env* env =
      NewCompositeEnv(std::make_shared<DatabaseFiles>(FileSystem::Default())).release();
  options->rep.env = env;
}

std::shared_ptr<SstFileManager>* tenure_manager_create(rocksdb_options_t* options) {
  Env* env = options->rep.env;
  auto files = std::make_shared<ManagedFiles>(env->GetFileSystem());
  options->rep.sst_file_manager.reset(NewSstFileManager(env, files));
  options->rep.sst_file_manager->SetMaxAllowedSpaceUsage(kManagedBytesMax);
  return new std::shared_ptr<SstFileManager>(options->rep.sst_file_manager);
}

void tenure_manager_destroy(std::shared_ptr<SstFileManager>* manager) { delete manager; }

// The manager admits a compaction if its files, all compactions' inputs and its buffer together
// stay within its limit.
void tenure_manager_admit(std::shared_ptr<SstFileManager>* manager, uint64_t input_bytes) {
  uint64_t unused_bytes = kManagedBytesMax - (*manager)->GetTotalSize();
  (*manager)->SetCompactionBufferSize(unused_bytes > input_bytes ? unused_bytes - input_bytes : 0);
}

void tenure_options_allow_steps(rocksdb_options_t* options) {
  options->rep.sst_partitioner_factory = std::make_shared<Partitioners>();
  options->rep.compaction_filter_factory = std::make_shared<Relocators>();
}

void tenure_tables(rocksdb_t* db, rocksdb_column_family_handle_t* family, void* context,
                   void (*visit)(void* context, const tenure_table* table)) {
  ColumnFamilyMetaData described;
  db->rep->GetColumnFamilyMetaData(family->rep, &described);
  for (const LevelMetaData& level : described.levels) {
    for (const SstFileMetaData& file : level.files) {
      tenure_table table{file.file_number,
                         file.size,
                         file.smallest_seqno,
                         file.largest_seqno,
                         file.oldest_blob_file_number,
                         BytesOf(file.smallestkey),
                         BytesOf(file.largestkey),
                         BytesOf(file.file_checksum),
                         static_cast<uint8_t>(level.level),
                         file.being_compacted};
      visit(context, &table);
    }
  }
}

char* tenure_table_rows(tenure_bytes path, tenure_bytes from, void* context,
                        bool (*visit)(void* context, tenure_bytes key, tenure_bytes value,
                                      bool is_pointer)) {
  BlockBasedTableOptions uncached;
  uncached.no_block_cache = true;
  Options options;
  options.table_factory.reset(NewBlockBasedTableFactory(uncached));
  SstFileReader reader(options);
  Status status = reader.Open(std::string(path.data, path.length));
  if (!status.ok()) {
    return ErrorOf(status);
  }

  // This iterator takes a table's own form of a key. The highest sequence number sorts first.
  std::string first = std::string(from.data, from.length) + "\x01\xff\xff\xff\xff\xff\xff\xff";
  std::unique_ptr<Iterator> rows = reader.NewTableIterator();
  for (rows->Seek(first); rows->Valid(); rows->Next()) {
    ParsedEntryInfo row;
    status = reader.ParseTableIteratorKey(rows->key(), &row);
    if (!status.ok()) {
      return ErrorOf(status);
    }
    if (!visit(context, BytesOf(row.user_key), BytesOf(rows->value()),
               row.type == kEntryBlobIndex)) {
      break;
    }
  }
  return ErrorOf(rows->status());
}

char* tenure_compact(rocksdb_t* db, rocksdb_column_family_handle_t* family,
                     const tenure_compaction* compaction, bool* is_refused) {
  std::vector<std::string> names;
  for (size_t at = 0; at < compaction->table_count; at++) {
    names.push_back(std::to_string(compaction->tables[at]) + ".sst");
  }

  CompactionOptions options;
  options.output_file_size_limit = compaction->table_bytes_max;
  // RocksDB then does all the work on this thread.
  options.max_subcompactions = 1;
  own_compaction = compaction;
  Status status = db->rep->CompactFiles(options, family->rep, names, compaction->output_level);
  own_compaction = nullptr;

  *is_refused = status.IsAborted() || status.IsInvalidArgument() || status.IsCompactionTooLarge();
  return ErrorOf(status);
}

}  // extern "C"
