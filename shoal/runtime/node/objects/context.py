"""The time, random numbers and version of the current command, which all servers share."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextvars import ContextVar
from random import Random, SystemRandom
from typing import Final

from attrs import define

from raft.statemachine.replicated.control import VERSION_MAX


@define
class CommandContext:
    """The timestamp and the random seed of one call of a `@shoal.writes` method.

    Both are derived from the Raft log, so they are the same on every server.
    """

    time: float
    seed: int
    random: Random | None = None


#: Each is a list whose one item is removed when the call ends, because a thread that the method has
#: started may inherit the variable.
CURRENT: Final[ContextVar[Sequence[CommandContext]]] = ContextVar("shoal_command", default=())
VERSION: Final[ContextVar[Sequence[int]]] = ContextVar("shoal_version", default=())


def command_time() -> float:
    """Return the time at which the leader accepted the current command, as a Unix timestamp.

    The time never decreases from one command of a replicated object to the next. Outside a
    `@shoal.writes` method that a server executes, for example in a read or a unit test, this
    function returns `time.time()`.
    """
    context = next(iter(CURRENT.get()), None)
    return time.time() if context is None else context.time


def command_version() -> int:
    """Return the version of the replicated class that is in force for the current command or read.

    A class declares `version = 2` and tests `command_version() >= 2` to keep both behaviours. The
    result is 1 until every server runs version 2, and stays 1 for commands that were logged
    earlier. In a direct call of the method, as in a unit test, the result is the highest possible
    version.
    """
    return next(iter(VERSION.get()), VERSION_MAX)


def command_random() -> Random:
    """Return a random number generator for use in a replicated object's command.

    The generator is a `random.Random`. For a given command, every server uses the same seed, and so
    generates the same numbers. The numbers are not suitable for secrets. If no command is running,
    this function returns a `random.SystemRandom`.
    """
    context = next(iter(CURRENT.get()), None)
    if context is None:
        return SystemRandom()
    if context.random is None:
        context.random = Random(context.seed)
    return context.random
