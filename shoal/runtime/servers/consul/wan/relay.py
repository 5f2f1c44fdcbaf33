"""The server side of forwarding a client agent's requests to another datacenter.

Only servers can reach other datacenters, so a client agent sends such requests through a server.
The module `client` implements the client agent's side.
"""

from __future__ import annotations

import time
from typing import Final

import msgpack
from attrs import frozen

from serfevents import KeyChange
from shoal.errors import Refused
from shoal.runtime.node.wire import responses as answers
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Done, Retry
from shoal.runtime.servers.consul.agent.keyrings import encode_answers, in_pools
from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state.access import READ, WRITE, Level
from shoal.runtime.servers.consul.wan.datacenters import Elsewhere, access_by
from shoal.runtime.servers.consul.wan.pool import WanPool

#: The kinds of requests that are relayed.
_KINDS: Final = frozenset(
    {RequestKind.WRITE, RequestKind.READ, RequestKind.STALE, RequestKind.WAIT, RequestKind.WATCH}
)

#: The keyring operations by name.
_CHANGES: Final = {None: None} | {change.value: change for change in KeyChange}

_DENIED: Final = answers.Refused("Permission denied")


@frozen
class Relay:
    """A request handler on a server that forwards client agents' requests to other datacenters.

    Attributes:
        home: The server's datacenter.
        node: The server's node.
        pool: The WAN gossip pool, which contains the servers of all datacenters.
    """

    home: str
    node: ConsulNode
    pool: WanPool

    async def __call__(self, data: bytes) -> Answer:
        """Handle another agent's encoded request; return `Refused` if the request is invalid."""
        try:
            asked = msgpack.unpackb(data)
        except (ValueError, TypeError):
            asked = None
        match asked:
            case ["known"]:
                return Done(self._describe())
            case ["ask", str(datacenter), int(kind), bytes(question)] if (
                datacenter in self.pool.datacenters and kind in _KINDS
            ):
                return await self._ask(datacenter, RequestKind(kind), question)
            case ["tell", str(token), str(datacenter), bytes(event)] if (
                datacenter in self.pool.datacenters
            ):
                return await self._fire(token, datacenter, event)
            case ["keys", str(token), (str() | None) as change, bytes(key), bool(everywhere)] if (
                change in _CHANGES
            ):
                pool = self.pool if everywhere else None
                return await self._change_keys(token, _CHANGES[change], key, pool)
        return answers.Refused("no path to the requested datacenter")

    def _may(self, token: str, resource: str, name: str, level: Level) -> bool:
        """Return whether a token has a permission in the local datacenter.

        Every permission is denied while the replicated ACL settings are less strict than this
        server's configuration requires.
        """
        replica = self.node.replica_here
        assert replica is not None, "only servers have a relay"
        try:
            access = replica.access(token, time.time())
        except ConsulError:
            return False
        return replica.enforces_acls() and access.allows(resource, name, level)

    def _describe(self) -> bytes:
        """Encode the WAN pool's datacenter names, servers and server coordinates."""
        peers = [
            (
                peer.name,
                peer.address,
                dict(peer.tags),
                int(peer.status),
                self.pool.coordinate(peer.name),
            )
            for peer in self.pool.peers
        ]
        return bytes(msgpack.packb((self.pool.datacenters, peers)))

    async def _ask(self, datacenter: str, kind: RequestKind, question: bytes) -> Answer:
        """Forward a request to another datacenter once.

        If the connection fails, return `Retry`, so that the client agent that sent the request
        tries again.
        """
        try:
            return await self.pool.requests(datacenter).send_once(kind, question)
        except ConnectionError as error:
            return Retry(str(error))

    async def _fire(self, token: str, datacenter: str, event: bytes) -> Answer:
        """Fire a user event in `datacenter`, if that datacenter's ACLs allow `token` to do so."""
        name = event.partition(b"\0")[0].decode(errors="replace")
        try:
            link = StateClient(Elsewhere(self.pool.requests(datacenter)))
            if not (await access_by(link, token)).allows("event", name, WRITE):
                return _DENIED
            await self.pool.fire(datacenter, event)
        except (ConsulError, Refused) as error:
            return answers.Refused(str(error))
        return Done(b"")

    async def _change_keys(
        self, token: str, change: KeyChange | None, key: bytes, pool: WanPool | None
    ) -> Answer:
        """Apply `change` to the members' gossip keyrings, or list the keys if `change` is None.

        The ACL token `token` needs the `keyring` permission. If `pool` is given, the operation
        applies to that WAN pool and to the LAN pool of each datacenter with a live server. If
        `pool` is None, the operation applies only to the local LAN pool.
        """
        if not self._may(token, "keyring", "", READ if change is None else WRITE):
            return _DENIED
        try:
            found = await in_pools(self.home, self.node, pool, token, change, key)
        except ConsulError as error:
            return answers.Refused(error.text)
        return Done(encode_answers(found))
