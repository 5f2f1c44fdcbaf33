"""`Server`: the parts that a node has only if it is a server."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path
from typing import Final

from attrs import frozen

from memberlist import Address
from serfevents.status import Status
from shoal.base import timeouts
from shoal.disk.log_directory import LogDirectory
from shoal.metrics import render
from shoal.runtime.node.admin.service import AdminService
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.local import LocalClient
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.platform import NodePlatform
from shoal.runtime.node.server.bootstrap_file import BootstrapFile
from shoal.runtime.node.server.metrics import store_metrics
from shoal.runtime.node.server.server import StoreServer
from shoal.runtime.node.settings import NodeSettings
from shoal.runtime.node.wire.responses import Done
from shoal.runtime.node.wire.status import STATUS_REQUEST, decode_status

#: Election timeouts for which one of two voters waits for its removal when it leaves.
REMOVAL_TIMEOUT: Final = 10


@frozen
class Resources:
    """The files and the port that a server opens before it starts to gossip."""

    directory: Path
    log: LogDirectory
    bootstrap: BootstrapFile
    listener: socket.socket

    @property
    def address(self) -> Address:
        """The address to which the store's port is bound."""
        host, port = self.listener.getsockname()[:2]
        return host, port

    def close(self) -> None:
        try:
            self.log.close()
        finally:
            self.listener.close()


class Server:
    """One run of a server, from a start until the next stop. It closes `resources`.

    Attributes:
        resources: The Raft log, the bootstrap state and the listening socket.
        store: The replicated store's state machine.
        service: Performs the I/O of `store`.
        admin: Runs operator commands.
        local_client: The node's client, which can also read the local replica directly.
    """

    def __init__(
        self, machine: NodeMachine, resources: Resources, service: StoreServer, client: StoreClient
    ) -> None:
        assert machine.store is not None
        self._machine, self._client = machine, client
        self.resources = resources
        self.store = machine.store
        self.service = service
        self.admin = service.admin = AdminService(machine, service, client)
        self.local_client = LocalClient(client, machine)

    async def serve(self, settings: NodeSettings, platform: NodePlatform) -> None:
        """Accept connections, and start the replicated objects."""
        service = self.service
        await service.listen(self.resources.listener)
        if isinstance(self.store.replica, ObjectReplica) and not service.is_over:
            service.objects = platform.object_service(
                self._machine, settings.replicated, service, self._client, self.resources.directory
            )

    @property
    def problem(self) -> str:
        """Why this server is not ready although it is a voter with a leader, or ""."""
        if not self.admin.is_caught_up:
            return "catching up with the leader"
        return self.service.objects.problem

    def metrics(self) -> str:
        store = store_metrics(self.store, self.service.timings)
        return render([*self.service.objects.metrics(), *self.admin.metrics(), *store])

    async def wait_until_removed(self) -> bool:
        """After a leave, wait while the only other voter needs this one; return False on timeout.

        A removed server may never receive the entry, so it polls the other's status.
        """
        raft = self.store.raft
        voters = set(raft.configuration.voters)
        if len(voters) != 2 or raft.id not in voters:
            return True
        (other,) = voters - {raft.id}
        try:
            async with timeouts.timeout(REMOVAL_TIMEOUT * raft.config.election_timeout):
                while await self._is_needed_by(other) and not self.service.is_over:
                    self.service.hand_over()  # a server that has left makes no change
                    await asyncio.sleep(raft.config.heartbeat_interval)
        except TimeoutError:
            return False
        return True

    async def _is_needed_by(self, other: str) -> bool:
        known = self._machine.servers.get(other)
        if known is None or known.status in (Status.LEAVING, Status.LEFT):
            return False
        try:
            answer = await self._client.read_from(other, STATUS_REQUEST)
        except ConnectionError:
            return False
        status = decode_status(answer.result, has_quorum=False) if type(answer) is Done else None
        return status is not None and self._machine.name in status.voters

    async def prepare_stop(self) -> None:
        """Save the replicated objects, and transfer leadership."""
        try:
            await self.service.objects.stop()
        finally:
            if not self.service.is_over:
                self.service.hand_over()

    async def close(self) -> None:
        try:
            await self.service.close()  # also closes the log, after the writes in flight
        finally:
            self.resources.listener.close()
