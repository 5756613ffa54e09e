"""Filters rustdoc's JSON, so that cargo-semver-checks sees all that a release promises.

The tool skips hidden items, but their released paths must keep working too. So an item stays hidden
only if its documentation begins with "Internal.". Marking a released item in that way does not free
it, because the tool reports an item that has become hidden.
"""

import json
import sys

HIDDEN = "#[doc(hidden)]"

crate = json.load(sys.stdin)
for item in crate["index"].values():
    if not (item["docs"] or "").lstrip().startswith("Internal."):
        item["attrs"] = [attribute for attribute in item["attrs"] if HIDDEN not in str(attribute)]
json.dump(crate, sys.stdout)
