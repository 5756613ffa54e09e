#!/usr/bin/env bash
# Measures looking into a tenant with KEYS keys of 256 bytes.
# `make bench-inside KEYS=1000000` builds the programs that it needs and runs it.
#
# The cell has one member and a backup in a directory. The diff covers 10,000 updates, which is an
# hour of a small control plane, and the tenant is compacted after them. "Cold" means that the
# member's files were dropped from the page cache.
set -euo pipefail
keys=${1:-1000000} url=127.0.0.1:24101 dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"
export TENURECTL_CONFIG=$dir/cells.json TENURECTL_ENDPOINT=unix:$dir/data/admin.sock TMPDIR=$dir
mkdir backup
printf '%064d' 7 > key
tenured --data-dir data --quota-backend-bytes=-1 --{listen,advertise}-client-urls="http://$url" \
  --backup "file://$dir/backup" --backup-key-file key 2> log &
member=$!

# Prints a second after the present one, once the backup has it.
moment() {
  local second=$(($(date +%s) + 2))
  until (($(date +%s) > second)) && tenurectl backup status -o json 2> /dev/null > status &&
    (($(date +%s --date="$(sed -n 's/.*"until": "\(.*\)".*/\1/p' status)") >= second)); do sleep 1; done
  date -u +%FT%TZ --date="@$second"
}

member_ticks() { awk '{ print $14 + $15 }' "/proc/$member/stat"; }

measure() { # NAME COMMAND…
  local before seconds user system kib
  before=$(member_ticks)
  command time -o used -f '%e %U %S %M' "${@:2}" > out 2> said || { cat said >&2; return 1; }
  read -r seconds user system kib < used
  awk "BEGIN { printf \"| $1 | %.1f | %.2f | %.2f | %.0f |\\n\", $seconds, $user + $system, ($(member_ticks) - $before) / 100, $kib / 1024 }"
}

moment > /dev/null
tenure-bench run get --endpoints $url --prefix /registry/ --clients 16 --keys "$keys" --duration 0.1 > fill.log
from=$(moment)
tenure-bench run put --endpoints $url --prefix /registry/ --keys 1000 --rate 2000 --warm-up 0 --duration 5 >> fill.log
moment > /dev/null

echo "| $keys keys | seconds | CPU, s: the command | the member | the command's memory, MiB |"
echo '|---|---:|---:|---:|---:|'
measure inspect tenurectl tenant inspect default -o json
grep -q "\"objects\": $keys," out
tenurectl tenant compact default > /dev/null
measure 'diff, from the backup' tenurectl tenant diff default --from "$from"
(($(grep -c created out) > 990))
measure 'inspect --at, from the backup' tenurectl tenant inspect default --at "$from"
measure 'a snapshot' etcdctl --endpoints $url snapshot save snapshot.db
measure 'inspect of that file' tenurectl tenant inspect --from snapshot.db
rm snapshot.db
find data -name '*.sst' -exec dd if={} iflag=nocache count=0 status=none \; 2> /dev/null
measure 'a snapshot, cold' etcdctl --endpoints $url snapshot save snapshot.db
