#!/usr/bin/env bash
# Records what a control plane of NODES nodes asks of its store, and prints the profile.
#
# Each node has one deployment of ten pods, with a service. The recording lasts five minutes, which
# is kube-apiserver's interval of compaction: four idle ones, and one in which a tenth of the
# deployments roll. It begins after the first such interval, at whose end nothing is compacted.
#
# APISERVERS is the number of kube-apiservers, and CRDS that of CustomResourceDefinitions. Every
# second CRD has two versions, and each has two objects. full.json has APISERVERS=2 CRDS=100.
# These programs have to be on the PATH:
#
# - etcd, from `make etcd`
# - kube-apiserver, kube-controller-manager, kube-scheduler and kubectl, of one release
# - kwok, from `go install sigs.k8s.io/kwok/cmd/kwok@v0.8.0`
set -euo pipefail
nodes=${1:?usage: record.sh NODES [FIRST_PORT]}
port=${2:-23790}
apiservers=${APISERVERS:-1}
crds=${CRDS:-0}
idle_seconds=${IDLE_SECONDS:-240}
busy_seconds=${BUSY_SECONDS:-60}
kwok_module=sigs.k8s.io/kwok@v0.8.0
for program in etcd kube-apiserver kube-controller-manager kube-scheduler kubectl kwok go openssl unshare; do
  command -v $program >/dev/null || { echo "record.sh: $program is not on the PATH" >&2; exit 1; }
done
dir=$(mktemp -d)
trap 'kill -9 $(jobs -p) 2>/dev/null || true; wait 2>/dev/null; rm -rf "$dir"' EXIT
(cd "$(dirname "$0")/../../tests/etcd" && go build -o "$dir/" ./recorder)
cd "$dir"
go mod download $kwok_module
stages=$(go env GOMODCACHE)/$kwok_module/kustomize/stage

start() { "$@" >>"$1.log" 2>&1 3>&- & }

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

# Prints a version of a CRD, whose schema has about 10 KiB: NAME IS_STORED.
version() {
  echo "  - name: $1"
  echo "    served: true"
  echo "    storage: $2"
  echo "    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {"
  for field in $(seq 80); do
    echo "      field$field: {type: string, description: This is the setting number $field of the thing that an operator manages for its users.},"
  done
  echo "      }}}}}"
}

definitions() {
  for number in $(seq "$crds"); do
    cat <<END
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: thing${number}s.group$((number % 10)).example}
spec:
  group: group$((number % 10)).example
  names: {plural: thing${number}s, kind: Thing$number, categories: [things]}
  scope: Namespaced
  versions:
END
    version v1 true
    ((number % 2)) || version v1beta1 false
  done
}

custom_objects() {
  for number in $(seq "$crds"); do
    for name in one two; do
      printf -- '---\napiVersion: group%d.example/v1\nkind: Thing%d\nmetadata: {name: %s}\nspec: {field1: set}\n' \
        $((number % 10)) "$number" $name
    done
  done
}

# Runs kubectl at each kube-apiserver.
at_each() {
  for number in $(seq "$apiservers"); do
    kubectl --server "https://127.0.0.1:$((port + 2 + number))" "$@" || return
  done
}

all_run() { [ "$(kubectl get deployments --no-headers | grep -c ' 10/10 ')" = "$nodes" ]; }

# The probes of the kubelets that would run the kube-apiservers.
probe() {
  while sleep 10; do
    at_each get --raw /livez && at_each get --raw /readyz || true
  done
}

store=127.0.0.1:$port peer=http://127.0.0.1:$((port + 2))
start etcd --listen-client-urls "http://$store" --advertise-client-urls "http://$store" \
  --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
mkfifo phases
./recorder -store "$store" -listen "127.0.0.1:$((port + 1))" \
  -origin "$(kube-apiserver --version), $kwok_module, $nodes nodes, $((10 * nodes)) pods, $apiservers kube-apiservers, $crds CRDs" \
  <phases >profile.json &
recorder=$!
exec 3>phases

openssl genrsa -out accounts.key 2048 2>/dev/null
token=$(openssl rand -hex 16)
echo "$token,admin,1,system:masters" >tokens.csv
export KUBECONFIG=$dir/kubeconfig KUBECACHEDIR=$dir/cache
cat >"$KUBECONFIG" <<END
apiVersion: v1
kind: Config
clusters: [{name: it, cluster: {server: "https://127.0.0.1:$((port + 3))", certificate-authority: apiserver.crt}}]
users: [{name: it, user: {token: "$token"}}]
contexts: [{name: it, context: {cluster: it, user: it}}]
current-context: it
END
for number in $(seq "$apiservers"); do
  # Each needs a host name and an address of its own, because it holds a lease under both. Nothing
  # connects to the advertised address.
  start unshare --map-root-user --uts sh -c 'hostname "$0" && exec "$@"' "apiserver-$number" \
    kube-apiserver --etcd-servers "http://127.0.0.1:$((port + 1))" --bind-address 127.0.0.1 --advertise-address "192.0.2.$number" \
    --secure-port $((port + 2 + number)) --cert-dir . --token-auth-file tokens.csv --authorization-mode Node,RBAC \
    --service-account-issuer https://recorded.example --service-account-key-file accounts.key \
    --service-account-signing-key-file accounts.key --service-cluster-ip-range 10.96.0.0/16
  await kubectl --server "https://127.0.0.1:$((port + 2 + number))" get --raw /readyz
done
ready_at=$SECONDS
start kube-controller-manager --kubeconfig "$KUBECONFIG" --secure-port 0 --kube-api-qps 100 --kube-api-burst 100
start kube-scheduler --kubeconfig "$KUBECONFIG" --secure-port 0
cat "$stages"/node/fast/node-*.yaml <(echo ---) "$stages"/node/heartbeat-with-lease/node-*.yaml >stages.yaml
for stage in "$stages"/pod/general/pod-*.yaml; do cat <(echo ---) "$stage" >>stages.yaml; done
start kwok --kubeconfig "$KUBECONFIG" --config stages.yaml --manage-all-nodes --cidr 10.0.0.0/16 \
  --node-lease-duration-seconds 40
await kubectl get serviceaccount default
objects | kubectl create --validate=false -f - >/dev/null
if ((crds > 0)); then
  definitions | kubectl create --validate=false -f - >/dev/null
  await kubectl wait --for condition=Established --all customresourcedefinitions
  rm -rf "$KUBECACHEDIR"
  custom_objects | kubectl create --validate=false -f - >/dev/null
  # A kube-apiserver connects for all versions of a CRD at the first request for any of them.
  await at_each get things
fi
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
