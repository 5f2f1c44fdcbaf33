"""Writes and rotates the agent's log file, with the same file names as Consul 1.10.

`log_file = "/var/log/agent.log"` writes `/var/log/agent-TIME.log`, where TIME is the file's
creation time in nanoseconds since the Unix epoch. If the setting names a directory, the file is
`consul-TIME.log` in that directory.
"""

from __future__ import annotations

import logging
import os
import re
import time
from logging.handlers import BaseRotatingHandler
from pathlib import Path

from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.journal import Formatter
from shoal.runtime.servers.consul.agent.settings import Settings


class LogFile(BaseRotatingHandler):
    """Writes the log to a file, and rotates the file when it is too old or too large.

    Raises:
        OSError: The first file cannot be created.
    """

    def __init__(self, settings: Settings) -> None:
        path = Path(settings.log_file).absolute()
        if settings.log_file.endswith(("/", os.sep)) or path.is_dir():
            path /= "consul.log"
        self._path = path.with_suffix(path.suffix or ".log")
        self._settings = settings
        self._opened = time.monotonic()
        super().__init__(self._new_name(), "a", encoding="utf-8")
        self.setFormatter(Formatter())
        self._prune()

    def shouldRollover(self, _: logging.LogRecord) -> bool:  # noqa: N802 - `logging` calls this
        """Return True if the log file is too large or too old, or if the last rotation failed."""
        size, duration = self._settings.log_rotate_bytes, self._settings.log_rotate_duration
        if self.stream is None:  # the last rotation failed
            return True
        return 0 < size <= self.stream.tell() or 0 < duration <= time.monotonic() - self._opened

    def doRollover(self) -> None:  # noqa: N802 - `logging` calls this
        """Start a new log file, and delete the old files that exceed `log_rotate_max_files`."""
        stream, self.stream = self.stream, None
        if stream is not None:
            stream.close()
        self.baseFilename, self._opened = self._new_name(), time.monotonic()
        self.stream = self._open()
        self._prune()

    def _new_name(self) -> str:
        return str(self._path.with_stem(f"{self._path.stem}-{time.time_ns()}"))

    def _prune(self) -> None:
        """Delete this agent's rotated log files, except for the newest `log_rotate_max_files`.

        A setting of 0 keeps all rotated files, and a negative setting keeps none.
        """
        keep = self._settings.log_rotate_max_files
        if keep == 0:
            return
        ours = re.compile(rf"{re.escape(self._path.stem)}-\d{{19}}{re.escape(self._path.suffix)}")
        files = {file for file in self._path.parent.iterdir() if ours.fullmatch(file.name)}
        for file in sorted(files - {Path(self.baseFilename)}, reverse=True)[max(0, keep) :]:
            file.unlink(missing_ok=True)


def log_to_file(settings: Settings) -> None:
    """Add a log handler that writes to `settings.log_file`, if that setting is not empty.

    Raises:
        ConfigurationError: The file cannot be created.
    """
    if settings.log_file:
        try:
            logging.getLogger("shoal").addHandler(LogFile(settings))
        except OSError as error:
            reason = f"cannot write the log file {settings.log_file}: {error.strerror}"
            raise ConfigurationError(f"Failed to setup logging: {reason}") from None
