"""Compares the public API with the last release: `python -m tests.api_changes`.

The public API is what the release's API reference lists. The exit code is 1 after a breaking
change, and `SKIPPED` if the checkout lacks the release's commit.
"""

import runpy
import sys
import tempfile
from pathlib import Path

import griffe
import pytest

from tests.support.releases import LAST, unpack

SKIPPED = 77
ROOT = Path(__file__).parents[1]

#: A constant's value is no part of the API, and the unions of commands and results are open.
ALLOWED = {griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE}


def load(root, packages):
    loader = griffe.GriffeLoader(search_paths=[root], allow_inspection=False)
    for package in packages:
        loader.load(package, try_relative_path=False)
    loader.resolve_aliases(external=False)
    return loader.modules_collection


def has_only_moved_bases(change):
    """Return whether a class keeps each base, although its internal module has changed."""
    if change.kind is not griffe.BreakageKind.CLASS_REMOVED_BASE:
        return False
    return set(map(str, change.old_value)) <= set(map(str, change.obj.bases))


def breakages(old_root, new_root, modules):
    """Return a line for each breaking change in `modules`, apart from their submodules."""
    packages = sorted({name.partition(".")[0] for name in modules})
    old, new = load(old_root, packages), load(new_root, packages)
    found = set()
    for name in modules:
        for member in old[name].members.values():
            if not member.is_alias and member.is_module:
                member.public = False
        changes = griffe.find_breaking_changes(old[name], new[name])
        found |= {
            f"{each.obj.path}: {each.kind.value} {getattr(each.old_value, 'name', '')}".strip()
            for each in changes
            if each.kind not in ALLOWED and not has_only_moved_bases(each)
        }
    return sorted(found)


def main():
    with tempfile.TemporaryDirectory() as folder:
        try:
            old = unpack(Path(folder), more=["docs/site/reference.py"])
        except pytest.skip.Exception as reason:
            print(reason)
            return SKIPPED
        modules = runpy.run_path(str(old / "docs/site/reference.py"))["MODULES"]
        found = breakages(old, ROOT, list(modules))
    print(*found, f"{len(found)} breaking changes since {LAST}", sep="\n")
    return int(bool(found))


if __name__ == "__main__":
    sys.exit(main())
