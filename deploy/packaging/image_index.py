"""Joins OCI image layouts into one image for their architectures: image_index.py DIRECTORY VERSION LAYOUT..."""

import json
import shutil
import sys
from pathlib import Path

from image import MEDIA_TYPE, write_blob, write_entry


def write_index(layout: Path, version: str, parts: list[Path]) -> None:
    images = []
    for part in sorted(parts):
        shutil.copytree(part / "blobs", layout / "blobs", dirs_exist_ok=True)
        (image,) = json.loads((part / "index.json").read_text())["manifests"]
        del image["annotations"]
        images.append(image)
    index = {"schemaVersion": 2, "mediaType": MEDIA_TYPE + "index.v1+json", "manifests": images}
    write_entry(layout, version, write_blob(layout, "index.v1+json", json.dumps(index).encode()))


if __name__ == "__main__":
    write_index(Path(sys.argv[1]), sys.argv[2], [Path(part) for part in sys.argv[3:]])
