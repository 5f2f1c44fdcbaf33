"""The comparison of the public API with the last release."""

import pytest

from tests.api_changes import breakages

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


@pytest.mark.parametrize(("bases", "is_breaking"), [("Base", False), ("", True)])
def test_a_base_class_may_move(tmp_path, bases, is_breaking):
    for root, listed in (("old", "Base"), ("new", bases)):
        (package := tmp_path / root / "demo").mkdir(parents=True)
        (package / f"{root}.py").write_text("class Base: ...\n")
        (package / "__init__.py").write_text(
            f"from demo.{root} import Base\nclass Lock({listed}): ...\n__all__ = ['Lock']\n"
        )

    assert bool(breakages(tmp_path / "old", tmp_path / "new", ["demo"])) == is_breaking
