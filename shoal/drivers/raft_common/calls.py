"""The future of a function that runs on a worker thread."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any


class Call(asyncio.Future[Any]):
    """A future whose result is that of a function, which a worker thread runs.

    An exception in the function fails only the future. The worker calls `run`, which does not
    change the future, and the loop then passes its value to `finish`.

    Attributes:
        is_counted: Whether a failure counts in the metrics. It is false for the driver's own reads.
    """

    def __init__(self, function: Callable[[], Any], *, is_counted: bool = True) -> None:
        super().__init__()
        self.is_counted = is_counted
        self._function = function
        self._error: Exception | None = None  # set by the worker, and then read by the loop

    def run(self) -> Any:
        try:
            return None if self.done() else self._function()
        except StopIteration as error:  # a future cannot carry it
            self._error = RuntimeError("the function raised StopIteration")
            self._error.__cause__ = error
        except Exception as error:  # noqa: BLE001
            self._error = error
        return None

    def finish(self, result: object) -> None:
        if self.done():
            return
        if self._error is None:
            self.set_result(result)
        else:
            self.set_exception(self._error)
