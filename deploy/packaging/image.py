"""Writes an OCI image layout: image.py DIRECTORY VERSION ARCHITECTURE LAYER.tar..."""

import gzip
import hashlib
import json
import os
import sys
import time
from pathlib import Path

MEDIA_TYPE = "application/vnd.oci.image."


def digest_of(content: bytes) -> str:
    return "sha256:" + hashlib.sha256(content).hexdigest()


def path_of(descriptor: dict[str, object]) -> str:
    return "blobs/" + str(descriptor["digest"]).replace(":", "/")


def write_blob(layout: Path, kind: str, content: bytes) -> dict[str, object]:
    """Returns the blob's descriptor."""
    descriptor = {"mediaType": MEDIA_TYPE + kind, "digest": digest_of(content), "size": len(content)}
    (layout / path_of(descriptor)).write_bytes(content)
    return descriptor


def write_entry(layout: Path, version: str, descriptor: dict[str, object]) -> None:
    """Makes the blob with this descriptor the layout's only image."""
    named = descriptor | {"annotations": {"org.opencontainers.image.ref.name": version}}
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [named]}))
    (layout / "oci-layout").write_text(json.dumps({"imageLayoutVersion": "1.0.0"}))


def write_image(layout: Path, version: str, architecture: str, tars: list[bytes]) -> None:
    (layout / "blobs/sha256").mkdir(parents=True)
    platform = {"architecture": architecture, "os": "linux"}
    settings = {
        **platform,
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(int(os.environ["SOURCE_DATE_EPOCH"]))),
        "config": {
            "User": "65532:65532",
            "Env": ["PATH=/usr/local/bin"],
            "Entrypoint": ["tenured"],
            "WorkingDir": "/var/lib/tenure",
            "Volumes": {"/var/lib/tenure": {}},
            "ExposedPorts": {f"{port}/tcp": {} for port in (2379, 2380, 2381, 2382)},
            "Labels": {"org.opencontainers.image.version": version},
        },
        "rootfs": {"type": "layers", "diff_ids": [digest_of(tar) for tar in tars]},
    }
    config = write_blob(layout, "config.v1+json", json.dumps(settings).encode())
    layers = [write_blob(layout, "layer.v1.tar+gzip", gzip.compress(tar, 6, mtime=0)) for tar in tars]
    manifest = {"schemaVersion": 2, "mediaType": MEDIA_TYPE + "manifest.v1+json", "config": config, "layers": layers}
    image = write_blob(layout, "manifest.v1+json", json.dumps(manifest).encode())
    write_entry(layout, version, image | {"platform": platform})
    # `docker load` reads this one.
    for_docker = {"Config": path_of(config), "RepoTags": [f"tenure:{version}"], "Layers": list(map(path_of, layers))}
    (layout / "manifest.json").write_text(json.dumps([for_docker]))


if __name__ == "__main__":
    write_image(Path(sys.argv[1]), sys.argv[2], sys.argv[3], [Path(tar).read_bytes() for tar in sys.argv[4:]])
