"""`python -O` removes `assert` statements, so they must have no side effects."""

import ast

import pytest

from tests.support.source import FIVE, modules

#: The usual names of calls that consume or change something.
CHANGING = frozenset(
    "add anext append apply close discard feed next poll pop popitem popleft put read readline"  # noqa: SIM905
    " recv remove send setdefault take update wait write".split()
)


def has_effect(node):
    if isinstance(node, ast.Call):
        return getattr(node.func, "attr", getattr(node.func, "id", "")).lstrip("_") in CHANGING
    return isinstance(node, ast.NamedExpr | ast.Await | ast.Yield | ast.YieldFrom)


@pytest.mark.slow
@pytest.mark.parametrize("package", [*FIVE, "shoal"])
def test_no_assert_has_a_side_effect(package):
    found = [
        f"{name}:{node.lineno}"
        for name, source in modules(package)
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Assert) and any(map(has_effect, ast.walk(node.test)))
    ]

    assert found == []
