"""Prints the records of the `shoal` logger while a server runs."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager

from shoal.runtime.process.output import say


@contextmanager
def printed_log(level: str) -> Iterator[None]:
    """Print the log records of the `shoal` logger at `level` or above during a `with` block."""
    logger, handler = logging.getLogger("shoal"), Lines()
    before = logger.level
    logger.addHandler(handler)
    logger.setLevel(level)
    try:
        yield
    finally:
        logger.removeHandler(handler)
        logger.setLevel(before)


class Lines(logging.Handler):
    """Prints log records, with their time."""

    def __init__(self) -> None:
        super().__init__()
        self.setFormatter(logging.Formatter("%(asctime)s %(levelname)-7s %(message)s"))

    def emit(self, record: logging.LogRecord) -> None:
        """Print a log record on standard output. The `logging` module calls this method."""
        say(self.format(record))
