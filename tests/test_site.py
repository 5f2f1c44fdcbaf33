"""The manual's site builds without warnings, and its API reference is complete."""

import ast
import inspect
import re
import runpy
from importlib import import_module

import pytest

from tests.manual import ROOT
from tests.test_exports import EXPORTS
from tests.test_layout import PACKAGES

BUILD = runpy.run_path(str(ROOT / "docs" / "site" / "build.py"))


def public_names(module):
    """Yield each exported name, and each method and property, including inherited ones."""
    own = [
        name
        for name, value in vars(module).items()
        if not name.startswith("_") and getattr(value, "__module__", "") == module.__name__
    ]
    for name in getattr(module, "__all__", own):
        value = getattr(module, name)
        if inspect.ismodule(value):
            assert value.__name__ in BUILD["MODULES"]
            continue
        yield name
        for base in value.__mro__ if inspect.isclass(value) else ():
            if base.__module__.partition(".")[0] in {*PACKAGES, "shoal"}:
                for member, item in vars(base).items():
                    is_method = inspect.isroutine(item) or isinstance(item, property)
                    if is_method and not member.startswith("_") and member in dir(value):
                        yield f"{name}.{member}"


def test_every_module_with_pinned_exports_has_a_page():
    assert set(EXPORTS) <= set(BUILD["MODULES"])


# These scripts only start a command of `shoal`, under the script's own name and flags.
LAUNCHERS = {"cluster.py", "consul.py", "coordinates.py", "replicated_kv.py", "serf_agent.py"}


def test_examples_import_only_documented_modules():
    imported = set()
    for path in (ROOT / "examples").glob("*.py"):
        for node in () if path.name in LAUNCHERS else ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.ImportFrom):
                imported.add(node.module)
            elif isinstance(node, ast.Import):
                imported.update(alias.name for alias in node.names)
    ours = {name for name in imported if name.partition(".")[0] in {*PACKAGES, "shoal"}}

    assert "shoal" in ours
    assert ours <= set(BUILD["MODULES"])


@pytest.mark.slow
def test_the_api_reference_has_every_public_name(tmp_path):
    assert BUILD["main"](tmp_path) == 0

    missing = []
    for module in BUILD["MODULES"]:
        html = (tmp_path / "site" / "api" / f"{module}.html").read_text(encoding="utf-8")
        anchors = set(re.findall(r'id="([\w.]+)"', html))
        anchors |= {re.sub(r"(\.\w+)\1$", r"\1", anchor) for anchor in anchors}  # see `SHADOWED`
        names = [f"{module}.{name}" for name in public_names(import_module(module))]
        assert names, module
        missing += [name for name in names if name not in anchors]
    assert missing == []
