"""The project's source files."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]

FIVE = ("memberlist", "serfevents", "vivaldi", "raft", "kvstore")

PACKAGES = [name for name in FIVE if any((ROOT / name).glob("*.py"))]


def modules(package: str) -> Iterator[tuple[str, str]]:
    """Yield the dotted name and the source of each module of a package."""
    for path in sorted((ROOT / package).rglob("*.py")):
        parts = path.relative_to(ROOT).with_suffix("").parts
        yield ".".join(parts).removesuffix(".__init__"), path.read_text()


def example_programs():
    """Return the examples that run as single scripts."""
    names = "drivers", "frameworks", "packages", "runtime", "sharding", "transports"
    folders = [ROOT / "examples" / name for name in names]
    paths = sorted(path for folder in folders for path in folder.glob("*.py"))
    return [path for path in paths if not path.name.startswith(("__", "test_", "over_"))]
