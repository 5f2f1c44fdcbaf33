"""What other threads hand to the thread of an event loop: many things with one wake-up."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from typing import Any

_here = threading.local()


class Mailbox:
    """Functions to call on the thread of a loop, in order.

    Waking a loop takes a system call, and the other thread's turn at the interpreter. So only the
    first function of a batch wakes it.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.posts: deque[tuple[Callable[..., object], tuple[Any, ...]]] = deque()
        self._is_woken = False
        #: Whether this loop is about to wake the engine.
        self.will_wake = False

    def post(self, function: Callable[..., object], *arguments: Any) -> None:
        """Have a function called soon; any thread may post.

        Raises:
            RuntimeError: The loop is closed.
        """
        self.posts.append((function, arguments))  # first, as `deliver` takes back the flag first
        self.wake()

    def wake(self) -> None:
        """Have all functions called that are in `posts`, unless that is under way."""
        if not self._is_woken:
            self._is_woken = True
            self.loop.call_soon_threadsafe(self.deliver)

    def wake_here(self) -> None:
        """Do the same on the thread of the loop."""
        if not self._is_woken:
            self._is_woken = True
            self.loop.call_soon(self.deliver)

    def deliver(self) -> None:
        """Call all functions that are there."""
        self._is_woken = False
        while self.posts:
            try:
                function, arguments = self.posts.popleft()
            except IndexError:  # the loop is closed, and several threads look after the rest
                return
            function(*arguments)


def own_loop() -> asyncio.AbstractEventLoop:
    """Return the loop that runs in this thread."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        text = "no asyncio task is running: under trio, or without an event loop, use shoal.sync"
        raise RuntimeError(text) from None


def own_mailbox() -> Mailbox:
    """Return the mailbox of the loop that runs in this thread."""
    loop = own_loop()
    mailbox: Mailbox | None = getattr(_here, "mailbox", None)
    if mailbox is None or mailbox.loop is not loop:
        mailbox = _here.mailbox = Mailbox(loop)
    return mailbox


def resolve(future: asyncio.Future[Any], result: object = None) -> None:
    """Set a future's result, unless its waiter was cancelled."""
    if not future.done():
        future.set_result(result)
