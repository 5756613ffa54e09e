#!/usr/bin/env bash
# Checks that libraries break no Rust caller of a release, whatever their version number would
# allow: semver.sh COMMIT PACKAGE… `make test-semver` runs it.
#
# cargo-semver-checks would build each library by itself, each time with other features of the
# dependencies. So this script builds each of the two workspaces once, and hands over the JSON.
set -euo pipefail
cd "$(dirname "$0")/.."
promised=$PWD/tests/semver_promised.py
release=$1
packages=("${@:2}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Rustdoc's JSON is unstable, so cargo-semver-checks sets these too.
export RUSTC_BOOTSTRAP=1
export RUSTDOCFLAGS='-Z unstable-options --output-format=json --document-private-items --document-hidden-items --cap-lints=allow'
export CARGO_PROFILE_DEV_OPT_LEVEL=0

# Writes the JSON of each package into a new directory: describe CHECKOUT DIRECTORY
describe() (
  cd "$1"
  mkdir "$2"
  # Cargo would take the other checkout's results for this one's.
  cargo clean --quiet --workspace
  cargo clean --quiet --doc
  cargo doc --locked --lib --no-deps "${packages[@]/#/--package=}"
  for package in "${packages[@]}"; do
    python3 "$promised" < "$CARGO_TARGET_DIR/doc/${package//-/_}.json" > "$2/$package.json"
  done
)

git archive --prefix=checkout/ "$release" | tar -x -C "$work"
describe "$work/checkout" "$work/released"
describe . "$work/current"
broken=()
for package in "${packages[@]}"; do
  echo "$package:"
  cargo semver-checks --release-type minor \
    --baseline-rustdoc "$work/released/$package.json" --current-rustdoc "$work/current/$package.json" || broken+=("$package")
done
((${#broken[@]} == 0)) || { echo "tenure: these fail the comparison with $release: ${broken[*]}" >&2; exit 1; }
