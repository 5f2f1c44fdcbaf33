"""A `Node` as a server of a test cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Any
from weakref import WeakSet

from memberlist import Address
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.node import Node
from shoal.runtime.node.server.server import StoreServer
from shoal.runtime.node.state.versions import INITIAL
from shoal.runtime.servers.common.faults import Faults, FaultyProtocol
from shoal.runtime.servers.common.hosting import LOOPBACK, HostedServer

_servers: WeakSet[_Server] = WeakSet()


class _Server(StoreServer):
    faults: Faults

    def _accept(self) -> Any:
        connection = super()._accept()
        return FaultyProtocol(connection, _ClientFaults(self.faults, connection))

    async def listen(self, listener: Any) -> None:
        _servers.add(self)
        await super().listen(listener)

    def has_connected_from(self, address: Address) -> bool:
        links = (link for _, link in self._peers.links)
        return any(
            it.transport and it.transport.get_extra_info("sockname") == address for it in links
        )


class _ClientFaults:
    """Exempts Raft connections, which share the clients' port and come from this process."""

    def __init__(self, faults: Faults, connection: Any) -> None:
        self.transports = faults.transports
        self._faults = faults
        self._connection = connection
        self._is_raft: bool | None = None

    def carry(self, deliver: Callable[[], None]) -> None:
        if self._is_raft is None and (transport := self._connection.transport) is not None:
            origin = transport.get_extra_info("peername")
            self._is_raft = any(server.has_connected_from(origin) for server in _servers)
        if self._is_raft:
            deliver()
        else:
            self._faults.carry(deliver)


class _Node(Node):
    loop: asyncio.AbstractEventLoop | None = None

    def inject(self, faults: Faults) -> None:
        node = self

        class Injected(_Server):
            def __init__(self, *arguments: Any) -> None:
                super().__init__(*arguments)
                self.faults, node.loop = faults, asyncio.get_running_loop()

        self._core.platform.store_server = Injected

    async def wait_until_ready(self) -> None:
        """Wait on the server's state, because `cut` would stall a request."""

        async def wait() -> None:
            core = self._core
            await core.running_server().service.until(lambda: _is_ready(core.machine))

        await self._run(wait())


def _is_ready(machine: NodeMachine) -> bool:
    store = machine.store
    return store is not None and store.raft.leader is not None and store.replica.version != INITIAL


class Hosted(HostedServer):
    peer_ports = 2
    directory_option = "directory"
    cluster_options = ("bind", "store_port", "join", "expect", "advertise", "advertise_store_port")

    _node: _Node | None = None
    _store: Address = LOOPBACK, 0

    async def start(self, stack: AsyncExitStack) -> None:
        port, store_port = (
            self.peers[self.index] if self.peers else (self.address[1], self._store[1])
        )
        defaults: dict[str, Any] = {
            "directory": self.directory,
            "bind": f"{LOOPBACK}:{port}",
            "store_port": store_port,
            "join": [f"{LOOPBACK}:{other}" for other, _ in self.peers if other != port],
            "expect": len(self.peers) or 1,
            "profile": "local",
        }
        self._node = node = _Node(f"n{self.index + 1}", **(defaults | dict(self.options)))
        node.inject(self.faults)
        stack.callback(setattr, self, "_node", None)
        await stack.enter_async_context(node)
        self.address = node.address
        self._store = node.inspect(lambda core: core.server.resources.address)

    async def ready(self) -> None:
        assert self._node is not None
        await self._node.wait_until_ready()

    def bound(self) -> list[Address]:
        return [self.address, self._store]

    async def on_server_thread(self, function: Callable[[], None]) -> None:
        async def run() -> None:
            function()

        loop = None if self._node is None else self._node.loop
        if loop is None or not loop.is_running():
            function()
        else:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(run(), loop))
