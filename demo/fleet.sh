# shellcheck shell=bash
# The processes of the demo: a cell of three members with a backup, and a control plane for each
# tenant. All files are in the current directory. run.sh sources this file.

# Every process has a loopback address of its own, so that a local etcd or Kubernetes is not in the
# way. A second demo on the same machine needs other addresses.
NET=${DEMO_NET:-127.0.7}
# Seconds after which a command or a wait counts as hung.
PATIENCE=180
declare -A pids

fail() {
  echo "demo: $1" >&2
  exit 1
}

# Runs a program in the background, with its output in NAME.log: start NAME PROGRAM ARGUMENT…
# The kernel ends the program with this shell, even if the shell is killed.
start() {
  setpriv --pdeathsig KILL "${@:2}" < /dev/null >> "$1.log" 2>&1 &
  pids[$1]=$!
}

# Repeats a command until it succeeds: await WHAT COMMAND…
await() {
  local deadline=$((SECONDS + PATIENCE)) name
  until timeout --foreground "$PATIENCE" "${@:2}" > await.log 2>&1; do
    for name in "${!pids[@]}"; do
      kill -0 "${pids[$name]}" 2> /dev/null || fail "$name has stopped:"$'\n'"$(tail -n 5 "$name.log")"
    done
    ((SECONDS < deadline)) || fail "waited $PATIENCE s in vain for $1:"$'\n'"$(tail -n 5 await.log)"
    sleep 0.5
  done
}

# Starts a member with the command that `tenurectl cell init` has printed for it.
start_member() {
  eval "start $1 $(grep -e "--name $1 " members)" '--backup "file://$PWD/backup" --backup-key-file backup.key' \
    "--listen-metrics-urls http://$NET.${1#m}:2381"
}

start_cell() {
  local member
  tenurectl cell init --out cell --member "m1=$NET.1" --member "m2=$NET.2" --member "m3=$NET.3" \
    > members 2> init.log || fail "$(< init.log)"
  mkdir backup
  openssl rand -hex 32 > backup.key
  for member in m1 m2 m3; do start_member "$member"; done
  await 'the cell' tenurectl cell add demo --endpoint "https://$NET.1:2382,https://$NET.2:2382,https://$NET.3:2382" \
    --cacert cell/ca.crt --cert cell/admin.crt --key cell/admin.key
}

# Starts the kube-apiserver of a tenant whose credentials are in the directory TENANT, and gives
# kubectl a context of that name: start_apiserver TENANT ADDRESS
start_apiserver() {
  local token etcd_flags
  token=$(openssl rand -hex 16)
  echo "$token,admin,admin,system:masters" > "$1/tokens.csv"
  openssl genrsa -out "$1/accounts.key" 2048 2> /dev/null
  read -r -d '' -a etcd_flags < "$1/apiserver-flags" || true
  # Kubernetes refuses a loopback address in the endpoints of its own Service, so it keeps none.
  start "$1-apiserver" kube-apiserver "${etcd_flags[@]}" \
    --bind-address="$2" --advertise-address="$2" --secure-port=7443 --endpoint-reconciler-type=none \
    --cert-dir="$1/serving" --token-auth-file="$1/tokens.csv" --authorization-mode=RBAC \
    --service-cluster-ip-range=10.0.0.0/24 --service-account-issuer="https://$1.example" \
    --service-account-key-file="$1/accounts.key" --service-account-signing-key-file="$1/accounts.key"
  kubectl config set-cluster "$1" --server="https://$2:7443" --certificate-authority="$1/serving/apiserver.crt"
  kubectl config set-credentials "$1" --token="$token"
  kubectl config set-context "$1" --cluster="$1" --user="$1"
} > /dev/null

# Starts the controllers for kubectl's current context. They empty a deleted namespace, and they
# would delete restored objects whose owners are wrong.
start_controllers() {
  start controllers kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 \
    --controllers=namespace,garbagecollector,serviceaccount,deployment,replicaset \
    --kube-api-qps=200 --kube-api-burst=200
}

# Kills whatever `start` has started. A graceful stop would only save data that is deleted next.
stop_all() {
  local pid
  for pid in $(jobs -p); do kill -KILL "$pid" && wait "$pid" || true; done
} 2> /dev/null
