#!/usr/bin/env bash
# Installs packages with apt: install.sh 'DEBIAN PACKAGES' ['FEDORA PACKAGES']. Without apt it only
# says what to install.
set -euo pipefail
if ! command -v apt-get > /dev/null; then
  echo "tenure: install these packages first, by your distribution's names for them" >&2
  echo "  Debian: $1" >&2
  [ $# = 1 ] || echo "  Fedora: $2" >&2
  exit 1
fi
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }
read -r -a packages <<< "$1"
as_root apt-get update -qq
as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${packages[@]}"
