#!/usr/bin/env bash
# Runs the manual's commands for cargo on the last commit, outside the checkout.
set -euo pipefail
cd "$(dirname "$0")/.."
checkout=$PWD work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset ROCKSDB_LIB_DIR ROCKSDB_STATIC MAKEFLAGS MAKELEVEL
export URL=file://$checkout CARGO_INSTALL_ROOT=$work
# Runs the lines of a page in docs/start that begin with these words.
run_lines() {
  local lines
  lines=$(grep "^$2" "$checkout/docs/start/$1")
  eval "$lines"
}

run_lines first-cell.md eval
cd "$work"
run_lines first-cell.md 'cargo install'
for program in tenured tenurectl tenure-operator; do "bin/$program" --version; done

cargo new embedder
cd embedder
run_lines embed.md 'cargo add'
cargo add tempfile
cp "$checkout/tenure/examples/one_member.rs" src/main.rs
cargo run
cargo add --git "$URL" tenure --no-default-features
cargo run

cd "$checkout"
cargo package --locked --workspace --exclude=tenure-{benches,features,operator,seeds,tests,tidy}

# The site that renders the documentation has no network, and no time for RocksDB or OpenSSL.
docs_args=$(sed -n 's/^cargo-args = \[\(.*\)\]$/\1/p' tenure/Cargo.toml | tr -d ,)
env -u ROCKSDB_LIB_DIR -u ROCKSDB_STATIC CARGO_TARGET_DIR="$work/docs" xargs cargo doc --offline --no-deps -p tenure <<< "$docs_args"
compiled=$(find "$work/docs" -name librocksdb.a -o -name libcrypto.a)
[ -z "$compiled" ] || { echo "tenure: the documentation has compiled $compiled" >&2; exit 1; }
