# Machines and pods as directories, with real members in them. Sourced by steps.sh.

# Repeats a command until it succeeds. The test ends a wait that is in vain.
await() { until "$@"; do sleep 0.2; done; }

# Goes to the machine of a member.
on() { MACHINE=$HOME/machines/$1; }

# Installs a member as docs/operations/start.md says: NAME ADDRESS [VARIABLE=VALUE…]. CA names the
# directory of its certificates.
installed() {
  on "$1"
  mkdir -p "$MACHINE"/{etc/default,etc/tenure,var/lib/tenure,usr/local/bin}
  cp -r "${CA:-cell}"/{ca.crt,ca.key,"$1"} "$MACHINE/etc/tenure"
  sed "/INITIAL_CLUSTER/!{s/m1/$1/; s/10.0.0.1/$2/}; s/\b10\.0\./$NET./g; s|=/|=$MACHINE/|" \
    "$HERE/../../../deploy/systemd/tenured.env" > "$MACHINE/etc/default/tenured"
  printf '%s\n' "${@:3}" >> "$MACHINE/etc/default/tenured"
}

has_ended() { flock --nonblock "$MACHINE" true; }
is_ready() { grep -qs 'ready to serve client requests' "$MACHINE/journal"; }
has_started() { is_ready || { has_ended && tail -n 3 "$MACHINE/journal" && exit 1; }; }
as_service() { set -a && . "$MACHINE/etc/default/tenured" && exec tenured; }
by_hand() { cd "$MACHINE" && eval "exec $1"; }
# Runs the member as_service, or by_hand with a command.
launch() {
  # The member inherits the lock, and holds it until it ends.
  {
    flock 9
    ("${@:-as_service}") &
  } 9< "$MACHINE" &> "$MACHINE/journal"
  echo $! > "$MACHINE/pid"
}
halt() { has_ended || kill "$(cat "$MACHINE/pid")" || true; await has_ended; }
# Loses the machines of members, with their disks.
lose() {
  local name
  for name; do on "$name"; kill -KILL "$(cat "$MACHINE/pid")"; done
  for name; do on "$name"; await has_ended; rm -r "$MACHINE"; done
}

systemctl() {
  case "$*" in
    'start tenured' | 'enable --now tenured') launch; await has_started ;;
    daemon-reload) ;;
    'start --no-block tenured') launch ;;
    'stop tenured' | 'disable --now tenured') halt ;;
    'restart tenured') halt; launch; await has_started ;;
    *) return 1 ;;
  esac
}
journalctl() { cat "$MACHINE/journal"; }

# The StatefulSet: how many pods it has, the first one's number, and their variables.
REPLICAS=0 FIRST=0 VARIABLES=()

# Starts the pods that should run, and ends the others.
reconcile() {
  local i MACHINE
  [ -d "$HOME/machines/tenure-0" ] || return 0
  for i in 0 1 2 3; do
    installed "tenure-$i" "$NET.2.1$i" "${VARIABLES[@]}"
    if ((i < FIRST || i >= FIRST + REPLICAS)); then halt; elif has_ended; then launch; fi
  done
}
pod_is_ready() { reconcile; on "$1"; is_ready; }
roll() {
  local i
  for ((i = FIRST; i < FIRST + REPLICAS; i++)); do on "tenure-$i"; halt; await pod_is_ready "tenure-$i"; done
}

# tests/apiserver gives the commands that change the StatefulSet to a real kube-apiserver.
kubectl() {
  local name
  case "$*" in
    'apply -f -') grep '"kind": "Secret"' ;;
    'exec tenure-0 -- '*) "${@:4}" ;;
    'logs '*) await pod_is_ready "$2" ;;
    'rollout restart statefulset/tenure' | 'set image statefulset/tenure tenured='*) roll ;;
    'set env statefulset/tenure '*) roll_with "${@:4}" ;;
    'scale statefulset tenure --replicas='*) REPLICAS=${4#*=} ;;
    'patch statefulset tenure '*) read -r REPLICAS FIRST <<< "${4//[^0-9]/ }" ;;
    'delete pod '*) on "$3"; halt ;;
    'delete pvc '*) for name in "${@:3}"; do [[ $name = --* ]] || { on "${name#data-}"; halt; rm -rf "$MACHINE/var"; }; done ;;
    *) return 1 ;;
  esac
  reconcile
}
roll_with() {
  ((REPLICAS == 0)) || await pod_is_ready "tenure-$FIRST"
  VARIABLES+=("${@/%-/=}")
  roll
}

# ID stands for the member whose line in the list has MEMBER, or for the learner that is promoted.
# Changes of members are repeated, because the pages say to wait for them.
etcdctl() {
  case "$*" in
    'member promote ID') MEMBER=', true$' await changed "$@" ;;
    'member add '* | 'member '*' ID'*) await changed "$@" ;;
    'user add root') command etcdctl "$@" --interactive=false <<< secret ;;
    *) command etcdctl "$@" ;;
  esac
}
changed() {
  local id=''
  reconcile
  [ "$3" != ID ] || id=$(command etcdctl member list | grep -e "$MEMBER" | cut -d , -f 1) || return
  command etcdctl "${@/#ID/$id}" > "$HOME/changed"
}
