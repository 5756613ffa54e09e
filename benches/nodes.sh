#!/usr/bin/env bash
# Measures one control plane of NODES nodes and OBJECTS objects, on Tenure and then on etcd, for
# docs/reference/measurements.md. `make bench-nodes` builds the programs that it needs and runs it.
#
# Each round renews a tenth of the nodes' leases a second, and changes a pod for every twentieth
# renewal. Five watchers follow each of the two resources. One client lists a page of 10,000 pods a
# second, and the history of the round before is compacted meanwhile. Tenure keeps a backup in a
# directory, and has a second tenant. etcd has a second prefix in its place.
#
# A first page has 10,000 of all objects, and the number of the others. It is timed once before the
# rounds, and once after a kill, as soon as the server is healthy again.
set -euo pipefail
objects=${1:-10000000} nodes=${2:-100000} rounds=${ROUNDS:-2} seconds=${SECONDS_OF_A_ROUND:-20}
pods=$((objects * 3 / 10)) url=127.0.0.1:24111 dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
cd "$dir"

ctl() { etcdctl --endpoints $url --command-timeout 20m "$@"; }
revision() { ctl get none -w json | jq .header.revision; }
bench() { tenure-bench run --endpoints $url --json --warm-up 0 "$@"; }
cpu_ms() { awk '{ print ($14 + $15) * 10 }' "/proc/$server/stat"; }
written_bytes() { awk '/^write_bytes/ { print $2 }' "/proc/$server/io"; }
memory_mib() { awk -v field="$1:" '$1 == field { print int($2 / 1024) }' "/proc/$server/status"; }

# Waits until the server has used next to no CPU for three seconds.
rest() {
  local before=-1000
  while (($(cpu_ms) - before > 150)); do before=$(cpu_ms) && sleep 3; done
}

# Prints the server's CPU for a list of the leases, in ms.
list_ms() {
  rest
  local before
  before=$(cpu_ms)
  for _ in {1..10}; do ctl get --prefix /registry/leases/ -w protobuf > /dev/null; done
  echo $((($(cpu_ms) - before) / 10))
}

now_ms() { date +%s%3N; }

first_page_ms() {
  local began
  began=$(now_ms)
  ctl get --prefix /registry/ --limit 10000 -w protobuf > /dev/null || return
  echo $(($(now_ms) - began))
}

stop() { kill -9 $server && wait $server 2> /dev/null || true; }

start() {
  local flags=(--data-dir data --quota-backend-bytes $((64 << 30)) "--"{listen,advertise}"-client-urls=http://$url")
  quiet_url=$url
  if [ "$1" = tenured ]; then
    mkdir -p backup && printf '%064d' 7 > key && quiet_url=127.0.0.1:24112
    flags+=(--backup "file://$dir/backup" --backup-key-file key --tenant-listen "quiet=http://$quiet_url")
  else
    flags+=("--"{listen,initial-advertise}"-peer-urls=http://127.0.0.1:24113" --initial-cluster default=http://127.0.0.1:24113)
  fi
  "$1" "${flags[@]}" 2> log &
  server=$!
  until ctl --command-timeout 1s endpoint health &> /dev/null; do kill -0 $server && sleep 0.2; done
}

leases=(kube-watched --prefix /registry/leases/ --keys "$nodes" --value-bytes 400 --watchers 5)
# Only the first pods change, because the load keeps the revision of each key that it changes.
changing=(kube-watched --prefix /registry/pods/ --keys $((pods / 30)) --value-bytes 1024 --watchers 5)
listed=(list-paged --prefix /registry/pods/ --keys $((pods - pods / 30)) --value-bytes 256 --page-keys 10000)

fill() {
  local once=(--duration 0.01 --rate 1)
  bench get --prefix /registry/secrets/ --keys $((objects - pods - nodes)) --value-bytes 128 "${once[@]}"
  bench "${listed[@]}" "${once[@]}"
  bench "${changing[@]}" "${once[@]}"
  bench "${leases[@]}" "${once[@]}"
}

round() {
  local loads=()
  bench "${leases[@]}" --filled --duration "$seconds" --rate $((nodes / 10)) >> leases.json & loads+=($!)
  bench "${changing[@]}" --filled --duration "$seconds" --rate $((nodes / 200)) >> pods.json & loads+=($!)
  tenure-bench run put --endpoints $quiet_url --json --prefix /quiet/ --keys 10 --clients 10 --rate 100 \
    --warm-up 0 --duration "$seconds" >> quiet.json & loads+=($!)
  bench "${listed[@]}" --filled --duration "$seconds" --clients 1 --connections 1 --rate 1 >> pages.json & loads+=($!)
  ctl compact "$1" > /dev/null
  for load in "${loads[@]}"; do wait "$load"; done
}

measure() { # PROGRAM NAME
  local server quiet_url new_ms cpu written compacted next first_ms row killed start_ms again_ms
  start "$1"
  fill > /dev/null
  new_ms=$(list_ms) first_ms=$(first_page_ms)
  cpu=$(cpu_ms) written=$(written_bytes) compacted=$(revision)
  echo 5 > "/proc/$server/clear_refs"
  for number in $(seq "$rounds"); do
    next=$(revision)
    round $((number == 1 ? compacted - 1 : compacted))
    compacted=$next
  done
  ctl compact --physical "$(revision)" > /dev/null
  rest
  row=$(jq -rn --arg name "$2" --slurpfile leases leases.json --slurpfile pods pods.json --slurpfile quiet quiet.json \
    --slurpfile pages pages.json --argjson cpu $(($(cpu_ms) - cpu)) --argjson written $(($(written_bytes) - written)) \
    --arg memory "$(memory_mib VmHWM)" --arg lists "$new_ms; $(list_ms)" '
    def rate: (map(.operations) | add) / (map(.seconds) | add) | round;
    def p99: map(.latency.p99_us) | max / 1000 | round;
    ($leases + $pods | map(.operations) | add) as $writes
    | [$name, ($leases | rate), ($pods | rate), ($leases | p99), ($quiet | p99), ($cpu * 1000 / $writes | round),
       ($written / $writes | round), $memory, ($pages | map(.latency.max_us) | max / 1000 | round), $lists, ($leases + $pods + $quiet + $pages | map(.errors) | add)]
    | join(" | ")')
  stop
  killed=$(now_ms)
  start "$1"
  start_ms=$(($(now_ms) - killed)) again_ms=$(first_page_ms)
  echo "| $row | $first_ms | $start_ms | $again_ms |"
  stop
  rm -rf "${dir:?}"/*
}

echo "| $objects objects | renewals/s | pod changes/s | p99 ms: renewals | quiet tenant | a write: CPU µs | disk bytes |" \
  "peak memory, MiB | slowest page, ms | CPU ms for a list of the leases: new; aged | failed |" \
  "first page, ms | restart, ms | first page after it, ms |"
echo '|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|'
measure tenured Tenure
[ -n "${WITHOUT_ETCD:-}" ] || measure etcd etcd
