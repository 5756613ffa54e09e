#!/usr/bin/env bash
# The tour of `make demo` (docs/start/demo.md). It needs tenured, tenurectl, kube-apiserver,
# kube-controller-manager and kubectl on the PATH. Every command that it prints is run as printed,
# and the first one that fails ends the demo.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/fleet.sh"

cyan='' green='' plain=''
if [[ -t 1 && -z ${NO_COLOR:-} ]]; then cyan=$'\e[1;36m' green=$'\e[32m' plain=$'\e[0m'; fi

heading() { printf '\n%s# %s%s\n' "$cyan" "$1" "$plain"; }

# Prints a command and runs it. Its output is also kept in last.log.
show() {
  printf '%s$ %s%s\n' "$green" "$1" "$plain"
  timeout --foreground "$PATIENCE" bash -o pipefail -c "$1" < /dev/null 2>&1 | tee last.log || fail "this failed: $1"
}

# Makes a temporary directory and enters it. Its file `env` points a shell at the demo, and away
# from the user's own cells and clusters.
enter_directory() {
  local program path=''
  for program in tenured tenurectl kube-apiserver kube-controller-manager kubectl openssl setpriv; do
    command -v "$program" > /dev/null || fail "$program is not on the PATH"
  done
  for program in tenurectl kubectl; do path+=$(realpath "$(dirname "$(command -v "$program")")"):; done
  directory=$(mktemp -d -t tenure-demo.XXXX)
  trap 'trap "" INT TERM HUP; stop_all; rm -rf "$directory"' EXIT
  cd "$directory"
  cp "$here/shop.yaml" .
  {
    echo 'unset $(env | grep -oE "^(ETCD|TENURECTL)_\w+")'
    printf 'cd %q\n' "$PWD"
    printf 'export PATH=%q"$PATH"\n' "$path"
    printf 'export %s=%q\n' TENURECTL_CONFIG "$PWD/cells.json" KUBECONFIG "$PWD/kubeconfig" KUBECACHEDIR "$PWD/cache"
    echo "export no_proxy=127.0.0.0/8 NO_PROXY=127.0.0.0/8"
  } > ./env
  # shellcheck source=/dev/null
  . ./env
}

start_fleet() {
  heading 'Starting a cell of three members with a backup, and two kube-apiservers'
  start_cell
  for tenant in acme globex; do
    show "tenurectl tenant create $tenant"
    tenurectl tenant credentials "$tenant" --out "$tenant" &> last.log || fail "$(< last.log)"
  done
  echo 'Each tenant gets a certificate and a kube-apiserver, which takes a moment to start.'
  start_apiserver acme "$NET.11"
  start_apiserver globex "$NET.12"
  for tenant in acme globex; do
    await "the kube-apiserver of $tenant" kubectl --context "$tenant" get --raw /readyz
  done
  kubectl config use-context acme > /dev/null
  start_controllers
}

show_isolation() {
  heading '1. Two control planes share the cell, and do not see each other'
  show 'kubectl --context acme apply -f shop.yaml'
  show 'kubectl --context globex get namespaces'
  ! grep -q shop last.log || fail "globex sees a namespace of acme"
  await 'the pods of the shop' kubectl -n shop wait deployment/web --for=jsonpath='{.status.replicas}'=2 --timeout=5s
}

show_failover() {
  local leader
  heading '2. The leader is killed, and none of the next 100 writes fails'
  printf -- '---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: note-%s}}\n' {1..50} > notes.yaml
  leader=$(tenurectl cell status | awk '$3 == "leader" { print $1 }')
  [[ $leader ]] || fail 'the cell has no leader'
  # The shell would report the death of its job.
  { show "kill -9 ${pids[$leader]}    # $leader" && wait "${pids[$leader]}"; } 2> /dev/null || true
  show 'kubectl --context acme create -f notes.yaml | grep -c created'
  show 'kubectl --context globex create -f notes.yaml | grep -c created'
  show 'tenurectl cell status'
  start_member "$leader"
  await "the return of $leader" bash -c "tenurectl cell status | grep '^$leader .* up'"
  echo "The demo has started $leader again."
}

show_undo() {
  local objects='kubectl -n shop get deployment,service,secret -o custom-columns=KIND:kind,NAME:metadata.name,UID:metadata.uid'
  local before since moment
  heading "3. acme's namespace is deleted by mistake, and comes back"
  before=$($objects)
  since=$(date -u -d '-2 seconds' +%FT%TZ)
  show 'kubectl --context acme delete namespace shop'
  # A change has its time once the backup has the change.
  await 'the backup' bash -c "tenurectl tenant log acme namespace/shop --deletions | grep '^[0-9].* deleted '"
  show "tenurectl tenant log acme namespace/shop --deletions --from $since"
  moment=$(awk '$3 == "terminating" { print $1; exit }' last.log)
  show "tenurectl tenant undo acme --namespace shop --to $moment --yes"
  show 'kubectl --context acme -n shop get deployment,service,secret -o name'
  [[ $($objects) == "$before" ]] || fail 'the shop is not as it was'
  echo 'All have their former UIDs. Nothing else was rolled back, and no process was restarted.'
}

show_fleet() {
  heading '4. Who is busy, what is wrong, and a report'
  show 'tenurectl top --once'
  show 'tenurectl check'
  show 'tenurectl report --out fleet.html'
}

invite() {
  heading 'The fleet is running. Try these in another terminal:'
  printf '. %q\n' "$PWD/env"
  cat << 'END'
tenurectl tenant inspect acme
tenurectl tenant show acme deployment/web --namespace shop
tenurectl tenant log acme --namespace shop
tenurectl backup verify acme
kubectl --context globex get configmaps
END
  heading "The report is file://$PWD/fleet.html"
  echo 'Ctrl-C stops all processes and deletes all files of the demo.'
}

trap 'exit 130' INT TERM HUP
enter_directory
start_fleet
show_isolation
show_failover
show_undo
show_fleet
trap 'exit 0' INT TERM HUP
invite
wait
fail 'all processes have stopped'
