# shellcheck shell=bash
# Runs in the namespaces of node $1. Starts containerd, kube-proxy and the kubelet.
: "${IN_RIG:?only rig.sh runs this file}"
. "$(dirname "$0")/common.sh"
node=$1

# With fresh mounts the node sees its own cgroups as the roots. Otherwise the kubelets would share
# the group `kubepods`.
mount_file_systems() {
  local groups target type options
  groups=$(findmnt -rn -t cgroup,cgroup2 -o TARGET,FSTYPE,FS-OPTIONS)
  umount -l /sys /run
  mount -t sysfs -o ro sys /sys
  mount -t tmpfs cgroups /sys/fs/cgroup
  mount -t tmpfs run /run
  while read -r target type options; do
    mkdir "$target"
    mount -t "$type" -o "$options" cgroup "$target"
  done <<< "$groups"
  mount --bind "$RIG/node$node" /var
  mkdir -p /var/{lib,log,cni}
  ln -sfn /run /var/run
  mount --make-rshared /
}

# The kubelet insists on these values. It reads them from private files, and the machine keeps its
# own.
imitate_sysctls() {
  local setting
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    echo "${setting#*=}" > "/run/${setting##*/}"
    mount --bind -o ro "/run/${setting##*/}" "/proc/sys/${setting%=*}"
  done
}

# Node N is 10.200.0.1N, and has the pods 10.244.N.0/24.
connect() {
  ip link set lo up
  ip link set eth0 up
  ip address add "10.200.0.1$node/24" dev eth0
  ip route add 10.96.0.0/16 dev eth0
  for other in {1..9}; do
    [ "$other" = "$node" ] || ip route add "10.244.$other.0/24" via "10.200.0.1$other"
  done
  sysctl -q net.ipv4.ip_forward=1
  iptables -t nat -A POSTROUTING -s 10.244.0.0/16 -d "$HUB" -j MASQUERADE
}

configure() {
  template containerd.toml > /var/containerd.toml
  template kubelet.yaml > /var/kubelet.yaml
  template cni.conflist "$node" > /var/cni/rig.conflist
  ln -sf /usr/lib/cni/* /var/cni
  # The hub's registry answers for the public ones too.
  for host in "$REGISTRY" registry.k8s.io docker.io; do
    install -D -t "/var/hosts/$host" "$here/config/hosts.toml"
  done
}

hostname "node$node"
protect_sysctls
mount_file_systems
imitate_sysctls
connect
configure
daemon "containerd$node" containerd --config /var/containerd.toml
# Without the last two flags kube-proxy would set a limit of the machine, and need CAP_SYS_RESOURCE.
daemon "proxy$node" kube-proxy --kubeconfig="$KUBECONFIG" --cluster-cidr=10.244.0.0/16 \
  --conntrack-max-per-core=0 --oom-score-adj=0
await test -S /run/containerd/containerd.sock
exec kubelet --config=/var/kubelet.yaml --kubeconfig="$KUBECONFIG" --node-ip="10.200.0.1$node"
