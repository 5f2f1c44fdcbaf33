"""The store of a running cluster, used without joining: a member tells where the servers are."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Callable
from contextlib import suppress
from random import Random, SystemRandom
from types import TracebackType
from typing import Self

from memberlist import Address, Node
from serfevents.status import Status
from shoal.coordination.api import CoordinationAPI
from shoal.errors import Unreachable
from shoal.member.list_remote import list_remote_members
from shoal.member.remote_member import decode_member
from shoal.net.addresses import format_address
from shoal.node.client.client import StoreClient
from shoal.node.client.store import ShoalStore
from shoal.node.cluster.server_tag import ServerInfo, known_servers
from shoal.node.revisions import above_lost_numbers
from shoal.node.wire.responses import Done
from shoal.node.wire.skip import SKIP, encode_skip
from shoal.node.wire.tls import TlsStream

#: Seconds after which a call fails.
REQUEST_TIMEOUT = 15.0

#: Seconds to wait for a member that is just starting, and between two attempts to reach it.
START, AGAIN = 10.0, 0.1

#: Seconds between two updates of the list of servers. The first ones come sooner, as servers that
#: were just started may not have met.
REFRESH = 5.0


class RemoteStore(CoordinationAPI):
    """The store for `async with`, without joining the cluster.

    Args:
        address: The address of any member.
        key: The cluster's key, if it encrypts.
    """

    def __init__(self, address: Address, key: bytes | None) -> None:
        self.name = f"{socket.gethostname()}-{os.getpid()}"
        self._address = address
        self._key = key
        self._servers: dict[str, ServerInfo] = {}
        self._members: list[Address] = []
        self._client = StoreClient(
            self.name,
            lambda: self._servers,
            None,
            rng=Random(SystemRandom().getrandbits(64)),
            timeout=REQUEST_TIMEOUT,
            encrypt=encrypting_by(key),
        )
        self._backend = ShoalStore(self.name, lambda: self._client)
        self._refreshing: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        self._update(await self._find())
        if not self._servers:
            raise Unreachable(
                f"no member that {format_address(self._address)} knows is a server of a store: "
                "start one by `shoal serve`, or as a `shoal.Node` with a directory"
            )
        self._refreshing = asyncio.create_task(self._refresh())
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        assert self._refreshing is not None
        self._refreshing.cancel()
        self._backend.end("the client was closed")
        await self._client.close()

    async def skip_lost_revisions(self) -> list[str]:
        """Make the store continue above all revisions of any cluster that it replaces.

        Returns:
            The names of the servers that prevent this, because they are unreachable or run an
            earlier release. Nothing has changed unless the list is empty.
        """
        await self._client.read(SKIP)  # waits for a leader
        with suppress(Unreachable):  # servers may have joined while there was none
            self._update(await list_remote_members(self._address, key=self._key))
        servers = {id_: it for id_, it in self._servers.items() if it.status is not Status.LEFT}
        for id_ in tuple(servers):
            with suppress(ConnectionError):
                if await self._client.read_from(id_, SKIP) == Done(SKIP):
                    del servers[id_]
        if not servers:
            await self._client.write(encode_skip(above_lost_numbers(0)))
        return sorted(each.name for each in servers.values())

    async def _find(self) -> tuple[Node, ...]:
        """Ask the member at our address; try for a while, as a script may have just started it."""
        now = asyncio.get_running_loop().time
        until = now() + START
        while True:
            try:
                return await list_remote_members(self._address, key=self._key)
            except Unreachable as error:
                if now() > until or not isinstance(error.__cause__, ConnectionRefusedError):
                    raise
            await asyncio.sleep(AGAIN)

    def _update(self, nodes: tuple[Node, ...]) -> None:
        members = [decode_member(node) for node in nodes]
        found = known_servers(members)
        # A member that was cut off for a while has forgotten others, which may lead again by now.
        names = {known.name for known in found.values()}
        lost = {id_: known for id_, known in self._servers.items() if known.name not in names}
        self._servers = found | {id_: it._replace(status=Status.FAILED) for id_, it in lost.items()}
        self._members = [member.address for member in members if member.status is Status.ALIVE]

    async def _refresh(self) -> None:
        """Update the servers and members regularly: in time all of the first ones may have gone."""
        pause = AGAIN
        while True:
            await asyncio.sleep(pause)
            pause = min(2 * pause, REFRESH)
            for address in tuple(self._members):
                try:
                    self._update(await list_remote_members(address, key=self._key))
                except Unreachable:
                    continue
                break


def encrypting_by(key: bytes | None) -> Callable[[ServerInfo], TlsStream | None]:
    """Return what encrypts connections to servers by the cluster's key."""
    if key is None:
        return lambda _: None
    # They take longer to load than a short command takes to run.
    from shoal.node.wire.certificates import KeyCertificates, encrypting  # noqa: PLC0415

    return encrypting(KeyCertificates(lambda: [key]))
