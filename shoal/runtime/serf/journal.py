"""The agent's log, in Serf's format; recent lines are kept for `serf monitor`.

Unprintable characters in a log message, including line endings, are escaped.

Source: serf's cmd/serf/command/agent/log_writer.go and log_levels.go.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable

#: The levels of `-log-level`, the most detailed first.
LEVELS = ("TRACE", "DEBUG", "INFO", "WARN", "ERR")

#: The maximum length of a log message in characters; longer messages are truncated. The limit is
#: needed because a query's name alone may have 100,000 characters.
LINE_MAX = 16 << 10

#: The number of recent lines that are buffered for replay to new listeners.
KEPT = 512

Sink = Callable[[str], None]
#: The level's rank, the Unix time, the source and the text.
_Entry = tuple[int, float, str, str]


class Journal:
    """The Serf agent's log, which buffers recent lines and passes new lines to listeners.

    Each listener receives only the lines at or above the listener's minimum log level.

    Args:
        clock: Returns the Unix time in seconds, for the timestamp of each log line.
    """

    def __init__(self, clock: Callable[[], float] = time.time) -> None:
        self._clock = clock
        # Unformatted, because most lines never have a listener.
        self._kept: deque[_Entry] = deque(maxlen=KEPT)
        self._sinks: dict[int, tuple[int, Sink]] = {}
        self._listeners = 0

    def listen(self, level: str, sink: Sink, *, replay: bool = False) -> int:
        """Register `sink` to be called with each future log line at `level` or above.

        If `replay` is true, first call `sink` with the buffered recent lines at those levels.

        Returns:
            The listener's ID, to pass to `change` and `forget`.

        Raises:
            ValueError: The log level is unknown. The error message is the same as in Serf.
        """
        least = rank(level)
        if replay:
            for entry in self._kept:
                if entry[0] >= least:
                    sink(_format(*entry))
        self._listeners += 1
        self._sinks[self._listeners] = least, sink
        return self._listeners

    def change(self, listener: int, level: str) -> None:
        """Set a listener's minimum log level; `listener` is the ID returned by `listen`.

        Raises:
            ValueError: The level is unknown.
        """
        self._sinks[listener] = rank(level), self._sinks[listener][1]

    def forget(self, listener: int) -> None:
        self._sinks.pop(listener, None)

    def debug(self, source: str, text: str) -> None:
        """Log details for debugging."""
        self._say("DEBUG", source, text)

    def info(self, source: str, text: str) -> None:
        """Log `text` at level `INFO`; `source` names the component, such as "agent"."""
        self._say("INFO", source, text)

    def warn(self, source: str, text: str) -> None:
        self._say("WARN", source, text)

    def error(self, source: str, text: str) -> None:
        self._say("ERR", source, text)

    def _say(self, level: str, source: str, text: str) -> None:
        if len(text) > LINE_MAX:
            text = text[:LINE_MAX] + "..."
        at = LEVELS.index(level)
        self._kept.append(entry := (at, self._clock(), source, text))
        for least, sink in list(self._sinks.values()):
            if at >= least:
                sink(_format(*entry))


def _format(at: int, when: float, source: str, text: str) -> str:
    # Peers choose their names. A name must not be able to end the line, forge another line, or
    # control a terminal.
    if not text.isprintable():
        text = "".join(char if char.isprintable() else ascii(char)[1:-1] for char in text)
    now = time.strftime("%Y/%m/%d %H:%M:%S", time.localtime(when))
    return f"{now} [{LEVELS[at]}] {source}: {text}"


def rank(level: str) -> int:
    """Return a log level's severity as a number, from 0 for `TRACE` to 4 for `ERR`.

    Raises:
        ValueError: The level is unknown.
    """
    if level.upper() not in LEVELS:
        raise ValueError(f"Unknown log level: {level.upper()}")
    return LEVELS.index(level.upper())
