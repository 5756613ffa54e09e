#!/usr/bin/env bash
# A real Kubernetes in namespaces of its own, with no route out. ../README.md has the commands.
. "$(dirname "$0")/common.sh"

# Prints PID 1 of the namespaces that a daemon has made. A stale PID file prints nothing.
init_of() {
  local pid
  pid=$(cat "$RIG/$1.pid") && grep -qzxF "RIG=$RIG" "/proc/$pid/environ" && pgrep -P "$pid"
} 2> /dev/null

# Ends all processes in the namespaces that a daemon has made.
end() {
  local pid
  pid=$(init_of "$1") || return 0
  kill -KILL "$pid"
  await test ! -e "/proc/$pid"
  rm "$RIG/$1.pid"
}

do_check() {
  if [ "$UID" != 0 ] || [ ! -d /sys/fs/cgroup/memory ] || ! hash apt-get micromamba 2> /dev/null; then
    fail "needs root, cgroup v1, Debian and micromamba: name another cluster, as tests/cluster/README.md says"
  fi
}

do_install() {
  do_check
  apt-get -qq -o DPkg::Lock::Timeout=600 install --no-install-recommends \
    catatonit containernetworking-plugins iproute2 iptables jq openssl procps runc skopeo
  [ ! -e "$RIG_TOOLS/complete" ] || return 0
  mkdir -p "$RIG_TOOLS/debian"
  cd "$RIG_TOOLS/debian" || exit
  # These are only unpacked, because their installation would start services.
  apt-get -qq download busybox containerd docker-registry
  for package in *.deb; do
    dpkg -x "$package" .
    rm "$package"
  done
  micromamba create -q -y -p "$RIG_TOOLS/conda" --override-channels -c conda-forge \
    kubernetes-{node,server,client}=1.34 kubernetes-helm=4 coredns etcd
  touch "$RIG_TOOLS/complete"
}

do_up() {
  do_check
  mkdir -m 700 "$RIG" || fail "run $0 down first, or set RIG to another directory"
  mkdir "$RIG/log" "$RIG/home"
  while IFS=: read -r _ controller path; do
    controller=${controller#name=}
    echo "/sys/fs/cgroup/${controller:-unified}${path%/}/tenure-rig-$$"
  done < /proc/self/cgroup > "$RIG/cgroups"
  daemon hub unshare --net --mount --uts --ipc --pid --fork --mount-proc catatonit -P
  await init_of hub
  await grep -q catatonit "/proc/$(init_of hub)/comm"
  do_run bash "$here/hub.sh"
}

do_down() {
  [ -e "$RIG/cgroups" ] || return 0
  end hub
  while read -r prefix; do
    for group in "$prefix"-*; do
      [ ! -d "$group" ] || await find "$group" -depth -type d -delete
    done
  done < "$RIG/cgroups"
  rm -rf --one-file-system "$RIG"
}

do_run() {
  local hub
  hub=$(init_of hub) || fail "is not up"
  nsenter --target "$hub" --net --mount --uts --ipc --pid --wdns="$PWD" \
    env -i IN_RIG=1 PATH="$PATH" HOME="$RIG/home" RIG="$RIG" RIG_TOOLS="$RIG_TOOLS" REGISTRY="$REGISTRY" \
    KUBECONFIG="$RIG/kubeconfig" SSL_CERT_FILE="$RIG/tls.crt" "$@"
}

do_image() {
  bash "$here/image.sh" "$@"
}

do_start() {
  export KUBECONFIG=${2:-$RIG/kubeconfig}
  if [ ! -d "$RIG/node$1" ]; then
    for volume in {1..5}; do
      mkdir -p "$RIG/node$1/volumes/$volume"
      template volume.yaml "$1" | sed "s/@V@/$volume/"
    done | kubectl create -f - > /dev/null
  fi
  ip netns add "node$1"
  ip link add "node$1" master hub up type veth peer eth0 address "02:00:00:00:01:0$1" netns "node$1"
  join_cgroups "node$1"
  daemon "node$1" nsenter --net="/run/netns/node$1" \
    unshare --mount --uts --ipc --cgroup --pid --fork --mount-proc catatonit bash "$here/node.sh" "$1"
}

do_kill() {
  # The cable goes first, so that no peer sees a connection close.
  ip link delete "node$1"
  end "node$1"
  ip netns delete "node$1"
}

do_on() {
  nsenter --target "$(init_of "node$1")" --net --mount --uts --ipc --pid "${@:2}"
}

case ${1:-} in
  check | install | up | down | run)
    [ -z "${IN_RIG:-}" ] || fail "$1 works only outside the rig"
    "do_$1" "${@:2}"
    ;;
  image | start | kill | on)
    if [ -n "${IN_RIG:-}" ]; then "do_$1" "${@:2}"; else do_run "$here/rig.sh" "$@"; fi
    ;;
  *) fail "tests/cluster/README.md has the commands" ;;
esac
