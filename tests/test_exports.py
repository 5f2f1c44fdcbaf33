"""Each package and its simulator export exactly the names that are listed here."""

from __future__ import annotations

import importlib
from collections.abc import Iterable

import pytest

from tests.support.exports import EXPORTS
from tests.support.source import PACKAGES, modules

pytestmark = pytest.mark.slow


def export_faults(module: str, names: Iterable[str]) -> list[str]:
    """Return how `__all__` of a module differs from the names pinned for it."""
    if module not in EXPORTS:
        return [f"no line for {module} in EXPORTS"]
    actual, pinned = set(names), set(EXPORTS[module])
    gone = [f"{name} is gone" for name in sorted(pinned - actual)]
    return gone + [f"{name} is new" for name in sorted(actual - pinned)]


def offering(packages: Iterable[str]) -> list[str]:
    """Return the modules that offer names: each package, and its simulator if it has one."""
    return [
        name
        for package in packages
        for name in (package, f"{package}.testing")
        if name in dict(modules(package))
    ]


@pytest.mark.parametrize("name", offering(PACKAGES))
def test_a_package_offers_exactly_what_is_pinned(name: str) -> None:
    module = importlib.import_module(name)

    assert export_faults(name, module.__all__) == []
    assert [each for each in module.__all__ if not hasattr(module, each)] == []


def test_a_changed_export_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(EXPORTS, "raft", ("Config", "Raft"))

    assert export_faults("raft", ["Raft", "Config"]) == []
    assert export_faults("raft", ["Raft", "Log"]) == ["Config is gone", "Log is new"]
    assert export_faults("nobody", []) == ["no line for nobody in EXPORTS"]
