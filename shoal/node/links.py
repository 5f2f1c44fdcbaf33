"""Our connections to the other servers, for Raft's messages."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Final

from memberlist import Address, NodeState
from shoal.node.connections import Link
from shoal.node.machine import NodeMachine
from shoal.node.protocol import Greeting, encode_greeting
from shoal.node.security import Security
from shoal.text import place

#: Seconds after which it is told that a server's store can't be reached. If the server has crashed,
#: gossip suspects it by then.
UNREACHED: Final = 5.0


class Links:
    """The connections of one server to all others.

    Args:
        machine: The node's machine, which knows the servers.
        security: Decides which connections are encrypted.
        logger: Where it is told that a server can't be reached.
        on_lost: Called with the id of a server whose connection broke.
    """

    def __init__(
        self,
        machine: NodeMachine,
        security: Security,
        logger: logging.Logger,
        on_lost: Callable[[str], None],
    ) -> None:
        self._machine = machine
        self._security = security
        self._logger = logger
        self._on_lost = on_lost
        self._links: dict[str, Link] = {}
        self._alive: set[str] = set()  # the servers that gossip believes alive
        self._unreached: set[Address] = set()  # those that were told

    def send(self, server: str, frames: list[bytes]) -> None:
        """Send messages to a server; connect first if need be."""
        link = self._links.get(server)
        if link is None:
            link = self._links[server] = self._make(server)
        link.send(frames)

    def end(self) -> None:
        """Close all for good."""
        for link in self._links.values():
            link.end()

    def servers_changed(self) -> None:
        """Connect again to servers that have moved, or that gossip has found again."""
        servers = self._machine.servers
        alive = {id_ for id_, known in servers.items() if known.is_alive}
        found, self._alive = alive - self._alive, alive
        for id_, link in self._links.items():
            if id_ in found:
                link.renew()
            else:
                link.check()

    def end_plain(self) -> None:
        """Close the connections that are not encrypted."""
        for link in self._links.values():
            if link.session is None:
                link.close()

    def _make(self, server: str) -> Link:
        assert self._machine.store is not None
        greeting = Greeting("server", self._machine.store.raft.id, self._machine.cluster)
        return Link(
            encode_greeting(greeting),
            lambda: self._find(server),
            lambda: self._on_lost(server),
            lambda: self._security.connecting(self._machine.servers.get(server)),
            lambda *failure: self._tell_unreached(server, *failure),
        )

    def _find(self, server: str) -> Address | None:
        known = self._machine.servers.get(server)
        return None if known is None else known.address

    def _tell_unreached(self, server: str, at: Address, seconds: float, reason: str) -> None:
        """Log once that the store of a server can't be reached though gossip reaches it."""
        known = self._machine.servers.get(server)
        member = None if known is None else self._machine.membership.member(known.name)
        if known is None or member is None or member.state is not NodeState.ALIVE:
            return  # the server is down, or suspected to be
        if seconds < UNREACHED or at in self._unreached:
            return
        self._unreached.add(at)
        text = (
            "%s: gossip reaches %s, but its store can't be reached at %s: %s. "
            "Open that port in the firewall, or let the server announce the one that leads to it"
        )
        self._logger.warning(text, self._machine.name, known.name, place(at), reason)
