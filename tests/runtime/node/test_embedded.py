"""The servers that embed a node pass hooks to it. Ruff keeps them from its private names."""

import re
from pathlib import Path

import shoal

ROOT = Path(shoal.__file__).parent


def test_only_the_node_inherits_from_a_core():
    pattern = re.compile(r"^class (\w+)\([^)]*\b(?:Node|Member)Core\b", re.MULTILINE)
    sources = (file.read_text(encoding="utf-8") for file in ROOT.rglob("*.py"))

    assert [name for source in sources for name in pattern.findall(source)] == ["NodeCore"]
