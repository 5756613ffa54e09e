#!/usr/bin/env bash
# Checks the dependencies for known vulnerabilities. `make audit` runs it.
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
exit $status
