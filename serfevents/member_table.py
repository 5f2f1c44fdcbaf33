"""The member table: names, addresses, statuses, and when members failed or left.

This module stores one entry per member, and finds entries by name, by address or by random
sampling. The module does not process join or leave intents, messages or events.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import cache, lru_cache
from random import Random
from typing import Any, Final

from serfevents.members import Member
from serfevents.records import Address
from serfevents.status import ALIVE, FAILED, LEAVING, LEFT, Status
from serfevents.tags import decode_tags
from serfevents.timers import Timer

#: The number of random picks that `MemberTable.sample` makes per requested member before it falls
#: back to a scan of all members.
_TRIES: Final = 3


# Bit flags for the intents that are known at a member's newest Lamport time. With neither bit set,
# the Lamport time is known only from a peer's push/pull state. The flags are plain integers for
# speed. A join takes precedence over a leave with the same time, because the member that joined
# ignores such a leave and does not refute it.
NO_INTENT: Final = 0
LEAVE: Final = 1
JOIN: Final = 2
JOIN_AND_LEAVE: Final = JOIN | LEAVE


def _make_member(
    name: str, address: Address, meta: bytes, status: Status, versions: bytes
) -> Member:
    return Member(name, address, decode_tags(meta), status, versions)


@cache
def _cached_members(size: int) -> Callable[[str, Address, bytes, Status, bytes], Member]:
    return lru_cache(maxsize=size)(_make_member)


class Entry:
    """The local record of one member.

    Attributes:
        member: The immutable `Member` that the application sees. Only `MemberTable.set_status` may
            change the member's status.
        meta: The member's encoded tags.
        status_ltime: The Lamport time of the newest join or leave intent about the member.
        evidence: The kinds of intent that are known with the Lamport time `status_ltime`, as bit
            flags: `JOIN`, `LEAVE` or both. `NO_INTENT` (0) means that no such intent is known.
            In that case, `status_ltime` is still 0 or was copied from a peer's push/pull state.
        gone_at: When the member failed or left, in seconds on the caller's clock.
        index: The entry's position in the list from which `MemberTable.sample` picks members.
        prune_timer: The timer that removes the member from the member table after a forced leave
            with `prune`, or None.
    """

    __slots__ = ("evidence", "gone_at", "index", "member", "meta", "prune_timer", "status_ltime")

    def __init__(self, member: Member, meta: bytes, index: int) -> None:
        self.member = member
        self.meta = meta
        self.status_ltime = 0
        self.evidence = NO_INTENT
        self.gone_at = 0.0
        self.index = index
        self.prune_timer: Timer | None = None

    @property
    def status(self) -> Status:
        return self.member.status


class MemberTable:
    """The table of all known members, including the local member and failed or left members.

    Attributes:
        failed: The names of failed members, in order of failure.
        left: The names of members that left, in order of departure.
    """

    __slots__ = (
        "_active",
        "_alive",
        "_by_address",
        "_entries",
        "_members",
        "_order",
        "_shadowed",
        "failed",
        "left",
    )

    def __init__(self) -> None:
        self._entries: dict[str, Entry] = {}
        # An index of `_entries` in the same order; None until `active` builds it.
        self._active: dict[str, Entry] | None = None
        # The results of `members` and `alive`; None after a change.
        self._members: tuple[Member, ...] | None = None
        self._alive: tuple[Member, ...] | None = None
        self._order: list[Entry] = []
        self._by_address: dict[Address, str] = {}
        # For each shared address, the members other than the one in `_by_address`, oldest first.
        self._shadowed: dict[Address, dict[str, None]] = {}
        self.failed: dict[str, None] = {}
        self.left: dict[str, None] = {}

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[Entry]:
        return iter(self._entries.values())

    def get(self, name: str) -> Entry | None:
        """Return a member's entry, or None. O(1)."""
        return self._entries.get(name)

    def at(self, address: Address) -> Entry | None:
        """Return the entry of the member that has `address`, or None. O(1).

        If several members have the address, return the member that acquired the address last.
        """
        name = self._by_address.get(address)
        return None if name is None else self._entries[name]

    @property
    def names(self) -> Iterable[str]:
        return self._entries.keys()

    @property
    def active(self) -> Iterable[Entry]:
        """The entries of the members that are alive or leaving."""
        if self._active is None:
            self._active = {name: it for name, it in self._entries.items() if is_active(it)}
        return self._active.values()

    @property
    def members(self) -> tuple[Member, ...]:
        """All members; the same object until one changes."""
        if self._members is None:
            self._members = tuple([entry.member for entry in self])
        return self._members

    @property
    def alive(self) -> tuple[Member, ...]:
        """The members that are alive; the same object until any member changes."""
        if self._alive is None:
            self._alive = tuple([it.member for it in self.active if it.member.status is ALIVE])
        return self._alive

    @property
    def active_count(self) -> int:
        """The number of members that are alive or leaving."""
        return len(self._entries) - len(self.failed) - len(self.left)

    def _member(
        self, name: str, address: Address, meta: bytes, status: Status, versions: bytes
    ) -> Member:
        """Return a record that the state machines of one process, as in a simulator, share.

        The cache is sized for the cluster. A larger one would only fill with superseded records.
        """
        size = max(256, 2 << self.active_count.bit_length())
        return _cached_members(size)(name, address, meta, status, versions)

    def add(self, name: str, address: Address, meta: bytes, versions: bytes) -> Entry:
        """Add a member that is not in the table yet, with the status alive; return its entry."""
        member = self._member(name, address, meta, ALIVE, versions)
        entry = Entry(member, meta, len(self._order))
        self._entries[name] = entry
        self._members = self._alive = None
        if self._active is not None:
            self._active[name] = entry
        self._order.append(entry)
        self._index_address(name, address)
        return entry

    def update(self, entry: Entry, address: Address, meta: bytes, versions: bytes) -> bool:
        """Store a member's address, metadata and protocol versions; return whether any changed."""
        member = entry.member
        if (member.address, entry.meta, member.versions) == (address, meta, versions):
            return False
        if address != member.address:
            self._forget_address(member)
            self._index_address(member.name, address)
        entry.meta = meta
        entry.member = self._member(member.name, address, meta, member.status, versions)
        self._members = self._alive = None
        return True

    def set_status(self, entry: Entry, status: Status) -> None:
        member = entry.member
        if member.status == status:
            return
        self.failed.pop(member.name, None)
        self.left.pop(member.name, None)
        if status is FAILED:
            self.failed[member.name] = None
        elif status is LEFT:
            self.left[member.name] = None
        entry.member = self._member(
            member.name, member.address, entry.meta, status, member.versions
        )
        self._members = self._alive = None
        if self._active is not None:
            if not is_active(entry):
                self._active.pop(member.name, None)
            elif member.name not in self._active:
                self._active = None  # A member that returns keeps its position.

    def remove(self, entry: Entry) -> None:
        name = entry.member.name
        del self._entries[name]
        self._members = self._alive = None
        if self._active is not None:
            self._active.pop(name, None)
        self.failed.pop(name, None)
        self.left.pop(name, None)
        self._forget_address(entry.member)
        last = self._order.pop()
        if last is not entry:
            self._order[entry.index] = last
            last.index = entry.index

    def _index_address(self, name: str, address: Address) -> None:
        if (previous := self._by_address.get(address)) is not None:
            self._shadowed.setdefault(address, {})[previous] = None
        self._by_address[address] = name

    def _forget_address(self, member: Member) -> None:
        address = member.address
        others = self._shadowed.get(address)
        if others is None:
            del self._by_address[address]
            return
        if member.name in others:
            del others[member.name]
        else:
            self._by_address[address] = others.popitem()[0]
        if not others:
            del self._shadowed[address]

    def sample(self, count: int, rng: Random, fits: Callable[[Entry], bool]) -> list[Entry]:
        """Return up to `count` distinct random entries for which `fits(entry)` is true.

        The cost is O(count) if `fits` accepts most entries, and O(n) otherwise.
        """
        order = self._order
        chosen: dict[str, Entry] = {}
        for _ in range(_TRIES * count):
            entry = order[rng.randrange(len(order))]
            if fits(entry):
                chosen[entry.member.name] = entry
            if len(chosen) == count:
                return list(chosen.values())
        fitting = [entry for entry in order if fits(entry)]
        return rng.sample(fitting, min(count, len(fitting)))

    def dump(self) -> dict[str, dict[str, Any]]:
        """Return a JSON-compatible description of each member by name, for a bug report. O(n)."""
        return {
            entry.member.name: {
                "status": entry.status.name.lower(),
                "address": "{}:{}".format(*entry.member.address),
                "status_ltime": entry.status_ltime,
                "tags": dict(entry.member.tags),
                "versions": list(entry.member.versions),
            }
            for entry in self
        }

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        assert len(self._order) == len(self._entries)
        assert list(self.active) == list(filter(is_active, self))
        assert self.members == tuple(entry.member for entry in self)
        assert self.alive == tuple(each for each in self.members if each.status is ALIVE)
        for index, entry in enumerate(self._order):
            name = entry.member.name
            assert entry.index == index
            assert self._entries[name] is entry
            assert (name in self.failed) == (entry.status is FAILED)
            assert (name in self.left) == (entry.status is LEFT)
        for address, name in self._by_address.items():
            assert self._entries[name].member.address == address
        assert len(self._by_address) + sum(map(len, self._shadowed.values())) == len(self._entries)


def is_active(entry: Entry) -> bool:
    """Return whether a member is active, which means that its status is `ALIVE` or `LEAVING`."""
    return entry.status is ALIVE or entry.status is LEAVING
