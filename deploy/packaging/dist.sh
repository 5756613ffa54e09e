#!/usr/bin/env bash
# Makes all packages (deploy/README.md): dist.sh DIRECTORY [ARCHITECTURE...]. `make dist` runs it.
#
# The directory itself has only the machine's architecture, so that a pattern such as *.deb matches
# one file. Another architecture and the image for all architectures have subdirectories.
#
# One commit gives the same bytes wherever the versions of Rust and of Debian's packages are the
# same: every file has the commit's time and the owner root, and archives are sorted.
#
# If TENURE_SIGNING_KEY names a private key, the packages are a release: they get the plain version,
# and the key signs their checksums.
set -euo pipefail
export LC_ALL=C TZ=UTC
umask 022
out=$(realpath -m "$1")
key=${TENURE_SIGNING_KEY:+$(realpath -m "$TENURE_SIGNING_KEY")}
cd "$(dirname "$0")/../.."
for tool in git dpkg-deb objdump python3 ${key:+openssl}; do
  command -v $tool > /dev/null || { echo "tenure: make dist needs Debian with $tool" >&2; exit 1; }
done
native=$(dpkg --print-architecture)
architectures=("${@:2}")
[ $# -gt 1 ] || architectures=("$native")
for architecture in "${architectures[@]}"; do
  [[ $architecture = "$native" || $native/$architecture = amd64/arm64 ]] \
    || { echo "tenure: an $native machine cannot build for $architecture: change ARCHITECTURES" >&2; exit 1; }
done

# Prints the signature of the input.
sign() {
  openssl dgst -sha256 -sign "$key" \
    || { echo "tenure: $key cannot sign: give a private key of ECDSA or RSA, as PEM" >&2; exit 1; }
}

# A plain version does not show changes, so a release is of one commit and nothing else.
commit=$(git rev-parse HEAD)
require_commit() {
  [[ $(git rev-parse HEAD) = "$commit" && -z $(git status --porcelain --untracked-files=normal) ]] \
    || { echo "tenure: the checkout differs from the commit $commit: see git status" >&2; exit 1; }
}

# A mistake shows before the long build.
if [ -n "$key" ]; then
  sign < /dev/null > /dev/null
  require_commit
fi

declare -A programs_of
for architecture in "${architectures[@]}"; do
  programs_of[$architecture]=$(deploy/packaging/compile.sh "$architecture")
  deploy/packaging/check-glibc.sh "$GLIBC_FLOOR" "${programs_of[$architecture]}"/{tenured,tenurectl,tenure-operator} \
    || { echo "tenure: build on Debian 12, or give up older systems: make dist GLIBC_FLOOR=VERSION" >&2; exit 1; }
done

SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
if [ -z "$key" ]; then
  # This form suits Helm and image tags, and later commits sort later.
  version+=-$(date -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S).g${commit::7}
  git diff --quiet HEAD || version+=.dirty
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
made=$work/made
mkdir "$made"

# Prints a tar file of these names in the directory $1.
archive() { tar -c -C "$1" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "${@:2}"; }

# Copies the files that git knows under these paths to the directory $1. Links become files.
copy_tracked() { git ls-files -z "${@:2}" | xargs -0 -I {} install -D -m 0644 {} "$1/{}"; }

install_notices() { install -D -m 0644 -t "$1" LICENSE "$made/THIRD-PARTY-LICENSES.txt" "$made/sbom.cdx.json"; }

# Runs a program of the architecture.
run() { if [ "$architecture" = "$native" ]; then "$@"; else qemu-aarch64 -L "$glibc_root" "$@"; fi; }

# Prints the paths of the shared libraries that these programs of the architecture load.
libraries() {
  if [ "$architecture" = "$native" ]; then
    ldd "$@"
  else
    printf '%s\0' "$@" | xargs -0 -n 1 qemu-aarch64 -L "$glibc_root" -E LD_TRACE_LOADED_OBJECTS=1
  fi | sed -n 's|^[^/]*\(/[^ ]*\) (0x.*|\1|p'
}

# Copies the programs of the architecture to $programs, each with the list of its crates.
label_programs() {
  local objcopy=objcopy program
  [ "$architecture" = "$native" ] || objcopy=aarch64-linux-gnu-objcopy
  mkdir "$programs"
  for program in tenured tenurectl tenure-operator; do
    $objcopy --add-section ".dep-v0=$work/crates/$program" {"${programs_of[$architecture]}","$programs"}/$program
  done
}

tarball() {
  local name=tenure-$version-linux-$architecture
  install -D -t "$work/$name" "$programs"/{tenured,tenurectl,tenure-operator}
  install_notices "$work/$name"
  copy_tracked "$work/$name" README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs deploy ':!deploy/packaging'
  archive "$work" "$name" | gzip -n > "$into/$name.tar.gz"
}

debian_package() {
  local root=$work/debian-$architecture glibc
  local share=$root/usr/share
  install -D -t "$root/usr/bin" "$programs"/{tenured,tenurectl}
  install_notices "$share/doc/tenure"
  mv "$share/doc/tenure"/{LICENSE,copyright}
  copy_tracked "$share/doc/tenure" README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs deploy ':!deploy/packaging'
  mkdir -p "$root/lib/systemd/system" "$share"/{tenure,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
  sed 's|/usr/local/bin|/usr/bin|' deploy/systemd/tenured.service > "$root/lib/systemd/system/tenured.service"
  install -m 0644 deploy/packaging/debian/tenured.env "$share/tenure"
  run "$programs/tenurectl" completion bash > "$share/bash-completion/completions/tenurectl"
  run "$programs/tenurectl" completion zsh > "$share/zsh/vendor-completions/_tenurectl"
  run "$programs/tenurectl" completion fish > "$share/fish/vendor_completions.d/tenurectl.fish"

  install -D -t "$root/DEBIAN" deploy/packaging/debian/{postinst,prerm,postrm}
  (cd "$root" && find lib usr -type f -print0 | sort -z | xargs -0 md5sum > DEBIAN/md5sums)
  glibc=$(objdump -p "$root"/usr/bin/* | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -n 1)
  # To dpkg only a tilde puts a commit's version before that of the release.
  sed "s/@VERSION@/${version/-/\~}/; s/@ARCHITECTURE@/$architecture/; s/@GLIBC@/$glibc/
    s/@KIB@/$(($(archive "$root" lib usr | wc -c) / 1024))/" deploy/packaging/debian/control > "$root/DEBIAN/control"
  find "$root" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
  dpkg-deb --root-owner-group -Zgzip --build "$root" "$into/tenure_${version}_$architecture.deb" > /dev/null
}

image() {
  local root=$work/image-$architecture layout=$work/oci/$architecture
  install -D -t "$root/usr/local/bin" "$programs"/{tenured,tenurectl,tenure-operator}
  install_notices "$root/usr/share/doc/tenure"
  libraries "$root"/usr/local/bin/* | xargs -I {} install -D "$glibc_root{}" "$root{}"
  mkdir -p "$root"/{etc/ssl/certs,var/lib/dpkg/status.d}
  install -d -m 1777 "$root/tmp"
  python3 -B deploy/packaging/ca_bundle.py > "$root/etc/ssl/certs/ca-certificates.crt"
  echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
  echo 'tenure:x:65532:65532::/var/lib/tenure:/nonexistent' > "$root/etc/passwd"
  # Scanners find the versions of Debian's parts in these.
  cat /etc/os-release > "$root/etc/os-release"
  cat /etc/debian_version > "$root/etc/debian_version"
  if [ "$architecture" = "$native" ]; then
    dpkg-query --status "libc6:$native"
  else
    sed '1a Status: install ok installed' "$glibc_root/DEBIAN/control"
  fi > "$root/var/lib/dpkg/status.d/libc6"
  install -D -m 0644 {"$glibc_root","$root"}/usr/share/doc/libc6/copyright
  install -D -m 0644 -t "$root/usr/share/common-licenses" /usr/share/common-licenses/{LGPL-2.1,MPL-2.0}
  archive "$root" . > "$work/programs.tar"
  install -d -m 0700 "$root/var/lib/tenure"
  archive "$root" --owner=65532 --group=65532 var/lib/tenure > "$work/home.tar"
  python3 deploy/packaging/image.py "$layout" "$version" "$architecture" "$work"/{programs,home}.tar
  archive "$layout" blobs index.json manifest.json oci-layout > "$into/tenure-$version-$architecture.oci.tar"
}

multiarch_image() {
  python3 -B deploy/packaging/image_index.py "$work/index" "$version" "$work"/oci/*
  mkdir "$made/multiarch"
  archive "$work/index" blobs index.json oci-layout > "$made/multiarch/tenure-$version.oci.tar"
}

chart() {
  copy_tracked "$work" deploy/helm/tenure
  sed -i -E "s/^(version|appVersion): .*/\1: $version/" "$work/deploy/helm/tenure/Chart.yaml"
  archive "$work/deploy/helm" tenure | gzip -n > "$made/tenure-chart-$version.tgz"
}

echo "$version" > "$made/VERSION"
[ -z "$key" ] || echo "$commit" > "$made/COMMIT"
python3 deploy/packaging/notices.py "$made" "$version"
mkdir "$work/crates"
python3 -B deploy/packaging/auditable.py "$work/crates"
for architecture in "${!programs_of[@]}"; do
  programs=$work/programs-$architecture
  if [ "$architecture" = "$native" ]; then
    into=$made glibc_root=
  else
    into=$made/$architecture glibc_root=$ARM64_GLIBC
    mkdir "$into"
  fi
  label_programs
  tarball
  debian_package
  image
  # `make profile` builds into the same place.
  if grep -q __llvm_profile_write_file "$work/image-$architecture"/usr/local/bin/*; then
    echo "tenure: a profile was being recorded meanwhile: run make dist again" >&2
    exit 1
  fi
done
multiarch_image
chart
[ -z "${TENURE_PGO:-}" ] || install -D -m 0644 -t "$made/pgo" "$TENURE_PGO/profile.tar.gz"
(cd "$made" && find . -type f -printf '%P\n' | sort | xargs sha256sum > ../SHA256SUMS)
if [ -n "$key" ]; then
  require_commit
  sign < "$work/SHA256SUMS" > "$made/SHA256SUMS.sig"
fi
mkdir -p "$out"
rm -f "$out"/{.,arm64,multiarch}/{tenure-*.tar.gz,tenure_*.deb,tenure-*.oci.tar,tenure-chart-*.tgz}
rm -f "$out"/{pgo/profile.tar.gz,COMMIT,SHA256SUMS.sig}
cp -r "$made"/* "$work/SHA256SUMS" "$out"
echo "In $out:"
cat "$out/SHA256SUMS"
