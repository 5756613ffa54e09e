#!/usr/bin/env bash
# Measures the crate `tenure` and then etcd's package `embed`, and prints one table. Both keep their
# data in TMPDIR, which must be on a disk. The arguments go to cargo.
#
# Each is one member with its in-process client and its default settings. There are 10,000 keys of
# each size. Gets are linearizable, and every put is synced, except in Tenure's temporary store.
set -euo pipefail
cd "$(dirname "$0")/.."
tenure=$(cargo bench --locked -p tenure --no-default-features --bench embedded "$@")
etcd=$(go run -C tests/etcd ./embedded)
echo "| | Tenure | etcd's embed | ratio |"
echo '|---|---:|---:|---:|'
paste <(echo "$tenure") <(echo "$etcd") |
  awk -F '\t' '$1 != $3 { exit 1 } { printf "| %s | %s | %s | %.2f |\n", $1, $2, $4, $2 / $4 }'
