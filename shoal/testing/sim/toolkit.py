"""What `shoal.connect("https://...")` reaches in a simulation.

The production client and servers run over simulated TCP. The servers use no TLS.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from typing import Any, Final, TypeVar

from kvstore.change import Event
from kvstore.commands import Command, Delete, Put, Range, SessionOpen, Txn
from kvstore.keys import HIDDEN
from kvstore.replica import Replica
from kvstore.replica_access import identify
from raft import Config
from raft.statemachine import MemoryStorage
from shoal.coordination.driver.driver_coordinator import DriverCoordinator
from shoal.coordination.errors import OutcomeUnknown
from shoal.drivers import RaftDriver, TcpTransport
from shoal.drivers.http import serve_clients
from shoal.drivers.http.server.access.payloads import for_store
from shoal.remote.base import Options
from shoal.remote.http_backend import HttpBackend
from shoal.remote.url import Url
from shoal.testing.sim.host import WRITING, Host, current
from shoal.testing.sim.nodes import HEARTBEATS, TIMEOUT_MAX, loses_watch
from shoal.testing.sim.remote import HostedStore
from shoal.testing.sim.sessions import SimulatedSessions
from shoal.testing.sim.trace import Kind

_T = TypeVar("_T")

_PEER_PORT, _CLIENT_PORT = 7000, 7001
_CONFIG: Final = Config(election_timeout=1.0, heartbeat_interval=1.0 / HEARTBEATS)

_TICKETS: Final = tuple(f"{HIDDEN}shoal/{kind}/" for kind in ("lock", "election", "semaphore"))


def _is_bookkeeping(command: Command) -> bool:
    """Return whether a write takes or releases a lock. Shoal itself handles the loss of those."""
    parts = command.then if isinstance(command, Txn) else ()
    return isinstance(command, SessionOpen) or any(
        isinstance(each, Put | Delete) and each.key.startswith(_TICKETS) for each in parts
    )


class ToolkitCluster(HostedStore):
    """Three `RaftDriver`s, each with a `DriverCoordinator` and `serve_clients`."""

    def __init__(self, world: Any) -> None:
        super().__init__(world, "server")
        self.addresses = tuple((world.hosts[name].address, _CLIENT_PORT) for name in self.names)
        self._disks = {name: MemoryStorage() for name in self.names}
        self.drivers: dict[str, RaftDriver[Replica]] = {}
        self._replicas = [Replica()]
        self._running: dict[str, Replica] = {}
        self._lags_until: dict[str, float] = {}

    async def _serve(self, host: Host) -> None:
        peers = {name: (self.world.hosts[name].address, _PEER_PORT) for name in self.names}
        transport, replica = TcpTransport(peers, plaintext=True), Replica()
        self._replicas.append(replica)
        self._running[host.name] = replica
        disk, names = self._disks[host.name], self.names
        server = self.drivers[host.name] = RaftDriver(
            replica, host.name, disk, send=transport.send, initial=names, config=_CONFIG
        )
        async with (
            transport.run(server),
            server,
            DriverCoordinator(server),
            serve_clients(server, host.address, _CLIENT_PORT, plaintext=True),
        ):
            await asyncio.Event().wait()

    def lag(self, seconds: float) -> bool:
        """Cut a follower off from the other servers, but not from the clients."""
        world, network = self.world, self.world.network
        followers = [
            name
            for name, server in self.drivers.items()
            if self._answers(name) and server.leader not in (None, name)
        ]
        if not followers:
            return False
        name = network.rng.choice(followers)
        world.record(name, Kind.NOTE, f"is cut off from the other servers for {seconds:g} s")
        for other in self.names:
            if other != name:
                network.cut(name, other)
                network.cut(other, name)
        world.later(seconds, network.heal)
        self._lags_until[name] = network.now + seconds
        return True

    def _answers(self, name: str) -> bool:
        host = self.world.hosts[name]
        return host.runs and not host.process.is_paused

    def _strike(self, effect: str, name: str, seconds: float) -> None:
        self._lags_until.pop(name, None)  # It no longer answers.
        super()._strike(effect, name, seconds)

    def lagging_replica(self) -> Replica | None:
        """Return the replica of a server that lags, and could answer a stale read."""
        now = self.world.network.now
        names = (name for name, until in self._lags_until.items() if now < until)
        return next((self._running[name] for name in names), None)

    def keys(self) -> list[str]:
        """Return the keys of the replica that has applied the most, even if it was killed."""
        store = max((each.store for each in self._replicas), key=lambda it: it.applied_index)
        return list(store.range("").keys)


class SimulatedHttpBackend(HttpBackend):
    """The client. Its calls are traced, and can trigger faults.

    A URL that names a host of the program leads there, and any other to a `ToolkitCluster`.
    """

    def __init__(self, url: Url, options: Options) -> None:
        self._host = host = current()
        self._cluster: ToolkitCluster | None = None
        world = host.world
        own = {name for each in world.programs() for name in (each.name, each.address)}
        if own.isdisjoint(name for name, _ in url.addresses):
            if "https" not in world.stores:
                world.stores["https"] = ToolkitCluster(world)
            self._cluster = cluster = world.stores["https"]
            url, options = Url("http", cluster.addresses), options._replace(tls=None)
        if not host.process.is_test:
            options = options._replace(timeout=min(options.timeout, TIMEOUT_MAX))
        super().__init__(url, options)
        self.sessions = self._sessions = SimulatedSessions(self)

    async def run(self, work: Coroutine[Any, Any, _T]) -> _T:
        world = self._host.world
        if world.loop.time() > world.network.now:  # After `time.sleep`, let the renewals happen.
            try:
                await asyncio.sleep(0)
            except BaseException:
                work.close()
                raise
        return await self._host.run_here(super().run(work))

    async def stop(self) -> None:
        await self._host.run_here(super().stop())

    async def read(self, *arguments: Any, **options: Any) -> Any:
        return await self._host.run_here(super().read(*arguments, **options))

    async def write(self, *arguments: Any, **options: Any) -> Any:
        return await self._host.run_here(super().write(*arguments, **options))

    async def changes(self, *arguments: Any) -> Any:
        return await self._host.run_here(super().changes(*arguments))

    async def _poll(
        self, selection: Range, after: int, timeout: float
    ) -> tuple[Sequence[Event], int] | None:
        return None if await loses_watch() else await super()._poll(selection, after, timeout)

    async def _query(self, data: bytes, *, stale: bool) -> bytes:
        """Give a stale read to the server that lags, as after a broken connection.

        A real client takes any server's answer, even one that is older than its own last write.
        """
        answer = await super()._query(data, stale=stale)
        replica = self._cluster.lagging_replica() if stale and self._cluster else None
        if replica is None:
            return answer
        credential = identify(replica, (self._options.token or "").strip())
        if credential is None and self._options.token:  # That server would need a quorum check.
            return answer
        return replica.query(for_store(data, credential))

    async def _submit(self, command: Command, data: bytes) -> bytes:
        if self._host.is_ambushed(WRITING) and not _is_bookkeeping(command):
            self._host.strike(WRITING, "as it sends a write")
        result, world = await super()._submit(command, data), self._host.world
        lost = world.injected["response"]
        if self._cluster is None or not self._cluster.loses_response(self._cluster.names[0]):
            world.on_applied(self._host)
            if world.injected["response"] == lost:
                return result
        await asyncio.sleep(self._options.timeout)
        raise OutcomeUnknown("the command may have taken effect: no reply")
