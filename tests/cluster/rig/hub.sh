# shellcheck shell=bash
# Runs in the hub's namespaces. Starts the network, the registry, the control plane and the nodes.
: "${IN_RIG:?only rig.sh runs this file}"
. "$(dirname "$0")/common.sh"

isolate() {
  join_cgroups hub
  protect_sysctls
  echo 'nameserver 127.0.0.1' > resolv.conf
  mount --bind resolv.conf /etc/resolv.conf
  mkdir -p var/tmp var/lib
  ln -s /run var/run
  mount --bind var /var
  mount -t tmpfs run /run
  ip link set lo up
  ip link add hub address 02:00:00:00:00:01 up type bridge
  ip address add "$HUB/24" dev hub
}

# tls.crt is the CA. All servers and clients share leaf.crt.
make_certificates() {
  openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=rig 2> /dev/null
  openssl req -x509 -key tls.key -CA tls.crt -CAkey tls.key -out leaf.crt -subj /CN=admin/O=system:masters \
    -addext basicConstraints=CA:false -addext "subjectAltName=IP:$HUB,IP:10.96.0.1,DNS:kubernetes.default.svc"
}

start_control_plane() {
  local store=http://127.0.0.1:12379 client=(--kubeconfig=kubeconfig --leader-elect=false --secure-port=0)
  template kubeconfig > kubeconfig
  daemon etcd etcd --data-dir=etcd --unsafe-no-fsync --log-level=error \
    --listen-client-urls=$store --advertise-client-urls=$store --listen-peer-urls=http://127.0.0.1:12380
  daemon apiserver kube-apiserver --etcd-servers=$store --advertise-address="$HUB" --bind-address="$HUB" \
    --authorization-mode=RBAC --client-ca-file=tls.crt --tls-cert-file=leaf.crt --tls-private-key-file=tls.key \
    --kubelet-client-certificate=leaf.crt --kubelet-client-key=tls.key --kubelet-preferred-address-types=InternalIP \
    --service-account-key-file=tls.key --service-account-signing-key-file=tls.key \
    --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.96.0.0/16
  await kubectl get --raw /readyz
  daemon controllers kube-controller-manager "${client[@]}" --root-ca-file=tls.crt --flex-volume-plugin-dir=/var/lib/flex
  daemon scheduler kube-scheduler "${client[@]}"
}

start_nodes() {
  "$here/rig.sh" image pause:rig 'catatonit -P'
  "$here/rig.sh" image coredns:rig coredns
  kubectl create -f "$here/config/cluster.yaml" > /dev/null
  for node in 1 2 3; do
    "$here/rig.sh" start $node
  done
  await kubectl wait node node{1..3} --for=condition=Ready
  kubectl -n kube-system rollout status daemonset/coredns --timeout=10m > /dev/null
}

cd "$RIG" || exit
isolate
make_certificates
template registry.yaml > registry.yaml
daemon registry docker-registry serve registry.yaml
start_control_plane
start_nodes
