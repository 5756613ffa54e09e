# shellcheck shell=bash
# image.sh NAME:TAG ENTRYPOINT [PROGRAM…] pushes programs of the PATH to the rig's registry, with
# the layout and the user of Tenure's image. The layer is not compressed, because that takes long.
# IMAGE_VARIABLE, as NAME=VALUE, is added to the image's environment.
: "${IN_RIG:?only rig.sh runs this file}"
. "$(dirname "$0")/common.sh"
work=$(mktemp -d -p "$RIG")
root=$work/root

add_program() {
  local library
  install -D -t "$root/usr/local/bin" "$1"
  # ldd calls some programs static that need the loader, which /bin/true brings.
  for library in $(ldd /bin/true "$1" 2> /dev/null | sed -n 's|^[^/]*\(/[^ ]*\) (0x.*|\1|p'); do
    case $library in
      /lib*) install -D "$library" "$root$library" ;;
      *) install -D -t "$root/usr/lib" "$library" ;;
    esac
  done
}

# blob TYPE stores the standard input, and prints its descriptor.
blob() {
  local digest
  digest=$(tee "$work/blob" | openssl sha256 -r | cut -c -64)
  mv "$work/blob" "$work/$digest"
  printf '{"mediaType": "application/vnd.oci.image.%s", "digest": "sha256:%s", "size": %s}' \
    "$1" "$digest" "$(stat -c %s "$work/$digest")"
}

for program in "${2%% *}" "${@:3}"; do
  add_program "$(command -v "$program")"
done
install -d "$root/etc" "$root/var/lib"
install -d -m 1777 "$root/tmp"
install -d -m 700 -o 65532 -g 65532 "$root/var/lib/tenure"
install -D -m 644 "$RIG/tls.crt" "$root/etc/ssl/certs/ca-certificates.crt"
echo 'hosts: files dns' > "$root/etc/nsswitch.conf"
echo 'tenure:x:65532:65532::/var/lib/tenure:/nonexistent' > "$root/etc/passwd"

layer=$(tar -c -C "$root" . | blob layer.v1.tar)
config=$(jq --arg entrypoint "$2" --arg variable "${IMAGE_VARIABLE:-}" --arg architecture "$(dpkg --print-architecture)" '{
  os: "linux",
  architecture: $architecture,
  rootfs: {type: "layers", diff_ids: [.digest]},
  config: {User: "65532:65532", Env: (["PATH=/usr/local/bin", $variable] - [""]), Entrypoint: ($entrypoint / " "), WorkingDir: "/var/lib/tenure"}
}' <<< "$layer" | blob config.v1+json)
printf '{"schemaVersion": 2, "config": %s, "layers": [%s]}' "$config" "$layer" > "$work/manifest.json"
skopeo copy -q --preserve-digests "dir:$work" "docker://$REGISTRY/$1"
rm -r "$work"
