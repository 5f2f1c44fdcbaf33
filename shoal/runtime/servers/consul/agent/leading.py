"""The background tasks that a Consul server runs while it is the Raft leader.

Source: Consul agent/consul/leader.go.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from typing import Final
from uuid import uuid4

from attrs import evolve

from kvstore.commands import Configure
from shoal.base import timeouts
from shoal.errors import ShoalError
from shoal.runtime.servers.consul.agent.gossip import CatalogKeeper
from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.autopilot import read_autopilot
from shoal.runtime.servers.consul.state import autopilot, servers, snapshots, tokens
from shoal.runtime.servers.consul.state.acl_gate import NOT_IN_EFFECT
from shoal.runtime.servers.consul.web.request import Reading

LOGGER = logging.getLogger("shoal.consul.leader")

#: Intervals in seconds. A server polls for leadership and membership changes every `LOOK_FIRST`
#: seconds until the cluster has its first leader, and about every `LOOK` seconds afterwards. Every
#: `REPEAT` seconds, the leader compares all members with the catalog, and deletes obsolete data.
LOOK_FIRST: Final = 0.01
LOOK: Final = 0.2
REPEAT: Final = 60.0


#: The options for a read from the local replica, which is up to date on the leader.
_HERE: Final = Reading(consistency="stale")


class Leadership:
    """Runs a server's leader tasks, such as storing the ACL settings and reconciling the catalog.

    Args:
        settings: The agent's settings.
        node: The agent's node.
        link: The client that reads and writes the replicated state.

    Attributes:
        established: An event that is set once a leader has written its ACL settings to the
            replicated state. The event is set even if those settings are less strict than this
            server's ACL configuration. `AclGate` checks for such a difference.
    """

    def __init__(self, settings: Settings, node: ConsulNode, link: StateClient) -> None:
        self._settings = settings
        self._node = node
        self._link = link
        self.established = asyncio.Event()
        self._was_blocked = False
        # The number of uploaded parts at the last check, for each unfinished restore of a snapshot.
        self._staged: dict[str, int] = {}
        self._keeper = CatalogKeeper(node, link, self.secret, settings.datacenter)

    def secret(self) -> str:
        """Return the secret of the internal token that servers use for their own requests."""
        replica = self._node.replica_here
        return "" if replica is None else replica.secret

    async def run(self) -> None:
        """Run the leader's tasks whenever this server is the leader, until cancelled.

        The leader writes settings from its configuration, such as the ACL settings, to the
        replicated state. The leader also updates the catalog to match the gossip member list, and
        carries out operators' requests to remove servers.
        """
        loop = asyncio.get_running_loop()
        is_established, repeat_at, store = False, 0.0, None
        while True:
            change = self._node.core.next_change
            if not self._node.leads:
                is_established = False
            else:
                try:
                    replica = self._node.replica_here
                    assert replica is not None
                    if store is not replica.store:  # an operator restored a snapshot
                        store, is_established = replica.store, False
                    is_newer = not replica.covers_records and replica.rules.consul_covers_records
                    if not is_established or is_newer or repeat_at <= loop.time():
                        await self._establish()
                        replica.gate.has_caught_up = True
                        await self._keeper.compare(afresh=not is_established)
                        is_established, repeat_at = True, loop.time() + REPEAT
                    await self._keeper.look()
                    await self._remove_servers()
                except ConsulError as error:  # no longer the leader
                    LOGGER.warning("%s: %s", self._settings.node_name, error.text)
            await self._open_gate()
            if self.secret() and (is_established or not self._node.leads):
                self.established.set()
            await asyncio.sleep(LOOK_FIRST)
            if self.established.is_set():
                # Wake immediately after a change, because an agent's health must be recorded before
                # its services.
                with suppress(TimeoutError):
                    async with timeouts.timeout(LOOK):
                        await change.wait()

    async def _open_gate(self) -> None:
        """Check whether this server's replica is up to date enough for ACL checks.

        Once the server has applied all committed entries, set `AclGate.has_caught_up`. Then log a
        warning if the ACL settings in the replicated state are less strict than the server's own
        configuration. Do nothing if ACLs are disabled on this server.
        """
        replica = self._node.replica_here
        assert replica is not None
        if not replica.gate.enabled:
            return
        if not replica.gate.has_caught_up and self._node.contact()[1]:
            with suppress(ConsulError):  # no leader: retry in the next round
                await self._link.read("", Reading(), servers.consensus)
                replica.gate.has_caught_up = True
        is_blocked = replica.gate.has_caught_up and not replica.enforces_acls()
        if is_blocked and not self._was_blocked:
            LOGGER.warning("%s: %s", self._settings.node_name, NOT_IN_EFFECT)
        self._was_blocked = is_blocked

    async def _remove_servers(self) -> None:
        """Remove servers from the Raft configuration, as requested by an operator."""
        reply = await self._link.read(self.secret(), _HERE, autopilot.removals)
        for raft_id in reply.value:
            if self._node.remove_server(raft_id):
                await self._link.write(self.secret(), autopilot.removed, raft_id)

    async def tidy(self) -> None:
        """Periodically delete expired ACL tokens and abandoned snapshot uploads, until cancelled.

        Only the leader deletes data.
        """
        while True:
            await asyncio.sleep(REPEAT)
            if self._node.leads:
                try:
                    await self._clean_up()
                except ConsulError as error:  # no longer the leader
                    LOGGER.warning("%s: %s", self._settings.node_name, error.text)

    async def _clean_up(self) -> None:
        """Delete expired ACL tokens, and the partial uploads of abandoned snapshot restores.

        An upload counts as abandoned if no new part has arrived since the previous call.
        """
        secret = self.secret()
        for accessor in (await self._link.read(secret, _HERE, tokens.expired)).value:
            await self._link.write(secret, tokens.delete, accessor)
        staged = dict((await self._link.read(secret, _HERE, snapshots.staged)).value)
        for id_, parts in staged.items():
            if self._staged.get(id_) == parts:  # no new part for a minute
                await self._link.write(secret, snapshots.give_up, id_)
        self._staged = staged

    async def _establish(self) -> None:
        """As the leader, write this server's ACL settings to the replicated state.

        Also write the configured autopilot settings if none are stored yet, and increase the
        store's maximum value size to `kv_max_value_size` if the maximum is lower.
        """
        settings, replica = self._settings, self._node.replica_here
        assert replica is not None, "the leader must be a server, but this agent has no replica"
        await self._node.wait_for_activation()
        covers_records = replica.covers_records or replica.rules.consul_covers_records
        access = {
            "Enabled": settings.acl_enabled,
            "DefaultPolicy": settings.acl_default_policy,
            "KeyListPolicy": settings.acl_key_list_policy,
            "Datacenter": settings.datacenter,
            "Secret": str(uuid4()),
            "CoverRecords": covers_records,
        }
        if covers_records and settings.primary != settings.datacenter:
            access["Primary"] = settings.primary
        master = None
        if secret := settings.acl_tokens.get("master"):
            master = {"AccessorID": str(uuid4()), "SecretID": secret}
        await self._link.write(self.secret(), tokens.establish, access, master)
        if settings.autopilot:  # initial settings only; later changes use HTTP
            first = autopilot.DEFAULT | read_autopilot(settings.autopilot)
            await self._link.write(self.secret(), autopilot.configure, first, 0)
        await self._allow_values(settings.kv_max_value_size)

    async def _allow_values(self, largest: int) -> None:
        """Increase the store's maximum value size to `largest` bytes, if the limit is lower."""
        replica = self._node.replica_here
        assert replica is not None
        config = replica.store.config
        if config.value_size_max < largest:
            try:
                await self._node.core.execute(Configure(evolve(config, value_size_max=largest)))
            except ShoalError as error:
                raise ConsulError(500, str(error)) from error
