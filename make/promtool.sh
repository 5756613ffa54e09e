#!/usr/bin/env bash
# Puts promtool into a directory: promtool.sh DIRECTORY. Debian's package of Prometheus starts a
# server when it is installed, so it is only unpacked. That needs no root.
set -euo pipefail
if ! command -v apt-get > /dev/null; then
  echo "tenure: install promtool first, which comes with Prometheus" >&2
  exit 1
fi
mkdir -p "$1"
work=$(mktemp -d "$1/work.XXXX")
trap 'rm -rf "$work"' EXIT
cd "$work"

# The machine's own lists of packages may be missing or old.
mkdir -p lists/partial
apt=(-qq -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work" -o "APT::Sandbox::User=$(id -un)")
apt-get "${apt[@]}" update
# Since Debian 13, promtool has a package of its own.
apt-get "${apt[@]}" download promtool 2> /dev/null || apt-get "${apt[@]}" download prometheus

dpkg-deb --extract ./*.deb package
mv package/usr/bin/promtool "$1/promtool"
