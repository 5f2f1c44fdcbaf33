"""Passes batches of calls from other threads to an event loop, with one wake-up per batch."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from typing import Any

_here = threading.local()


class Mailbox:
    """A queue of functions to call on an event loop's thread, in order.

    Waking a loop costs a system call and a GIL handover, so only the first function of a batch
    wakes the loop.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.posts: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()
        self._is_woken = False
        #: Whether `self.loop` already has a scheduled callback that will wake the background I/O
        #: thread.
        self.will_wake = False

    def post(self, function: Callable[..., object], *arguments: Any) -> None:
        """Schedule a function call on the event loop. This method is thread-safe.

        Raises:
            RuntimeError: The event loop is closed. The error is raised only if no wake-up of the
                loop is already pending.
        """
        # Append before `wake`, because `deliver` clears the flag before it reads the queue.
        self.posts.append((function, arguments))
        self.wake()

    def wake(self) -> None:
        """Schedule `deliver` on the event loop, unless a call is already scheduled.

        This method may be called from any thread.
        """
        if not self._is_woken:
            self._is_woken = True
            try:
                self.loop.call_soon_threadsafe(self.deliver)
            except (KeyboardInterrupt, SystemExit):  # the loop may not have been woken
                self._is_woken = False
                raise

    def wake_here(self) -> None:
        """Schedule a call of `deliver`, unless a call is already scheduled.

        Call this method only on the event loop's thread.
        """
        if not self._is_woken:
            self._is_woken = True
            self.loop.call_soon(self.deliver)

    def deliver(self) -> None:
        self._is_woken = False
        while self.posts:
            try:
                function, arguments = self.posts.popleft()
            except IndexError:  # the loop is closed, and several threads are draining the queue
                return
            function(*arguments)


def own_loop() -> asyncio.AbstractEventLoop:
    """Return the asyncio event loop that is running in the calling thread."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        text = "no asyncio task is running: under trio, or without an event loop, use shoal.sync"
        raise RuntimeError(text) from None


def own_mailbox() -> Mailbox:
    """Return the `Mailbox` through which other threads post calls to this thread's event loop."""
    loop = own_loop()
    mailbox: Mailbox | None = getattr(_here, "mailbox", None)
    if mailbox is None or mailbox.loop is not loop:
        mailbox = _here.mailbox = Mailbox(loop)
    return mailbox


def resolve(future: asyncio.Future[Any], result: object = None) -> None:
    """Set a future's result, unless the future is already done or cancelled."""
    if not future.done():
        future.set_result(result)
