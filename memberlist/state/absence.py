"""Detects an owner that has restarted as a process without member state.

Such a process may keep its incarnation, and ignores every message. Each member therefore checks a
random owner periodically, with a request that any `MemberState` answers. If the owner keeps
acknowledging pings but not these requests, the member spreads an empty generation in its place. An
owner that does have a state receives that generation, and replaces it as it would an older one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from memberlist.core import Core
from memberlist.node import Address, Node
from memberlist.state.copies import Copies, hash64
from memberlist.state.messages import (
    REPLACED_MAX,
    VERSION_MAX,
    Delta,
    Request,
    Stamp,
    Want,
    encode_request,
)

#: A member starts a check once in this many sync intervals.
CHECK_EVERY: Final = 30
#: The number of acknowledged pings, one for each unanswered request, that ends a check.
MISSES_MAX: Final = 30


class Absence:
    """Runs one check at a time. `replace` applies and spreads the empty generation."""

    def __init__(
        self,
        core: Core,
        copies: Copies,
        live_peer: Callable[[str], Node | None],
        send: Callable[[str, bytes], None],
        ping: Callable[[str, Address, Callable[[], None]], None],
        replace: Callable[[Delta], None],
    ) -> None:
        self._core, self._copies, self._live_peer = core, copies, live_peer
        self._send, self._ping, self._replace = send, ping, replace
        self._checked: Stamp | None = None
        self._ticks = self._misses = 0
        # Generations that were reported to their owner, which alone can put them in order.
        self._unordered: dict[str, int] = {}

    def is_check(self, request: Request) -> bool:
        """Return whether a peer checks this member, which must respond even to an unknown peer."""
        return [(it.owner, it.since) for it in request.wants] == [(self._core.name, VERSION_MAX)]

    def reported(self, stamp: Stamp) -> None:
        copy = self._copies.get(stamp.owner)
        if copy is not None and stamp.generation != copy.stamp.generation:
            self._unordered[stamp.owner] = stamp.generation

    def heard(self, owner: str) -> None:
        self._unordered.pop(owner, None)
        if self._checked is not None and self._checked.owner == owner:
            self._checked = None

    forgotten = heard

    def tick(self) -> None:
        self._ticks += 1
        checked, copies = self._checked, self._copies
        if checked is not None:
            node = self._live_peer(checked.owner)
            is_current = node is not None and copies.of(checked.owner).stamp == checked
            if node is None or not is_current or self._ticks > 4 * MISSES_MAX:
                self.heard(checked.owner)
            elif self._misses >= MISSES_MAX:
                self._conclude(checked)
            else:
                self._request(checked)
                self._ping(node.name, node.address, self._acknowledged)
        elif self._ticks >= CHECK_EVERY:
            self._ticks = self._misses = 0
            owners = self._unordered or [name for name in copies.owners if copies.size_of(name)]
            if owners := list(filter(self._live_peer, owners)):
                self._checked = copies.of(self._core.rng.choice(owners)).stamp
                self._request(self._checked)

    def _request(self, stamp: Stamp) -> None:
        want = Want(stamp.owner, stamp.generation, VERSION_MAX)
        self._send(stamp.owner, encode_request(self._core.name, [want]))

    def _acknowledged(self) -> None:
        self._misses += 1

    def _conclude(self, stamp: Stamp) -> None:
        # Members that replace the same generations choose the same new one.
        old = sorted({stamp.generation, self._unordered.get(stamp.owner, stamp.generation)})
        empty = Stamp(stamp.owner, hash64(repr(old).encode()) | 1, 1, 0, 0)
        replaced = (*self._copies.of(stamp.owner).replaced, *old)[-REPLACED_MAX:]
        self.heard(stamp.owner)
        self._replace(Delta(empty, 0, 0, replaced, ()))
