"""`asyncio.timeout` and `timeout_at`, which also work in a task that was cancelled earlier.

Before Python 3.11.3, and so on Debian 12, they raise `CancelledError` in such a task instead of
`TimeoutError` (CPython issue 102780). A main task that cleans up after Ctrl-C is one.
"""

from __future__ import annotations

import asyncio
import sys
from types import TracebackType


class _CorrectedTimeout(asyncio.Timeout):  # type: ignore[misc]  # final only for type checkers
    async def __aenter__(self) -> asyncio.Timeout:
        self._earlier = _cancellations()
        return await super().__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await super().__aexit__(None, None, None)  # It withdraws its cancellation.
        if kind is asyncio.CancelledError and self.expired() and _cancellations() <= self._earlier:
            raise TimeoutError from error


def _cancellations() -> int:
    task = asyncio.current_task()
    return task.cancelling() if task else 0


timeout_at = asyncio.Timeout if sys.version_info >= (3, 11, 3) else _CorrectedTimeout


def timeout(delay: float | None) -> asyncio.Timeout:
    return timeout_at(None if delay is None else asyncio.get_running_loop().time() + delay)
