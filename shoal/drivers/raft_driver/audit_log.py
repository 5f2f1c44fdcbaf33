"""Logs who has changed the tokens and the quotas of a `kvstore.Replica`."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import suppress
from logging import INFO, WARNING
from threading import Thread
from typing import TYPE_CHECKING, Any, Final

from raft import Raft
from raft.statemachine import Extended
from raft.statemachine.applying.calls import has_methods
from shoal.base.platforms import empty_context
from shoal.drivers.raft_common.log_messages import ServerLog, logger

if TYPE_CHECKING:
    from kvstore.replica import AuditRecord
    from raft.statemachine.application import SupportsAudit

#: The most lines that wait for a slow handler.
_LINES_MAX: Final = 10_000
_POLL_INTERVAL: Final = 0.002


class AuditLog:
    """Writes a line for each change. Create it before the server applies its log.

    One script can cause thousands of lines, and a handler may need the network for each. A thread
    therefore writes them, so that they delay neither the event loop nor the application.
    """

    def __init__(self, application: Any, raft: Raft, log: ServerLog) -> None:
        self._raft, self._log = raft, log
        self._stored_index, self._stored_term = raft.last_index, raft.status().last_term
        base: SupportsAudit = application.base if isinstance(application, Extended) else application
        self._records: deque[AuditRecord] = deque()
        if has_methods(base, "_open_audit"):
            self._records = base._open_audit()  # noqa: SLF001
        # The loop appends, and the writer removes a line once it is written.
        self._lines: deque[tuple[int, str]] = deque()
        self._omitted = 0
        self._writer: Thread | None = None

    def flush(self) -> None:
        """Begin to write the changes since the last call."""
        if self._omitted and len(self._lines) < _LINES_MAX:
            text = f"the log handler is too slow: {self._omitted:,} changes of tokens and quotas"
            self._lines.append((WARNING, f"{text} have no line"))
            self._omitted = 0
        for _ in range(len(self._records)):
            record = self._records.popleft()
            if len(self._lines) >= _LINES_MAX:
                self._omitted += 1
            elif logger.isEnabledFor(INFO):
                self._lines.append((INFO, self._line(record)))
        if self._lines and not (self._writer and self._writer.is_alive()):
            # A daemon, so that a hung handler cannot keep the process alive.
            self._writer = Thread(target=self._write, name="audit", daemon=True, **empty_context())
            with suppress(RuntimeError):  # The process has too many threads: try again later.
                self._writer.start()

    async def drain(self, timeout: float) -> None:
        """Wait up to `timeout` seconds until all changes are written."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        self.flush()
        while (self._lines or self._omitted) and loop.time() < deadline:
            await asyncio.sleep(_POLL_INTERVAL)
            self.flush()

    def _line(self, record: AuditRecord) -> str:
        # Other applications need no kvstore.
        from shoal.drivers.raft_common.administration import describe  # noqa: PLC0415

        # A later leader may have replaced the end of the stored log with new entries.
        term = self._raft.term_at(record.entry) or 0
        was_stored = record.entry <= self._stored_index and term <= self._stored_term
        return f"entry {record.entry}{' (replayed)' if was_stored else ''}: {describe(record)}"

    def _write(self) -> None:
        while self._lines:
            self._log.write(*self._lines[0])
            self._lines.popleft()
