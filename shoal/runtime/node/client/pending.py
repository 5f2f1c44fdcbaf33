"""`PendingRequest`: a future-like object for a request, with less overhead than `asyncio.Future`.

The request's done callback runs immediately, not in the next event-loop iteration. A callback that
forwards the result to a client can therefore respond in the same iteration. The server still
batches these client responses, and sends the batch before its messages to other servers.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Generator
from typing import Any, Generic, TypeAlias, TypeVar

from shoal.errors import ShoalError
from shoal.runtime.node.client.request import Outcome

__all__ = ["Decode", "Outcome", "PendingRequest", "plain"]

LOGGER = logging.getLogger("shoal.node")

T = TypeVar("T")

#: A function that converts a request's encoded response or error to the caller's result, or raises
#: an exception.
Decode: TypeAlias = Callable[[Outcome], T]


def plain(outcome: Outcome) -> bytes:
    """Return `outcome` if it is a response, or raise `outcome` if it is an error."""
    if isinstance(outcome, ShoalError):
        raise outcome
    return outcome


class PendingRequest(Generic[T]):
    """A pending request; `await` it, or use it as a future.

    `read` converts the encoded response, or an error, to the request's result.
    """

    __slots__ = ("_callback", "_failure", "_is_done", "_read", "_result")

    def __init__(self, read: Decode[T]) -> None:
        self._read = read
        self._callback: Callable[[Any], object] | None = None
        self._is_done = False
        self._result: T | None = None
        self._failure: BaseException | None = None

    # --- completing the request

    def settle(self, outcome: Outcome) -> None:
        """Complete the request with `outcome`, which is an encoded response or an error.

        The function `read`, which was passed to the constructor, converts `outcome` to the result.
        If `read` raises an exception, the request fails with that exception. A request that is
        already done is unchanged.
        """
        if not self._is_done:
            try:
                result = self._read(outcome)
            except Exception as error:  # noqa: BLE001 - the error is passed to the caller
                self.end(None, error)
            else:
                self.end(result, None)

    def end(self, result: T | None, failure: BaseException | None) -> None:
        """Set the result or the exception, unless the request is already done."""
        if self._is_done:
            return
        self._is_done, self._result, self._failure = True, result, failure
        # The callback often refers to this request, and a cycle would keep its payload in memory.
        callback, self._callback = self._callback, None
        if callback is not None:
            try:
                callback(self)
            except Exception:  # the caller has other requests to complete
                LOGGER.exception("a response callback raised an exception")

    # --- the methods of `asyncio.Future`

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        """Set the function to call when the request is done, replacing any earlier callback.

        The function is called directly, whereas `asyncio.Future` schedules callbacks on the event
        loop.
        """
        if self._is_done:
            callback(self)
        else:
            self._callback = callback

    def done(self) -> bool:
        """Return whether the request has succeeded, failed or been cancelled."""
        return self._is_done

    def cancelled(self) -> bool:
        """Return whether the request was cancelled."""
        return isinstance(self._failure, asyncio.CancelledError)

    def cancel(self) -> bool:
        """Cancel the request; return whether it was still pending."""
        if self._is_done:
            return False
        self.end(None, asyncio.CancelledError())
        return True

    def exception(self) -> BaseException | None:
        """Return the request's exception, or None."""
        return self._failure

    def result(self) -> T:
        """Return the request's result, or raise its exception."""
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
