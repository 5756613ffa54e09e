#!/usr/bin/env bash
# Checks the dependencies for known vulnerabilities, and the engines for newer releases.
# `make audit` runs it.
set -euo pipefail
cd "$(dirname "$0")/.."
status=0
cargo deny --locked check advisories || status=1

# RustSec does not follow the flaws of OpenSSL itself, nor the roots that Mozilla withdraws. So the
# crates that carry them must be the newest.
for crate in openssl-src webpki-root-certs; do
  plan=$(cargo update --dry-run --color never "$crate" 2>&1) || { echo "$plan" >&2; exit 1; }
  if versions=$(grep -o "$crate v.* -> .*" <<< "$plan"); then
    echo "tenure: there is a newer $versions: run cargo update $crate" >&2
    status=1
  fi
done

# RustSec does not follow an engine's bugs that lose data or end a member. Only the engine's later
# releases tell of them.
probe=$(mktemp -d)
trap 'rm -rf "$probe"' EXIT

# Prints the version of crate $1 in the lock file $2.
version_in() {
  sed -n "/^name = \"$1\"$/{n;s/^version = \"\(.*\)\"$/\1/p;q;}" "$2" | grep . \
    || { echo "tenure: $2 has no crate $1: correct make/audit.sh" >&2; return 1; }
}

# Reports a newer release of crate $1, and that $2 is to be read. $3 may limit the versions. An
# empty package asks for the crate, so that no requirement of ours hides a release.
follow_crate() {
  local crate=$1 reading=$2 limit=${3:+, $3} locked newest
  locked=$(version_in "$crate" Cargo.lock)

  mkdir "$probe/$crate"
  cat > "$probe/$crate/Cargo.toml" <<END
package = { name = "probe", edition = "2021" }
lib = { path = "lib.rs" }
workspace = {}
dependencies.$crate = { version = ">=${locked%+*}$limit", default-features = false }
END
  CARGO_RESOLVER_INCOMPATIBLE_RUST_VERSIONS=allow cargo generate-lockfile --quiet --manifest-path "$probe/$crate/Cargo.toml"
  newest=$(version_in "$crate" "$probe/$crate/Cargo.lock")

  if [ "$newest" != "$locked" ]; then
    echo "tenure: there is a newer $crate v$locked -> v$newest: read $reading, and upgrade" >&2
    status=1
  fi
}

# Prints those versions of the input that are newer than $1, the oldest first.
newer_than() {
  { cat; echo "$1"; } | sort -uV | awk -v version="$1" 'is_after; $0 "" == version { is_after = 1 }'
}

# Reports the releases of RocksDB that nobody has read. The crate may skip them, or come late.
follow_rocksdb() {
  local record=make/rocksdb-read.txt locked read_versions newest_read releases unread
  locked=$(version_in librocksdb-sys Cargo.lock)
  locked=${locked#*+}
  read_versions=$(sed -n '/^[0-9]/p' "$record"; echo "$locked")
  newest_read=$(sort -V <<< "$read_versions" | tail -n 1)

  releases=$(git ls-remote --tags --refs "$ROCKSDB" | sed -En 's|.*refs/tags/v([0-9]+\.[0-9]+\.[0-9]+)$|\1|p' | grep .) \
    || { echo "tenure: found no release in $ROCKSDB" >&2; return 1; }

  # A patch of the locked series may appear after a higher release was read.
  unread=$(
    newer_than "$locked" <<< "$releases" | awk -v series="${locked%.*}." 'index($0, series) == 1'
    newer_than "$newest_read" <<< "$releases"
  )

  if unread=$(grep -vxF -e '' -e "$read_versions" <<< "$unread" | sort -uV | paste -sd ' '); then
    echo "tenure: RocksDB has unread releases ($unread): read HISTORY.md and the open issues of $ROCKSDB" \
      "for each feature that storage/src/engine uses, then add the releases to $record" >&2
    status=1
  fi
}

ROCKSDB=https://github.com/facebook/rocksdb
# The versions 5 and 6 of librocksdb-sys are older than its versions 0.6 and up.
follow_crate librocksdb-sys "HISTORY.md and the open issues of $ROCKSDB" '<5'
follow_crate rocksdb "CHANGELOG.md and the open issues of https://github.com/rust-rocksdb/rust-rocksdb"
# Its changelog leaves out fixes.
follow_crate raft-engine "the commits and the open issues of https://github.com/tikv/raft-engine"
follow_rocksdb
exit $status
