"""The manual's site builds without warnings, and its API reference is complete."""

import ast
import inspect
import re
import runpy
import subprocess
import sys
from types import SimpleNamespace

import pytest

from tests.manual import ROOT
from tests.support.source import PACKAGES

SITE = ROOT / "docs" / "site"
reference = SimpleNamespace(**runpy.run_path(str(SITE / "reference.py")))


def test_every_public_class_function_and_method_has_a_docstring():
    bare = []
    for module in reference.MODULES:
        for name, value in reference.exported(module).items():
            if inspect.isclass(value) or inspect.isfunction(value):
                shown = reference.methods(f"{module}.{name}", value)
                items = {f".{each}": getattr(value, each) for each in shown}
                items[""] = value
                bare += [
                    f"{module}.{name}{tail}" for tail in items if not inspect.getdoc(items[tail])
                ]

    assert bare == []


def test_no_internal_constructor_is_documented():
    documented = [
        f"{module}.{name}"
        for module in reference.MODULES
        for name, value in reference.exported(module).items()
        if reference.has_internal_constructor(name, value) and "Args:" in (value.__doc__ or "")
    ]

    assert documented == []


def test_names_are_listed_as_programs_import_them():
    headings = re.findall(r"heading: ([\w.]+)", reference.render("shoal.coordination.txn"))

    assert {"shoal.txn", "shoal.txn.put"} <= set(headings)
    assert [each for each in headings if "coordination" in each] == []
    assert "#shoal.coordination.txn.put)" in reference.link_names("`txn.put(key)`", "how-to/a.md")


@pytest.mark.slow
@pytest.mark.parametrize("path", reference.FIRST)
def test_a_class_begins_with_its_main_members_and_omits_only_internal_ones(path):
    module, _, name = path.rpartition(".")
    value = reference.exported(module)[name]
    first, internal = reference.FIRST[path].split(), reference.hidden(path, value)
    if name == "ReplicatedStateMachine":
        first = [each for each in first if each not in ("application", "applier")]

    shown = reference.members(path, value)

    assert shown[: len(first)] == first
    assert {each for each in dir(value) if each[0] != "_"} - set(shown) <= internal
    assert not set(shown) & internal


def test_a_guide_links_each_public_name_once_in_a_section():
    text = "`node.lock(name)`, `Node.lock`, [`Node`](x.md), `other`\n```\n`Node`\n```\n## `Node`\n"
    link = "(../api/node.md#shoal.Node.lock)"

    assert reference.link_names(text + "`shoal.Node.lock`", "how-to/a.md") == (
        text.replace("`node.lock(name)`", f"[`node.lock(name)`]{link}")
        + f"[`shoal.Node.lock`]{link}"
    )


def test_every_package_and_its_simulator_have_a_page():
    assert {*PACKAGES, *(f"{name}.testing" for name in PACKAGES)} <= set(reference.contents())


def test_the_contents_list_every_page():
    docs = ROOT / "docs"
    pages = {path.relative_to(docs).as_posix() for path in docs.rglob("*.md")}
    linked = re.findall(r"\]\((.*?)\)", (docs / "contents.md").read_text("utf-8"))

    assert pages - set(linked) == {"contents.md"}


def test_examples_import_only_documented_modules():
    imported = set()
    for path in (ROOT / "examples").rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_bytes())):
            if isinstance(node, ast.ImportFrom) and not node.level:
                imported.add(node.module)
            elif isinstance(node, ast.Import):
                imported.update(alias.name for alias in node.names)
    ours = {name for name in imported if name.partition(".")[0] in {*PACKAGES, "shoal"}}

    assert "shoal" in ours
    assert ours <= set(reference.MODULES)


@pytest.mark.slow
def test_the_api_reference_has_every_public_name(tmp_path):
    subprocess.run([sys.executable, SITE / "build.py", tmp_path], check=True)

    anchors = {
        f"api/{page.stem}.md#{anchor}"
        for page in (tmp_path / "site" / "api").glob("*.html")
        for anchor in re.findall(r'id="([\w.]+)"', page.read_text(encoding="utf-8"))
    }
    assert set(reference.targets().values()) - anchors == set()
    page = re.sub(r"<[^>]*>|\s", "", (tmp_path / "site/api/recipes.html").read_text("utf-8"))
    assert "shoal.Lock" in page
    assert "Lock(store" not in page
    assert "ProcessBound" not in page
    page = (tmp_path / "site/api/raft.statemachine.html").read_text("utf-8")
    server = re.findall(r'id="raft\.statemachine\.InlineStateMachine\.(\w+)"', page)
    assert server[:2] == ["submit", "query"]
    assert "note_change" not in server
    internal = r"ROOM_BYTES|shared\.look_up|pace_probe|trim_log|check_pace|constructed_with"
    internal += r"|HostMonitor\.(due|health_of)|Extended\.apply"
    assert [each for each in anchors if re.search(internal, each)] == []
    page = re.sub(r"<[^>]*>|\s", "", (tmp_path / "site/api/raft.groups.html").read_text("utf-8"))
    assert "HostMonitor(replicas" not in page
