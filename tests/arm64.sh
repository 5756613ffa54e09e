#!/usr/bin/env bash
# Tests the arm64 packages in the given directory of `make dist`, under qemu. The amd64 and arm64
# programs take turns on one data directory. `make test-arm64` runs it.
set -eEuo pipefail
dist=$(realpath "$1")
version=$(cat "$dist/VERSION")
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill -KILL $server; rm -rf "$work"' EXIT
trap 'echo "FAILED in line $LINENO: $BASH_COMMAND" >&2; tail -n 20 "$work/log" >&2' ERR
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
cd "$work"
mkdir amd64 arm64 image
touch log
export XDG_CONFIG_HOME=$work

tar -x -f "$dist"/tenure-*-linux-amd64.tar.gz -C amd64 --strip-components 1
tar -x -f "$dist"/arm64/tenure-*-linux-arm64.tar.gz -C arm64 --strip-components 1
[ "$(dpkg-deb -f "$dist"/arm64/*.deb Architecture)" = arm64 ]
dpkg-deb -x "$dist"/arm64/*.deb debian
cmp {debian/usr/bin,arm64}/tenured
cmp {debian/usr/bin,arm64}/tenurectl
for architecture in amd64 arm64; do
  into=image/$architecture
  skopeo --override-arch $architecture copy -q oci-archive:"$dist/multiarch/tenure-$version.oci.tar" dir:$into
  for layer in $(skopeo inspect --format '{{range .Layers}}{{.}} {{end}}' dir:$into); do
    tar -x -f "$into/${layer#sha256:}" -C $into
  done
  for program in tenured tenurectl tenure-operator; do cmp {$into/usr/local/bin,$architecture}/$program; done
done
echo "the package and the image have the programs of the tarballs"

# Sets the command that runs an arm64 program with pages of this size, on the image's glibc. The
# processor has no SVE, because with large pages qemu's SVE faults on valid thread-local variables.
emulate() { qemu=(qemu-aarch64 -cpu neoverse-n1 -L "$work/image/arm64" -p "$1"); }

# qemu does not refuse what a kernel with large pages would, so these are checked by themselves.
emulate 4096
for file in arm64/tenure{d,ctl,-operator} image/arm64/lib/*.so.* image/arm64/lib/*/*.so.*; do
  [ "$(readelf --wide --segments "$file" | awk '$1 == "LOAD" { print $NF }' | sort -u)" = 0x10000 ]
done
[[ $("${qemu[@]}" -E MALLOC_CONF=stats_print:true arm64/tenured --version 2>&1) = *'Page size: 65536'* ]]
echo "the segments and the allocator suit pages of 64 KiB"

address=127.78.0.2
export ETCDCTL_ENDPOINTS=https://$address:2379 ETCDCTL_COMMAND_TIMEOUT=5m ETCDCTL_DIAL_TIMEOUT=5m
export TENURECTL_ENDPOINT=https://$address:2382 TENURECTL_CACERT=cell/ca.crt TENURECTL_CERT=cell/admin.crt TENURECTL_KEY=cell/admin.key
member=$(amd64/tenurectl cell init --out cell --member m1=$address 2>> log)
read -r -a flags <<< "${member#tenured }"

# Runs etcdctl as a client of the tenant $1.
client() { etcdctl --cacert "$1/ca.crt" --cert "$1/client.crt" --key "$1/client.key" "${@:2}"; }

# Prints every key of each tenant with its value and revisions.
contents() {
  for tenant in "${tenants[@]}"; do
    client "$tenant" get --prefix '' --write-out fields | grep -vE '^"(RaftTerm|Revision)"'
  done
}

# Starts the member with this command, and checks that the member has what was written before.
start() {
  "$@" "${flags[@]}" 2>> log &
  server=$!
  until amd64/tenurectl tenant list &> /dev/null; do
    kill -0 $server
    sleep 0.2
  done
  contents | cmp - written
}

stop() {
  kill "-$1" $server
  wait $server 2> /dev/null || [ "$1" = KILL ]
  server=
}

# Writes keys and values with bytes above 127, which C's char takes for negative only on amd64.
write() {
  for key in a z é $'\x7f' $'\x80' $'\xff'; do client "$1" put "$key/$2" "$key$2" > /dev/null; done
  head -c 300000 /dev/urandom | client "$1" put "large/$2" > /dev/null
  [ "$(client "$1" get $'\xff'"/$2" --print-value-only)" = $'\xff'"$2" ]
  contents > written
}

# Gives the directory a new tenant, whose first keys are in RocksDB's files and whose last keys are
# only in the raft log. The arguments are the name, the programs' directory, and what runs them.
take_turn() {
  local name=$1 programs=$2 runner=("${@:3}")
  start "${runner[@]}" "$programs/tenured"
  "${runner[@]}" "$programs/tenurectl" tenant create "$name" &>> log
  "${runner[@]}" "$programs/tenurectl" tenant credentials "$name" --out "$name" &>> log
  tenants+=("$name")
  write "$name" flushed
  stop TERM
  "${runner[@]}" "$programs/tenured" verify m1.tenure &>> log
  start "${runner[@]}" "$programs/tenured"
  write "$name" logged
  stop KILL
}

tenants=()
touch written
take_turn first amd64
for page in 4096 65536; do
  emulate $page
  if ! [[ $("${qemu[@]}" -E LD_SHOW_AUXV=1 arm64/tenure-operator --version) =~ AT_PAGESZ:\ +$page ]]; then
    echo "SKIPPED: this qemu cannot show pages of $page bytes to a program"
    continue
  fi
  take_turn pages-$page arm64 "${qemu[@]}"
  echo "arm64 with pages of $page bytes opens the directory, and serves etcdctl"
done
[ ${#tenants[@]} -gt 1 ]
take_turn last amd64
echo "amd64 opens the directory that arm64 wrote"
