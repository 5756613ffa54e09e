"""Writes the licences and the CycloneDX SBOM of the programs: notices.py DIRECTORY VERSION."""

import json
import re
import subprocess
import sys
import tomllib
from dataclasses import dataclass
from pathlib import Path

PROGRAMS = {"tenure-etcd-shim": "tenured", "tenure-provisioner": "tenurectl", "tenure-operator": "tenure-operator"}
BENCHMARKS = "tenure-benches"
TARGETS = ["--target=x86_64-unknown-linux-gnu", "--target=aarch64-unknown-linux-gnu"]

# Crates with the sources of a C library. Its version follows the plus in theirs.
BUNDLES = {
    "librocksdb-sys": "rocksdb",
    "lz4-sys": "lz4",
    "openssl-src": "openssl",
    "tikv-jemalloc-sys": "jemalloc",
    "zstd-sys": "zstd",
}

# The vendor and the product by which the National Vulnerability Database knows such a library.
CPES = {"lz4": "lz4_project:lz4", "openssl": "openssl:openssl", "zstd": "facebook:zstandard"}

# The crate with the root certificates of the image.
ROOTS = "webpki-root-certs"

LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|pm|py|sh)$)", re.IGNORECASE)

HEADER = """The programs of Tenure contain the crates below, Rust's standard library (MIT OR Apache-2.0),
and libstdc++ and libgcc (GPL-3.0-or-later WITH GCC-exception-3.1).
tenurectl also has a description of the types in k8s.io/api and k8s.io/apimachinery (Apache-2.0;
by The Kubernetes Authors).
Where a crate or a library in it offers the GPL as one choice, Tenure takes the other.
The texts follow the list. A crate that ships none is under the standard text of its licence.
"""


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    licence: str
    authors: str
    sha256: str
    directory: Path


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], encoding="utf-8")


def linked_crates() -> dict[str, set[tuple[str, str]]]:
    """Returns the name and the version of each crate in a package of PROGRAMS, on either architecture."""
    # compile.sh selects the benchmarks too, which turns on features of the programs' crates.
    packages = [f"--package={package}" for package in [*PROGRAMS, BENCHMARKS]]
    trees = cargo("tree", *packages, *TARGETS, "--edges=normal", "--prefix=none", "--no-dedupe")

    linked: dict[str, set[tuple[str, str]]] = {package: set() for package in PROGRAMS}
    for tree in trees.split("\n\n"):
        crates = re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE)
        root, _ = crates[0]
        if root in linked:
            linked[root].update(crates)
    return linked


def shipped_crates() -> list[Crate]:
    """Returns the crates of others that the programs and the image are made of, on either architecture."""
    linked = {crate for crates in linked_crates().values() for crate in crates}
    locked = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    checksums = {(of["name"], of["version"]): of.get("checksum") for of in locked}
    crates = []
    for package in json.loads(cargo("metadata", "--format-version=1"))["packages"]:
        key = (package["name"], package["version"])
        if package["source"] and (key in linked or package["name"] in [*BUNDLES, ROOTS]):
            if not package["license"]:
                sys.exit(f"tenure: the crate {package['name']} names no licence: replace it")
            licence, authors = re.sub(" */ *", " OR ", package["license"]), ", ".join(package["authors"])
            crates.append(Crate(*key, licence, authors, checksums[key], Path(package["manifest_path"]).parent))
    return sorted(crates)


def licences(crates: list[Crate]) -> str:
    """Returns a list of the crates, and each text once with the files that have it."""
    lines = [HEADER]
    texts: dict[str, list[str]] = {}
    for crate in crates:
        lines.append(f"{crate.name} {crate.version}: {crate.licence}" + (crate.authors and f"; by {crate.authors}"))
        for path in sorted(crate.directory.rglob("*")):
            if LICENCE_FILE.match(path.name) and path.is_file():
                text = path.read_text(encoding="utf-8", errors="replace").strip()
                texts.setdefault(text, []).append(str(path.relative_to(crate.directory.parent)))
    for text, paths in texts.items():
        lines += ["", "=" * 100, *paths, "", text]
    return "\n".join(lines) + "\n"


def component(crate: Crate) -> dict[str, object]:
    return {
        "type": "library",
        "name": crate.name,
        "version": crate.version,
        "purl": f"pkg:cargo/{crate.name}@{crate.version.replace('+', '%2B')}",
        "licenses": [{"expression": crate.licence}],
        "hashes": [{"alg": "SHA-256", "content": crate.sha256}],
    }


def bundled_library(crate: Crate) -> dict[str, object]:
    """Describes the C library in a crate, by the identifiers that advisories have."""
    name = BUNDLES[crate.name]
    found = re.search(r"\+.*?(\d+\.\d+\.\d+)", crate.version)
    if not found:
        sys.exit(f"tenure: {crate.name} {crate.version} does not name its version of {name}: adapt {__file__}")

    version = found[1]
    described: dict[str, object] = {
        "type": "library",
        "name": name,
        "version": version,
        "description": f"compiled from the sources in the crate {crate.name}",
        # Trivy skips a generic URL, and knows C libraries only by their names in Conan's index.
        "purl": f"pkg:conan/{name}@{version}",
    }
    if name in CPES:
        described["cpe"] = f"cpe:2.3:a:{CPES[name]}:{version}:*:*:*:*:*:*:*"
    return described


def write_notices(directory: Path, version: str) -> None:
    crates = shipped_crates()
    (directory / "THIRD-PARTY-LICENSES.txt").write_text(licences(crates), encoding="utf-8")
    libraries = [bundled_library(crate) for crate in crates if crate.name in BUNDLES]
    sbom = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": {"type": "application", "name": "tenure", "version": version}},
        "components": [component(crate) for crate in crates] + libraries,
    }
    (directory / "sbom.cdx.json").write_text(json.dumps(sbom, indent=1) + "\n")


if __name__ == "__main__":
    write_notices(Path(sys.argv[1]), sys.argv[2])
