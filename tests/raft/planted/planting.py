"""Plants a bug by recompiling a function from its source with one edit.

The function object keeps its identity and only its code is swapped, so every reference to it
(handler tables, bound methods, live servers) runs the changed code until the bug is removed.
"""

from __future__ import annotations
import __future__

import inspect
import textwrap
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from importlib import import_module
from itertools import groupby
from types import CodeType, FunctionType
from typing import Any

from attrs import frozen


class NotThere(Exception):
    """The text that an edit replaces is not in the source exactly once; update the bug."""


@frozen
class Edit:
    """One change to one function.

    Attributes:

        where: The function, as `module:Class.name`.
        before: Source text that occurs exactly once in the function.
        after: The replacement text.
    """

    where: str
    before: str
    after: str

    def function(self) -> FunctionType:
        """Return the function that is changed."""
        module, _, path = self.where.partition(":")
        found: Any = import_module(module)
        for name in path.split("."):
            found = inspect.getattr_static(found, name)
        return _function(found)

    def apply(self, source: str) -> str:
        """Return the changed source.

        Raises:

            NotThere: `before` does not occur exactly once in `source`.
        """
        if (times := source.count(self.before)) != 1:
            raise NotThere(f"{self.where} has {times} times:\n{self.before}")
        return source.replace(self.before, self.after)


def _changed(edits: Iterable[Edit]) -> CodeType:
    """Return the code of a function with some edits."""
    edits = list(edits)
    function = edits[0].function()
    source = textwrap.dedent(inspect.getsource(function))
    for edit in edits:
        source = edit.apply(source)
    flags = __future__.annotations.compiler_flag
    namespace = dict(function.__globals__)
    exec(compile(source, f"<planted in {edits[0].where}>", "exec", flags), namespace)
    return _function(namespace[function.__name__]).__code__


def _function(found: Any) -> FunctionType:
    """Return the function underlying a property, class method or static method."""
    found = getattr(found, "fget", found)
    found = getattr(found, "__func__", found)
    assert isinstance(found, FunctionType), found
    return found


@frozen
class Bug:
    """A bug that can be planted.

    Attributes:

        name: A short name for the command line.
        what: A description of the bug and its consequence.
        edits: The source changes that introduce the bug.
        killers: The tests that the bug must fail, as `module::name` within tests/raft.
    """

    name: str
    what: str
    edits: tuple[Edit, ...]
    killers: tuple[str, ...]

    @contextmanager
    def planted(self) -> Iterator[None]:
        """Plant the bug for the duration of the block.

        Raises:

            NotThere: An edit does not match the source.
        """
        with ExitStack() as undo:
            # By function: the edits of one are made together, or the last would undo the others.
            for _, group in groupby(self.edits, key=lambda edit: edit.where):
                edits = list(group)
                function, code = edits[0].function(), _changed(edits)
                undo.callback(setattr, function, "__code__", function.__code__)
                function.__code__ = code
            yield
