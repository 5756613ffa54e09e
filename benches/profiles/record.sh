#!/usr/bin/env bash
# Records what a control plane of NODES nodes asks of its store, and prints the profile.
#
# Each node has one deployment of ten pods, with a service. The recording lasts five minutes, which
# is kube-apiserver's interval of compaction: four idle ones, and one in which a tenth of the
# deployments roll. It begins after the first such interval, at whose end nothing is compacted.
# These programs have to be on the PATH:
#
# - tenured, from `make build`
# - kube-apiserver, kube-controller-manager, kube-scheduler and kubectl, of one release
# - kwok, from `go install sigs.k8s.io/kwok/cmd/kwok@v0.8.0`
set -euo pipefail
nodes=${1:?usage: record.sh NODES [FIRST_OF_FOUR_PORTS]}
port=${2:-23790}
idle_seconds=${IDLE_SECONDS:-240}
busy_seconds=${BUSY_SECONDS:-60}
kwok_module=sigs.k8s.io/kwok@v0.8.0
for program in tenured kube-apiserver kube-controller-manager kube-scheduler kubectl kwok go openssl; do
  command -v $program >/dev/null || { echo "record.sh: $program is not on the PATH" >&2; exit 1; }
done
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
(cd "$(dirname "$0")/../../tests/etcd" && go build -o "$dir/" ./recorder)
cd "$dir"
go mod download $kwok_module
stages=$(go env GOMODCACHE)/$kwok_module/kustomize/stage

start() { "$@" >"$1.log" 2>&1 3>&- & }

# Repeats a command until it succeeds, for a quarter of an hour at most.
await() {
  for _ in $(seq 300); do
    "$@" >/dev/null 2>&1 && return
    sleep 3
  done
  tail -n 5 ./*.log >&2
  echo "record.sh: gave up waiting for: $*" >&2
  exit 1
}

objects() {
  for number in $(seq "$nodes"); do
    cat <<END
---
apiVersion: v1
kind: Node
metadata: {name: node-$number, labels: {kubernetes.io/hostname: node-$number, kubernetes.io/os: linux}}
status:
  capacity: {cpu: 8, memory: 32Gi, pods: 110}
  allocatable: {cpu: 8, memory: 32Gi, pods: 110}
---
apiVersion: v1
kind: Service
metadata: {name: app-$number}
spec: {selector: {app: app-$number}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: app-$number}
spec:
  replicas: 10
  selector: {matchLabels: {app: app-$number}}
  template:
    metadata: {labels: {app: app-$number}}
    spec:
      containers:
      - name: app
        image: registry.example/app:1
        ports: [{containerPort: 80}]
        resources: {requests: {cpu: 100m, memory: 128Mi}}
END
  done
}

all_run() { [ "$(kubectl get deployments --no-headers | grep -c ' 10/10 ')" = "$nodes" ]; }

# The probes of the kubelet that would run this kube-apiserver.
probe() {
  while sleep 10; do
    kubectl get --raw /livez && kubectl get --raw /readyz || true
  done
}

store=127.0.0.1:$port
start tenured --listen-client-urls "http://$store" --advertise-client-urls "http://$store" \
  --listen-peer-urls "http://127.0.0.1:$((port + 3))"
mkfifo phases
./recorder -store "$store" -listen "127.0.0.1:$((port + 1))" \
  -origin "$(kube-apiserver --version), $kwok_module, $nodes nodes, $((10 * nodes)) pods" <phases >profile.json &
recorder=$!
exec 3>phases

openssl genrsa -out accounts.key 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
export KUBECONFIG=$dir/kubeconfig KUBECACHEDIR=$dir/cache
cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: it, cluster: {server: "https://127.0.0.1:$((port + 2))", certificate-authority: apiserver.crt}}]
users: [{name: it, user: {token: "$token"}}]
contexts: [{name: it, context: {cluster: it, user: it}}]
current-context: it
END
start kube-apiserver --etcd-servers "http://127.0.0.1:$((port + 1))" --bind-address 127.0.0.1 \
  --secure-port $((port + 2)) --cert-dir . --token-auth-file tokens.csv --authorization-mode Node,RBAC \
  --service-account-issuer https://recorded.example --service-account-key-file accounts.key \
  --service-account-signing-key-file accounts.key --service-cluster-ip-range 10.96.0.0/16
await kubectl get --raw /readyz
ready_at=$SECONDS
start kube-controller-manager --kubeconfig "$KUBECONFIG" --secure-port 0 --kube-api-qps 100 --kube-api-burst 100
start kube-scheduler --kubeconfig "$KUBECONFIG" --secure-port 0
cat "$stages"/node/fast/node-*.yaml <(echo ---) "$stages"/node/heartbeat-with-lease/node-*.yaml >stages.yaml
for stage in "$stages"/pod/general/pod-*.yaml; do cat <(echo ---) "$stage" >>stages.yaml; done
start kwok --kubeconfig "$KUBECONFIG" --config stages.yaml --manage-all-nodes --cidr 10.0.0.0/16 \
  --node-lease-duration-seconds 40
await kubectl get serviceaccount default
objects | kubectl create --validate=false -f - >/dev/null
await all_run
(exec 3>&-; probe) >probe.log 2>&1 &
# Controllers still write the events of the start.
sleep 15
while ((SECONDS - ready_at < 310)); do sleep 1; done

echo idle >&3
sleep "$idle_seconds"
echo busy >&3
rolled=$(((nodes + 9) / 10))
began=$SECONDS
for number in $(seq $rolled); do
  kubectl rollout restart "deployment/app-$number" >/dev/null
  # The last third of the phase lets the rollouts end.
  while ((SECONDS - began < 2 * busy_seconds * number / (3 * rolled))); do sleep 0.2; done
done
await all_run
while ((SECONDS - began < busy_seconds)); do sleep 0.2; done
exec 3>&-
wait $recorder
sed 's/},/},\n/g' profile.json
