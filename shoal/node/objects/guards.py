"""Finds the earlier versions whose behaviour a command keeps by testing `command_version()`.

A guard that is not found only costs a pause, so the search errs on that side.
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Iterator
from contextlib import suppress
from types import CodeType, FunctionType, ModuleType
from typing import Any, Final

from shoal.node.objects.context import command_version
from shoal.node.objects.fingerprints import read_source, syntax_of

#: Maximum number of functions that are searched for one command.
_FUNCTIONS_MAX: Final = 200


def find_guards(
    command: Callable[..., Any], lines: list[str], cls: type, versions: tuple[int, int]
) -> tuple[int, int]:
    """Return `Code.since` and `Code.edited_since` for a command of `cls`."""
    lowest, highest = versions
    function = inspect.unwrap(command)
    if lowest == highest or not isinstance(function, FunctionType):
        return highest, highest

    def since(guarded: set[int]) -> int:
        return next((it for it in range(highest, lowest, -1) if it not in guarded), lowest)

    own = _guarded(function, lines)
    helpers = (_guarded(each, None) or () for each in _reachable(function, cls))
    return since(set(own or ()).union(*helpers)), lowest if own is None else since(own)


def _guarded(function: FunctionType, lines: list[str] | None) -> set[int] | None:
    """Return the versions at which the function's behaviour changes; None if that is unknown."""
    names = {name for name, value in _scope(function).items() if value is command_version}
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
        match node:
            case ast.Compare(left, [operator], [ast.Constant(int(number))]):
                is_exclusive = isinstance(operator, (ast.Gt, ast.LtE))
            case ast.Compare(ast.Constant(int(number)), [operator], [left]):
                is_exclusive = isinstance(operator, (ast.Lt, ast.GtE))
            case _:
                continue
        if is_call(left) or getattr(left, "id", "") in variables:
            found.add(max(2, number + is_exclusive))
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
