"""Finds the other servers by gossip: their addresses, and their announcements for discovery."""

import logging
from collections.abc import Callable
from contextlib import suppress
from random import Random
from typing import Any

import memberlist
import serfevents
from shoal import SerfAgent
from shoal.drivers import RaftDriver
from shoal.drivers.asyncio_driver import Driver

from .transport import Address, Transport

# A seed that is down is retried every `heal_interval`, and a member that has failed may return at
# another address.
CONFIG = memberlist.Config.lan(heal_interval=2.0, dead_reclaim_time=1.0, app_versions=(2, 5, 5))
log = logging.getLogger("gossip")


class Gossip:
    """A Serf member whose tag `raft` is the announcement. Raft's port follows its port."""

    def __init__(self, transport: Transport, on_conflict: Callable[[], object]) -> None:
        self._transport, self._on_conflict = transport, on_conflict

    async def start(
        self, server: RaftDriver[Any], address: Address, seeds: list[Address], key: bytes
    ) -> None:
        def make(bound: Address, now: float) -> SerfAgent:
            keyring = memberlist.Keyring([key])
            self.agent = SerfAgent(
                server.name, bound, CONFIG, rng=Random(), now=now, keyring=keyring
            )
            return self.agent

        self._server = server
        self.driver = await Driver.start(make, self._on_event, *address)
        if others := [seed for seed in seeds if seed != address]:
            self.driver.call(self.agent.join, others)

    def announce(self, text: str) -> None:
        with suppress(serfevents.NotRunning):
            self.driver.call(self.agent.set_tags, {"raft": text})

    def leave(self) -> None:
        """Retire this server: the leader removes it. A restart must not leave."""
        if not self.agent.is_over:
            self.driver.call(self.agent.leave)

    def _on_event(self, event: object) -> None:
        if isinstance(event, serfevents.MembersChanged):
            members = self.agent.events.members  # with failed ones, which Raft may still reach
            self._transport.addresses |= {m.name: (m.address[0], m.address[1] + 1) for m in members}
            self._server.discover(
                [m.tags.get("raft") for m in members if m.status is serfevents.Status.ALIVE],
                [m.tags.get("raft") for m in members if m.status is serfevents.Status.LEFT],
            )
        elif isinstance(event, serfevents.NameConflictDecided) and not event.kept:
            log.error("stopping, because another server has this name")
            self._on_conflict()
        elif isinstance(event, memberlist.JoinFinished | memberlist.NameConflict):
            log.info("%.300r", event)
