"""What programs write, by `print`, streams or `logging`: each line is heard with its process."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from typing import Any, Final
from weakref import WeakKeyDictionary

from shoal.testing.sim.loop import HERE, Part, Process

#: Called with whose line it is, the line, and whether it is an error.
Hear = Callable[[Part, str, bool], None]


def speaker() -> Part | None:
    """Return whose program runs; None for the test, and for Shoal's own thread."""
    here = HERE.get()
    if here is None or here.process.is_test or here is here.process.engine:
        return None
    return here


class Stream:
    """Stands for `sys.stdout` or `sys.stderr`.

    Loggers may keep it for longer than a simulation.

    Attributes:
        name: Its name in `sys`.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self._real: Any = None
        self._hear: Hear = lambda *_: None
        self._begun: WeakKeyDictionary[Process, str] = WeakKeyDictionary()

    def begin(self, hear: Hear) -> None:
        """Stand for what is there now; `hear` gets the lines of programs."""
        self._real, self._hear = getattr(sys, self.name), hear

    def __getattr__(self, name: str) -> Any:
        return getattr(self._there(), name)

    def _there(self) -> Any:
        now = getattr(sys, self.name)
        return self._real if now is self else now

    @property
    def buffer(self) -> Any:
        """What takes bytes."""
        return self._there().buffer if speaker() is None else _Buffer(self)

    def write(self, text: str) -> int:
        """Write; what has no end of a line waits for it."""
        here = speaker()
        if here is None:
            return int(self._there().write(text))
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        lines, end, begun = (self._begun.pop(here.process, "") + text).rpartition("\n")
        if begun:
            self._begun[here.process] = begun
        if end:
            self._hear(here, lines, self.name == "stderr")
        return len(text)

    def writelines(self, lines: list[str]) -> None:
        """Write several."""
        for line in lines:
            self.write(line)

    def flush(self) -> None:
        """Hand over what the test wrote."""
        if speaker() is None:
            self._there().flush()


class _Buffer:
    """Stands for `sys.stdout.buffer`."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream

    def write(self, data: bytes) -> int:
        """Write text in UTF-8."""
        self._stream.write(bytes(data).decode(errors="replace"))
        return len(data)

    def flush(self) -> None:
        """Do nothing."""


STREAMS: Final = (Stream("stdout"), Stream("stderr"))


def printer(hear: Hear) -> Callable[..., None]:
    """Return what stands for `print`."""
    original = print

    def printed(*values: object, sep: str | None = " ", file: Any = None, **options: Any) -> None:
        here = HERE.get()
        is_error = file is not None and file is sys.stderr
        if here is None or here.process.is_test or file not in (None, sys.stdout, sys.stderr):
            original(*values, sep=sep, file=file, **options)
        else:
            hear(here, (" " if sep is None else sep).join(map(str, values)), is_error)

    return printed


class Logs:
    """The loggers and handlers of each process; the test's handlers hear them, too.

    Args:
        test: The test's process, which has those that are there already.
    """

    def __init__(self, test: Process) -> None:
        root = logging.root
        self._test, self._level = test, root.level
        self._states: WeakKeyDictionary[Process, tuple[list[Any], dict[str, Any]]]
        self._states = WeakKeyDictionary({test: (root.handlers, root.manager.loggerDict)})
        self._above = logging.Logger("test")  # noqa: LOG001 - nobody finds it by name
        self._above.handlers = root.handlers

    def enter(self, process: Process) -> None:
        """Have `logging` work for a process."""
        state = self._states.get(process)
        if state is None:
            state = self._states[process] = [], {}
        root = logging.root
        root.handlers, root.manager.loggerDict = state
        root.parent = None if process is self._test else self._above

    def close(self) -> None:
        """Have everything as it was."""
        self.enter(self._test)
        if logging.root.level != self._level:
            logging.root.setLevel(self._level)
