"""Packages import their names lazily, with no visible difference."""

from __future__ import annotations

import importlib

import pytest

from tests.support.source import PACKAGES, ROOT


@pytest.mark.parametrize("name", PACKAGES)
def test_a_package_lists_and_has_all_its_names_and_modules(name: str) -> None:
    package = importlib.import_module(name)

    assert set(package.__all__) <= set(dir(package))
    assert all(hasattr(package, each) for each in package.__all__)
    assert package.errors is importlib.import_module(f"{name}.errors")


@pytest.mark.parametrize("name", PACKAGES)
def test_a_module_with_a_missing_dependency_names_it(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def load(module: str) -> None:
        raise ModuleNotFoundError(f"{module} needs hypothesis", name="hypothesis")

    package = importlib.import_module(name)
    monkeypatch.setattr(package, "_import", load)

    with pytest.raises(ModuleNotFoundError, match="needs hypothesis"):
        _ = package.not_loaded_yet


@pytest.mark.parametrize("name", [*PACKAGES, "raft.sessions"])
@pytest.mark.parametrize("absent", ["nothing_of_this_name", "_private"])
def test_a_name_that_is_not_there_is_missed_as_in_any_module(name: str, absent: str) -> None:
    package = importlib.import_module(name)

    with pytest.raises(AttributeError, match=f"module '{name}' has no attribute '{absent}'"):
        getattr(package, absent)


def test_all_packages_load_names_in_the_same_way() -> None:
    sources = [(ROOT / name / "__init__.py").read_text() for name in PACKAGES]

    assert len({source[source.index("\n_HOME_OF") :] for source in sources}) == 1
