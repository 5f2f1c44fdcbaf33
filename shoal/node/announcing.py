"""What a server tells the other members of itself, in its tag, and what it learns of theirs."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from attrs import field, frozen

import raft
from raft import (
    Stored,
)
from shoal.node.copies import Lookout
from shoal.node.founding import Memory
from shoal.node.replica import Replica
from shoal.node.servers import TAG, Known, Stage, find_twin, known_servers
from shoal.node.snapshots import COMPACT_EVERY
from shoal.serf.agent import SerfAgent


@frozen(kw_only=True)
class Keeping:
    """What a member needs to be a server.

    Attributes:
        memory: The cluster and the pledges that are on its disk.
        port: The TCP port that serves the store.
        expect: How many servers found a cluster; 0 if it only joins one.
        config: The configuration of Raft.
        stored: The log on its disk.
        compact_every: The fewest entries between two snapshots.
        replica: Creates the state; another class may execute more than the store's commands.
        looks: Whether to look first if another member runs on a copy of the disk; see `copies`.
        takes_tls: Whether the port takes encrypted connections.
    """

    memory: Memory
    port: int
    expect: int
    config: raft.Config = field(factory=raft.Config)
    stored: Stored = field(factory=Stored)
    compact_every: int = COMPACT_EVERY
    replica: Callable[[], Replica] = Replica
    looks: bool = False
    takes_tls: bool = False


class Announcing(SerfAgent):
    """The part of a `NodeMachine` that knows the servers' tags."""

    servers: dict[str, Known]
    _tags: dict[str, str]
    _keeping: Keeping | None
    _memory: Memory | None
    _lookout: Lookout
    _is_led: bool
    _has_regressed: bool

    @property
    def takes_part(self) -> bool:
        """Whether our server may act in the store: not while another may run on the same disk."""
        return self._lookout.is_clear

    @property
    def copy_of(self) -> str:
        """The name of the member that runs on a copy of our disk; "" if there is none."""
        return self._lookout.twin if self._lookout.has_answered else ""

    def set_tags(self, tags: Mapping[str, str], now: float) -> None:
        """Replace the application's tags; see `SerfEvents.set_tags`. The tag `shoal` is ours."""
        before, self._tags = self._tags, check_tags(tags)
        try:
            super().set_tags(self._all_tags(), now)
        except Exception:
            self._tags = before
            raise

    def _members_changed(self) -> None:
        members = self.events.members
        self.servers = known_servers(members)
        if self._memory is not None:
            self._lookout.members_changed(find_twin(members, self._memory.id, self.name))

    def _all_tags(self) -> dict[str, str]:
        """Return the application's tags and ours, which has only what is on the disk."""
        if self._memory is None or self._keeping is None:
            return dict(self._tags)
        keeping = self._keeping
        server = self._memory.describe(keeping.port, keeping.expect, is_led=self._is_led)
        server = server._replace(takes_tls=keeping.takes_tls)
        if self._has_regressed:
            server = server._replace(stage=Stage.REGRESSED)
        if not self.takes_part:
            server = server._replace(stage=Stage.LOOKING, cluster=self._memory.cluster)
        return self._tags | {TAG: server.encode()}

    def _announce(self) -> None:
        if not self.events.is_leaving:
            super().set_tags(self._all_tags(), self._now)
            self._members_changed()


def check_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Return the application's tags.

    Raises:
        ValueError: One of them is called `shoal`.
    """
    if TAG in tags:
        raise ValueError(f"the tag {TAG!r} is taken: servers announce the store in it")
    return dict(tags)
