"""Prints Mozilla's root certificates as PEM, for the image.

They come from the crate webpki-root-certs, so Cargo.lock decides which roots an image trusts. The
build machine's bundle may still have roots that Mozilla has withdrawn.
"""

import ast
import re
import ssl
import sys

from notices import ROOTS, shipped_crates


def bundle() -> str:
    crate = next((crate for crate in shipped_crates() if crate.name == ROOTS), None)
    if crate is None:
        sys.exit(f"tenure: Cargo.lock no longer has {ROOTS}: add it to tests/features/Cargo.toml")
    source = (crate.directory / "src/lib.rs").read_text(encoding="utf-8")
    literals = re.findall(r'from_slice\((b".*")\)', source)
    if not literals or len(literals) != source.count("CertificateDer::"):
        sys.exit(f"tenure: {ROOTS} {crate.version} writes its certificates in a new way: adapt {__file__}")
    pem = "".join(ssl.DER_cert_to_PEM_cert(ast.literal_eval(literal)) for literal in literals)
    # This fails unless each of them is a certificate.
    ssl.create_default_context(cadata=pem)
    return pem


if __name__ == "__main__":
    sys.stdout.write(bundle())
