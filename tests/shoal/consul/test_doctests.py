"""The examples that stand in docstrings."""

from __future__ import annotations

import doctest
import importlib
import pkgutil

import pytest

import shoal.consul

MODULES = [each.name for each in pkgutil.walk_packages(shoal.consul.__path__, "shoal.consul.")]


@pytest.mark.parametrize("name", MODULES)
def test_the_examples_of_a_module_are_true(name: str) -> None:
    assert doctest.testmod(importlib.import_module(name)).failed == 0
