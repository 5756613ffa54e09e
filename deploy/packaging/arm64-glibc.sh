#!/usr/bin/env bash
# Unpacks Debian's glibc for arm64 into the given directory, for the image and for qemu. The cross
# compiler's copy does not serve, because it gets no security updates. The package is not installed,
# so that the machine keeps its one architecture.
set -euo pipefail
into=$1
mkdir -p "$(dirname "$into")"
work=$(mktemp -d "$(realpath "$into").XXXXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p lists/partial

apt() {
  apt-get -qq -o Dir::State::Lists="$work/lists" -o Dir::Cache="$work" -o APT::Sandbox::User="$(id -un)" \
    -o APT::Architecture=arm64 -o APT::Architectures=arm64 "$@"
}
apt update
# Both images get the machine's version, unless Debian has replaced that version.
apt download "libc6:arm64=$(dpkg-query -W -f '${Version}' libc6:amd64)" 2> /dev/null || apt download libc6:arm64
dpkg-deb --raw-extract libc6_*.deb root
# Since Debian 13, packages rely on this link.
[ -e root/lib ] || ln -s usr/lib root/lib
cd "$OLDPWD"
mv -T "$work/root" "$into"
