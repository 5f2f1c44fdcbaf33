"""Reads that wait until their result changes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final, NamedTuple, TypeAlias

from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.messages import Body

#: Seconds after which a server answers `UNCHANGED`, so that it forgets callers that have gone.
WAIT: Final = 30.0

#: Maximum number of waiting reads of one object on one server.
WAITING_MAX: Final = 10_000


Reply: TypeAlias = Callable[[bytes], None]


class _Watch(NamedTuple):
    call: Body
    reply: Reply
    deadline: float


class Watches:
    """The waiting reads of one object, oldest first. Only the object's thread changes them."""

    def __init__(self) -> None:
        self._waiting: list[_Watch] = []

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def add(self, call: Body, reply: Reply, now: float) -> None:
        self._waiting.append(_Watch(call, reply, now + WAIT))

    def changed(self, read: Callable[[Body], bytes]) -> Iterator[tuple[Reply, bytes]]:
        """Remove the reads whose result has changed, and yield them with their responses."""
        results: dict[tuple[str, bytes], tuple[bytes, bytes]] = {}
        waiting, self._waiting = self._waiting, []
        for watch in waiting:
            key = watch.call.method, watch.call.data
            if key not in results:
                response = read(watch.call)
                results[key] = response, messages.response_hash(response)
            if results[key][1] == watch.call.seen:
                self._waiting.append(watch)
            else:
                yield watch.reply, results[key][0]

    def expired(self, now: float) -> Iterator[tuple[Reply, bytes]]:
        """Remove the reads that have waited too long or exceed the limit, and yield them."""
        count = sum(watch.deadline <= now for watch in self._waiting)
        count = max(count, len(self._waiting) - WAITING_MAX)
        expired, self._waiting = self._waiting[:count], self._waiting[count:]
        return ((watch.reply, messages.UNCHANGED) for watch in expired)
