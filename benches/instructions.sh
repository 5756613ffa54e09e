#!/usr/bin/env bash
# Counts the instructions that each of these programs takes for one operation, with callgrind.
# Other load on the machine hardly changes that count. The kernel's instructions are left out.
#
# usage: instructions.sh TENURED…, with tenure-bench and valgrind on the PATH
# CLIENTS (100) and WORKLOADS change the load. Each profile stays in OUT, for callgrind_annotate.
set -euo pipefail
(($# > 0)) || { echo "usage: instructions.sh TENURED…" >&2; exit 2; }
command -v valgrind >/dev/null || { echo "instructions.sh: install valgrind first" >&2; exit 1; }
read -ra workloads <<<"${WORKLOADS:-put kube-txn get}"
out=${OUT:-target/bench} port=${PORT:-23790} dir=$(mktemp -d) number=0
trap 'kill -9 $(jobs -p) 2>/dev/null || true; rm -rf "$dir"' EXIT
mkdir -p "$out"
# Valgrind runs one thread at a time anyway. With more processors, Tenure 0.1.0 crashes under it.
processor=$(sed -nE 's/^Cpus_allowed_list:\s*([0-9]+).*/\1/p' /proc/self/status)

drive() { tenure-bench run --endpoints "127.0.0.1:$port" --clients "${CLIENTS:-100}" --connections "${CLIENTS:-100}" --keys 1000 --warm-up 0 --json "$@"; }

echo "| tenured$(printf ' | %s' "${workloads[@]}") |"
echo "|---$(printf '|---:%.0s' "${workloads[@]}")|"
for tenured; do
  number=$((number + 1)) row="| $tenured"
  for workload in "${workloads[@]}"; do
    # A new member for each workload, so that none finds the others' data in its engine.
    rm -rf "${dir:?}"/*
    taskset -c "$processor" valgrind -q --tool=callgrind --fair-sched=yes --instr-atstart=no --callgrind-out-file="$dir/out" "$tenured" \
      --data-dir "$dir/data" --listen-client-urls "http://127.0.0.1:$port" --advertise-client-urls "http://127.0.0.1:$port" \
      --listen-peer-urls "http://127.0.0.1:$((port + 1))" 2>"$dir/log" &
    member=$!
    until grep -qs 'ready to serve' "$dir/log"; do
      kill -0 $member 2>/dev/null || { cat "$dir/log" >&2; exit 1; }
      sleep 0.2
    done
    drive "$workload" --duration 0.5 >/dev/null
    vgdb --pid=$member instrumentation on >/dev/null 2>&1
    result=$(drive "$workload" --filled --duration 5)
    vgdb --pid=$member dump >/dev/null 2>&1
    kill -9 $member
    wait $member 2>/dev/null || true
    [[ $result == *'"errors":0'* ]] || { echo "instructions.sh: $result" >&2; exit 1; }
    operations=$(sed -E 's/.*"operations":([0-9]+).*/\1/' <<<"$result")
    ((operations > 0)) || { echo "instructions.sh: no $workload was completed: measure on a quieter machine" >&2; exit 1; }
    row+=" | $(($(sed -n 's/^totals: //p' "$dir/out.1") / operations))"
    mv "$dir/out.1" "$out/callgrind.$number.$workload"
  done
  echo "$row |"
done
