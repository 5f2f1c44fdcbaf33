"""Describes a program's call into Shoal, with its arguments and source line, for reports."""

from __future__ import annotations

import os
import reprlib
import sys
import sysconfig
from collections.abc import Coroutine
from contextvars import Context, ContextVar
from functools import cache
from inspect import CO_VARARGS, CO_VARKEYWORDS, signature
from math import inf
from pathlib import Path
from types import FrameType, FunctionType
from typing import Any, Final

from attrs import define, evolve

from kvstore.codec.codec import decode_result
from shoal.coordination.store import one_key
from shoal.coordination.view import Cache
from shoal.coordination.watch import Watch
from shoal.sync.blocking import Items

_SHOAL: Final = f"{Path(__file__).parent.parent.parent}{os.sep}"
_PLUMBING: Final = tuple(f"{_SHOAL}{name}{os.sep}" for name in ("testing", "engine"))
_PYTHON: Final = f"{sysconfig.get_path('stdlib')}{os.sep}"

#: How a report describes a call: as a verb phrase, and as the prefix of a noun phrase.
_CALL: Final = ("calls ", "")
_ENTER: Final = ("enters the `with` block of ", "entering the `with` block of ")
_EXIT: Final = ("exits the `with` block of ", "exiting the `with` block of ")
_NEXT: Final = ("requests the next item of ", "requesting the next item of ")

#: The methods that `with`, `for` and their async forms call, and their descriptions in a report.
_SPECIAL: Final = {
    "__aenter__": _ENTER,
    "__enter__": _ENTER,
    "__aexit__": _EXIT,
    "__exit__": _EXIT,
    "__anext__": _NEXT,
    "__next__": _NEXT,
}

#: The expressions with which a program creates Shoal's objects, by class name.
_EXPRESSIONS: Final = {
    "Client": "connect(...)",
    "Events": "events()",
    "Leaders": "election(...).observe()",
    "QueryResponses": "query(...)",
}

#: The method that a program calls to acquire an election's leadership or a queue's job.
_ACQUIRING: Final = {"election": ".lead()", "queue": ".take()"}

#: Public methods that only delegate to another method.
_FORWARDING: Final = frozenset({"run_core", "run", "wait_core"})


class _Short(reprlib.Repr):
    """A `repr` that abbreviates values, and omits the default-valued fields of store commands."""

    def repr_instance(self, x: Any, level: int) -> str:
        if isinstance(x, FunctionType):
            return x.__qualname__
        if not type(x).__module__.startswith("kvstore.command"):
            return super().repr_instance(x, level)
        given = [
            f"{name}={self.repr1(value, level - 1)}"
            for name, parameter in signature(type(x)).parameters.items()
            if (value := getattr(x, name, parameter.default)) != parameter.default
        ]
        return f"{type(x).__name__}({', '.join(given)})"


_SHORT: Final = _Short()
_SHORT.maxstring = _SHORT.maxother = 60


@define
class Call:
    """One call that the program makes to a method of Shoal.

    Attributes:
        name: The method's name. For a `with` or `for` statement, the name of the method or class
            that created the statement's object.
        arguments: The values of the parameters that are not keyword-only.
        options: The keyword-only arguments. An argument that has its default value may be omitted.
        source: The location of the call in the program, as " at FILE:LINE"; "" if unknown.
        outcome: The result or the exception; None while the call is in flight.
        ended: The virtual time at which the call returned or raised; infinity while the call is in
            flight.
        template: The format of the call's expression, given the name and the formatted arguments.
        phrases: The words before the expression in `action` and in `signature`.
    """

    name: str
    arguments: list[object]
    options: dict[str, object]
    source: str
    outcome: object = None
    ended: float = inf
    template: str = "{}({})"
    phrases: tuple[str, str] = _CALL

    @property
    def action(self) -> str:
        """The call as a verb phrase, such as "calls name(arguments) at FILE:LINE"."""
        return self.phrases[0] + self._expression()

    @property
    def signature(self) -> str:
        """The call as a noun phrase, such as "name(arguments) at FILE:LINE"."""
        return self.phrases[1] + self._expression()

    def _expression(self) -> str:
        given = [*map(_SHORT.repr, self.arguments)]
        given += [f"{name}={_SHORT.repr(value)}" for name, value in self.options.items()]
        return self.template.format(self.name, ", ".join(given)) + self.source

    def __str__(self) -> str:
        outcome = "no result" if self.ended == inf else _describe(self.outcome)
        return f"{self.action} -> {outcome}" if outcome else self.action


#: The origin of a task that runs only Shoal's code. The first item is the call that created the
#: task, or None if the program created the task directly. The second item is the program's source
#: line.
_ORIGIN: ContextVar[tuple[Call | None, str]] = ContextVar("origin", default=(None, ""))


def _describe(outcome: object) -> str:
    if isinstance(outcome, BaseException):
        return type(outcome).__name__
    if isinstance(outcome, bytes):
        try:
            outcome = decode_result(outcome)
        except Exception:  # noqa: BLE001 - not every response is a result of the store
            return ""
    entry: Any = outcome if hasattr(outcome, "mod_revision") else getattr(outcome, "entry", None)
    if entry is not None and not hasattr(outcome, "expected"):
        return f"{_SHORT.repr(entry.value)}, revision {entry.mod_revision}"
    return _describe_result(outcome)


def _describe_result(outcome: object) -> str:
    kind = type(outcome).__name__
    if hasattr(outcome, "branch"):
        return "succeeded" if outcome.branch else "condition failed"
    if hasattr(outcome, "entries"):
        return "1 entry" if len(outcome.entries) == 1 else f"{len(outcome.entries)} entries"
    if not type(outcome).__module__.startswith("kvstore."):
        return ""
    if kind == "GetOk":
        return "None"
    return "succeeded" if kind.endswith("Ok") else kind


@cache
def _role(file: str, qualified: str) -> str:
    """Classify a function as "program" (the user's code), "api" (a public Shoal method) or "".

    Results are cached by the function's file and qualified name, which are faster to hash than the
    function's code object.
    """
    owner, _, name = qualified.rpartition(".")
    if not file.startswith(_SHOAL):
        return "" if file.startswith(_PYTHON) or "-packages" in file else "program"
    if file.startswith(_PLUMBING) or "<locals>" in owner or not owner:
        return ""
    return "api" if name in _SPECIAL or not (name.startswith("_") or name in _FORWARDING) else ""


def _walk() -> tuple[FrameType | None, str]:
    """Return the frame of the outermost public Shoal method on the stack, and its call site.

    The frame is None if there is no such method. The call site is " at FILE:LINE" in the program
    under test, or "" if the stack has no frame of the program. Frames of installed packages are
    ignored.
    """
    frame: FrameType | None = sys._getframe(2)  # noqa: SLF001 - `inspect.stack` reads all sources
    method = None
    while frame is not None and (code := frame.f_code).co_name != "_run_once":
        role = _role(code.co_filename, code.co_qualname)
        if role == "program":
            name = code.co_filename.rpartition(os.sep)[2]
            return method, f" at {name}:{frame.f_lineno}"
        if role == "api":
            method = frame
        frame = frame.f_back
    return method, ""


def source_line() -> str:
    """Return " at FILE:LINE" for the innermost frame of the program, or "" if there is none.

    Frames of installed packages are ignored.
    """
    return _walk()[1]


def record_origin(work: Coroutine[Any, Any, Any], context: Context) -> None:
    """Record where the simulated program created a new task.

    The record is stored in the task's `context`. The record consists of the program's source line
    and, if applicable, the call to Shoal that was in progress. Only a task that runs one of Shoal's
    coroutines needs the record, because the stack of such a task does not contain the program's
    frames.
    """
    code = getattr(work, "cr_code", None)
    if code is None or not code.co_filename.startswith(_SHOAL):
        return
    if not code.co_filename.startswith(_PLUMBING):
        frame, source = _walk()
        source = source or _ORIGIN.get()[1]
        is_api = _role(code.co_filename, code.co_qualname) == "api"
        call = None if frame is None or is_api else _call_in(frame, source)
        context.run(_ORIGIN.set, (call, source))


def current_call(work: Coroutine[Any, Any, Any]) -> Call:
    """Return a description of the Shoal call that the simulated program is making.

    `work` is the coroutine that the call is about to run.
    """
    frame, source = _walk()
    if not source:
        origin, source = _ORIGIN.get()
        if origin is not None:
            return evolve(origin)
    frame = frame or getattr(work, "cr_frame", None)
    return Call("a method of Shoal", [], {}, source) if frame is None else _call_in(frame, source)


def _call_in(frame: FrameType, source: str) -> Call:
    """Describe the method call that is running in `frame`, as a `Call` with name and arguments."""
    code, values = frame.f_code, frame.f_locals
    names, count = code.co_varnames, code.co_argcount
    end = count + code.co_kwonlyargcount
    owner = values.get(names[0]) if count else None
    if code.co_name in _SPECIAL:
        name, given, template = _creation(owner)
        return Call(name, given, {}, source, template=template, phrases=_SPECIAL[code.co_name])
    arguments = [values.get(name) for name in names[1:count]]
    has_varargs = bool(code.co_flags & CO_VARARGS)
    if has_varargs:
        arguments += values.get(names[end], ())
    defaults = getattr(getattr(type(owner), code.co_name, None), "__kwdefaults__", None) or {}
    options = {
        name: value
        for name in names[count:end]
        if (value := values.get(name)) is not defaults.get(name)
    }
    if code.co_flags & CO_VARKEYWORDS:
        options |= values.get(names[end + has_varargs], {})
    return Call(code.co_name, arguments, options, source)


def _creation(owner: Any) -> tuple[str, list[object], str]:
    """Describe the call with which a program creates `owner`, such as `lock("jobs")`.

    Return the `name`, `arguments` and `template` of a `Call`.
    """
    if isinstance(owner, Items):
        owner = owner._items  # noqa: SLF001 - the asynchronous iterator
    kind, template = type(owner).__name__, "{}({})"
    if kind in _EXPRESSIONS:
        return _EXPRESSIONS[kind], [], "{}"
    if (resource := getattr(owner, "_resource", None)) is not None:
        method = resource.label.partition(" ")[0]
        return method, [resource.name], template + _ACQUIRING.get(method, "")
    if kind == "Registration":
        return "register", [getattr(owner, "_original", owner)._key], template  # noqa: SLF001
    if isinstance(owner, Cache):
        return "view", [owner._prefix], template  # noqa: SLF001
    if isinstance(owner, Watch):
        keys = owner._selection  # noqa: SLF001
        return "watch" if keys == one_key(keys.start or "") else "watch_all", [keys.start], template
    name = getattr(owner, "name", None)
    return kind, [name] if isinstance(name, str) else [], template
