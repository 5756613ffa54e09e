#!/usr/bin/env bash
# Records the profile that guides the compilers of the packages: profile.sh FILE KEY. It builds
# programs that count what they run, gives them a load, and packs the counts. KEY stands for the
# compilers and dependencies that the profile fits. `make dist PGO=1` runs this script.
set -euo pipefail
profile=$(realpath -m "$1")
cd "$(dirname "$0")/../.."

# The tool must be of the same LLVM as the compiler.
profdata=$(rustc --print target-libdir)/../bin/llvm-profdata
[ -x "$profdata" ] || rustup component add llvm-tools \
  || { echo "tenure: Rust's llvm-tools are missing. To build without a profile, leave PGO=1 out" >&2; exit 1; }

export TENURE_PGO=record ROCKSDB_LIB_DIR=$ROCKSDB_LIB_DIR-recording
storage/rocksdb.sh "$ROCKSDB_LIB_DIR"
programs=$(deploy/packaging/compile.sh "$(dpkg --print-architecture)" tenure-bench)

counts=$(mktemp -d)
trap 'rm -rf "$counts"' EXIT
deploy/packaging/train.sh "$programs" "$counts"
cd "$counts"
"$profdata" merge -o rust.profdata ./*.profraw
echo "$2" > key
mkdir -p "$(dirname "$profile")"
tar -c -z -f "$profile.part" --owner=0 --group=0 --numeric-owner key rust.profdata ./*.gcda
mv "$profile.part" "$profile"
