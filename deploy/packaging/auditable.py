"""Writes each program's list of crates into a file of its name: auditable.py DIRECTORY.

The format is that of cargo-auditable, which scanners look for in a program's section .dep-v0. That
tool would leave out OpenSSL's version, because only a build script uses the crate that has it.
"""

import json
import sys
import tomllib
import zlib
from pathlib import Path

from notices import PROGRAMS, linked_crates


def write_lists(directory: Path) -> None:
    locked = tomllib.loads(Path("Cargo.lock").read_text())["package"]
    for package, linked in linked_crates().items():
        has_openssl = any(name == "openssl-sys" for name, _ in linked)
        crates = [
            {
                "name": crate["name"],
                "version": crate["version"],
                "source": "crates.io" if "source" in crate else "local",
                "root": crate["name"] == package,
            }
            for crate in locked
            if (crate["name"], crate["version"]) in linked or (has_openssl and crate["name"] == "openssl-src")
        ]
        (directory / PROGRAMS[package]).write_bytes(zlib.compress(json.dumps({"packages": crates}).encode()))


if __name__ == "__main__":
    write_lists(Path(sys.argv[1]))
