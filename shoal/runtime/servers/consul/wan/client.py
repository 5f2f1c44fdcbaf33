"""A client agent's access to other datacenters, relayed by the servers of the local datacenter.

For reads and writes, the local server only forwards messages. The client agent itself opens a Raft
client session in the remote datacenter, and the remote servers use that session to deduplicate
retried writes. A write is therefore executed at most once, even if the agent retries after a lost
message. Servers discover each other through the WAN pool; see `pool`.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from itertools import count
from random import Random, SystemRandom

import msgpack

from serfevents import Member as Peer
from serfevents import Status
from shoal.errors import NotRunning, Refused, ShoalError
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.connection import Channel, OnResponse
from shoal.runtime.node.client.request import Request, Unsent
from shoal.runtime.node.cluster.affinity import Affinity
from shoal.runtime.node.cluster.server_tag import list_servers
from shoal.runtime.node.wire import responses as answers
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer
from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.settings import Settings


class WanClient:
    """A client agent's view of the WAN pool, obtained from the servers of the local datacenter.

    Args:
        settings: The agent's settings.
        node: The agent's cluster node, which sends requests to the local servers.

    Attributes:
        datacenters: The names of the datacenters with a live server, nearest first.
        peers: The servers of all datacenters.
    """

    def __init__(self, settings: Settings, node: ConsulNode) -> None:
        self._node = node
        self._timeout = settings.rpc_hold_timeout
        self.datacenters = [settings.datacenter]
        self.peers: tuple[Peer, ...] = ()
        self._coordinates: dict[str, dict[str, object]] = {}
        self._requests: dict[str, StoreClient] = {}

    async def refresh(self) -> None:
        """Fetch the known datacenters and their servers from a server in the local datacenter.

        If the request fails, keep the previous values.
        """
        with suppress(ShoalError):  # keep the last known datacenters
            answer = await self._node.requests.read(
                msgpack.packb(("known",)), kind=RequestKind.RELAY
            )
            self.datacenters, peers = msgpack.unpackb(answer)
            self.peers = tuple(
                Peer(name, tuple(address), tags, Status(status), b"")
                for name, address, tags, status, _ in peers
            )
            self._coordinates = {name: coordinate for name, *_, coordinate in peers}

    def coordinate(self, name: str) -> dict[str, object]:
        """Return the network coordinate of the WAN member `name` (`NODE.DC`); {} if unknown."""
        return self._coordinates.get(name, {})

    def requests(self, datacenter: str) -> StoreClient:
        """Return a client that sends requests to the remote datacenter `datacenter`.

        A server of the local datacenter forwards the requests.
        """
        if datacenter not in self._requests:
            self._requests[datacenter] = _DistantRequests(
                self, datacenter, self._node.name, self._timeout
            )
        return self._requests[datacenter]

    async def fire(self, token: str, datacenter: str, event: bytes) -> None:
        """Fire an event in another datacenter.

        Raises:
            Refused: The request fails. For example, the event is too large, `token` lacks
                permission for the event, or no server responds.
        """
        try:
            answer = await self.pass_on("tell", token, datacenter, event)
        except ConnectionError as error:
            raise Refused(str(error)) from error
        if isinstance(answer, answers.Refused):
            raise Refused(answer.reason)

    async def pass_on(self, *asked: object) -> Answer:
        """Ask a server of the local datacenter to relay a request; do not retry.

        `asked` holds the fields of the request.

        Raises:
            ConnectionError: No response arrived. The server may or may not have executed the
                request.
        """
        return await self._node.requests.send_once(RequestKind.RELAY, msgpack.packb(asked))

    async def close(self) -> None:
        """Close the store clients that connect to other datacenters.

        Their pending requests are aborted.
        """
        for requests in self._requests.values():
            await requests.close()


class _DistantRequests(StoreClient):
    """Sends requests to another datacenter through a server of the local datacenter.

    The local server chooses the remote server that receives each request.
    """

    def __init__(self, pool: WanClient, datacenter: str, name: str, timeout: float) -> None:
        rng = Random(SystemRandom().getrandbits(64))
        affinity = Affinity(follows_replacement=True)
        affinity.settle()

        def cluster() -> str:
            affinity.observe(
                list_servers(it for it in pool.peers if it.tags.get("dc") == datacenter)
            )
            return affinity.cluster

        super().__init__(name, dict, None, rng=rng, timeout=timeout, cluster=cluster)
        self._datacenter = datacenter
        self._relay = _RelayChannel(pool, datacenter)

    def route(self, request: Request, last: str) -> tuple[str, Channel]:
        return self._datacenter, super().route(request, last)[1] or self._relay

    def _channel(self, server: str) -> Channel:  # noqa: ARG002
        return self._relay


class _RelayChannel:
    def __init__(self, pool: WanClient, datacenter: str) -> None:
        self._pool = pool
        self._datacenter = datacenter
        self._numbers = count()
        self._tasks: dict[int, asyncio.Task[None]] = {}

    def submit(self, kind: RequestKind, data: bytes, on_response: OnResponse) -> int:
        number = next(self._numbers)
        task = self._tasks[number] = asyncio.create_task(self._send(kind, data, on_response))
        task.add_done_callback(lambda _: self._tasks.pop(number))
        return number

    def cancel(self, number: int) -> bool:
        if number in self._tasks:
            self._tasks[number].cancel()
        return True

    def is_sent(self, number: int) -> bool:  # noqa: ARG002
        return True

    async def _send(self, kind: RequestKind, data: bytes, on_response: OnResponse) -> None:
        response: Answer | ConnectionError
        try:
            response = await self._pool.pass_on("ask", self._datacenter, kind, data)
        except ConnectionError as error:
            response = error
        except NotRunning as error:
            response = Unsent(str(error))
        on_response(response)
