"""The servers that embed a node pass hooks to it. Ruff keeps them from its private names."""

import re
from pathlib import Path

import pytest

import shoal
import shoal.consul.testing

ROOT = Path(shoal.__file__).parent


def test_only_the_node_inherits_from_a_core():
    pattern = re.compile(r"^class (\w+)\([^)]*\b(?:Node|Member)Core\b", re.MULTILINE)
    sources = (file.read_text(encoding="utf-8") for file in ROOT.rglob("*.py"))

    assert [name for source in sources for name in pattern.findall(source)] == ["NodeCore"]


@pytest.mark.slow
def test_the_node_of_a_consul_test_server_has_the_members_of_a_node():
    with shoal.consul.testing.server() as consul:
        node = consul.agent.node

        assert node.address == node.core.address
        assert (node.put, node.leave) == (node.core.put, node.core.leave)
