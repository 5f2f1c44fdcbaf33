"""The agent's log output, which `consul monitor` also streams."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncGenerator
from typing import Final

from shoal.base.parsing.text import printable

#: Consul's names of log levels.
LEVELS: Final = {
    "TRACE": logging.DEBUG,
    "DEBUG": logging.DEBUG,
    "INFO": logging.INFO,
    "WARN": logging.WARNING,
    "ERR": logging.ERROR,
    "ERROR": logging.ERROR,
}

_LOGGER: Final = logging.getLogger("shoal")

#: The maximum number of log lines buffered for one `consul monitor` client. Further lines are
#: dropped.
LINES_MAX: Final = 512


class Formatter(logging.Formatter):
    """Formats log lines as Consul does: TIME [LEVEL] NAME: text."""

    def format(self, record: logging.LogRecord) -> str:
        """Return a formatted log line."""
        second = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(record.created))
        level = "WARN" if record.levelno == logging.WARNING else record.levelname
        name = record.name.removeprefix("shoal.").removeprefix("consul.") or "agent"
        head = f"{second}.{int(record.msecs):03}Z {f'[{level}]':<7} {name}"
        lines = self.formatException(record.exc_info).splitlines() if record.exc_info else ()
        why = "".join(f"\n  {printable(line)}" for line in lines)
        return f"{head}: {printable(record.getMessage())}{why}"


def set_level(name: str) -> None:
    """Set the log level, given Consul's name for the level."""
    level = LEVELS.get(name.upper(), logging.INFO)
    for handler in _LOGGER.handlers:
        if not isinstance(handler, _Follower):
            handler.setLevel(level)  # each log subscriber has its own level
    _listen(level)


def _listen(level: int) -> None:
    """Set the `shoal` logger's level to `level`.

    While a log stream (see `follow`) requests a more verbose level, the logger uses the stream's
    level instead.
    """
    followers = [handler for handler in _LOGGER.handlers if isinstance(handler, _Follower)]
    for follower in followers:
        follower.without = level
    wanted = [follower.level for follower in followers]
    _LOGGER.setLevel(min([level or logging.WARNING, *wanted]) if wanted else level)


class _Follower(logging.Handler):
    """A log handler that buffers lines for one reader, such as a `consul monitor` client.

    Attributes:
        lines: The log lines that the reader has not read yet.
        without: The log level of the `shoal` logger when no reader is connected. This level is
            restored when the last reader disconnects.
    """

    def __init__(self, level: int) -> None:
        super().__init__(level)
        self.without = _LOGGER.level
        self.setFormatter(Formatter())
        self._loop = asyncio.get_running_loop()
        self.lines: asyncio.Queue[str] = asyncio.Queue(LINES_MAX)

    def emit(self, record: logging.LogRecord) -> None:
        """Buffer a line; safe to call from any thread."""
        self._loop.call_soon_threadsafe(self._put, self.format(record))

    def _put(self, line: str) -> None:
        if not self.lines.full():
            self.lines.put_nowait(line)


async def follow(level: int) -> AsyncGenerator[bytes]:
    """Yield each new log line that has at least the given level.

    New lines are dropped while the caller has `LINES_MAX` unread lines.
    """
    others = [handler for handler in _LOGGER.handlers if isinstance(handler, _Follower)]
    follower = _Follower(level)
    _LOGGER.addHandler(follower)
    _listen(others[0].without if others else _LOGGER.level)
    try:
        while True:
            yield (await follower.lines.get() + "\n").encode()
    finally:
        _LOGGER.removeHandler(follower)
        _listen(follower.without)
