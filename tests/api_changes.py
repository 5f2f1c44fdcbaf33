"""Compares the public API with the last release: `python -m tests.api_changes`.

It prints the names that the API reference has gained, which the next release will promise to keep,
and then the breaking changes. Those cover every member without an underscore, so a name stays
protected after the reference has hidden it.

The exit code is 1 after a breaking change, and `SKIPPED` without the release's commit.
"""

import gc
import json
import subprocess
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

REFERENCE = "docs/site/reference.py"

#: Runs in a process of its own, because a release's reference imports that release's packages.
#: Both sides use this checkout's `members`, each with its own `INTERNAL`.
LIST_NAMES = f"""
import json, runpy
reference = runpy.run_path({REFERENCE!r})
rules = runpy.run_path({str(ROOT / REFERENCE)!r})
rules["INTERNAL"].clear()
rules["INTERNAL"].update(reference["INTERNAL"])
found = dict()
for module in reference["MODULES"]:
    names = found[module] = []
    for name, value in reference["exported"](module).items():
        names.append(path := module + "." + name)
        names += [path + "." + each for each in rules["members"](path, value)]
print(json.dumps(found))
"""


def listed(root):
    """Return the full names in the API reference of a checkout, by module."""
    return json.loads(subprocess.check_output([sys.executable, "-c", LIST_NAMES], cwd=root))


def load(root, packages):
    loader = griffe.GriffeLoader(search_paths=[root], allow_inspection=False)
    for package in packages:
        loader.load(package, try_relative_path=False)
    loader.resolve_aliases(external=False)
    return loader.modules_collection


def has_only_moved_bases(change):
    """Return whether a class keeps each base, if only in another module or indirectly."""
    if change.kind is not griffe.BreakageKind.CLASS_REMOVED_BASE:
        return False
    bases = {str(base) for each in (change.obj, *change.obj.mro()) for base in each.bases}
    return set(map(str, change.old_value)) <= bases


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


def compare(old_root, new_root):
    """Return the additions and the breaking changes."""
    old, new = listed(old_root), listed(new_root)
    added = set(new).union(*new.values()) - set(old).union(*old.values())
    # The next release would no longer check such a module.
    dropped = [f"{name}: Module was removed from MODULES" for name in old if name not in new]
    return sorted(added), dropped + breakages(old_root, new_root, old.keys() & new.keys())


def main():
    with tempfile.TemporaryDirectory() as folder:
        try:
            old = unpack(Path(folder), more=[REFERENCE])
        except pytest.skip.Exception as reason:
            print(reason)
            return SKIPPED
        added, broken = compare(old, ROOT)
    print(*added, f"{len(added)} additions since {LAST}", sep="\n")
    print(*broken, f"{len(broken)} breaking changes since {LAST}", sep="\n")
    return int(bool(broken))


if __name__ == "__main__":
    gc.disable()  # searching the syntax trees of two releases for garbage finds almost none
    sys.exit(main())
