#!/usr/bin/env bash
# Runs the README's commands for cargo on the last commit, outside the checkout.
set -euo pipefail
cd "$(dirname "$0")/.."
checkout=$PWD work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset ROCKSDB_LIB_DIR ROCKSDB_STATIC MAKEFLAGS MAKELEVEL
export URL=file://$checkout CARGO_INSTALL_ROOT=$work
readme() { eval "$(grep -F "$1" "$checkout/README.md")"; }

readme 'make -s env'
cd "$work"
readme 'cargo install'
for program in tenured tenurectl tenure-operator; do "bin/$program" --version; done

cargo new embedder
cd embedder
readme 'cargo add'
cargo add tokio --features full
cargo add tempfile
cp "$checkout/tenure/examples/one_member.rs" src/main.rs
cargo run
