#!/usr/bin/env bash
# Runs the load whose profile guides the compilers: train.sh PROGRAMS DIRECTORY. The programs count
# what they run, and write those counts into DIRECTORY when they end.
#
# Rust's compiler makes code that never runs here small rather than fast. So the load has each kind
# of work whose speed matters. The longest part has a fleet's usual rate, at which few requests
# share a batch.
set -euo pipefail
programs=$(realpath "$1") counts=$(realpath "$2") work=$(mktemp -d)
members=() tenants=(t1 t2 t3 t4 t5 t6)
cd "$work"

# A part that fails leaves its own standard error in place.
exec 3>&2
end() {
  (($? == 0)) || { tail -n 5 ./*.log; echo "tenure: the load failed. To build without a profile, leave PGO=1 out"; } >&3
  jobs -p | xargs -r kill -9 2> /dev/null || true
  wait
  rm -rf "$work"
}
trap end EXIT

# The caller's variables could name a real cell or its directories.
unset "${!ETCD@}" "${!TENURE@}"
export PATH=$programs:$PATH TENURECTL_CONFIG=$work/cells.json
export LLVM_PROFILE_FILE=$counts/%m.profraw GCOV_PREFIX=$counts GCOV_PREFIX_STRIP=99

# Prints the addresses of the three members: addresses PORT [SCHEME]
addresses() { printf '%s\n' "${2:-}"127.0.24.{1,2,3}:"$1" | paste -sd ,; }

# Repeats a command until it succeeds, while all members run.
await() {
  for _ in {1..600}; do
    "$@" &> await.log && return
    for pid in "${members[@]}"; do kill -0 "$pid" || return; done
    sleep 0.5
  done
  return 1
}

start() { # MEMBER
  eval "exec $(sed -n "$1p" commands) --backup \"file://\$work/backup\" --backup-key-file key" 2>> "m$1.log" &
  members[$1]=$!
}

stop() { kill "${members[$1]}" && wait "${members[$1]}"; }

load() { # TENANT WORKLOAD… FLAG…
  tenure-bench run "${@:2}" --members "$(addresses 24379)" --warm-up 0 \
    --cacert "$1/ca.crt" --cert "$1/client.crt" --key "$1/client.key"
}

start_cell() {
  mkdir backup && printf '%064d' 7 > key
  # The machine may serve on etcd's ports.
  tenurectl cell init --out cell --member=m{1=127.0.24.1,2=127.0.24.2,3=127.0.24.3} 2> init.log |
    sed -E 's/:23([0-9]{2})/:243\1/g' > commands
  for member in 1 2 3; do start $member; done
  await tenurectl cell add training --endpoint "$(addresses 24382 https://)" \
    --cacert cell/ca.crt --cert cell/admin.crt --key cell/admin.key
  for tenant in "${tenants[@]}"; do
    await tenurectl tenant create "$tenant"
    await tenurectl tenant credentials "$tenant" --out "$tenant"
  done
}

usual_load() {
  local loads=()
  for tenant in "${tenants[@]}"; do
    load "$tenant" mixed --prefix /registry/ --keys 800 --value-bytes 1024 --watchers 6 \
      --clients 120 --connections 120 --rate 70 --duration 40 &
    loads+=($!)
  done
  for pid in "${loads[@]}"; do wait "$pid"; done
}

full_load() {
  load t1 put kube-txn get get-serializable lease-grant lease-keep-alive --duration 1
  load t1 kube-watched watch --watchers 20 --duration 1
  load t1 list list-paged stream --clients 4 --duration 1
  load t2 list-paged --keys 40000 --value-bytes 1024 --clients 4 --duration 1
}

administration() {
  tenurectl tenant snapshot t2 --out t2.db
  tenurectl tenant inspect --from t2.db
  tenurectl tenant restore restored --from t2.db
  tenurectl tenant compact t1
  await tenurectl backup verify t3
  tenurectl tenant delete restored --yes
}

# A restarted member catches up, and reads its files where it read its write buffers.
restart() {
  stop 3
  tenurectl tenant clone t3 cloned
  start 3
  await load t1 get --keys 1 --duration 0.1
  load t2 list-paged --keys 40000 --filled --clients 4 --duration 1
  load t1 get kube-txn --duration 1
}

for part in start_cell usual_load full_load administration restart; do
  echo "recording the profile: $part"
  $part &>> load.log
done
for member in 1 2 3; do stop $member; done
# The profile of refused requests would make the usual path slow.
if grep 'first error' load.log >&2; then exit 1; fi
