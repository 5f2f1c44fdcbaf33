"""The servers that embed a node use only the interface in `shoal.node.embedded`."""

import ast
import inspect
from pathlib import Path

import pytest

import shoal
from shoal.node.embedded import EmbeddedNode

ROOT = Path(shoal.__file__).parent
SERVERS = ("frontend", "etcd", "zookeeper", "consul", "demos")
CORES = {"NodeCore", "MemberCore"}


def private_names(tree):
    """Return the private methods that a class defines, and the private attributes it uses."""
    names = {each.name for each in tree.body if isinstance(each, ast.FunctionDef)}
    names |= {each.name for each in tree.body if isinstance(each, ast.AsyncFunctionDef)}
    names |= {each.attr for each in ast.walk(tree) if isinstance(each, ast.Attribute)}
    return {name for name in names if name.startswith("_") and not name.endswith("__")}


def faults(sources):
    own = set()
    for base in EmbeddedNode.__mro__:
        if base.__module__.startswith("shoal."):
            own |= private_names(ast.parse(inspect.getsource(base)).body[0])
    trees = [each for source in sources for each in ast.walk(ast.parse(source))]
    found = [
        f"imports {name.name}"
        for each in trees
        if isinstance(each, ast.ImportFrom)
        for name in each.names
        if name.name in CORES
    ]
    classes = [each for each in trees if isinstance(each, ast.ClassDef)]
    embedding = {"EmbeddedNode", "EmbeddedMember"}
    while subclasses := [c for c in classes if embedding & set(map(ast.unparse, c.bases))]:
        for each in subclasses:
            classes.remove(each)
            embedding.add(each.name)
            found += [f"{each.name} uses {name}" for name in sorted(private_names(each) & own)]
    return found


@pytest.mark.slow
def test_the_servers_use_no_private_name_of_the_node():
    files = [file for name in SERVERS for file in (ROOT / name).rglob("*.py")]

    assert faults(file.read_text(encoding="utf-8") for file in files) == []


@pytest.mark.slow
def test_a_private_override_a_private_attribute_and_a_core_import_are_found():
    source = (
        "from shoal.node.core import NodeCore\n"
        "class A(EmbeddedNode): ...\n"
        "class B(A):\n"
        "    def _end(self): self._service, self._mine\n"
    )

    assert faults([source]) == ["imports NodeCore", "B uses _end", "B uses _service"]
