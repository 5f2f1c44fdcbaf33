"""Finds the earlier versions whose behaviour a command keeps by testing `command_version()`.

A guard that is not found only costs a pause, so the search errs on that side.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from shoal.runtime.node.objects.context import command_version
from shoal.runtime.node.objects.fingerprints import read_source, syntax_of

#: Maximum number of functions that are searched for one command.
_FUNCTIONS_MAX: Final = 200

#: The operators whose result changes after the number, with the version on the left or the right.
_EXCLUSIVE: Final = (ast.Gt, ast.LtE), (ast.Lt, ast.GtE)


class Guards(NamedTuple):
    """See `Code`. `may_exist` also counts uses of `command_version` that are not understood."""

    since: int
    edited_since: int
    may_exist: bool


def find_guards(
    command: Callable[..., Any], lines: list[str], cls: type, versions: tuple[int, int]
) -> Guards:
    lowest, highest = versions
    function = inspect.unwrap(command)
    if lowest == highest or not isinstance(function, FunctionType):
        return Guards(highest, highest, may_exist=False)

    def since(guarded: set[int]) -> int:
        return next((it for it in range(highest, lowest, -1) if it not in guarded), lowest)

    found = [_guarded(function, lines), *(_guarded(it, None) for it in _reachable(function, cls))]
    everywhere = set[int]().union(*filter(None, found))
    return Guards(
        since(everywhere), since(found[0] or set()), highest in everywhere or None in found
    )


def _guarded(function: FunctionType, lines: list[str] | None) -> set[int] | None:
    """Return the versions at which the function's behaviour changes; None if that is unknown."""
    scope = _scope(function)
    names = {name for name, value in scope.items() if value is command_version}
    if not names and "command_version" not in _names(function.__code__):
        return set()
    tree = syntax_of(function, read_source(function) if lines is None else lines)
    if tree is None:
        return None
    names.add("command_version")

    def is_call(node: ast.AST) -> bool:
        target = getattr(node, "func", None)
        return getattr(target, "attr", getattr(target, "id", "")) in names

    variables = {
        getattr(node.targets[0], "id", None)
        for node in ast.walk(tree)
        if isinstance(node, ast.Assign) and is_call(node.value)
    }
    found = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Compare):
            pair = node.left, node.comparators[0]
            for (version, other), exclusive in zip((pair, pair[::-1]), _EXCLUSIVE, strict=True):
                number = getattr(other, "value", scope.get(getattr(other, "id", "")))
                is_version = is_call(version) or getattr(version, "id", "") in variables
                if is_version and isinstance(number, int):
                    found.add(max(2, number + isinstance(node.ops[0], exclusive)))
    return found or None


def _names(code: CodeType) -> set[str]:
    nested = (_names(each) for each in code.co_consts if isinstance(each, CodeType))
    return set(code.co_names).union(*nested)


def _scope(function: FunctionType) -> dict[str, Any]:
    """Return the global and closure variables that a function may refer to."""
    known = function.__globals__
    scope = {name: known[name] for name in sorted(_names(function.__code__)) if name in known}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # the variable is not assigned yet
            scope[name] = cell.cell_contents
    return scope


def _reachable(command: FunctionType, cls: type) -> Iterator[FunctionType]:
    """Yield the functions, and the methods of `cls`, that a command refers to at any depth."""
    found = [command]
    for function in found:
        names, scope = sorted(_names(function.__code__)), _scope(function)
        scope.pop("__class__", None)
        owners = [cls, *(it for it in scope.values() if isinstance(it, (ModuleType, type)))]
        owners += cls.__mro__ if "super" in names else ()
        members = (inspect.getattr_static(it, name, None) for it in owners for name in names)
        for value in (*scope.values(), *members):
            helper = value.fget if isinstance(value, property) else value
            helper = helper.__func__ if isinstance(helper, (staticmethod, classmethod)) else helper
            helper = inspect.unwrap(helper) if isinstance(helper, FunctionType) else None
            is_new = helper is not command_version and helper not in found
            if isinstance(helper, FunctionType) and is_new and len(found) < _FUNCTIONS_MAX:
                found.append(helper)
                yield helper
