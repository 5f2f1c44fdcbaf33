"""The comparison of the public API with the last release."""

import pytest

from tests.api_changes import REFERENCE, ROOT, breakages, compare

OLD = """
class Lock:
    def acquire(self, timeout=1): ...
    def __enter__(self): ...
    def hidden(self, one): ...

def helper(): ...
"""


@pytest.mark.parametrize(
    ("before", "after", "is_breaking"),
    [
        ("timeout=1", "limit=1", True),
        ("timeout=1", "timeout=2", True),
        ("acquire", "take", True),
        ("timeout=1", "timeout=1, shared=False", False),
        ("helper", "assistant", False),
        ("__enter__", "enter", True),
        ("hidden(self, one)", "hidden(self)", False),
    ],
)
def test_only_a_change_to_an_exported_name_breaks(
    tmp_path, monkeypatch, before, after, is_breaking
):
    for root, source in (("old", OLD), ("new", OLD.replace(before, after))):
        (package := tmp_path / root / "demo").mkdir(parents=True)
        (package / "__init__.py").write_text("from demo.lock import Lock\n__all__ = ['Lock']\n")
        (package / "lock.py").write_text(source)

    monkeypatch.chdir(tmp_path / "new")  # as in a checkout

    names = ["demo.Lock", "demo.Lock.acquire"]
    assert bool(breakages(tmp_path / "old", tmp_path / "new", ["demo"], names)) == is_breaking


@pytest.mark.parametrize(
    ("before", "after", "is_breaking"),
    [
        ("Base", "Base", False),
        ("Base", "Sub", False),
        ("Base", "", True),
        ("ValueError", "", True),
        ("Sub", "", False),
    ],
)
def test_a_public_base_class_may_move_but_not_go(tmp_path, before, after, is_breaking):
    for root, listed in (("old", before), ("new", after)):
        (package := tmp_path / root / "demo").mkdir(parents=True)
        (package / f"{root}.py").write_text("class Base: ...\n")
        (package / "__init__.py").write_text(
            f"from demo.{root} import Base\nclass Sub(Base): ...\n"
            f"class Lock({listed}): ...\n__all__ = ['Lock']\n"
        )

    names = ["demo.Lock", "demo.Base"]
    assert bool(breakages(tmp_path / "old", tmp_path / "new", ["demo"], names)) == is_breaking


MONITOR = """
__all__ = ["HostMonitor"]

class HostMonitor:
    def __init__(self):
        self.due = 0
    def problems(self): ...
    # --- hooks for the driver
    def failures(self): ...
    # --- other methods
    def stop(self): ...
"""


def checkout(root, source=MONITOR, modules=("raft.groups",)):
    """Write a checkout with one class, and with this checkout's rules for the reference."""
    files = {
        "raft/__init__.py": "",
        "raft/groups.py": source,
        REFERENCE: f"{(ROOT / REFERENCE).read_text('utf-8')}\nMODULES = {modules}\n",
    }
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text, "utf-8")
    return root


@pytest.mark.slow
def test_new_public_names_are_listed_and_new_hooks_are_not(tmp_path):
    source = MONITOR.replace("    # --- other", "    def hook(self): ...\n    # --- other")
    source += "    def start(self): ...\n    def _own(self): ...\nMAX = 1\n__all__ += ['MAX']\n"

    added, broken = compare(checkout(tmp_path / "old"), checkout(tmp_path / "new", source))

    assert (added, broken) == (["raft.groups.HostMonitor.start", "raft.groups.MAX"], [])


@pytest.mark.slow
@pytest.mark.parametrize("name", ["due", "failures", "problems"])
def test_only_the_names_of_the_reference_must_stay(tmp_path, name):
    new = checkout(tmp_path / "new", MONITOR.replace(name, f"_{name}"))

    _, broken = compare(checkout(tmp_path / "old"), new)

    removal = "raft.groups.HostMonitor.problems: Removed from the reference"
    assert broken == [removal] * (name == "problems")


@pytest.mark.slow
def test_a_module_cannot_leave_the_check(tmp_path):
    found = compare(checkout(tmp_path / "old"), checkout(tmp_path / "new", modules=()))

    assert found == ([], ["raft.groups.HostMonitor: Removed from the reference"])
