"""`EmbeddedNode`: the base class of a server that embeds a node, such as `shoal etcd`."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable, Iterator
from typing import Any, Final, Self

from raft import Role
from shoal.drivers.asyncio_driver import Driver
from shoal.metrics import Family
from shoal.runtime.node.admin.overview import foreign_gauge
from shoal.runtime.node.application import NodeApplication
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.core import NodeCore
from shoal.runtime.node.server.metrics import Timings
from shoal.runtime.node.server.server import Answering
from shoal.runtime.node.state.versions import INITIAL
from shoal.runtime.node.wire.certificate_expiry import expiry_metrics
from shoal.runtime.node.wire.responses import Answer, Done

__all__ = ["EmbeddedNode"]

ACTIVATION_TIMEOUT: Final = 5.0


class EmbeddedNode(NodeApplication):
    """An application that owns its node. Everything runs on the event loop that starts it.

    Args:
        name: The node's name.
        arguments: The other arguments of `NodeCore`.

    Attributes:
        core: The node.
    """

    driver_class: type[Driver[Any]] = Driver  # no tunnels to the store

    def __init__(self, name: str, **arguments: Any) -> None:
        self.name = name
        # Like their originals, the compatible servers listen on any address without a key.
        self.core = NodeCore(name, application=self, plaintext=True, **arguments)

    async def __aenter__(self) -> Self:
        await self.core.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await (self.core.leave() if self.core.leaves_at_end else self.core.close())

    @property
    def machine(self) -> NodeMachine:
        """The node's state machine; raises `NotRunning` unless the node is running."""
        return self.core.machine

    @property
    def requests(self) -> StoreClient:
        """The client that sends this node's requests to the servers."""
        return self.core.store_client()

    @property
    def leads(self) -> bool:
        """Whether this node is the leader."""
        store = self.machine.store
        return store is not None and store.raft.role is Role.LEADER

    @property
    def timings(self) -> Timings | None:
        """The latencies of disk syncs, writes and elections; None unless a server is running."""
        return None if self.core.server is None else self.core.server.service.timings

    @property
    def problem(self) -> str:
        """Why this server must not serve from its replica: it has halted or diverged. Else ""."""
        store = self.machine.store
        return "" if store is None else store.machine.problem

    @property
    def foreign_names(self) -> list[str]:
        """The names of the live servers of other clusters in the gossip pool."""
        return sorted(each.name for each in self.machine.foreign_servers)

    @property
    def tls_context(self) -> ssl.SSLContext | None:
        """A context with the operator's certificates for connections between members."""
        return self.core.settings.tls_context

    def alert_metrics(self, client_port: ssl.SSLContext | None) -> Iterator[Family]:
        """Yield the metrics of the alerts `TwoClusters` and `CertificateExpiring`."""
        if self.machine.store is not None:
            yield foreign_gauge(self.machine.foreign_servers)
        yield from expiry_metrics(self.tls_context, client_port)

    @property
    def is_activating(self) -> bool:
        """Whether the first store version is about to be activated, as in a new cluster."""
        store, servers = self.machine.store, self.machine.servers
        if store is None or store.replica.version != INITIAL or store.machine.control.is_held:
            return False
        return not store.machine.problem and all(
            id_ in servers and servers[id_].is_alive for id_ in store.raft.configuration.members
        )

    async def wait_until(self, condition: Callable[[], bool], timeout: float | None = None) -> bool:
        """Wait for a condition on this server's Raft state or replica; see `StoreServer.until`."""
        return await self.core.running_server().service.until(condition, timeout)

    async def wait_for_activation(self) -> None:
        """Wait while `is_activating`, for `ACTIVATION_TIMEOUT` seconds at most."""
        if self.is_activating:
            await self.wait_until(lambda: not self.is_activating, ACTIVATION_TIMEOUT)

    async def take_snapshot(self) -> bool:
        """Take a snapshot of the local replica; return whether it has become durable."""
        server, loop = self.core.running_server(), asyncio.get_running_loop()
        done: asyncio.Future[Answer] = loop.create_future()
        server.service.track(
            server.store.take_snapshot(loop.time()),
            lambda it: None if done.done() else done.set_result(it),
        )
        return isinstance(await done, Done)

    def defer(self, callback: Callable[[], None]) -> bool:
        """Run `callback` after the committed entries are applied, and before responses are sent.

        Return False, and schedule nothing, unless a server is running.
        """
        if (server := self.core.server) is None or server.service.is_over:
            return False
        server.service.defer(callback)
        return True

    def answer_soon(self, client: Answering) -> None:
        """Call `client.write_frames` at the next flush, before messages go to other servers."""
        if (server := self.core.server) is None or server.service.is_over:
            asyncio.get_running_loop().call_soon(client.write_frames)
        else:
            server.service.answered(client)
