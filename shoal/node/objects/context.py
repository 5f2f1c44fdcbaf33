"""Provides the current command's time and random numbers, which are the same on all servers."""

from __future__ import annotations

import time
from contextvars import ContextVar
from random import Random, SystemRandom
from typing import Final

from attrs import define


@define
class CommandContext:
    """A command's timestamp and random seed, derived from values that the leader put in the log."""

    time: float
    seed: int
    random: Random | None = None


CURRENT: Final[ContextVar[CommandContext | None]] = ContextVar("shoal_command", default=None)


def command_time() -> float:
    """Return the time at which the leader accepted the current command, as a Unix timestamp.

    The time never decreases from one command of a replicated object to the next. Outside a
    `@shoal.writes` method that a server executes, for example in a read or a unit test, this
    function returns `time.time()`.
    """
    context = CURRENT.get()
    return time.time() if context is None else context.time


def command_random() -> Random:
    """Return a `random.Random` that has the same seed on every server for the current command.

    The numbers are not suitable for secrets. Outside a command, this function returns a
    `random.SystemRandom`.
    """
    context = CURRENT.get()
    if context is None:
        return SystemRandom()
    if context.random is None:
        context.random = Random(context.seed)
    return context.random
