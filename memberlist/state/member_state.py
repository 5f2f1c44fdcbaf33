"""`MemberState`, the public interface of member state."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType
from typing import Final

from memberlist.arguments import check_bytes, check_text, check_type
from memberlist.errors import NotRunning
from memberlist.memberlist import Memberlist
from memberlist.state.gossip import StateGossip

#: The maximum size of a key in bytes.
KEY_SIZE_MAX: Final = 512

_EMPTY: Final[Mapping[str, bytes]] = MappingProxyType({})


class MemberState:
    """Gives a member a map from keys to bytes, and a copy of every other member's map.

    Only its owner changes a map. The copies are eventually consistent: each is a state that the
    owner once had, and never goes back to an older one. A copy is dropped when its owner is
    forgotten. Members without a `MemberState`, such as Serf agents, ignore the traffic, and there
    is no traffic until some member sets a key.

    The member's own `poll` returns the events `KeyChanged`, `MemberRestarted` and `StateRefused`.
    Drive the member as usual, also after `set` and `delete`. `Config.state_size_max` and
    `Config.states_size_max` limit the sizes.

    Changes larger than a packet travel over TCP, from up to four peers at once, and an interrupted
    transfer resumes. State also reaches a member that has only TCP, at the pace of the probes. A
    deletion is remembered for up to an hour; a peer that missed it receives the whole map.

    Among 5,000 members without a `MemberState`, a few with one can need minutes to find each other.
    If a member answers UDP pings but no longer has one, its copy is dropped after a minute or two.

    >>> from memberlist.testing import Cluster
    >>> cluster = Cluster(seed=1)
    >>> states = {name: MemberState(cluster.machine(name)) for name in cluster.start(3)}
    >>> states["n1"].set("shards/7", b"leader", cluster.now)
    >>> cluster.pump("n1")  # polls the member
    >>> cluster.run(3.0)
    >>> dict(states["n3"].of("n1"))
    {'shards/7': b'leader'}

    Raises:
        ValueError: `member` already has a `MemberState`.
    """

    def __init__(self, member: Memberlist) -> None:
        check_type(member, Memberlist, "member")
        core, table = member._core, member._table  # noqa: SLF001
        dissemination, exchanges, ask = member._news, member._exchanges, member._ask_once  # noqa: SLF001
        if core.state is not None:
            raise ValueError(f"the member {member.name!r} already has a MemberState")
        self._member = member
        core.state = self._gossip = StateGossip(core, table, dissemination, exchanges, ask)

    @property
    def owners(self) -> tuple[str, ...]:
        """The names of the members that have at least one key, in sorted order. O(n log n)."""
        copies = self._gossip.copies
        return tuple(sorted(name for name in copies.owners if copies.of(name).stamp.size))

    @property
    def size(self) -> int:
        """The bytes that count towards `Config.states_size_max`."""
        return self._gossip.copies.size

    def of(self, name: str) -> Mapping[str, bytes]:
        """Return an immutable snapshot of a member's map, in key order; empty if none is known."""
        copy = self._gossip.copies.get(check_text(name, "name"))
        return _EMPTY if copy is None else copy.values

    def set(self, key: str, value: bytes, now: float) -> None:
        """Set a key of this member's map. Setting the current value does nothing.

        Raises:
            ValueError: `key` does not have 1 to 512 bytes of UTF-8.
            StateTooLarge: This member's state, or the sum of all states, would exceed its limit.
            NotRunning: This member has left.
        """
        self._write(key, bytes(check_bytes(value, "value")), now)

    def delete(self, key: str, now: float) -> None:
        """Delete a key of this member's map, if it exists.

        Raises:
            NotRunning: This member has left.
        """
        self._write(key, None, now)

    def _write(self, key: str, value: bytes | None, now: float) -> None:
        size = len(check_text(key, "key").encode())
        if not 0 < size <= KEY_SIZE_MAX:
            raise ValueError(f"a key must have 1 to {KEY_SIZE_MAX} bytes, not {size}")
        if self._member.is_over:
            raise NotRunning("this member has left")
        self._gossip.write(key, value, now)
