"""Compares the public API with the last release: `python -m tests.api_changes`.

It prints the names that the API reference has gained, which the next release will promise to keep,
and then the changes that break a name of the last release's reference. Other names are internal.

The exit code is 1 if a break is not a line of `.ci/released-accepted.txt`, and `SKIPPED` without
the release's commit.
"""

import gc
import json
import re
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

#: The special methods that a program uses by syntax.
SYNTAX = re.compile(r"__(call|len|bool|contains|getitem|await|a?(iter|next|enter|exit))__")

REFERENCE = "docs/site/reference.py"
ACCEPTED = ROOT / ".ci/released-accepted.txt"

#: Runs in a process of its own, because a release's reference imports that release's packages.
LIST_NAMES = f"""
import json, runpy
reference = runpy.run_path({REFERENCE!r})
names = []
for module in reference["MODULES"]:
    for name, value in reference["exported"](module).items():
        names.append(path := module + "." + name)
        names += [path + "." + each for each in reference["members"](path, value)]
        if isinstance(value, type) and not reference["has_internal_constructor"](name, value):
            names.append(path + ".__init__")
print(json.dumps([list(reference["MODULES"]), names]))
"""


def listed(root):
    """Return the modules and the full names in the API reference of a checkout."""
    found = json.loads(subprocess.check_output([sys.executable, "-c", LIST_NAMES], cwd=root))
    return map(set, found)


def load(root, packages):
    loader = griffe.GriffeLoader(search_paths=[root], allow_inspection=False)
    for package in packages:
        loader.load(package, try_relative_path=False)
    loader.resolve_aliases(external=False)
    return loader.modules_collection


def definition(tree, name):
    """Return the path at which a name is defined, or None if only a running program has it."""
    try:
        return tree[name].canonical_path
    except (KeyError, griffe.AliasResolutionError):
        return None


def is_shown(change, old_shown, new_shown):
    """Return whether a change concerns one of the definitions that the reference shows."""
    changed = change.obj
    if change.kind is griffe.BreakageKind.CLASS_REMOVED_BASE:
        kept = {str(base) for each in (changed, *changed.mro()) for base in each.bases}
        lost = (base for base in change.old_value if str(base) not in kept)
        paths = (getattr(base, "canonical_path", base) for base in lost)
        return any(path in old_shown or "." not in path for path in paths)
    if SYNTAX.fullmatch(changed.name):
        changed = changed.parent
    is_removed = change.kind is griffe.BreakageKind.OBJECT_REMOVED
    return changed.canonical_path in (old_shown if is_removed else new_shown)


def breakages(old_root, new_root, modules, names):
    """Return a line for each breaking change of `names`, which are in `modules`."""
    packages = sorted({name.partition(".")[0] for name in modules})
    old, new = load(old_root, packages), load(new_root, packages)
    shown = [{definition(tree, name) for name in names} for tree in (old, new)]
    found = set()
    for name in modules:
        for member in old[name].members.values():
            if not member.is_alias and member.is_module:
                member.public = False
        found |= {
            f"{each.obj.parent.name}.{each.obj.name}: {each.kind.value}"
            f" {getattr(each.old_value, 'name', '')}".strip()
            for each in griffe.find_breaking_changes(old[name], new[name])
            if each.kind not in ALLOWED and is_shown(each, *shown)
        }
    return sorted(found)


def compare(old_root, new_root):
    """Return the additions and the breaking changes."""
    (old_modules, old), (new_modules, new) = listed(old_root), listed(new_root)
    gone = old - new
    outermost = (name for name in gone if name.rpartition(".")[0] not in gone)
    removed = sorted(f"{name}: Removed from the reference" for name in outermost)
    changed = breakages(old_root, new_root, old_modules & new_modules, old & new)
    return sorted(new - old), removed + changed


def main():
    with tempfile.TemporaryDirectory() as folder:
        try:
            old = unpack(Path(folder), more=[REFERENCE])
        except pytest.skip.Exception as reason:
            print(reason)
            return SKIPPED
        added, broken = compare(old, ROOT)
    print(*added, f"{len(added)} additions since {LAST}", sep="\n")
    accepted = ACCEPTED.read_text("utf-8").splitlines()
    refused = [line for line in broken if line not in accepted]
    print(f"{len(broken) - len(refused)} accepted breaks since {LAST}")
    print(*refused, f"{len(refused)} other breaks", sep="\n")
    return int(bool(refused))


if __name__ == "__main__":
    gc.disable()  # searching the syntax trees of two releases for garbage finds almost none
    sys.exit(main())
