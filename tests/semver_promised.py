"""Filters rustdoc's JSON, so that cargo-semver-checks sees what a release promises.

The tool skips hidden items, but their released paths must keep working too. So an item stays hidden
only if its documentation begins with "Internal.". A re-export has the documentation of its target.

A type whose documentation says that it grows may get fields, so it counts as `#[non_exhaustive]`.

Neither mark frees a type that was released without it, because the tool reports a type that has
become hidden or non-exhaustive.
"""

import json
import re
import sys
from typing import Any

Item = dict[str, Any]

HIDDEN = "#[doc(hidden)]"
NON_EXHAUSTIVE = "non_exhaustive"
GROWS = re.compile(r"(It grows|and its enums grow|grows? with releases|Later releases add fields)\.")


def is_internal(item: Item, index: dict[str, Item]) -> bool:
    target = index.get(str(item["inner"].get("use", {}).get("id")), item)
    return any((of["docs"] or "").lstrip().startswith("Internal.") for of in (item, target))


def says_it_grows(item: Item) -> bool:
    words = (item["docs"] or "").split()
    return GROWS.search(" ".join(words)) is not None


def is_message(item: Item, index: dict[str, Item]) -> bool:
    impls = item["inner"].get("struct", {}).get("impls", [])
    traits = [index[str(impl)]["inner"]["impl"]["trait"] for impl in impls]
    return any(trait and trait["path"].split("::")[-1] == "Message" for trait in traits)


def growing_types(item: Item, index: dict[str, Item]) -> list[Item]:
    """Returns the types that the item's documentation lets grow. A module speaks for its messages."""
    if not says_it_grows(item):
        return []
    if "module" in item["inner"]:
        children = [index[str(child)] for child in item["inner"]["module"]["items"]]
        return [child for child in children if is_message(child, index)]
    if "struct" in item["inner"] or "enum" in item["inner"]:
        return [item]
    return []


crate = json.load(sys.stdin)
for item in crate["index"].values():
    if not is_internal(item, crate["index"]):
        item["attrs"] = [attribute for attribute in item["attrs"] if HIDDEN not in str(attribute)]
    for growing in growing_types(item, crate["index"]):
        growing["attrs"].append(NON_EXHAUSTIVE)
json.dump(crate, sys.stdout)
