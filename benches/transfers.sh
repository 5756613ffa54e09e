#!/usr/bin/env bash
# Measures restores, imports, clones and moves of a tenant.
# `make bench-transfers KEYS=1000000` builds the programs that it needs and runs it.
#
# KEYS keys of 1 KiB travel, and 50 other tenants of the cell make 1,000 puts a second together. The
# table has the seconds that it took, the puts' p99 meanwhile and in the ALONE_SECONDS before, the
# cell's memory at most, and the time that a hypervisor withheld the processors in both periods.
#
# The etcd, its snapshot, tenurectl and the other cell stand for other machines. So their files are
# in ELSEWHERE, which needs 7 KiB for each key, and they get the processors only while the cell does
# not want them.
#
# With NEIGHBOURS=0 no other tenant writes, so the cell does not slow the travelling one down. The
# table then has the seconds, and the most memory of the cell and of tenurectl.
set -euo pipefail
keys=${1:-1000000} neighbours=${NEIGHBOURS:-50}
elsewhere=()
((neighbours == 0)) || elsewhere=(chrt --idle 0)
disk=$(mktemp -d) dir=$(mktemp -d -p "${ELSEWHERE:-/dev/shm}")
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir" "$disk"' EXIT
cd "$dir"
export TENURECTL_CONFIG=$dir/cells.json TMPDIR=$dir
ln -s "$disk" west

tenant_flags=() endpoints=()
for i in $(seq "$neighbours"); do
  endpoints+=("127.0.0.1:$((24000 + i))")
  tenant_flags+=("--tenant-listen=n$i=http://127.0.0.1:$((24000 + i))")
done
cell() { # NAME PORT FLAGS…
  local name=$1 url=https://127.0.0.1:$2
  shift 2
  tenurectl cell init --out "$name" --member m1=127.0.0.1 &> /dev/null
  tenured --data-dir "$name/data" --quota-backend-bytes=-1 --listen-client-urls "$url" --advertise-client-urls "$url" \
    --cert-file "$name/m1/server.crt" --key-file "$name/m1/server.key" --trusted-ca-file "$name/ca.crt" \
    --issuer-cert-file "$name/ca.crt" --issuer-key-file "$name/ca.key" "$@" 2> "$name/log" &
  until tenurectl cell add "$name" --endpoint "unix:$dir/$name/data/admin.sock" 2> /dev/null; do :; done
}
cell west 24101 "${tenant_flags[@]}"
west=$!
cell east 24102
((neighbours == 0)) || chrt --all-tasks --idle --pid 0 $!
"${elsewhere[@]}" etcd --data-dir etcd --quota-backend-bytes=64000000000 --listen-client-urls http://127.0.0.1:24103 \
  --advertise-client-urls http://127.0.0.1:24103 --listen-peer-urls http://127.0.0.1:24104 2> etcd.log &
etcd=$!
until etcdctl --endpoints 127.0.0.1:24103 endpoint health > /dev/null 2>&1; do :; done
# It creates the keys before it reads one.
tenure-bench run get --endpoints 127.0.0.1:24103 --clients 16 --keys "$keys" --value-bytes 1024 --duration 0.1 > fill.log
etcdctl --endpoints 127.0.0.1:24103 snapshot save etcd.db &> save.log

# Prints the ticks for which processors worked, and those for which they waited for the hypervisor.
ticks() { awk '/^cpu / { print $2 + $3 + $4 + $7 + $8, $9 }' /proc/stat; }

# Prints one figure of a process's memory in KiB, or 0 if the process has ended.
memory_kib() { # PID FIGURE
  awk -v figure="$2:" '$1 == figure { kib = $2 } END { print kib + 0 }' "/proc/$1/status" 2> /dev/null || echo 0
}

# Sets how many `seconds` a command takes, and the most memory of the cell and of the command
# meanwhile: `cell_kib` and `command_kib`. The latter is without the files that the command maps.
run() {
  local name=$1 began=$SECONDS command now
  cell_kib=0 command_kib=0
  shift
  "${elsewhere[@]}" "$@" > "$name.log" 2>&1 &
  command=$!
  while kill -0 "$command" 2> /dev/null; do
    now=$(memory_kib "$west" VmRSS) && cell_kib=$((now > cell_kib ? now : cell_kib))
    now=$(memory_kib "$command" RssAnon) && command_kib=$((now > command_kib ? now : command_kib))
    sleep 0.5
  done
  wait "$command" || { tail "$name.log" >&2 && exit 1; }
  seconds=$((SECONDS - began))
}

# Does what `run` does while the neighbours write. Also sets their `p99_us`, and the
# `stolen_percent` of the time that processors wanted.
measure() {
  local name=$1 load ticks_before
  mkfifo "$name.pipe"
  # The load ends when its input does.
  tenure-bench run put --json --announce --endpoints "$(IFS=,; echo "${endpoints[*]}")" --tenants "$neighbours" \
    --clients "$neighbours" --connections 1 --rate 1000 --keys 1000 --duration 3600 < "$name.pipe" > "$name.json" &
  load=$!
  exec 3> "$name.pipe"
  until [ -s "$name.json" ]; do sleep 0.1; done
  ticks_before=$(ticks)
  run "$@"
  stolen_percent=$(echo "$ticks_before $(ticks)" | awk '{ printf "%d", 100 * ($4 - $2) / ($3 - $1 + $4 - $2 + 1) }')
  exec 3>&-
  wait "$load"
  p99_us=$(sed -n 's/.*"latency":{[^}]*"p99_us":\([0-9]*\).*/\1/p' "$name.json")
}

# Prints the row of one command.
beside() {
  local before='' now alone_us alone_stolen_percent
  # The cell first ends what the step before has left it to do.
  while now=$(du -s "$disk/data/state" 2> /dev/null || true) && [ "$now" != "$before" ]; do before=$now && sleep 3; done
  sync
  if ((neighbours == 0)); then
    run "$@"
    echo "| $1 | $seconds s | $((cell_kib / 1024)) MiB | $((command_kib / 1024)) MiB |"
    return
  fi
  measure "before-$1" sleep "${ALONE_SECONDS:-30}"
  alone_us=$p99_us alone_stolen_percent=$stolen_percent
  measure "$@"
  awk "BEGIN { printf \"| $1 | $seconds s | %.1f ms | %.1f ms | %.1f | %d MiB | $alone_stolen_percent %%, $stolen_percent %% |\\n\", $alone_us / 1000, $p99_us / 1000, $p99_us / $alone_us, $cell_kib / 1024 }"
}
beside restore tenurectl tenant restore acme --cell west --from etcd.db
rm etcd.db
beside clone tenurectl tenant clone acme copy --cell west
tenurectl tenant delete copy --yes > /dev/null
beside import tenurectl tenant import imported --cell west --from http://127.0.0.1:24103 --cut-over --silence 1
tenurectl tenant delete imported --yes > /dev/null
kill -9 "$etcd"
wait "$etcd" 2> /dev/null || true
rm -r etcd
beside move tenurectl tenant move acme --to-cell east
