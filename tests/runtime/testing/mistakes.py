"""Plants a bug in a correct program, and runs either version with its test."""

from __future__ import annotations

import inspect
import sys
import time
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any
from uuid import uuid4

from attrs import frozen

import shoal
from kvstore.commands import Operation, Touch
from shoal.testing import Cluster
from shoal.testing.runner.decorator import play

Program = Callable[..., Coroutine[Any, Any, None]]
Promise = Callable[[Cluster], Awaitable[None] | None]


@frozen
class Case:
    """A correct program and a bug to plant in it.

    Attributes:

        program: The correct program.
        promise: The program's test.
        mistake: A description of the bug.
        source: A public report of such a bug, if one is known.
        changes: Pairs of source text and its replacement.
        moved: The prefixes of two lines. The first line is moved in front of the second.
        part: The function to modify, if it is not the program itself.
        seed: A seed that detected the bug when the case was written.
    """

    program: Program
    promise: Promise
    mistake: str
    source: str = ""
    changes: Sequence[tuple[str, str]] = ()
    moved: tuple[str, str] | None = None
    part: Callable[..., object] | None = None
    seed: int = 1

    @property
    def name(self) -> str:
        """The name of the program's function, or of its module if the function is `main`."""
        name = self.program.__name__
        return self.program.__module__.rpartition(".")[2] if name == "main" else name

    def wrong(self) -> Program:
        """Return the program with the bug planted."""
        text = inspect.getsource(self.part or self.program)
        if self.moved is not None:
            text = _move(text, *self.moved)
        for old, new in self.changes:
            text = _replace(text, old, new)
        if self.part is not None:
            text += "\n\n" + inspect.getsource(self.program)
        # No module has this one by name: each process would get the right one from a fresh copy.
        names: dict[str, Any] = vars(sys.modules[self.program.__module__]) | {
            "__name__": "wrong",
            "Touch": Touch,
            "one_by_one": one_by_one,
            "time": time,
            "uuid4": uuid4,
        }
        exec(compile(text, f"<{self.name}, which {self.mistake}>", "exec"), names)
        wrong: Program = names[self.program.__name__]
        return wrong


def _replace(text: str, old: str, new: str) -> str:
    """Replace text that occurs exactly once, and indent any additional lines to match."""
    assert text.count(old) == 1, f"it is there {text.count(old)} times: {old}"
    before, _, after = text.partition(old)
    line = before.rpartition("\n")[2]
    return before + new.replace("\n", "\n" + line[: len(line) - len(line.lstrip())]) + after


def _move(text: str, line: str, to: str) -> str:
    """Move a line in front of another."""
    (moved,) = [each for each in text.splitlines() if each.lstrip().startswith(line)]
    return _replace(text.replace(f"{moved}\n", ""), to, f"{moved.lstrip()}\n{to}")


async def one_by_one(node: shoal.Node, *operations: Operation) -> None:
    """Execute a transaction's operations one at a time, without atomicity."""
    for operation in operations:
        await node.transact(operation)


def run(program: Program, promise: Promise, seed: int) -> Cluster:
    """Run a program with one seed, and its test."""

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=1.5)
        if (checked := promise(cluster)) is not None:
            await checked

    return play(test, seed, ("n1", "n2", "n3"))
