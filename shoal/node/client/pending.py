"""A request under way, which costs less than a future of asyncio.

Who waits for it is told at once, and not in the next turn of the event loop: so the answer to a
client goes out together with all others, and before anything goes to other servers.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Generator
from typing import Any, Generic, TypeAlias, TypeVar

from shoal.errors import ShoalError

LOGGER = logging.getLogger("shoal.node")

T = TypeVar("T")

#: What became of a request: the answer, or an error of `Requests`.
Outcome: TypeAlias = bytes | ShoalError

#: Returns what a caller wants to have of an outcome, or raises its error.
Decode: TypeAlias = Callable[[Outcome], T]


def plain(outcome: Outcome) -> bytes:
    """Return an answer, or raise the error."""
    if isinstance(outcome, ShoalError):
        raise outcome
    return outcome


class PendingRequest(Generic[T]):
    """A request under way; `await` it, or use it as a future.

    Args:
        read: Makes the result of the outcome.
        until: When it fails.
        error: Returns the error for a reason to fail.

    Attributes:
        until: The same.
        on_cancel: Called if it is cancelled.
    """

    __slots__ = (
        "_callback",
        "_error",
        "_failure",
        "_is_done",
        "_read",
        "_result",
        "on_cancel",
        "until",
    )

    def __init__(self, read: Decode[T], until: float, error: Callable[[str], ShoalError]) -> None:
        self.until = until
        self.on_cancel: Callable[[], object] | None = None
        self._read = read
        self._error = error
        self._callback: Callable[[Any], object] | None = None
        self._is_done = False
        self._result: T | None = None
        self._failure: BaseException | None = None

    # --- for who answers

    def settle(self, outcome: Outcome) -> None:
        """Tell the outcome, unless it is known already."""
        if not self._is_done:
            try:
                result = self._read(outcome)
            except Exception as error:  # noqa: BLE001 - it is the caller's
                self.end(None, error)
            else:
                self.end(result, None)

    def fail(self, why: str) -> None:
        """End it without an answer."""
        self.settle(self._error(why))

    def end(self, result: T | None, failure: BaseException | None) -> None:
        """End it with a result or a failure, unless it has ended."""
        if self._is_done:
            return
        self._is_done, self._result, self._failure = True, result, failure
        if self._callback is not None:
            try:
                self._callback(self)
            except Exception:  # others wait for who answers
                LOGGER.exception("a response callback raised an exception")

    # --- as of `asyncio.Future`

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        """Have one function called once it is done: at once, where a future does so later."""
        self._callback = callback
        if self._is_done:
            callback(self)

    def done(self) -> bool:
        """Return whether it has ended."""
        return self._is_done

    def cancelled(self) -> bool:
        """Return whether it was cancelled."""
        return isinstance(self._failure, asyncio.CancelledError)

    def cancel(self) -> bool:
        """End it; return whether it was under way."""
        if self._is_done:
            return False
        self.end(None, asyncio.CancelledError())
        if self.on_cancel is not None:
            self.on_cancel()
        return True

    def exception(self) -> BaseException | None:
        """Return its error."""
        return self._failure

    def result(self) -> T:
        """Return its result, or raise its error."""
        if self._failure is not None:
            raise self._failure
        return self._result  # type: ignore[return-value]  # set with `_is_done`

    def __await__(self) -> Generator[Any, None, T]:
        if not self._is_done:
            future: asyncio.Future[None] = asyncio.get_running_loop().create_future()

            def wake(_: object) -> None:
                if not future.done():
                    future.set_result(None)

            self.add_done_callback(wake)
            try:
                yield from future
            except asyncio.CancelledError:
                self.cancel()
                raise
        return self.result()
