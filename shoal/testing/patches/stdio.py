"""Captures simulated programs' output to `print`, the standard streams and `logging`."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import accumulate
from typing import Any, ClassVar, Final
from weakref import WeakKeyDictionary

from shoal.testing.patches.state import Running
from shoal.testing.sim.process import HERE, Part, Process, program

#: A callback for program output. Its arguments are the process part that wrote the text, the text,
#: and whether the text went to standard error.
Listener = Callable[[Part, str, bool], None]


def speaker() -> Part | None:
    """Return the caller's `Part` if its writes to the standard streams must be captured.

    A simulated process has two parts: the application and Shoal's I/O thread. `sys.stdout` and
    `sys.stderr` capture only the application's writes. Return None if the caller is that I/O thread
    or the test itself, or if no simulation is running.
    """
    here = HERE.get()
    if here is None or here.process.is_test or here is here.process.engine:
        return None
    return here


class Stream:
    """Replaces `sys.stdout` or `sys.stderr`.

    Output that does not come from a simulated program is forwarded to the real stream. This object
    therefore still works if a logger keeps a reference to it after the simulation has ended.

    Attributes:
        name: The stream's attribute name in `sys`: "stdout" or "stderr".
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self._real: Any = None
        self._listener: Listener = lambda *_: None
        self._begun: WeakKeyDictionary[Process, str] = WeakKeyDictionary()

    def begin(self, listener: Listener) -> None:
        """Start passing the output of simulated programs to `listener`.

        Keep a reference to the real `sys.stdout` or `sys.stderr`, which receives all other output.
        """
        self._real, self._listener = getattr(sys, self.name), listener

    def __getattr__(self, name: str) -> Any:
        return getattr(self._there(), name)

    def _there(self) -> Any:
        now = getattr(sys, self.name)
        return self._real if now is self else now

    @property
    def buffer(self) -> Any:
        """The binary stream underneath this text stream, like `sys.stdout.buffer`."""
        return self._there().buffer if speaker() is None else _Buffer(self)

    def write(self, text: str) -> int:
        """Write text; a simulated program's output is buffered until the line is complete."""
        here = speaker()
        if here is None:
            return int(self._there().write(text))
        if not isinstance(text, str):
            raise TypeError(f"write() argument must be str, not {type(text).__name__}")
        lines, end, begun = (self._begun.pop(here.process, "") + text).rpartition("\n")
        if begun:
            self._begun[here.process] = begun
        if end:
            self._listener(here, lines, self.name == "stderr")
        return len(text)

    def writelines(self, lines: list[str]) -> None:
        """Write several strings."""
        for line in lines:
            self.write(line)

    def flush(self) -> None:
        """Flush the real stream, unless the caller is a simulated program."""
        if speaker() is None:
            self._there().flush()


class _Buffer:
    """Replaces `sys.stdout.buffer` or `sys.stderr.buffer`."""

    def __init__(self, stream: Stream) -> None:
        self._stream = stream

    def write(self, data: bytes) -> int:
        """Decode `data` as UTF-8, and write the result to the text stream."""
        self._stream.write(bytes(data).decode(errors="replace"))
        return len(data)

    def flush(self) -> None:
        """Do nothing."""


STREAMS: Final = (Stream("stdout"), Stream("stderr"))


def printer(listener: Listener) -> Callable[..., None]:
    """Return a replacement for `print` that passes simulated programs' output to `listener`."""
    original = print

    def printed(*values: object, sep: str | None = " ", file: Any = None, **options: Any) -> None:
        here = HERE.get()
        is_error = file is not None and file is sys.stderr
        if here is None or here.process.is_test or file not in (None, sys.stdout, sys.stderr):
            original(*values, sep=sep, file=file, **options)
        else:
            listener(here, (" " if sep is None else sep).join(map(str, values)), is_error)

    return printed


class Logs:
    """Gives each simulated process separate loggers and handlers.

    The test's root handlers also receive the log records of every process. The loggers of shared
    libraries belong to the test, but also use each process's settings; see `configured`.

    Args:
        test: The test's process, which owns the existing loggers and handlers.
    """

    #: The test's logger registry while a simulation runs. Libraries that are imported during the
    #: simulation register their loggers in this registry.
    shared: dict[str, Any] | None = None

    #: The root handlers and the logger registry of each process of the running simulation.
    _states: ClassVar[WeakKeyDictionary[Process, tuple[list[Any], dict[str, Any]]]] = (
        WeakKeyDictionary()
    )

    def __init__(self, test: Process) -> None:
        Logs.shared = logging.root.manager.loggerDict
        root = logging.root
        self._test, self._level = test, root.level
        self._states[test] = root.handlers, root.manager.loggerDict
        self._above = logging.Logger("test")  # noqa: LOG001 - nobody finds it by name
        self._above.handlers = root.handlers

    def enter(self, process: Process) -> None:
        """Make `logging` use the loggers and root handlers of the simulated process `process`."""
        state = self._states.get(process)
        if state is None:
            state = self._states[process] = [], {}
        root = logging.root
        root.handlers, root.manager.loggerDict = state
        root.parent = None if process is self._test else self._above

    def close(self) -> None:
        """Restore the test's loggers."""
        self.enter(self._test)
        Logs.shared = None
        self._states.clear()
        if logging.root.level != self._level:
            logging.root.setLevel(self._level)

    @classmethod
    def configured(cls, logger: logging.Logger) -> logging.Logger:
        """Return a logger that behaves as the calling process has configured `logger`.

        A library that all processes share keeps a logger from the test's registry, whereas
        `logging.getLogger` returns a logger from the process's registry. For such a library logger,
        return a temporary logger that combines the settings in both registries. A level that the
        process has set takes precedence. Return any other logger unchanged.
        """
        process, shared = program(), cls.shared or {}
        is_shared = shared.get(logger.name) is logger
        if process is None or not is_shared:
            return logger
        _, own = cls._states.get(process, ((), {}))
        if logger.name.partition(".")[0] not in own:
            return logger
        combined: logging.Logger = logging.root
        for name in accumulate(logger.name.split("."), "{}.{}".format):
            parent, combined = combined, logging.Logger(name)  # noqa: LOG001 - in no registry
            combined.parent = parent
            for source in (shared.get(name), own.get(name)):
                if isinstance(source, logging.Logger):
                    combined.level = source.level or combined.level
                    combined.disabled |= bool(source.disabled)
                    combined.propagate &= bool(source.propagate)
                    combined.filters += source.filters
                    for handler in source.handlers:
                        combined.addHandler(handler)
        return combined


def _effective_level(logger: logging.Logger) -> int:
    """Replace `Logger.getEffectiveLevel`, to apply the calling process's settings."""
    return _EFFECTIVE_LEVEL(Logs.configured(logger))


def _is_enabled_for(logger: logging.Logger, level: int) -> bool:
    """Replace `Logger.isEnabledFor`, whose cache would be shared by all simulated processes."""
    logger = Logs.configured(logger)
    is_disabled = logger.disabled or level <= logger.manager.disable
    return not is_disabled and level >= logger.getEffectiveLevel()


def _handle(logger: logging.Logger, record: logging.LogRecord) -> None:
    """Replace `Logger.handle`, to apply the calling process's filters and handlers."""
    _HANDLE(Logs.configured(logger), record)


def _call_handlers(logger: logging.Logger, record: logging.LogRecord) -> None:
    """Pass a log record to the handlers of the simulated process that logged the record.

    Each simulated process has its own logging configuration. The simulator does not activate that
    configuration when the process's I/O thread handles a packet or a timer. For a record from the
    I/O thread, this function therefore switches to the process temporarily, which activates the
    configuration.
    """
    here = HERE.get()
    if here is None or here is not here.process.engine:
        _CALL_HANDLERS(logger, record)
        return
    loop = Running.world.loop
    previous = loop.switch(here.process)
    try:
        _CALL_HANDLERS(logger, record)
    finally:
        loop.switch(previous)


_CALL_HANDLERS: Final = logging.Logger.callHandlers
_EFFECTIVE_LEVEL: Final = logging.Logger.getEffectiveLevel
_HANDLE: Final = logging.Logger.handle

CHANGES: Final = (
    (logging.Logger, "callHandlers", _call_handlers),
    (logging.Logger, "getEffectiveLevel", _effective_level),
    (logging.Logger, "handle", _handle),
    (logging.Logger, "isEnabledFor", _is_enabled_for),
)


@contextmanager
def shared_loggers() -> Iterator[None]:
    """Use the test's loggers instead of the simulated process's loggers during a `with` block."""
    manager = logging.root.manager
    own = manager.loggerDict
    manager.loggerDict = own if Logs.shared is None else Logs.shared
    try:
        yield
    finally:
        manager.loggerDict = own
