#!/usr/bin/env bash
# Runs the tests of restores and imports with earlier releases of etcd as their source, and those
# of mirrors with 3.5 and 3.6. These two are built from their modules. 3.4 has no module, and comes
# from the package of Debian 12.
set -euo pipefail
cd "$(dirname "$0")"
for release in 3.4 3.5.36 3.6.17; do
  tools=$TENURE_TOOLS/with-etcd-$release
  mkdir -p "$tools"
  [ -x "$tools/etcd" ] || (
    cd "$tools"
    if [ "$release" = 3.4 ]; then
      apt-get download 'etcd-server=3.4.*'
      dpkg-deb --fsys-tarfile etcd-server_*.deb | tar -x --strip-components=3 ./usr/bin/etcd
    else
      echo 'module source' > go.mod
      go get "go.etcd.io/etcd/server/v3@v$release"
      go build -mod=mod -o etcd go.etcd.io/etcd/server/v3
    fi
  )
  ln -sf "$TENURE_TOOLS"/{etcdctl,etcdutl} "$tools"
  "$tools/etcd" --version | sed -n 1p
  TENURE_FULL=1 TENURE_TOOLS=$tools go test -count=1 -timeout 10m -run '^TestImport$|^TestRestore' .
  [ "$release" != 3.4 ] || continue

  # A mirror's seed is restored by the etcdutl of the same release.
  [ -x "$tools/own-etcdutl" ] || (
    cd "$tools"
    go get "go.etcd.io/etcd/etcdutl/v3@v$release"
    go build -mod=mod -o own-etcdutl go.etcd.io/etcd/etcdutl/v3
  )
  ln -sf own-etcdutl "$tools/etcdutl"
  TENURE_TOOLS=$tools go test -count=1 -timeout 20m -run '^TestMirror|^TestFallBack|^TestSeedOf' .
done
