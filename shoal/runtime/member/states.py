"""`States`: a live mapping of the state that the members publish."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from types import MappingProxyType
from typing import Any, TypeAlias, TypeVar

from memberlist import MemberState
from shoal.base import timeouts
from shoal.base.engine.fork import ProcessBound
from shoal.base.engine.latch import Latch
from shoal.base.parsing.arguments import check_count
from shoal.errors import NotRunning, again
from shoal.runtime.member.options import check_timeout
from shoal.runtime.member.streams import REFUSAL_PAUSE

_T = TypeVar("_T")

Snapshot: TypeAlias = Mapping[str, Mapping[str, bytes]]


class StateFeed:
    """Counts the changes of a member's `MemberState`, across restarts of the `Member` object."""

    def __init__(self) -> None:
        self.revision = 0
        self.ended: NotRunning | None = NotRunning("the member was not started: use `async with`")
        self._state: MemberState | None = None
        self._changed: Latch | None = None
        self._snapshot: MappingProxyType[str, Mapping[str, bytes]] | None = None
        self._stale: set[str] = set()  # the members that have changed since the snapshot

    def begin(self, state: MemberState) -> None:
        self._state, self.ended = state, None
        self._discard_snapshot()
        self.revision += 1
        self._wake()

    def end(self, reason: NotRunning) -> None:
        self.ended = reason
        self._wake()

    def advance(self, member: str) -> None:
        self.revision += 1
        self._stale.add(member)
        if len(self._stale) > len(self._snapshot or ()):  # bounds `_stale` while nobody reads
            self._discard_snapshot()
        self._wake()

    def _discard_snapshot(self) -> None:
        self._snapshot = None
        self._stale.clear()

    def _wake(self) -> None:
        changed, self._changed = self._changed, None
        if changed is not None:
            changed.set()

    def of(self, name: str) -> Mapping[str, bytes]:
        return {} if self._state is None or not isinstance(name, str) else self._state.of(name)

    def read(self) -> tuple[Snapshot, int]:
        if self._snapshot is None:
            owners = () if self._state is None else self._state.owners
            self._snapshot = MappingProxyType({name: self.of(name) for name in owners})
        elif self._stale:
            self._snapshot = MappingProxyType(self._updated(self._snapshot.copy()))
            self._stale.clear()
        return self._snapshot, self.revision

    def _updated(self, states: dict[str, Mapping[str, bytes]]) -> dict[str, Mapping[str, bytes]]:
        has_new_name = False
        for name in self._stale:
            if state := self.of(name):
                has_new_name |= name not in states
                states[name] = state
            else:
                states.pop(name, None)
        return {name: states[name] for name in sorted(states)} if has_new_name else states

    def next_change(self, after: int) -> Latch | None:
        """Return a latch that the next change sets, or None if `revision` exceeds `after`."""
        if self.revision > after:
            return None
        if self.ended is not None:
            raise again(self.ended)
        self._changed = self._changed or Latch()
        return self._changed


class StateMapping(Mapping[str, Mapping[str, bytes]]):
    """The part of `States` that its blocking version shares."""

    def __init__(self, feed: StateFeed, inspect: Callable[[Callable[[Any], Any]], Any]) -> None:
        self._feed = feed
        self._inspect = inspect

    def _look(self, function: Callable[[StateFeed], _T]) -> _T:
        result: _T = self._inspect(lambda _: function(self._feed))
        return result

    def snapshot(self) -> Snapshot:
        """Return an immutable copy of the contents, in order of the members' names."""
        return self._look(StateFeed.read)[0]

    @property
    def revision(self) -> int:
        """A local number that increases with each change.

        To miss no change, read `revision` before the data, and pass it to `changed`.
        """
        return self._feed.revision

    def __getitem__(self, name: str) -> Mapping[str, bytes]:
        if state := self._look(lambda feed: feed.of(name)):
            return state
        raise KeyError(name)

    def __len__(self) -> int:
        return len(self.snapshot())

    def __iter__(self) -> Iterator[str]:
        return iter(self.snapshot())

    def keys(self) -> KeysView[str]:
        """Return the names in a snapshot."""
        return self.snapshot().keys()

    def values(self) -> ValuesView[Mapping[str, bytes]]:
        """Return the states in a snapshot."""
        return self.snapshot().values()

    def items(self) -> ItemsView[str, Mapping[str, bytes]]:
        """Return the names and states in a snapshot."""
        return self.snapshot().items()

    def __repr__(self) -> str:
        return f"<States of {len(self)} members>"


class States(StateMapping, ProcessBound):
    """Maps the name of each member that has published a key to its state; see `Member.states`.

    A state is an immutable mapping from keys to bytes. Any thread may read this object, which keeps
    its last contents after the member has stopped.
    """

    async def changed(self, *, after: int, timeout: float | None = None) -> int:
        """Wait until `revision` is greater than `after`, and return the new revision.

        Raises:
            TimeoutError: Nothing changed within `timeout` seconds.
            NotRunning: The member is not running.
        """
        check_count("after", after, 0)
        check_timeout(timeout)
        try:
            async with timeouts.timeout(timeout):
                while (changed := self._look(lambda feed: feed.next_change(after))) is not None:
                    await changed.wait()
        except NotRunning:
            await asyncio.sleep(REFUSAL_PAUSE)
            raise
        return self.revision

    async def wait_for(
        self, predicate: Callable[[Snapshot], object], *, timeout: float | None = None
    ) -> Snapshot:
        """Wait until `predicate(snapshot)` is true, and return that snapshot.

        Raises the same exceptions as `changed`.
        """
        check_timeout(timeout)
        async with timeouts.timeout(timeout):
            while True:
                snapshot, revision = self._look(StateFeed.read)
                if predicate(snapshot):
                    return snapshot
                await asyncio.sleep(0)  # lets the timeout end a stream of changes
                await self.changed(after=revision)
