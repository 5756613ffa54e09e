#!/usr/bin/env bash
# Compiles the programs of the packages into CARGO_TARGET_DIR/release. They need no library but
# glibc, which stays dynamic because it loads the machine's modules to resolve names. They contain
# no path of this machine and no date.
set -euo pipefail
cd "$(dirname "$0")/../.."

# The linker finds these before the shared libraries of the same names.
static=$CARGO_TARGET_DIR/static
mkdir -p "$static"
ln -sf "$(c++ -print-file-name=libstdc++.a)" "$static"
echo 'GROUP(-lgcc_eh -lgcc)' > "$static/libgcc_s.a"

cargo fetch --locked
flags=("-Lnative=$static" "--remap-path-prefix=$CARGO_TARGET_DIR=target")
for registry in "${CARGO_HOME:-$HOME/.cargo}"/registry/src/*; do
  flags+=("--remap-path-prefix=$registry=crates")
done
CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f' && echo "${flags[*]}")
export CARGO_ENCODED_RUSTFLAGS
# OpenSSL records when it was built, and a directory below the place of its build.
export SOURCE_DATE_EPOCH=1 GNUMAKEFLAGS=MODULESDIR=/usr/local/lib/ossl-modules

# Checkouts share the directory, and cargo would take another one's newer results for this one's.
if [ "$(readlink "$CARGO_TARGET_DIR/checkout")" != "$PWD" ]; then
  cargo clean --release --workspace
  ln -sfn "$PWD" "$CARGO_TARGET_DIR/checkout"
fi
cargo build --release --locked --bins -p tenure-etcd-shim -p tenure-provisioner -p tenure-operator \
  --config profile.release.debug=false --config 'profile.release.package.tenure-operator.opt-level="s"'
