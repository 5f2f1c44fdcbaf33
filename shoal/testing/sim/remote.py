"""The simulated Shoal and etcd clusters to which `shoal.connect` connects in a simulation.

Each cluster has three servers, which run on separate hosts from the program. A cluster starts when
a program first connects to it.

When a fault crashes, pauses or partitions one of the program's hosts, there is about a 50% chance
that the fault also affects one of these servers. The loss of a host's disk does not affect the
servers. Neither does a fault that waits for a trigger, such as the program's next call to Shoal. A
power cut of all hosts always kills all three servers.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from typing import Any, Final, cast

from memberlist import Address
from shoal.base.net.addresses import format_address
from shoal.errors import Unreachable
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.node import Node
from shoal.runtime.remote.shoal import Listing, ShoalServers
from shoal.testing.sim.host import Host, current
from shoal.testing.sim.nodes import TIMEOUT_MAX, SimulatedRequests
from shoal.testing.sim.trace import Kind

SERVERS: Final = 3

#: The effect of each fault kind on a store server.
_EFFECTS: Final = {
    **dict.fromkeys(("process", "power", "twice", "terminate"), "kill"),
    **dict.fromkeys(("pause", "sleep"), "pause"),
    **dict.fromkeys(("cut", "cut out"), "partition"),
}

_NOTES: Final = {"kill": "is killed", "pause": "is paused", "partition": "is partitioned"}


class ExternalStore(ABC):
    """The base class of a simulated Shoal or etcd cluster to which programs connect as clients.

    The cluster has three servers, which run on other hosts than the programs under test.

    Attributes:
        names: The names of the servers in the network and in reports.
    """

    def __init__(self, world: Any, kind: str) -> None:
        self.world = world
        self.names = tuple(f"{kind}{number + 1}" for number in range(SERVERS))
        self._addresses: dict[Address, str] = {}
        for name in self.names:
            world.network.add_host(name)

    def server_at(self, address: Address) -> str:
        """Return the name of the simulated server that a client reaches at `address`.

        When an address is first used, the address is assigned to one of the servers in round-robin
        order.
        """
        return self._addresses.setdefault(address, self.names[len(self._addresses) % SERVERS])

    def share_fault(self, kind: str, at: float, host: str, seconds: float) -> None:
        """When a fault is injected into a host, possibly inject a fault into this store too.

        `_EFFECTS` maps a fault's kind to an effect on a server: a kill, a pause or a partition.
        About half of the faults of those kinds affect one server, and the other half affect none.
        Both the decision and the choice of server are computed from the fault's start time `at`, so
        that replays are deterministic. A power cut of all hosts (the kind "all") always kills all
        of the servers.
        """
        del host
        number, is_spared = divmod(round(at * 1000), 2)
        if kind == "all":
            for name in self.names:
                self.strike("kill", name, seconds)
        elif kind in _EFFECTS and not is_spared:
            self.strike(_EFFECTS[kind], self.names[number % SERVERS], seconds)

    def strike(self, effect: str, name: str, seconds: float) -> None:
        """Inject a fault into the server `name` for `seconds`.

        `effect` is "kill", "pause" or "partition".
        """
        world = self.world
        world.record(name, Kind.NOTE, f"{_NOTES[effect]} for {seconds:g} s")
        world.healed = max(world.healed, world.network.now + seconds)
        self._strike(effect, name, seconds)

    @abstractmethod
    def _strike(self, effect: str, name: str, seconds: float) -> None: ...

    def lag(self, seconds: float) -> bool:  # noqa: ARG002
        """Let a follower fall behind, and return whether one does."""
        return False

    def loses_write(self, server: str) -> bool:
        """Return whether an "answer" fault drops a write before `server` applies it.

        The time decides whether such a fault takes effect here or in `loses_response`.
        """
        is_early = round(self.world.network.now * 1e6) % 2 == 1
        return is_early and self._loses(server, "loses a write, and does not respond")

    def loses_response(self, server: str) -> bool:
        """Return whether an "answer" fault drops the response to a write that `server` applied."""
        return self._loses(server, "applies a write, and loses the response")

    def _loses(self, server: str, note: str) -> bool:
        if not self.world.on_write(server):
            return False
        self.world.record(server, Kind.NOTE, note)
        self.world.injected["answer"] += 1
        return True

    def keys(self) -> list[str] | None:
        """Return the store's keys, or None if Shoal servers hold the store's data.

        If the result is None, `World.keys` reads the keys from a Shoal server. This base
        implementation returns None, and the simulated etcd cluster overrides the method.
        """
        return None


class HostedStore(ExternalStore):
    """A store whose servers run on simulated hosts, which do not run the program under test."""

    def __init__(self, world: Any, kind: str) -> None:
        super().__init__(world, kind)
        disk = next(host for host in world.hosts.values() if host.process.is_test).disk
        for name in self.names:
            host = world.hosts[name] = Host(world, name, len(world.hosts) + 1, world.network.rng)
            host.disk, host.process.is_test = disk, True
        for name in self.names:
            world.later(0.0, self._start, world.hosts[name])

    @abstractmethod
    async def _serve(self, host: Host) -> None:
        """Run a server until it is killed."""

    def _start(self, host: Host) -> None:
        world = self.world
        process = host.begin()
        process.is_test = True  # not a program: no supervisor, and no faults of its own

        def begin() -> None:
            process.main_task = world.loop.create_task(self._serve(host))

        world.inside(host, begin)

    def _strike(self, effect: str, name: str, seconds: float) -> None:
        world, host = self.world, self.world.hosts[name]
        process = host.process
        if not host.runs:
            return
        if effect == "kill":
            world.kill(host)
            world.later(seconds, self._start, host)
        elif effect == "pause":
            host.pause()
            world.later(seconds, lambda: process.is_dead or host.resume())
        else:
            for other in dict.fromkeys([*world.hosts, *world.members]):
                if other != name:
                    world.network.cut(name, other)
                    world.network.cut(other, name)
            world.later(seconds, world.network.heal)


class ShoalCluster(HostedStore):
    """An external Shoal store of three `Node` servers."""

    def __init__(self, world: Any) -> None:
        super().__init__(world, "store")

    async def _serve(self, host: Host) -> None:
        join = [self.world.hosts[name].address for name in self.names if name != host.name]
        async with Node(host.name, directory="/simulated/store", join=join, expect=SERVERS):
            await asyncio.Event().wait()


class SimulatedServers(ShoalServers):
    """The client for `shoal://` URLs, on the simulated network.

    If the URL contains the name or address of a simulated host that runs the program under test,
    the client connects to the Shoal member on that host. `localhost` means the caller's own host,
    provided that this host runs a member or holds a server's data directory. Otherwise, the client
    normally connects to a separate simulated cluster of three servers (`ShoalCluster`).
    """

    def __init__(self, name: str, url: Any, timeout: float, keys: Any, tls: Any) -> None:
        del tls, keys  # the simulated network is not encrypted
        self._host = host = current()
        limit = timeout if host.process.is_test else min(timeout, TIMEOUT_MAX)
        super().__init__(name, url, limit, (), None)

    def _make_client(self) -> StoreClient:
        return SimulatedRequests(
            self._host.name,
            lambda: self._servers,
            None,
            rng=self._rng,
            timeout=self._timeout,
            cluster=lambda: self._affinity.cluster,
        )

    async def _resolve(self, address: Address) -> list[Address]:
        return [address]

    def _host_at(self, address: Address) -> Host:
        own, world = self._host, self._host.world
        hosts: list[Host] = list(world.hosts.values())
        if address[0] in {"localhost", "127.0.0.1", "::1"} and (own.members or own.directories):
            return own
        for host in hosts:
            if address[0] == host.address or (address[0] == host.name and not host.process.is_test):
                return host
        if "shoal" not in world.stores:
            world.stores["shoal"] = ShoalCluster(world)
        return cast("Host", world.hosts[world.stores["shoal"].server_at(address)])

    async def _fetch(self, address: Address) -> Listing:
        host, source = self._host_at(address), self._host.name
        network, where = host.world.network, format_address(address)
        await asyncio.sleep(2 * network.lag(source, host.name))
        is_linked = network.reaches(source, host.name) and network.reaches(host.name, source)
        if not is_linked or host.process.is_paused:
            await asyncio.sleep(self._timeout)
            raise Unreachable(f"no response from {where} within {self._timeout:g} s")
        for name in host.members:
            if servers := getattr(network.machines.get(name), "servers", None):
                others = (host.world.members.get(each.name) for each in servers.values())
                members = [(each.host.address, 7946) for each in others if each]
                return Listing(name, list(servers.values()), members)
        raise Unreachable(f"can't reach {where}: Connection refused") from ConnectionRefusedError()
