#!/usr/bin/env bash
# Tests deploy/systemd under a real systemd: a small Debian in a container of its own, in which the
# unit starts, kills and stops a member. Needs root on Debian, with debootstrap and
# systemd-container; `make test-systemd` runs it. The arguments are tenured and tenurectl.
set -euo pipefail
tenured=$1 tenurectl=$2
here=$(cd "$(dirname "$0")" && pwd)
deploy=$here/../../deploy/systemd
. "$here/container.sh"

install -m 0755 "$tenured" "$root/usr/local/bin/tenured"
install -m 0755 "$tenurectl" "$root/usr/local/bin/tenurectl"

# These are the steps of docs/operations/start.md, for a cell of one.
chroot "$root" useradd --system tenure
install -m 0644 "$deploy/tenured.service" "$root/etc/systemd/system/"
sed 's/10\.0\.0\.1/127.0.0.1/g; s/^ETCD_INITIAL_CLUSTER=\([^,]*\).*/ETCD_INITIAL_CLUSTER=\1/' "$deploy/tenured.env" > "$work/tenured.env"
install -m 0600 "$work/tenured.env" "$root/etc/default/tenured"
"$tenurectl" cell init --out "$work/cell" --member m1=127.0.0.1 > "$work/init.log"
mkdir -p "$root/etc/tenure"
cp -r "$work/cell/ca.crt" "$work/cell/ca.key" "$work/cell/m1" "$root/etc/tenure/"
chroot "$root" chown -R tenure /etc/tenure

run_inside "$here/inside.sh"
