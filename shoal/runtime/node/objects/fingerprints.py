"""Fingerprints of commands, which tell whether two servers run the same code.

A fingerprint is `KIND:HASH`, and only fingerprints of one kind are comparable. The kind `source`
hashes the syntax tree in a form that is the same in every Python version. Code without a source
file has its bytecode hashed instead, and its kind names the interpreter.

Fingerprints are stored in the log, so the hashed form must never change.
"""

from __future__ import annotations

import ast
import dis
import inspect
import linecache
import sys
import warnings
from collections.abc import Callable
from functools import lru_cache
from hashlib import sha256
from types import CodeType
from typing import Any, Final

_IGNORED: Final = frozenset({"ctx", "kind", "type_comment", "simple"})
_DOCUMENTED: Final = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)


def read_source(function: Callable[..., Any]) -> list[str]:
    """Return the lines of the file that defines `function`, or [] if there is none.

    Call this at import: a deploy may replace the file while the process is running.
    """
    function = inspect.unwrap(function)
    if not inspect.isfunction(function):
        return []
    linecache.checkcache(function.__code__.co_filename)
    return linecache.getlines(function.__code__.co_filename, function.__globals__)


def fingerprint(function: Callable[..., Any], lines: list[str]) -> str:
    """Return the fingerprint of the parameters, other decorators and body of `function`."""
    if inspect.isfunction(inner := inspect.unwrap(function)):
        function = inner
    code = function.__code__
    if found := _of_source("".join(lines), code.co_name, code.co_firstlineno):
        return found
    defaults = [*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()]
    form = _bytecode(code), code.co_varnames, list(map(_constant, defaults))
    return _hash(sys.implementation.cache_tag, form)


def syntax_of(function: Callable[..., Any], lines: list[str]) -> ast.FunctionDef | None:
    """Return the syntax tree of `function`, if `lines` contain it."""
    code = function.__code__
    return _functions("".join(lines)).get((code.co_name, code.co_firstlineno))


def differ(first: str, second: str) -> bool:
    """Return whether two fingerprints are comparable and different. "" is not comparable."""
    return first != second and first.partition(":")[0] == second.partition(":")[0]


def _hash(kind: str, form: object) -> str:
    return f"{kind}:{sha256(ascii(form).encode()).hexdigest()[:12]}"


@lru_cache(maxsize=8)
def _functions(source: str) -> dict[tuple[str, int], ast.FunctionDef]:
    try:
        with warnings.catch_warnings(action="ignore"):  # the import has already shown them
            tree = ast.parse(source)
    except (SyntaxError, ValueError):
        return {}
    return {
        (node.name, min([node.lineno, *(each.lineno for each in node.decorator_list)])): node
        for node in ast.walk(tree)
        if isinstance(node, ast.FunctionDef)
    }


@lru_cache(maxsize=1024)
def _of_source(source: str, name: str, line: int) -> str:
    node = _functions(source).get((name, line))
    if node is None:
        return ""
    decorators = [each for each in node.decorator_list if not _is_writes(each)]
    return _hash("source", [_form(node.args), _form(decorators), _form(_body(node))])


def _is_writes(decorator: ast.expr) -> bool:
    target = decorator.func if isinstance(decorator, ast.Call) else decorator
    return getattr(target, "attr", getattr(target, "id", "")) == "writes"


def _body(node: ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef) -> list[ast.stmt]:
    return node.body if ast.get_docstring(node, clean=False) is None else node.body[1:]


def _form(node: Any) -> object:
    """Convert a syntax tree to lists. Empty fields are omitted, because Python adds new ones."""
    if isinstance(node, list):
        return list(map(_form, node))
    if isinstance(node, ast.Constant):
        return ["Constant", node.value]
    if isinstance(node, ast.JoinedStr):  # Python versions split an f-string's text differently
        parts: list[object] = [""]
        for part in node.values:
            if isinstance(part, ast.Constant):
                parts[-1] = f"{parts[-1]}{part.value!s}"
            else:
                parts += [_form(part), ""]
        return ["JoinedStr", parts]
    if not isinstance(node, ast.AST):
        return node
    fields = dict(ast.iter_fields(node))
    if isinstance(node, _DOCUMENTED):
        fields["body"] = _body(node)
    kept = sorted(key for key, value in fields.items() if value not in (None, []))
    return [type(node).__name__, [[key, _form(fields[key])] for key in kept if key not in _IGNORED]]


def _bytecode(code: CodeType) -> list[object]:
    """Return the instructions of `code`, without what depends on its layout in lines."""
    kept = [
        each for each in dis.get_instructions(code) if each.opname not in ("NOP", "EXTENDED_ARG")
    ]
    return [
        (each.opname, sum(other.offset < each.argval for other in kept))
        if each.opcode in dis.hasjrel
        else (each.opname, _constant(each.argval))
        for each in kept
    ]


def _constant(value: object) -> object:
    if isinstance(value, CodeType):
        return _bytecode(value)
    if isinstance(value, (tuple, frozenset)):
        items = [ascii(_constant(item)) for item in value]
        return items if isinstance(value, tuple) else sorted(items)
    is_literal = value is None or isinstance(value, (int, float, complex, str, bytes))
    return value if is_literal else type(value).__name__
