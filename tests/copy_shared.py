"""Copy an edit of shared code to the other packages that have the same code.

    python -m tests.copy_shared memberlist/testing/tracer.py

The five packages never import each other, so a few files and sections exist in several of them.
Tests require the copies to be identical.
"""

import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent

FIVE = ("memberlist", "serfevents", "vivaldi", "raft", "kvstore")

#: File name -> the comments around its shared section; None if the whole file is shared.
SHARED = {
    "callbacks.py": None,
    "claims.py": None,
    "clients.py": None,
    "tracer.py": None,
    "network.py": ("\n# --- network kernel", "\n# --- end of the network kernel"),
    "steps.py": ("\n# --- steps of all simulators", "\n# --- end of the steps of all simulators"),
    "strategies.py": (
        "\n# --- outages of all simulators",
        "\n# --- end of the outages of all simulators",
    ),
}


def copy_shared(source, root=ROOT):
    """Write the shared code of `source` into its copies; return the files that changed."""
    marks, text = SHARED[source.name], source.read_text()
    changed = []
    for target in (path for package in FIVE for path in (root / package).rglob(source.name)):
        old, new = target.read_text(), text
        if marks is not None:
            begin, end = marks
            if begin not in old:
                continue
            section = text[text.index(begin) : text.index(end)]
            new = old[: old.index(begin)] + section + old[old.index(end) :]
        if new != old:
            target.write_text(new)
            changed.append(target)
    return changed


if __name__ == "__main__":
    if len(sys.argv) != 2 or Path(sys.argv[1]).name not in SHARED:
        sys.exit(f"usage: python -m tests.copy_shared FILE, where FILE is a {' or '.join(SHARED)}")
    for path in copy_shared(Path(sys.argv[1])):
        print(f"updated {path.relative_to(ROOT)}")
