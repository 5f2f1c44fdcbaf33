"""The member table, its probe order, and random selection of members.

The table holds one record per member, and the order in which members are probed. For a member that
is suspect, is dead or has left, the table also holds the time of that state change. The table
stores records without applying any protocol rules. Looking up or storing a record does not scan the
table.

Source: SWIM section 4.3 (round robin over a shuffled list); memberlist `state.go`, `util.go`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import groupby, islice
from math import floor
from operator import attrgetter
from random import Random
from typing import Final

from memberlist.node import ALIVE, DEAD, LEFT, SUSPECT, Node
from memberlist.rosters import Records, Roster

_kind: Final = attrgetter("versions", "state")


class MemberTable:
    """Every known member by name, including this member.

    The order in which members are probed comes from a Fisher-Yates shuffle that advances by one
    step per probe, so the whole table never has to be shuffled in one operation. Each round of
    probes is a uniformly random permutation of the members, and a new member gets a random position
    in the current round.
    """

    __slots__ = (
        "_cursor",
        "_directory",
        "_gone",
        "_kinds",
        "_probe_order",
        "_records",
        "_rng",
        "_since",
        "_size",
        "get",
        "own_name",
    )

    def __init__(self, own: Node, roster: Roster, rng: Random) -> None:
        self.own_name = own.name
        self._directory = directory = roster.directory
        self._records: Records = directory.records()
        #: Look a member up by name; None if unknown. O(1).
        self.get: Callable[[str], Node | None] = self._records.__getitem__
        self._rng = rng
        # Invariant: contains each name in the table once, plus the names in `_gone`.
        self._probe_order = list(directory.by_name)
        self._size = len(self._probe_order)
        self._gone: set[str] = set()
        self._cursor = 0
        # The time at which each member that is not alive entered its current state.
        self._since: dict[str, float] = {}
        # The number of members for each set of versions, with alive members counted separately.
        self._kinds = defaultdict(int, roster.kinds)  # A `Counter` is slower to update.
        self.store(own, 0.0)

    def __len__(self) -> int:
        return self._size

    def __iter__(self) -> Iterator[Node]:
        # Merging the dicts is faster than looking up each member.
        return filter(None, {**self._directory.by_name, **self._records}.values())

    def __contains__(self, name: str) -> bool:
        return self.get(name) is not None

    @property
    def own(self) -> Node:
        """This member's record."""
        own = self.get(self.own_name)
        assert own is not None
        return own

    def since(self, name: str) -> float | None:
        """Return when the member became suspect, died or left; None if it is alive or unknown."""
        return self._since.get(name)

    def store(self, node: Node, now: float) -> None:
        """Insert or replace a member's record."""
        name = node.name
        previous = self.get(name)
        if previous is None:
            self.add([node])
            if node.state is not ALIVE:
                self._since[name] = now
            return
        self._records[name] = node
        if node.state is ALIVE:
            self._since.pop(name, None)
        elif previous.state is not node.state:
            self._since[name] = now
        if previous.versions is not node.versions or previous.state is not node.state:
            self._kinds[node.versions, node.state is ALIVE] += 1
            self._uncount(previous)

    def add(self, nodes: Sequence[Node]) -> None:
        """Insert the records of members that are not in the table."""
        records, gone, queue = self._records, self._gone, self._probe_order.append
        for node in nodes:
            name = node.name
            records[name] = node
            if gone and name in gone:
                gone.discard(name)
            else:
                queue(name)
        for (versions, state), alike in groupby(nodes, _kind):
            self._kinds[versions, state is ALIVE] += len(list(alike))
        self._size += len(nodes)

    def _uncount(self, node: Node) -> None:
        kind = (node.versions, node.state is ALIVE)
        self._kinds[kind] -= 1
        if not self._kinds[kind]:
            del self._kinds[kind]

    @property
    def versions(self) -> dict[bytes, bool]:
        """A dict from each `Node.versions` value in the table to whether an alive member has it.

        `Node.versions` specifies the protocol versions that a member supports.
        """
        found: dict[bytes, bool] = {}
        for versions, is_alive in self._kinds:
            found[versions] = is_alive or found.get(versions, False)
        return found

    def remove(self, name: str) -> None:
        """Remove a member; its name may stay in the probe order until `next_probe` reaches it."""
        node = self.get(name)
        assert node is not None
        self._uncount(node)
        if name in self._directory.by_name:
            self._records[name] = None
        else:
            del self._records[name]
        self._size -= 1
        self._since.pop(name, None)
        self._gone.add(name)
        if len(self._gone) > 64 + self._size:
            self._cursor = sum(other in self for other in islice(self._probe_order, self._cursor))
            self._probe_order = [other for other in self._probe_order if other in self]
            self._gone.clear()

    def next_probe(self) -> Node | None:
        """Return the next alive or suspect peer to probe, or None if there is no such peer.

        Each such member is returned once per round. The cost is amortised O(1), plus the cost of
        skipping members that are dead or have left.
        """
        skipped, limit = 0, 0
        while True:
            order, index = self._probe_order, self._cursor
            size = len(order)
            if index >= size:
                index = self._cursor = 0
            pick = index + floor(self._rng.random() * (size - index))
            name = order[pick]
            order[pick], order[index] = order[index], name
            node = self._records[name]
            if node is not None:
                self._cursor = index + 1
                if (node.state is ALIVE or node.state is SUSPECT) and name != self.own_name:
                    return node
            else:
                self._gone.discard(name)
                order[index] = order[-1]
                order.pop()
            # The rest of this round plus one whole round visits every member.
            limit = limit or 2 * size
            skipped += 1
            if skipped == limit:
                return None

    def sample(
        self,
        k: int,
        *,
        exclude: str = "",
        also: Callable[[Node], bool] | None = None,
    ) -> list[Node]:
        """Return up to `k` distinct alive members, chosen at random, excluding this member.

        `also` makes further members eligible. If `3 * k` random draws find too few, the method
        scans the whole table, so eligible members are always found.
        """
        order = self._probe_order
        if self._size <= 3 * k:
            return self._sample_all(k, exclude, also)
        chosen: dict[str, Node] = {}
        random, get, size = self._rng.random, self.get, len(order)
        for _ in range(3 * k):
            name = order[int(random() * size)]
            node = get(name)
            if node is None or (node.state is not ALIVE and (also is None or not also(node))):
                continue
            if name != self.own_name and name != exclude:  # noqa: PLR1714 - no tuple a draw
                chosen[name] = node
                if len(chosen) == k:
                    return list(chosen.values())
        return self._sample_all(k, exclude, also)

    def _sample_all(self, k: int, exclude: str, also: Callable[[Node], bool] | None) -> list[Node]:
        candidates = [
            node
            for name in self._probe_order
            if name not in (self.own_name, exclude)
            and (node := self.get(name)) is not None
            and (node.state is ALIVE or (also is not None and also(node)))
        ]
        random = self._rng.random
        for index in range(min(k, len(candidates))):
            pick = index + int(random() * (len(candidates) - index))
            candidates[index], candidates[pick] = candidates[pick], candidates[index]
        return candidates[:k]

    @property
    def alive_count(self) -> int:
        """The number of members that are alive, which may include this one."""
        return self._size - len(self._since)

    @property
    def has_live_peer(self) -> bool:
        """Whether another member is alive or suspect."""
        if self.alive_count > (self.own.state is ALIVE):
            return True
        return any(node.state is SUSPECT for node in self.not_alive())

    def not_alive(self) -> list[Node]:
        """Return the members that are not alive, ordered by when they stopped being alive."""
        return [node for name in self._since if (node := self.get(name)) is not None]

    def check_invariants(self) -> None:
        """Assert the invariants; for tests. O(n)."""
        names = [name for name in self._probe_order if name in self]
        assert sorted(names) == sorted(node.name for node in self), (
            "the probe order does not match the member list"
        )
        assert len(names) == self._size, "the member count is wrong"
        assert {name for name in self._probe_order if name not in self} == self._gone
        states = {node.name for node in self if node.state is not ALIVE}
        assert states == set(self._since), "a member's state has no timestamp"
        kinds = Counter((node.versions, node.state is ALIVE) for node in self)
        assert dict(kinds) == dict(self._kinds), "the version counts are wrong"
        assert all(node.state in (SUSPECT, DEAD, LEFT, ALIVE) for node in self)
