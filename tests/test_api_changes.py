"""The comparison of the public API with the last release."""

import pytest

from tests.api_changes import REFERENCE, ROOT, breakages, compare

OLD = "class Lock:\n    def acquire(self, timeout=1): ...\n\ndef helper(): ...\n"


@pytest.mark.parametrize(
    ("before", "after", "is_breaking"),
    [
        ("timeout=1", "limit=1", True),
        ("timeout=1", "timeout=2", True),
        ("acquire", "take", True),
        ("timeout=1", "timeout=1, shared=False", False),
        ("helper", "assistant", False),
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

    assert bool(breakages(tmp_path / "old", tmp_path / "new", ["demo"])) == is_breaking


@pytest.mark.parametrize(("bases", "is_breaking"), [("Base", False), ("Sub", False), ("", True)])
def test_a_base_class_may_move(tmp_path, bases, is_breaking):
    for root, listed in (("old", "Base"), ("new", bases)):
        (package := tmp_path / root / "demo").mkdir(parents=True)
        (package / f"{root}.py").write_text("class Base: ...\n")
        (package / "__init__.py").write_text(
            f"from demo.{root} import Base\nclass Sub(Base): ...\n"
            f"class Lock({listed}): ...\n__all__ = ['Lock']\n"
        )

    assert bool(breakages(tmp_path / "old", tmp_path / "new", ["demo"])) == is_breaking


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
@pytest.mark.parametrize("name", ["due", "failures"])
def test_removing_a_name_that_the_last_release_already_hid_breaks(tmp_path, name):
    new = checkout(tmp_path / "new", MONITOR.replace(name, f"_{name}"))

    _, [broken] = compare(checkout(tmp_path / "old"), new)

    assert broken.startswith(f"raft.groups.HostMonitor.{name}: Public object was removed")


@pytest.mark.slow
def test_a_module_cannot_leave_the_check(tmp_path):
    found = compare(checkout(tmp_path / "old"), checkout(tmp_path / "new", modules=()))

    assert found == ([], ["raft.groups: Module was removed from MODULES"])
