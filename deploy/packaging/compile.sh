#!/usr/bin/env bash
# Compiles the programs of the packages for a Debian architecture, which is the machine's or arm64,
# and prints their directory. They need no library but glibc, which stays dynamic because it loads
# the machine's modules to resolve names. They contain no path of this machine and no date.
# Further arguments name further programs, such as tenure-bench.
#
# With TENURE_PGO=record the machine's programs count what they run. With a directory as the value,
# the counts in that directory guide the compiler. ROCKSDB_LIB_DIR has a RocksDB of the same kind.
set -euo pipefail
cd "$(dirname "$0")/../.."

architecture=$1
compiler=c++
# Named even for this machine, so that build scripts and macros do not get the flags below.
target=$(rustc --print host-tuple)
pgo=${TENURE_PGO:-}
if [ "$architecture" != "$(dpkg --print-architecture)" ]; then
  compiler=aarch64-linux-gnu-g++
  target=aarch64-unknown-linux-gnu
  # The check of the checkout below must cover the build scripts, which targets would share.
  export CARGO_TARGET_DIR=$CARGO_TARGET_DIR/$architecture
  # A profile fits only the architecture on which it was recorded.
  pgo=
  export ROCKSDB_LIB_DIR=$ARM64_ROCKSDB_LIB_DIR
  export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc
  export CC_aarch64_unknown_linux_gnu=aarch64-linux-gnu-gcc CXX_aarch64_unknown_linux_gnu=$compiler
  export BINDGEN_EXTRA_CLANG_ARGS_aarch64_unknown_linux_gnu=--sysroot=/usr/aarch64-linux-gnu
fi
# Kernels for arm64 have pages of 4, 16 or 64 KiB. jemalloc refuses to start if the kernel's pages
# are larger than its own, so its own have 2^16 bytes.
export AARCH64_UNKNOWN_LINUX_GNU_JEMALLOC_SYS_WITH_LG_PAGE=16
# jemalloc would take these from the machine that compiles it, and the bytes would differ between
# machines. 48 bits suit every processor, because Linux maps higher addresses only on request.
export JEMALLOC_SYS_WITH_LG_VADDR=48 JEMALLOC_SYS_WITH_LG_HUGEPAGE=21

# The linker finds these before the shared libraries of the same names.
static=$CARGO_TARGET_DIR/$target/static
mkdir -p "$static"
ln -sf "$($compiler -print-file-name=libstdc++.a)" "$static"
echo 'GROUP(-lgcc_eh -lgcc)' > "$static/libgcc_s.a"
# The name has a checksum, because cargo links anew only if the flags change.
old_glibc=$static/old_glibc-$(cksum < deploy/packaging/old_glibc.c | cut -d ' ' -f 1).o
$compiler -x c -O2 -fPIC -Wall -Wextra -c -o "$old_glibc" deploy/packaging/old_glibc.c

cargo fetch --locked
flags=("-Lnative=$static" "-Clink-arg=$old_glibc" "--remap-path-prefix=$CARGO_TARGET_DIR=target")
for registry in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
  flags+=("--remap-path-prefix=$registry=crates")
done
programs=(tenured tenurectl tenure-operator)
case $pgo in
  '') ;;
  record)
    flags+=(-Cprofile-generate -Clink-arg=-lgcov)
    programs=(tenured tenurectl)
    # These programs are not shipped, so they need not wait for an OpenSSL of their own.
    export OPENSSL_NO_VENDOR=1
    ;;
  *) flags+=("-Cprofile-use=$pgo/rust.profdata") ;;
esac
programs+=("${@:2}")
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}")
export CARGO_ENCODED_RUSTFLAGS
# OpenSSL records when it was built, and a directory below the place of its build.
export SOURCE_DATE_EPOCH=1 GNUMAKEFLAGS=MODULESDIR=/usr/local/lib/ossl-modules

# Checkouts share the directory, and cargo would take another one's newer results for this one's.
if [ "$(readlink "$CARGO_TARGET_DIR/$target/checkout")" != "$PWD" ]; then
  cargo clean --release --workspace --target "$target"
  ln -sfn "$PWD" "$CARGO_TARGET_DIR/$target/checkout"
fi
# The packages are always the same, because their features are part of the names in a profile.
cargo build --release --locked --target "$target" "${programs[@]/#/--bin=}" \
  -p tenure-etcd-shim -p tenure-provisioner -p tenure-operator -p tenure-benches \
  --config profile.release.debug=false --config 'profile.release.package.tenure-operator.opt-level="s"'
echo "$CARGO_TARGET_DIR/$target/release"
