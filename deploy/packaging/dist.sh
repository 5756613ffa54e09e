#!/usr/bin/env bash
# Makes all packages in the given directory (deploy/README.md). `make dist` runs it.
#
# One commit gives the same bytes wherever the versions of Rust and of Debian's packages are the
# same: every file has the commit's time and the owner root, and archives are sorted.
set -euo pipefail
export LC_ALL=C TZ=UTC
umask 022
out=$(realpath -m "$1")
cd "$(dirname "$0")/../.."
for tool in git dpkg-deb objdump python3; do
  command -v $tool > /dev/null || { echo "tenure: make dist needs Debian with $tool" >&2; exit 1; }
done
deploy/packaging/compile.sh

SOURCE_DATE_EPOCH=$(git log -1 --format=%ct)
export SOURCE_DATE_EPOCH
# This form suits dpkg, Helm and image tags, and later commits sort later.
release=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
version=$release-$(date -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S).g$(git rev-parse HEAD | cut -c -7)
git diff --quiet HEAD || version+=.dirty
architecture=$(dpkg --print-architecture)
programs=$CARGO_TARGET_DIR/release
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
made=$work/made
mkdir "$made"

# Prints a tar file of these names in the directory $1.
archive() { tar -c -C "$1" --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner "${@:2}"; }

# Copies the files that git knows under these paths to the directory $1. Links become files.
copy_tracked() { git ls-files -z "${@:2}" | xargs -0 -I {} install -D -m 0644 {} "$1/{}"; }

install_notices() { install -D -m 0644 -t "$1" LICENSE "$made/THIRD-PARTY-LICENSES.txt" "$made/sbom.cdx.json"; }

tarball() {
  local name=tenure-$version-linux-$architecture
  install -D -t "$work/$name" "$programs"/{tenured,tenurectl,tenure-operator}
  install_notices "$work/$name"
  copy_tracked "$work/$name" README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs deploy ':!deploy/packaging'
  archive "$work" "$name" | gzip -n > "$made/$name.tar.gz"
}

debian_package() {
  local root=$work/debian glibc
  local share=$root/usr/share
  install -D -t "$root/usr/bin" "$programs"/{tenured,tenurectl}
  install_notices "$share/doc/tenure"
  mv "$share/doc/tenure"/{LICENSE,copyright}
  copy_tracked "$share/doc/tenure" README.md CHANGELOG.md CONTRIBUTING.md SECURITY.md docs deploy ':!deploy/packaging'
  mkdir -p "$root/lib/systemd/system" "$share"/{tenure,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
  sed 's|/usr/local/bin|/usr/bin|' deploy/systemd/tenured.service > "$root/lib/systemd/system/tenured.service"
  install -m 0644 deploy/packaging/debian/tenured.env "$share/tenure"
  "$programs/tenurectl" completion bash > "$share/bash-completion/completions/tenurectl"
  "$programs/tenurectl" completion zsh > "$share/zsh/vendor-completions/_tenurectl"
  "$programs/tenurectl" completion fish > "$share/fish/vendor_completions.d/tenurectl.fish"

  install -D -t "$root/DEBIAN" deploy/packaging/debian/{postinst,prerm,postrm}
  (cd "$root" && find lib usr -type f -print0 | sort -z | xargs -0 md5sum > DEBIAN/md5sums)
  glibc=$(objdump -p "$root"/usr/bin/* | sed -n 's/.* GLIBC_\([0-9.]*\)$/\1/p' | sort -V | tail -n 1)
  sed "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@GLIBC@/$glibc/
    s/@KIB@/$(($(archive "$root" lib usr | wc -c) / 1024))/" deploy/packaging/debian/control > "$root/DEBIAN/control"
  find "$root" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
  dpkg-deb --root-owner-group -Zgzip --build "$root" "$made/tenure_${version}_$architecture.deb" > /dev/null
}

image() {
  local root=$work/image package
  install -D -t "$root/usr/local/bin" "$programs"/{tenured,tenurectl,tenure-operator}
  install_notices "$root/usr/share/doc/tenure"
  ldd "$root"/usr/local/bin/* | sed -n 's|^[^/]*\(/[^ ]*\) (0x.*|\1|p' | xargs -I {} install -D {} "$root{}"
  mkdir -p "$root"/{etc/ssl/certs,var/lib/dpkg/status.d}
  install -d -m 1777 "$root/tmp"
  # The machine's own bundle may have CAs of its owner.
  cat /usr/share/ca-certificates/mozilla/*.crt > "$root/etc/ssl/certs/ca-certificates.crt"
  echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
  echo 'tenure:x:65532:65532::/var/lib/tenure:/nonexistent' > "$root/etc/passwd"
  # Scanners find the versions of Debian's parts in these.
  cat /etc/os-release > "$root/etc/os-release"
  for package in libc6 ca-certificates; do
    dpkg-query --status $package > "$root/var/lib/dpkg/status.d/$package"
    install -D -m 0644 {,"$root"}/usr/share/doc/$package/copyright
  done
  install -D -m 0644 -t "$root/usr/share/common-licenses" /usr/share/common-licenses/{LGPL-2.1,MPL-2.0}
  archive "$root" . > "$work/programs.tar"
  install -d -m 0700 "$root/var/lib/tenure"
  archive "$root" --owner=65532 --group=65532 var/lib/tenure > "$work/home.tar"
  python3 deploy/packaging/image.py "$work/oci" "$version" "$architecture" "$work"/{programs,home}.tar
  archive "$work/oci" blobs index.json manifest.json oci-layout > "$made/tenure-$version-$architecture.oci.tar"
}

chart() {
  copy_tracked "$work" deploy/helm/tenure
  sed -i -E "s/^(version|appVersion): .*/\1: $version/" "$work/deploy/helm/tenure/Chart.yaml"
  archive "$work/deploy/helm" tenure | gzip -n > "$made/tenure-chart-$version.tgz"
}

echo "$version" > "$made/VERSION"
python3 deploy/packaging/notices.py "$made" "$version"
tarball
debian_package
image
chart
(cd "$made" && sha256sum -- * > ../SHA256SUMS)
mkdir -p "$out"
rm -f "$out"/{tenure-*.tar.gz,tenure_*.deb,tenure-*.oci.tar,tenure-chart-*.tgz}
mv "$made"/* "$work/SHA256SUMS" "$out"
echo "In $out:"
cat "$out/SHA256SUMS"
