"""Polls a client's seeds for a recovered cluster, where gossip alone would not find it.

Few members look up a seed's name again, and none contacts the address of a failed member unless
the member there has the same name.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Final, TypeAlias

from memberlist import Address
from shoal.errors import ShoalError
from shoal.runtime.member.discovery import Discovery
from shoal.runtime.member.remote_member import RemoteMember
from shoal.runtime.member.seeds import SEARCHES
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.cluster.server_tag import list_servers

#: Seconds between two searches.
INTERVAL: Final = 5.0

#: Returns the member list at an address, without joining.
ListMembers: TypeAlias = Callable[[Address, Sequence[bytes]], Awaitable[list[RemoteMember]]]


class SeedMonitor:
    """Searches while the cluster or a seed's server is down, or the pool holds another cluster."""

    def __init__(self, machine: NodeMachine, discovery: Discovery, fetch: ListMembers) -> None:
        self._machine, self._discovery, self._fetch = machine, discovery, fetch
        self._rng = Random(machine.name)
        self._task: asyncio.Task[None] | None = None

    def members_changed(self) -> None:
        if self._task is None and self._discovery.seeds and self._is_needed:
            self._task = asyncio.create_task(self._search())

    def close(self) -> None:
        if self._task is not None:
            self._task.cancel()

    @property
    def _is_needed(self) -> bool:
        machine = self._machine
        return bool(machine.foreign_servers or machine.silent_seeds) or self._is_down

    @property
    def _is_down(self) -> bool:
        servers = self._machine.own_servers.values()
        is_served = any(known.is_alive and known.server.joined for known in servers)
        return self._machine.affinity.is_formed and not is_served

    async def _search(self) -> None:
        while self._is_needed:
            addresses = await self._discovery.resolve_seeds()
            if not self._is_down:
                addresses = sorted(self._machine.silent_seeds)
            # One member's join is enough to merge the pools.
            if self._rng.random() * len(self._machine.members) <= SEARCHES:
                await asyncio.gather(*map(self._try, addresses))
            await asyncio.sleep(INTERVAL)
        self._task = None

    async def _try(self, address: Address) -> None:
        with suppress(ShoalError):
            servers = list_servers(await self._fetch(address, self._machine.keys))
            if any(it.is_alive and self._machine.affinity.is_successor(it) for it in servers):
                await self._discovery.join_once(address)
