"""The commands that only the leader runs: removing a server and transferring leadership."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import Final

from memberlist import MemberlistError
from raft import RaftError, Role
from raft.discovery.peers import server_name
from raft.discovery.roster import keeps_quorum
from serfevents import SerfEventsError
from serfevents.status import Status
from shoal.errors import Refused
from shoal.runtime.node.admin.errors import TryAgain
from shoal.runtime.node.admin.overview import followers
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.cluster.removals import is_removed, record_removal, removed_servers
from shoal.runtime.node.server.server import StoreServer

#: The number of election timeouts for which a command waits for each of its steps.
STEP_TIMEOUTS: Final = 3


class LeaderCommands:
    """Changes the membership and the leader of a cluster.

    Args:
        machine: The server's state machine.
        server: Performs the I/O of `machine`.
    """

    def __init__(self, machine: NodeMachine, server: StoreServer) -> None:
        assert machine.store is not None
        self._machine, self._store, self._raft = machine, machine.store, machine.store.raft
        self._schedule_flush, self._until = server.schedule_member, server.until
        self._time = asyncio.get_running_loop().time
        self._removing = asyncio.Lock()  # each quorum check must see the previous removal

    def is_removed(self, server: str) -> bool:
        """Return whether a removal is recorded, and the server has left the configuration."""
        raft = self._raft
        is_out = server not in raft.configuration.members
        is_committed = raft.configuration_index <= raft.commit_index
        return is_out and is_committed and self._is_recorded(server)

    async def remove(self, name: str) -> str:
        """Record a removal, wait until the autopilot has made it, and return the server's ID."""
        if self._machine.has_roster:
            raise Refused("remove an etcd or ZooKeeper server with that system's own commands")
        async with self._removing:
            self._check_leader()
            others = {id_ for id_, known in self._machine.servers.items() if known.name == name}
            recorded = removed_servers(self._store.replica.store, self._machine.cluster)
            server = self.find(name, self._raft.configuration.members, others, recorded[-1::-1])
            await self._check_quorum(server)
            if server == self._raft.id:  # saves the election timeout after its removal
                self._store.step_down(self._time())
                self._schedule_flush()
                raise TryAgain("the leader is stepping down before its removal")
            if not self._is_recorded(server):
                self._store.propose(record_removal(self._machine.cluster, server), self._time())
                self._schedule_flush()
            if not await self._wait(lambda: self.is_removed(server)):
                raise TryAgain(f"the removal of {name} is not committed yet")
        return server

    def forget_removed(self) -> None:
        """Mark the failed members that were removed as left, so that nothing waits for them."""
        for id_, known in list(self._machine.servers.items()):
            if known.status is Status.FAILED and self.is_removed(id_):
                with suppress(
                    MemberlistError, SerfEventsError
                ):  # this member is leaving, or its queue is full
                    self._machine.force_leave(known.name, self._time())
                self._schedule_flush()

    async def transfer(self, name: str | None) -> str:
        """Transfer leadership to a voter, by default the most current one; return its name."""
        self._check_leader()
        raft = self._raft
        voters = set(raft.configuration.voters)
        wanted = voters - {raft.id}
        if name is not None:
            wanted = {self.find(name, raft.configuration.members)}
            if wanted == {raft.id}:
                return self.name(raft.id)
            if not wanted <= voters:
                raise Refused(f"{name} is a learner, and only a voter can lead")
        found = wanted & await self._probe(lambda reachable: bool(reachable & wanted))
        if not found:
            raise Refused(f"{name} does not respond" if name else "no other voter responds")
        target = max(raft.status().peers, key=lambda peer: (peer.id in found, peer.match)).id
        try:
            self._store.transfer(target, self._time())
        except RaftError as error:
            raise Refused(str(error)) from error
        self._schedule_flush()
        await self._wait(lambda: raft.leader not in (None, raft.id))
        if raft.leader in (None, raft.id) or (name is not None and raft.leader != target):
            raise TryAgain(f"{self.name(target)} has not become the leader")
        return self.name(raft.leader)

    def _is_recorded(self, server: str) -> bool:
        return is_removed(self._store.replica.store, self._machine.cluster, server)

    def _check_leader(self) -> None:
        if self._raft.role is not Role.LEADER:
            raise TryAgain("the leader has changed")

    def name(self, server: str) -> str:
        known = self._machine.servers.get(server)
        return server_name(server) if known is None else known.name

    def find(self, name: str, members: Collection[str], *former: Collection[str]) -> str:
        """Return the ID of the member with this name or ID, or else of a former member."""
        found = sorted(id_ for id_ in members if name in (id_, self.name(id_)))
        if len(found) > 1:
            raise Refused(f"several servers are named {name}: pass one of {', '.join(found)}")
        found += (id_ for ids in former for id_ in ids if name in (id_, self.name(id_)))
        if not found:
            names = ", ".join(sorted(map(self.name, members)))
            raise Refused(f"no server is named {name!r}; the servers are {names}")
        return found[0]

    async def _check_quorum(self, server: str) -> None:
        def voters() -> set[str]:  # without those whose removal is under way
            current = self._raft.configuration.voters
            return {id_ for id_ in current if not self._is_recorded(id_)}

        # A recorded removal takes effect, so it cannot be refused.
        if server not in voters():
            return
        if voters() == {server}:
            raise Refused(f"{self.name(server)} is the only voter")
        reachable = await self._probe(lambda found: keeps_quorum(voters(), found, without=server))
        if server in voters() and not keeps_quorum(voters(), reachable, without=server):
            remaining = voters() - {server}
            silent = ", ".join(sorted(map(self.name, remaining - reachable)))
            raise Refused(
                f"removing {self.name(server)} would lose the quorum: of the {len(remaining)}"
                f" remaining voters, no response came from {silent}. Start or remove those first"
            )

    async def _probe(self, is_enough: Callable[[set[str]], bool]) -> set[str]:
        """Return the members that respond from now on; one that has just died must not count."""
        began = self._time()

        def reachable() -> set[str]:
            # The leader's clock stands at its last input, which `silent_for` is relative to.
            seen = followers(self._raft.status(), self._store.machine.now - began)
            return {self._raft.id, *(id_ for id_, it in seen.items() if it.is_reachable)}

        await self._wait(lambda: self._raft.role is not Role.LEADER or is_enough(reachable()))
        self._check_leader()
        return reachable()

    async def _wait(self, condition: Callable[[], bool]) -> bool:
        return await self._until(condition, STEP_TIMEOUTS * self._raft.config.election_timeout)
