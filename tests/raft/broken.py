"""Mutation testing: applies one mutation at a time to a module, and lists the survivors.

Run `python -m tests.raft.broken raft.server.log`. Mutations change comparisons, conditions, numbers
and statements with side effects. A surviving mutation either reveals a missing test or has no
observable effect, for example in an optimisation or a redundant check. `tests.raft.planted`
contains specific, named bugs.
"""

from __future__ import annotations

import argparse
import ast
import inspect
import os
import resource
import time
from collections.abc import Callable, Iterator
from copy import copy
from functools import partial
from importlib import import_module
from pkgutil import walk_packages
from types import CodeType, FunctionType, ModuleType
from typing import Any, TypeAlias

import pytest
from coverage import Coverage
from hypothesis import settings

import tests.raft
from tests.conftest import LEFT_OUT
from tests.raft.planted.killing import calls, time_limit

ABOUT_RULES = ("membership", "server", "sessions", "test_paper", "test_promotion", "test_raft")
#: Seconds that a test may take: those that take longer notice much, but not what it is about.
QUICK = 0.5
#: Seconds after which a broken place is taken for one that keeps a test from ending.
ENDLESS = 10.0
#: Bytes that a test may take, as such a place may fill the memory.
MEMORY = 4 << 30

PAIRS: tuple[tuple[type[ast.AST], type[ast.AST]], ...] = (
    (ast.Lt, ast.LtE),
    (ast.Gt, ast.GtE),
    (ast.Eq, ast.NotEq),
    (ast.Is, ast.IsNot),
    (ast.In, ast.NotIn),
    (ast.Add, ast.Sub),
    (ast.Mult, ast.FloorDiv),
)
OTHERS = {one: other for pair in PAIRS for one, other in (pair, pair[::-1])}
NAMES = {"min": "max", "max": "min", "any": "all", "all": "any"}
#: Messages, checks for tests, and what is evaluated once, when a function is defined.
NOT_BROKEN = (ast.Assert, ast.Raise, ast.JoinedStr, ast.arguments)

Test: TypeAlias = Callable[[], object]


def broken(node: ast.AST) -> Iterator[ast.AST]:
    """Yield the mutations of an AST node, if it has any."""
    match node:
        case ast.BoolOp(op, values):
            for i in range(len(values)):
                rest = values[:i] + values[i + 1 :]
                yield ast.BoolOp(op, rest) if len(rest) > 1 else rest[0]
        case ast.UnaryOp(ast.Not(), operand):
            yield operand
        case ast.Constant(bool(value)):
            yield ast.Constant(not value)
        case ast.Constant(int(value) | float(value)):
            yield ast.Constant(value + 1)
        case ast.Call(ast.Name(name), arguments, keywords) if name in NAMES:
            yield ast.Call(ast.Name(NAMES[name], ast.Load()), arguments, keywords)
        case ast.If(_, body, orelse):
            yield from (ast.If(ast.Constant(value), body, orelse) for value in (False, True))
        case ast.IfExp(_, yes, no):
            yield from (yes, no)
        case ast.Expr(ast.Call()) | ast.Return(None) | ast.Continue() | ast.Break():
            yield ast.Pass()
        case ast.AugAssign() | ast.Assign([ast.Attribute() | ast.Subscript()]):
            yield ast.Pass()
        case _ if type(node) in OTHERS:
            yield OTHERS[type(node)]()


def places(node: ast.AST) -> Iterator[tuple[ast.AST, ast.AST, Callable[[Any], None]]]:
    """Yield each descendant of a node, with its location and a function that replaces it."""
    for field, value in ast.iter_fields(node):
        inside = value if isinstance(value, list) else [value]
        for i, child in enumerate(inside):
            if (
                not isinstance(child, ast.AST)
                or isinstance(child, NOT_BROKEN)
                or field in ("annotation", "returns", "decorator_list")
                or getattr(child, "name", "") in ("check_invariants", "__repr__")
            ):
                continue
            put = (
                partial(value.__setitem__, i) if value is inside else partial(setattr, node, field)
            )
            yield child, child if hasattr(child, "lineno") else node, put
            yield from places(child)


def codes(code: CodeType) -> Iterator[CodeType]:
    """Yield the code of everything that a module or class defines."""
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield constant
            yield from codes(constant)


def functions(module: ModuleType) -> Iterator[FunctionType]:
    """Yield the functions of a module and of its classes."""
    kinds = [item for item in vars(module).values() if isinstance(item, type)]
    for holder in (module, *(kind for kind in kinds if kind.__module__ == module.__name__)):
        for item in vars(holder).values():
            found = getattr(item, "fget", getattr(item, "__func__", item))
            if isinstance(found, FunctionType) and found.__module__ == module.__name__:
                yield found


def quick_tests() -> Iterator[Test]:
    """Yield the tests of protocol rules. Tests that need a fixture other than `seed` will fail."""
    for info in walk_packages(tests.raft.__path__, "tests.raft."):
        if info.name.split(".")[2] not in ABOUT_RULES or ".test_" not in info.name:
            continue
        for name, test in vars(import_module(info.name)).items():
            marks = {mark.name for mark in getattr(test, "pytestmark", [])}
            if not name.startswith("test_") or marks & LEFT_OUT.keys():
                continue
            seed = {"seed": 0} if "seed" in inspect.signature(test).parameters else {}
            yield from (partial(test, **seed, **arguments) for arguments in calls(test))


def passes(test: Test, seconds: float) -> bool:
    """Return whether a test passes in time."""
    try:
        with time_limit(seconds):
            test()
    except (Exception, pytest.fail.Exception):  # noqa: BLE001  # broken code may raise anything
        return False
    return True


def reach(files: list[str]) -> dict[tuple[str, int], list[Test]]:
    """Return the tests that execute each line of `files`, fastest first."""
    coverage = Coverage(data_file=None, include=files, config_file=False)
    taken: dict[str, tuple[float, Test]] = {}
    for number, test in enumerate(quick_tests()):
        begin = time.process_time()
        with coverage.collect():
            coverage.switch_context(str(number))
            passed = passes(test, QUICK)
        if passed:
            taken[str(number)] = time.process_time() - begin, test
    order = sorted(taken, key=lambda number: taken[number][0])
    data = coverage.get_data()
    return {
        (file, line): [taken[number][1] for number in order if number in numbers]
        for file in files
        for line, numbers in data.contexts_by_lineno(file).items()
    }


def is_noticed(module: ModuleType, code: CodeType, suite: list[Test]) -> bool:
    """Return whether a test in `suite` fails in a child process with the mutated `code`."""
    if (child := os.fork()) == 0:
        resource.setrlimit(resource.RLIMIT_AS, (MEMORY, MEMORY))
        changed = {each.co_qualname: each for each in codes(code)}
        for function in functions(module):
            if function.__qualname__ in changed:
                function.__code__ = changed[function.__qualname__]
        os._exit(not all(passes(test, ENDLESS) for test in suite))
    return os.waitpid(child, 0)[1] != 0


def survivors(module: ModuleType, reached: dict[tuple[str, int], list[Test]]) -> Iterator[str]:
    """Yield each mutation that no test detects."""
    file, tree = module.__file__ or "", ast.parse(inspect.getsource(module))
    definitions = (each for each in tree.body if isinstance(each, ast.ClassDef | ast.FunctionDef))
    for node, at, put in [place for each in definitions for place in places(each)]:
        line: int = at.lineno  # type: ignore[attr-defined]  # what has none is in what has one
        for other in broken(node):
            before = ast.unparse(at).partition("\n")[0]
            changed = ast.fix_missing_locations(ast.copy_location(copy(other), at))
            put(changed)
            after = ast.unparse(changed if at is node else at).partition("\n")[0]
            code = compile(tree, file, "exec")
            put(node)
            if not is_noticed(module, code, reached.get((file, line), [])):
                yield f"{file}:{line}: {before}\n    {after}"


def main() -> None:
    """Parse the command line, and print the surviving mutations."""
    parser = argparse.ArgumentParser(prog="python -m tests.raft.broken", description=__doc__)
    parser.add_argument("modules", nargs="+", type=import_module, help="such as raft.server.log")
    modules: list[ModuleType] = parser.parse_args().modules
    settings.load_profile("few")
    reached = reach([module.__file__ or "" for module in modules])
    for module in modules:
        for survivor in survivors(module, reached):
            print(survivor, flush=True)


if __name__ == "__main__":
    main()
