#!/usr/bin/env bash
# Tests `make release` for the given architecture, with the manual's commands and with two scanners.
# `make test-signed` runs it.
set -euo pipefail
cd "$(dirname "$0")/.."
architecture=$1 checkout=$PWD work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
fail() { echo "tenure: $1" >&2; exit 1; }
for tool in jq syft trivy; do
  command -v $tool > /dev/null || fail "install $tool first"
done

# Prints the block of a page that has this name.
block() { sed -n "/^...[a-z]*sh $2$/,/^...$/{/^\`/!p}" "$checkout/$1"; }

release() { $MAKE release SIGNING_KEY="$1" DIST="$work/dist" ARCHITECTURES="$architecture"; }

# Verifies a copy of the release, after the given command has run in it.
verifies_after() {
  rm -rf "$work/copy"
  cp -r "$work/dist" "$work/copy"
  (cd "$work/copy" && eval "$1") || fail "could not run: $1"
  (cd "$work/copy" && HOME=$work bash -c "$(block docs/operations/start.md verify)")
}

HOME=$work bash -e -c "$(block deploy/README.md key)"
! release "$work/tenure.pub" || fail "a public key has signed"
release "$work/tenure.key"

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
package=tenure_${version}_$architecture.deb
[ "$(dpkg-deb -f "$work/dist/$package" Version)" = "$version" ] || fail "the package has no plain version"

verifies_after true
verifies_after 'rm -r ./*.tar.gz multiarch'
! verifies_after "echo >> $package" || fail "an altered package verifies"
! verifies_after "echo >> $package && sha256sum $package > SHA256SUMS" || fail "altered checksums verify"
! verifies_after 'rm SHA256SUMS.sig' || fail "unsigned checksums verify"
openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out "$work/other.key"
! verifies_after 'openssl dgst -sha256 -sign ../other.key -out SHA256SUMS.sig SHA256SUMS' || fail "another key's signature verifies"

# Fails unless the scanner's SBOM in the input has each of these beginnings of an identifier.
lists() {
  local found identifier
  found=$(jq -r '.components[] | .purl, .cpe | values')
  for identifier in "${@:2}"; do
    grep -q "^$identifier" <<< "$found" || fail "$1 does not find $identifier"
  done
  echo "$1 finds $(grep '^pkg:cargo/' <<< "$found" | cut -d '?' -f 1 | sort -u | wc -l) crates, and ${*:2}"
}

# The scanners only list, so they need no network.
export SYFT_CHECK_FOR_APP_UPDATE=false
image=$work/dist/tenure-$version-$architecture.oci.tar
crates=(pkg:cargo/h2@ pkg:cargo/kube@ pkg:cargo/openssl-src@ pkg:cargo/librocksdb-sys@)
libraries=(pkg:conan/openssl@ pkg:conan/rocksdb@)
trivy image -q --skip-version-check --disable-telemetry --offline-scan --cache-dir "$work/trivy" --format cyclonedx --input "$image" \
  | lists trivy pkg:deb/debian/libc6@ "${crates[@]}" "${libraries[@]}"
syft -q -o cyclonedx-json "oci-archive:$image" | lists syft pkg:deb/debian/libc6@ "${crates[@]}"
syft -q -o cyclonedx-json --select-catalogers +sbom-cataloger "oci-archive:$image" \
  | lists 'syft with the SBOM' "${libraries[@]}" cpe:2.3:a:openssl:openssl:
