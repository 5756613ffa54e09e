# shellcheck shell=bash
# What the rig's scripts share.
set -euo pipefail
here=$(dirname "$(realpath "${BASH_SOURCE[0]}")")

# The state and the programs. Neither may be below /var or /run, which the rig mounts over.
export RIG=${RIG:-/tmp/tenure-cluster} RIG_TOOLS=${RIG_TOOLS:-$HOME/.cache/tenure/rig}
export PATH=$PATH:$RIG_TOOLS/conda/bin:$RIG_TOOLS/debian/usr/bin:$RIG_TOOLS/debian/bin:/usr/sbin
export HUB=10.200.0.1 REGISTRY=10.200.0.1:5000

fail() {
  echo "rig: $*" >&2
  exit 2
}

# await COMMAND… repeats a command until it succeeds.
await() {
  local deadline=$((SECONDS + 600)) said
  until said=$("$@" 2>&1); do
    ((SECONDS < deadline)) || fail "timed out: $*: $said"
    sleep 1
  done
}

# daemon NAME COMMAND… starts a command in the background, with a log and a PID file.
daemon() {
  setsid "${@:2}" >> "$RIG/log/$1" 2>&1 < /dev/null &
  echo $! > "$RIG/$1.pid"
}

# template FILE [NODE] prints a file of config/ with its blanks filled in.
template() {
  sed "s|@RIG@|$RIG|g; s|@N@|${2:-}|g" "$here/config/$1"
}

# join_cgroups NAME moves this shell into new children of the cgroups in which `up` was called.
join_cgroups() {
  local prefix file
  while read -r prefix; do
    mkdir -p "$prefix-$1"
    # A new cpuset is empty, and would take no process.
    for file in cpuset.cpus cpuset.mems; do
      [ ! -e "$prefix-$1/$file" ] || cat "${prefix%/*}/$file" > "$prefix-$1/$file"
    done
    echo $$ > "$prefix-$1/cgroup.procs"
  done < "$RIG/cgroups"
}

# Leaves only the sysctls of the own network namespace writable. A kubelet would set kernel.panic
# for the whole machine.
protect_sysctls() {
  mount --bind /proc/sys/net /proc/sys/net
  mount --rbind /proc/sys /proc/sys
  mount -o remount,bind,ro /proc/sys
}
