#!/bin/bash
# Runs inside the container: see packages.sh.
set -eEu
exec > /root/said 2>&1
trap 'echo "FAILED in line $LINENO: $BASH_COMMAND"; journalctl -u tenured --no-pager -o cat | tail -n 20' ERR

call() { curl -sf --retry 30 --retry-delay 1 --retry-connrefused "http://127.0.0.1:2379/v3/kv/$1" -d "$2"; }
put() { call put '{"key": "a2V5", "value": "a2VwdA=="}' > /dev/null; }
is_kept() { [[ $(call range '{"key": "a2V5"}') = *a2VwdA==* ]]; }
property() { systemctl show tenured -p "$1" --value; }

dpkg -i /opt/old/tenure.deb
[ "$(property ActiveState) $(property UnitFileState) $(property User)" = 'active enabled tenure' ]
put
tenurectl tenant create acme
. /usr/share/bash-completion/completions/tenurectl
complete -p tenurectl
echo "installed: the unit is active, and tenurectl finds the socket"

echo ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:2381 >> /etc/default/tenured
dpkg -i --refuse-downgrade --skip-same-version /opt/new/tenure.deb
[ "$(dpkg-query -W -f '${Version}' tenure)" = "$(dpkg-deb -f /opt/new/tenure.deb Version)" ]
cmp "/proc/$(property MainPID)/exe" /opt/new/tenured
curl -sf http://127.0.0.1:2381/readyz
is_kept
tenurectl tenant get acme
echo "upgraded: the new program runs, with the data and the settings"

dpkg --remove tenure
[[ $(property ActiveState) = inactive && ! -e /usr/bin/tenured && -e /etc/default/tenured ]]
dpkg -i /opt/new/tenure.deb
is_kept
dpkg --purge tenure
[ -z "$(find /etc /usr -name 'tenure*')" ]
[ -e /var/lib/tenure/data/IDENTITY ]
echo "removed, installed again and purged: only the data stays"

# Runs the first argument while the others serve.
while_serving() {
  "${@:2}" 2>> /root/log &
  $1
  kill $!
  wait $!
}
echo '127.0.0.1 localhost' > /etc/hosts
while_serving put /opt/old/tenured --data-dir /srv/data
while_serving is_kept /opt/new/tenured --data-dir /srv/data
[ "$(ldd /opt/new/tenure{d,ctl,-operator} | grep -o 'lib[^ ]* =>' | sort -u | xargs)" = 'libc.so.6 => libm.so.6 =>' ]
echo "the tarball serves, keeps its data, and needs only glibc"

in_image() {
  mount -t proc proc "/opt/$1/image/rootfs/proc" --mkdir
  mount --rbind /dev "/opt/$1/image/rootfs/dev" --mkdir
  cp /etc/hosts "/opt/$1/image/rootfs/etc"
  exec chroot --userspec 65532:65532 "/opt/$1/image/rootfs" tenured --data-dir /var/lib/tenure/data
}
while_serving put in_image old
mv /opt/{old,new}/image/rootfs/var/lib/tenure/data
while_serving is_kept in_image new
chroot /opt/new/image/rootfs tenure-operator --version
echo "the image serves as its user, and keeps its data"
echo "all as it should be"
