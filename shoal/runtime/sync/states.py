"""`States` for programs without asyncio."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from shoal.base.engine.fork import ProcessBound
from shoal.runtime.member import states
from shoal.runtime.member.options import check_timeout
from shoal.runtime.member.states import Snapshot, StateFeed
from shoal.sync.blocking import BlockingWrapper


class States(states.StateMapping, ProcessBound):
    """Maps the name of each member that has published a key to its state; see `shoal.States`."""

    def __init__(self, wrapper: BlockingWrapper[Any], original: states.States) -> None:
        super().__init__(original._feed, original._inspect)
        self._wrapper = wrapper
        self._original = original

    def changed(self, *, after: int, timeout: float | None = None) -> int:
        """Wait until `revision` is greater than `after`, and return the new revision.

        Raises:
            TimeoutError: Nothing changed within `timeout` seconds.
            NotRunning: The member is not running.
        """
        return self._wrapper._run(self._original.changed(after=after, timeout=timeout))

    def wait_for(
        self, predicate: Callable[[Snapshot], object], *, timeout: float | None = None
    ) -> Snapshot:
        """Wait until `predicate(snapshot)` is true, and return that snapshot.

        `predicate` runs on the calling thread. Raises the same exceptions as `changed`.
        """
        check_timeout(timeout)
        deadline = None if timeout is None else time.monotonic() + timeout
        while True:
            snapshot, revision = self._look(StateFeed.read)
            if predicate(snapshot):
                return snapshot
            left = None if deadline is None else deadline - time.monotonic()
            if left is not None and left <= 0:
                raise TimeoutError
            self.changed(after=revision, timeout=left)
