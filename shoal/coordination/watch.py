"""The changes of keys as a stream for `async for`; any server can continue it."""

from __future__ import annotations

from collections import deque
from typing import Self

from kvstore.change import Cause, Event
from kvstore.commands import Range
from shoal.coordination.errors import NoAnswer, WatchLost
from shoal.coordination.store import StoreAccess
from shoal.member.options import check_count
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.watch_messages import Cursor, decode_watch_response, encode_watch

#: Seconds that one request for changes waits at a server.
WATCH_TIME = 60.0


class Watch:
    """Every change of some keys, once and in order: see `Node.watch`.

    A reader can stop at any time. If it is cancelled while it waits for the next change, it loses
    none: `anext` can be called again.

    Args:
        store: The store's methods.
        selection: The keys, by their start and their end.
        after: Return the changes after this revision; None to begin with the present entries.
    """

    def __init__(self, store: StoreAccess, selection: Range, after: int | None) -> None:
        self._store = store
        self._selection = selection
        self._place = None if after is None else Cursor(check_count("after", after, 0) + 1)
        self._events: deque[Event] = deque()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        while not self._events:
            if self._place is None:
                await self._begin()
            else:
                await self._go_on(self._place)
        return self._events.popleft()

    async def _begin(self) -> None:
        """Return the present entries as the first changes."""
        entries, revision = await self._store.select(self._selection)
        self._events.extend(
            Event("put", entry.key, entry.mod_revision, entry, None, Cause.COMMAND)
            for entry in entries
        )
        self._place = Cursor(revision + 1)

    async def _go_on(self, place: Cursor) -> None:
        """Wait for changes; if no server answers, the caller asks again."""
        start = self._selection.start
        assert start is not None
        question = encode_watch(start, self._selection.end, place, WATCH_TIME)
        try:
            answer = await self._store.ask(question, kind=RequestKind.WATCH, within=WATCH_TIME)
        except NoAnswer:
            return
        news = decode_watch_response(answer)
        if news.place is None:
            raise WatchLost(f"changes after revision {place.revision - 1} are no longer kept")
        self._events.extend(news.events)
        self._place = news.place
