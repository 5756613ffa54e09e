#!/usr/bin/env bash
# Tests what `make dist` has made, on a bare Debian. The arguments are its directory and that of an
# earlier commit. `make test-packages` runs it.
set -euo pipefail
new=$1
declare -A dist=([new]=$new [old]=$2)
here=$(cd "$(dirname "$0")" && pwd)
(cd "$new" && sha256sum --check --quiet SHA256SUMS)
. "$here/container.sh"

# The first step of docs/start/platform.md, with a registry of the test's own.
(
  export REGISTRY=127.78.0.1:5000 HOME=$work
  mkdir -p ~/.config/containers
  printf '[[registry]]\nlocation = "%s"\ninsecure = true\n' $REGISTRY > ~/.config/containers/registries.conf
  echo "{version: 0.1, storage: {filesystem: {rootdirectory: $work/registry}}, http: {addr: '$REGISTRY'}}" > ~/registry.yaml
  docker-registry serve ~/registry.yaml &> ~/registry.log &
  trap 'kill $!' EXIT
  curl -sf --retry 30 --retry-delay 1 --retry-connrefused http://$REGISTRY
  ln -s "$(realpath "$new")" ~/dist
  cd
  eval "$(sed -n '/^...sh image$/,/^...$/{/^`/!p}' "$here/../../docs/start/platform.md")"
  pushed=docker://$REGISTRY/tenure:$(cat dist/VERSION)
  find dist/ -name '*.deb' | while read -r package; do
    architecture=$(dpkg-deb -f "$package" Architecture)
    [ "$(skopeo --override-arch "$architecture" inspect --format '{{.Architecture}}' "$pushed")" = "$architecture" ]
    echo "pushed: the image for $architecture"
  done
)

for age in old new; do
  into=$root/opt/$age
  mkdir "$into" "$work/$age"
  cp "${dist[$age]}"/*.deb "$into/tenure.deb"
  tar -x -f "${dist[$age]}"/*.tar.gz -C "$into" --strip-components 1
  tar -x -f "${dist[$age]}"/*.oci.tar -C "$work/$age"
  umoci unpack --image "$work/$age:$(umoci list --layout "$work/$age")" "$into/image"
done
run_inside "$here/packages-inside.sh"
