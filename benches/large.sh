#!/usr/bin/env bash
# Measures one large tenant on one member, for docs/reference/measurements.md, which has the method.
# `make bench-large` builds the programs that it needs and runs it.
#
# usage: large.sh [STORE:GB]…
#
# Each run takes one store through STEPS. Half of its GB are live pods, and half are their history.
# The script fails if a run fails, or if a cost or a p99 of Tenure grows faster than the data.
# Nothing else may write to the disk meanwhile, because the disk counts the written bytes.
#
# Each step's figures go into a file in LARGE_DIR, which is temporary unless the caller names it.
# In a named one the same command goes on after the last step that has its file. UNTIL=STEP ends
# each run after that step, and keeps the run's data.
set -euo pipefail
(($# > 0)) || set -- tenured:3 tenured:30 etcd:3 etcd:12

readonly STEPS=(create history copy update start list compact defrag restore)
readonly MEMORY_BYTES=$((4 << 30)) POD_BYTES=15000 PAGE_PODS=500 UPDATES_A_SECOND=2000
readonly URL=127.0.0.1:24121 PEER_URL=127.0.0.1:24122 PREFIX=/registry/pods/

# A cost may grow by this factor beyond the data, because CPU time varies as much between runs.
readonly TOLERANCE=1.25

dir=$(realpath "${LARGE_DIR:-$(mktemp -d)}") group=''
mkdir -p "$dir"
cd "$dir"
export TENURECTL_CONFIG=$dir/cells.json TENURECTL_WATCH=0

clean_up() {
  local runs
  mapfile -t runs < <(jobs -p)
  ((${#runs[@]} == 0)) || kill "${runs[@]}" 2> /dev/null || true
  wait
  [ -z "$group" ] || rmdir "$group"
  [ -n "${LARGE_DIR:-}" ] || rm -rf "$dir"
}
trap clean_up EXIT

# Sets `group` to a new control group with MEMORY_BYTES, in which the page cache counts too.
make_group() {
  local own made limit=memory.limit_in_bytes
  own=$(awk -F: '$2 == "memory" { print $3 }' /proc/self/cgroup)
  made=/sys/fs/cgroup/memory$own/tenure-large-$$
  if [ -z "$own" ]; then
    # In version 2 a group with processes cannot limit its children, so the new one is a sibling.
    own=$(awk -F: '$1 == 0 { print $3 }' /proc/self/cgroup)
    made=/sys/fs/cgroup${own%/*}/tenure-large-$$ limit=memory.max
  fi

  mkdir "$made" || return
  if [ -e "$made/$limit" ] && echo $MEMORY_BYTES > "$made/$limit" && (echo $BASHPID > "$made/cgroup.procs"); then
    group=$made
  else
    rmdir "$made" && false
  fi
}

# Replaces this shell with a program in the group.
exec_in_group() {
  [ -z "$group" ] || echo $BASHPID > "$group/cgroup.procs"
  exec "$@"
}

now_ms() { date +%s%3N; }
ctl() { etcdctl --endpoints $URL --command-timeout 2h "$@"; }
peak_kib() { awk '$1 == "VmHWM:" { print $2 }' "/proc/$1/status" 2> /dev/null; }

# Prints the CPU in ms, and the bytes read from and written to the disk, of a process and of its
# ended children.
costs_of() {
  awk 'NR == 1 { cpu = ($14 + $15 + $16 + $17) * 10 } /^read_bytes/ { read = $2 } /^write_bytes/ { written = $2 }
    END { print cpu, read, written }' "/proc/$1/stat" "/proc/$1/io"
}

# Prints the bytes that have been written to the disk of this directory, or nothing if that is not
# known. A process is charged a whole folio of the page cache for each append to the raft log, and
# folios grow during a long run. So its own count would grow faster than what it writes.
disk_written() { awk '{ printf "%.0f", $7 * 512 }' "/sys/dev/block/$(stat -c %Hd:%Ld .)/stat" 2> /dev/null || true; }

# Waits until the server has used next to no CPU, and no disk, for two seconds.
rest() {
  local cpu read written cpu_before=-1000 bytes_before=0
  while read -r cpu read written < <(costs_of "$server") &&
    ((cpu - cpu_before > 100 || read + written - bytes_before > 1000000)); do
    cpu_before=$cpu bytes_before=$((read + written))
    sleep 2
  done
}

# Takes the store's files out of the page cache. Otherwise a small store would never read its disk.
drop_cache() {
  local file
  while read -r file; do
    dd of="$file" oflag=nocache conv=nocreat,notrunc,fdatasync count=0 status=none 2> /dev/null || true
  done < <(find work -type f ! -path '*/removed/*')
}

# Starts the server. Tenure keeps a backup once that has a key, except on the restored member.
start() {
  local flags=(--data-dir "$data" --quota-backend-bytes $((64 << 30)) "--"{listen,advertise}"-client-urls=http://$URL")
  if [ "$store" = etcd ]; then
    flags+=("--"{listen,initial-advertise}"-peer-urls=http://$PEER_URL" --initial-cluster "default=http://$PEER_URL")
  elif [ -e work/key ] && [ "$data" = work/data ]; then
    flags+=("${backup_flags[@]}")
  fi

  exec_in_group "$store" "${flags[@]}" 2>> log &
  server=$! costs_before='0 0 0'
  until (: < "/dev/tcp/${URL/://}") 2> /dev/null && ctl --command-timeout 5s endpoint health &> /dev/null; do
    kill -0 $server
    sleep 0.05
  done
}

stop() {
  [ -z "$server" ] || kill -9 "$server" 2> /dev/null || true
  [ -z "$server" ] || wait "$server" 2> /dev/null || true
  server=''
}

# Runs a store's own tool. Its costs and its memory count as the server's.
tool() {
  (
    exec_in_group "$@" &>> log &
    local program=$! shell=$BASHPID kib=0 now
    while now=$(peak_kib $program) && [ -n "$now" ]; do kib=$now && sleep 0.25; done
    wait $program
    echo "$(costs_of $shell) $kib" > work/tool
  )
}

# Makes so many requests, and fails unless each has the right answer.
load() { # WORKLOAD REQUESTS FLAGS…
  tenure-bench run "$1" --requests "$2" "${@:3}" --endpoints $URL --prefix $PREFIX --same-keys --filled \
    --keys "$pods" --page-keys $PAGE_PODS --warm-up 0 --duration 36000 --json > work/load
  jq -e ".errors == 0 and .operations == $2" work/load > /dev/null || { cat work/load >&2 && false; }
}

# Prints the number of pods, and a checksum of the first 2,000 with their revisions. Those were
# written at all times of the run.
sample() { ctl get --prefix $PREFIX --limit 2000 -w json | jq -c '[.count, .kvs]' | sha256sum; }

# A function `before_STEP` is not measured.

step_create() { load create-pods "$pods" --clients 50; }

step_history() { load update-pods "$pods" --clients 50 --watchers 0; }

before_copy() {
  [ "$store" = etcd ] || { stop && rm -rf work/backup && mkdir work/backup && printf '%064d' 7 > work/key; }
}
step_copy() {
  if [ "$store" = etcd ]; then
    tool etcdctl --endpoints $URL snapshot save work/snapshot
    return
  fi

  # `backup status` lists the store, so asking it meanwhile would add to the cost.
  start
  until compgen -G 'work/backup/*/copies/*/*/*-last' > /dev/null; do kill -0 "$server" && sleep 0.2; done
  until tenurectl --endpoint "unix:$data/admin.sock" backup status &>> log; do kill -0 "$server" && sleep 0.2; done
}

step_update() { load update-pods $((pods / 10)) --clients 50 --watchers 1 --rate $UPDATES_A_SECOND; }

before_start() {
  load update-pods 2000 --clients 50 --watchers 0
  stop
}
step_start() {
  start
  ctl get --prefix $PREFIX --limit $PAGE_PODS -w protobuf > /dev/null
}

step_list() { load list-paged $(((pods + PAGE_PODS - 1) / PAGE_PODS)) --clients 1 --connections 1; }

step_compact() { ctl compact --physical "$(ctl get none -w json | jq .header.revision)" > /dev/null; }

step_defrag() { ctl defrag > /dev/null; }

before_restore() {
  # etcd's snapshot has the state of the step `copy`.
  [ -e work/sample ] || sample > work/sample
  stop
  # On a disk with less room, a member would copy more to free dead values.
  rm -rf work/data work/restored
  data=work/restored
}
step_restore() {
  if [ "$store" = etcd ]; then
    tool etcdutl snapshot restore work/snapshot --data-dir $data --initial-advertise-peer-urls "http://$PEER_URL" \
      --initial-cluster "default=http://$PEER_URL"
    start
    return
  fi

  start
  tool tenurectl --endpoint "unix:$data/admin.sock" cell restore "${backup_flags[@]}" --backup-cell "$(ls work/backup)" \
    --allow-running
}

# Does one step, and writes its figures. The seconds end with the step, and the costs when the
# server rests.
measure() { # STEP
  local began took_ms written_before
  [ -n "$server" ] || { start && rest; }
  ! declare -F "before_$1" > /dev/null || "before_$1"
  drop_cache
  echo '0 0 0 0' > work/tool
  echo '{}' > work/load
  if [ -n "$server" ]; then
    costs_before=$(costs_of "$server")
    echo 5 > "/proc/$server/clear_refs"
  fi

  sync -f .
  written_before=$(disk_written)
  began=$(now_ms)
  "step_$1"
  took_ms=$(($(now_ms) - began))
  rest
  sync -f .

  jq -c --arg disk "$written_before $(disk_written)" --argjson took_ms $took_ms --arg before "$costs_before" --arg after "$(costs_of "$server")" \
    --arg tool "$(< work/tool)" --argjson peak_kib "$(peak_kib "$server")" \
    --argjson disk_kib "$(du -sk --exclude removed $data 2> /dev/null | cut -f 1)" '
    def numbers: split(" ") | map(tonumber);
    def cost($at): ($after | numbers)[$at] - ($before | numbers)[$at] + ($tool | numbers)[$at];
    def written: if $disk == " " then cost(2) else $disk | numbers | .[1] - .[0] end;
    {seconds: ($took_ms / 1e3), cpu: (cost(0) / 1e3), read: (cost(1) / 1e9), written: (written / 1e9),
     memory: (($peak_kib + ($tool | numbers)[3]) / 1024), disk: ($disk_kib * 1024 / 1e9),
     p99: (if .latency then .latency.p99_us / 1e3 else null end)}' work/load > work/figures

  [ "$store:$1" != etcd:copy ] || sample > work/sample
  [ "$1" != restore ] || [ "$(sample)" = "$(< work/sample)" ] || { echo 'the restored pods differ' >&2 && false; }
  mv work/figures "$1.json"
  echo "$run $1 $(< "$1.json")" >&2
}

# Does the steps of `run` that have no figures yet. It needs a shell of its own.
measure_run() {
  store=${run%:*} pods=$(jq -n "${run#*:} * 1e9 / 2 / $POD_BYTES | round") data=work/data server=''
  backup_flags=(--backup "file://$dir/${run/:/-}/work/backup" --backup-key-file work/key)
  mkdir -p "${run/:/-}/work"
  cd "${run/:/-}"
  trap stop EXIT

  for step in "${STEPS[@]}"; do
    [ -e "$step.json" ] || measure "$step"
    [ "$step" != "${UNTIL:-}" ] || return 0
  done
  stop
  rm -r work
}

# Prints the figures of all runs as one array.
figures() {
  for run in "$@"; do
    for step in "${STEPS[@]}"; do
      [ ! -e "${run/:/-}/$step.json" ] ||
        jq --arg run "$run" --arg step "$step" '. + {$step, store: ($run / ":")[0], gb: (($run / ":")[1] | tonumber)}' \
          "${run/:/-}/$step.json"
    done
  done | jq -s .
}

# Prints the figures, and their growth from each store's smallest run to its largest. A step's cost
# is not judged below a second, or below a hundredth of the data, because upkeep that a timer starts
# decides such a cost. The sum of all steps has those costs too.
report() {
  figures "$@" | jq -r --arg steps "${STEPS[*]}" --argjson tolerance $TOLERANCE '
    def rounded: if . == null then "" elif . >= 100 then round elif . >= 1 then (. * 10 | round) / 10 else (. * 100 | round) / 100 end;
    def row: "| " + (map(tostring) | join(" | ")) + " |";
    def by_step: group_by(.step as $step | $steps / " " | index($step))[];
    def summed: {step: "all", store: .[0].store, gb: .[0].gb, memory: (map(.memory) | max), disk: (map(.disk) | max)}
      + ([("seconds", "cpu", "read", "written") as $name | {($name): (map(.[$name]) | add)}] | add);
    def growth($name; $floor): (.[1].gb / .[0].gb) as $of_data | map(.[$name]) as [$small, $large]
      | if ($small // 0) == 0 or $large < $floor then "-" else $large / $small
        | "\(rounded)" + (if $name != "seconds" and . > $of_data * $tolerance then " (faster)" else "" end) end;

    "| step | store | GB | seconds | CPU, s | read, GB | written, GB | peak memory, MiB | files after it, GB | p99, ms |",
    "|---|---|---:|---:|---:|---:|---:|---:|---:|---:|",
    (by_step[] | [.step, .store, .gb] + ([.seconds, .cpu, .read, .written, .memory, .disk, .p99] | map(rounded)) | row),
    "",
    "| growth | store | data | seconds | CPU | read | written | peak memory | files | p99 |",
    "|---|---|---:|---:|---:|---:|---:|---:|---:|---:|",
    (group_by(.store != "tenured")[] | (by_step, (group_by(.gb) | map(summed))) | select(length > 1)
      | [min_by(.gb), max_by(.gb)] | (.[1].gb / 100) as $least_gb
      | [.[0].step, .[0].store, (.[1].gb / .[0].gb | rounded), growth("seconds"; 0), growth("cpu"; 1), growth("read"; $least_gb),
         growth("written"; $least_gb), growth("memory"; 0), growth("disk"; 0), growth("p99"; 0)] | row)'
}

if make_group 2> /dev/null; then
  memory_note="Each store had $((MEMORY_BYTES >> 30)) GiB of memory, with its page cache."
else
  memory_note='NO LIMIT OF MEMORY: no control group could be made, so each store had the page cache of the whole machine.'
fi
echo "$memory_note" >&2

has_failed=false
for run in "$@"; do
  # `set -e` would not hold in a shell on the left of `||`.
  measure_run &
  if ! wait $!; then
    has_failed=true
    echo "$run has failed:" >&2
    tail "${run/:/-}/log" >&2 || true
    [ -n "${LARGE_DIR:-}" ] || rm -rf "${run/:/-}/work"
  fi
done

report "$@" | tee report.md
printf '\n%s\n' "$memory_note"
if grep -q '| tenured |.*(faster)' report.md; then
  echo 'A cost of Tenure grows faster than the data.' >&2
  has_failed=true
fi
! $has_failed
