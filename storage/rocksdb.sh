#!/usr/bin/env bash
# Builds RocksDB into the given directory, from the sources of librocksdb-sys and with its settings.
# librocksdb-sys compiles each file by itself, and spends half of the time on reading the same
# headers again. This script compiles the files in groups. `make` uses the result, plain cargo does
# not. CXXFLAGS and Rust's target-cpu have no effect here. A second argument, such as aarch64, names
# another machine than this one.
#
# With TENURE_PGO=record the library counts what it runs, into files named *.gcda. With a directory
# as the value, the counts in that directory guide the compiler (deploy/README.md).
set -euo pipefail

into=$1
machine=${2:-$(uname -m)}
compiler=${CXX:-c++}
[ "$machine" = "$(uname -m)" ] || compiler=$machine-linux-gnu-g++
groups=16
group_kib=1500000
host=$(rustc -vV | sed -n 's/^host: //p')
metadata=$(cargo metadata --locked --format-version 1 --filter-platform "$host" --manifest-path "$(dirname "$0")/../Cargo.toml")
source_of() { grep -o "\"manifest_path\":\"[^\"]*/$1-[0-9][^\"]*\"" <<< "$metadata" | head -n 1 | cut -d '"' -f 4 | xargs -d '\n' dirname; }
rocksdb=$(source_of librocksdb-sys) lz4=$(source_of lz4-sys) zstd=$(source_of zstd-sys)

# Another make may be building, or may have been interrupted.
mkdir -p "$into"
exec 9> "$into/lock"
flock 9
[ ! -e "$into/librocksdb.a" ] || exit 0
rm -rf "$into"/work.*
work=$(mktemp -d "$into/work.XXXXXX")
trap 'rm -rf "$work"' EXIT

cp "$rocksdb/build_version.cc" "$work"
# Messages and counts name source files. The result must not depend on where those are.
ln -s "$rocksdb/rocksdb" "$work/rocksdb"
sources=$(tr -d '\r' < "$rocksdb/rocksdb_lib_sources.txt" | grep '\.cc$' | grep -v -e '^util/build_version.cc$' -e '^util/crc32c.cc$')
mapfile -t files <<< "$sources"
for at in "${!files[@]}"; do
  echo "#include \"${files[at]}\"" >> "$work/group$((at * groups / ${#files[@]})).cc"
done

# Every value in a blob file has a CRC. On amd64 RocksDB uses the processor's instructions for it
# only if the whole library requires them. So the CRC is compiled twice, and chosen at run time.
if [ "$machine" = x86_64 ]; then
  printf '%s\n' '#define crc32c crc32c_sse42' '#include "util/crc32c.cc"' > "$work/crc_sse42.cpp"
  cat > "$work/crc.cc" <<'END'
#include "util/crc32c.h"
#define Extend ExtendPortably
#include "util/crc32c.cc"
#undef Extend
namespace rocksdb::crc32c_sse42 {
uint32_t Extend(uint32_t crc, const char* data, size_t size);
}
uint32_t rocksdb::crc32c::Extend(uint32_t crc, const char* data, size_t size) {
  bool has_instructions = __builtin_cpu_supports("sse4.2") && __builtin_cpu_supports("pclmul");
  return has_instructions ? crc32c_sse42::Extend(crc, data, size) : ExtendPortably(crc, data, size);
}
END
else
  echo '#include "util/crc32c.cc"' > "$work/crc.cc"
fi

compile=(
  "$compiler" -std=c++20 -O3 -fPIC -ffunction-sections -fdata-sections -w -include cstdint
  -I rocksdb/include -I rocksdb -I "$lz4/liblz4/lib" -I "$zstd/zstd/lib"
  -DNDEBUG -DLZ4 -DZSTD -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -D_GNU_SOURCE -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX
  -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT
)
if [ "$machine" = aarch64 ]; then
  # RocksDB uses the instructions for CRC only if the processor has them, which it asks at run time.
  # A char is signed as on amd64, where the tests run.
  compile+=(-march=armv8-a+crc+crypto -fsigned-char)
fi
case ${TENURE_PGO:-} in
  '') ;;
  record) compile+=(-fprofile-generate) ;;
  *)
    cp "$TENURE_PGO"/*.gcda "$work"
    # Threads count without locks. A function that never ran is optimized as usual.
    compile+=(-fprofile-use -fprofile-correction -fprofile-partial-training)
    ;;
esac
# As many jobs as the processors and the free memory allow.
jobs=$(($(sed -n 's/^MemAvailable: *\([0-9]*\).*/\1/p' /proc/meminfo) / group_kib))
jobs=$((jobs < 1 ? 1 : jobs < $(nproc) ? jobs : $(nproc)))
echo "building RocksDB for $machine, once: ${#files[@]} files in $groups groups, $jobs at a time"
[ "$machine" != x86_64 ] || (cd "$work" && "${compile[@]}" -msse4.2 -mpclmul -c crc_sse42.cpp)
(cd "$work" && printf '%s\0' ./*.cc | xargs -0 -n 1 -P "$jobs" "${compile[@]}" -c)
LC_ALL=C
ar rcsD "$work/librocksdb.a" "$work"/*.o
mv "$work/librocksdb.a" "$into"
