# A bare Debian with its own systemd, in $root. Sourced by tests. Needs root on Debian,
# with debootstrap and systemd-container.
work=$(mktemp -d)
root=$work/root
trap 'rm -rf "$work"' EXIT

debootstrap --variant=minbase --include=systemd,systemd-sysv,dbus,libstdc++6,curl bookworm "$root" > "$work/debootstrap.log" \
  || { tail -n 5 "$work/debootstrap.log"; exit 1; }

# Boots the container, and runs this script in it.
run_inside() {
  install -m 0755 "$1" "$root/root/inside.sh"
  cat > "$root/etc/systemd/system/inside.service" <<'UNIT'
[Unit]
After=multi-user.target
[Service]
Type=oneshot
ExecStart=/root/inside.sh
ExecStopPost=/bin/systemctl --no-block poweroff
[Install]
WantedBy=multi-user.target
UNIT
  chroot "$root" systemctl enable inside 2> "$work/enable.log"

  # The container has process groups under a name of its own, and neither the host's bus nor its
  # network.
  timeout 300 systemd-nspawn -q -D "$root" --register=no --keep-unit --private-network -b > "$work/boot.log" 2>&1 || true
  cat "$root/root/said" 2> /dev/null || { tail -n 20 "$work/boot.log"; exit 1; }
  grep -qx 'all as it should be' "$root/root/said"
}
