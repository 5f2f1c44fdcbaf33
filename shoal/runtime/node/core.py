"""`NodeCore`: the implementation of `shoal.Node`. The core runs entirely on one event loop.

Applications use `shoal.Node`. The core assembles, starts and stops a node's parts. `NodeMachine`
makes all decisions about the cluster.

The parts are `NodeSettings` (the validated arguments), `NodePlatform` (sockets, disks and threads,
which the simulator replaces), `NodeApplication` (the replica's class and the hooks, which the
compatible servers supply) and `Server` (the log, listener, store and objects; absent on a client).
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
from contextlib import AsyncExitStack
from ipaddress import ip_address
from random import Random, SystemRandom
from typing import Any, Final, cast

import vivaldi
from memberlist import Address
from raft import LeaderChanged, Persist, RaftError, RoleChanged, SendMessage
from raft.statemachine import DigestMismatch, Halted, VersionActivated
from serfevents import Config, MembersChanged
from shoal.base.net.addresses import format_address
from shoal.coordination.api import CoordinationAPI
from shoal.errors import CannotStart, NotRunning, ShoalError
from shoal.metrics import render
from shoal.runtime.member.core import MemberCore
from shoal.runtime.net.local_address import reachable
from shoal.runtime.node.application import NodeApplication
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.seed_monitor import SeedMonitor
from shoal.runtime.node.client.store import ShoalBackend
from shoal.runtime.node.cluster.affinity import Affinity
from shoal.runtime.node.cluster.lineage import Relation
from shoal.runtime.node.cluster.machine import NodeMachine, ServerOptions
from shoal.runtime.node.cluster.outputs import (
    BootstrapStuck,
    ClusterEntered,
    ClusterForeign,
    DirectoryCopied,
    SaveBootstrapState,
)
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.parts import Resources, Server
from shoal.runtime.node.platform import NodePlatform
from shoal.runtime.node.server.gateway import GatewayDriver
from shoal.runtime.node.server.server import StoreServer
from shoal.runtime.node.server.tls_policy import TlsPolicy
from shoal.runtime.node.settings import NodeSettings
from shoal.runtime.node.state.snapshots import COMPACT_EVERY
from shoal.runtime.node.wire.certificate_expiry import expiry_metrics
from shoal.runtime.node.wire.responses import Answered

LOGGER = logging.getLogger("shoal.node")

#: `FULL` holds the `errno` values that indicate a full disk. `ROOM_INTERVAL` is the number of
#: seconds between attempts to restart a server that stopped because its disk was full.
FULL = frozenset({errno.ENOSPC, errno.EDQUOT})
ROOM_INTERVAL = 2.0

#: What to do about a server of another cluster.
_ADVICE: Final = {
    Relation.PREDECESSOR: "if this cluster replaces that one, empty that server's directory",
    Relation.SUCCESSOR: "if that cluster replaces this one, stop this server",
    Relation.UNRELATED: "the two cannot be merged",
}

#: The `errno` values of a failed start that do not indicate a disk fault: the listening address is
#: unavailable, or the process is short of file descriptors or memory.
_TEMPORARY_ERRORS = frozenset(
    {errno.EADDRINUSE, errno.EADDRNOTAVAIL, errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM}
)

#: The types of state machine output that belong to `StoreServer`. The gossip driver may also poll
#: such an output, for example after a timer has fired, and the output is then passed on to
#: `StoreServer`.
_FOR_SERVICE: Final = (
    SendMessage,
    Persist,
    Answered,
    SaveBootstrapState,
    RoleChanged,
    LeaderChanged,
    VersionActivated,
    Halted,
    DigestMismatch,
)


class NodeCore(CoordinationAPI, MemberCore):
    """A node that runs on the caller's event loop, without a background thread.

    It has most methods of `shoal.Node`, but not `status` or `replicated`, for example.

    Args:
        name: The node's name.
        platform: Provides the disk, sockets and threads; by default, the operating system.
        application: The hooks of a program that embeds the node.
        arguments: The other arguments of `shoal.Node`.

    Attributes:
        settings: The validated settings of the store.
        server: The parts of a running server; None on a client, and while the node is closed.
        compact_every: The minimum number of log entries between two snapshots, unless the replica
            requests an earlier one.
    """

    compact_every: int = COMPACT_EVERY

    platform: NodePlatform
    application: NodeApplication
    _backend: ShoalBackend

    def __init__(
        self,
        name: str,
        *,
        platform: NodePlatform | None = None,
        application: NodeApplication | None = None,
        **arguments: Any,
    ) -> None:
        self.settings, others = NodeSettings.split(arguments)
        super().__init__(
            name,
            platform=platform or NodePlatform(),
            application=application or NodeApplication(),
            **others,
        )
        self._backend = ShoalBackend(name, self.store_client)
        self.server: Server | None = None
        self._opened: Resources | None = None  # until `server` takes them over
        self._client: StoreClient | None = None
        self._service: StoreServer | None = None  # still writes while `server` is being closed
        # The task that closes a server whose disk failed.
        self._freeing: asyncio.Task[None] | None = None
        # The task that restarts the server after its disk was full.
        self._returning: asyncio.Task[None] | None = None
        self._seed_monitor: SeedMonitor | None = None  # on a running client

    # --- assembly

    async def _listen(self) -> None:
        settings, platform, replica = self.settings, self.platform, self.application.replica
        if settings.replicated and not issubclass(replica, ObjectReplica):
            raise CannotStart(f"replicated= cannot be used with {replica.__name__}")
        if self._directory is not None:
            directory = self._directory / "store"
            log, bootstrap = await platform.open_store(directory, self.name, replica)
            try:
                listener = platform.listen((self._bind[0], settings.store_port))
            except BaseException:
                log.close()
                raise
            self._opened = Resources(directory, log, bootstrap, listener)
        await super()._listen()
        self._ended = None  # from now on the state machine's outputs are handled
        if (server := self.server) is not None:
            if isinstance(self._driver, GatewayDriver):
                self._driver.serve_tunnels(server.store.raft.id, server.resources.address)
            await server.serve(settings, platform)
            if self.server is server:
                self._backend.server_started()

    def _make(self, bound: Address, now: float) -> NodeMachine:
        application, opened = self.application, self._opened
        options = self._gossip_options()
        certificates = application.make_certificates(self.settings.tls, options["keyring"])
        certificates = self.platform.certificates(certificates)
        keeping = None
        if opened is not None:
            keeping = self._server_options(opened)
            self._tags.update(application.server_tags(opened.address[1]))
            if certificates is None:
                self._warn_if_exposed(opened.address)
        machine = NodeMachine(
            self.name,
            reachable(bound, self._discovery.advertised),
            self._gossip,
            self._limits,
            rng=Random(SystemRandom().getrandbits(64)),
            now=now,
            tags=self._tags,
            keeping=keeping,
            affinity=Affinity(follows_replacement=application.follows_replacement),
            **options,
            coordinates=vivaldi.Config.serf(),
            recovered=None if self._snapshot is None else self._snapshot.recovered,
        )
        self._discovery.on_resolved = machine.set_seeds
        self._security = TlsPolicy(certificates, lambda: machine.keys)
        if opened is None:
            self._client = self.make_client(machine)
            self._seed_monitor = SeedMonitor(machine, self._discovery, self.platform.list_members)
        else:  # before the first output, because each `Persist` is emitted only once
            service = self._service = self.platform.store_server(
                machine,
                opened.log,
                opened.bootstrap,
                self._pump,
                self._wake_by,
                LOGGER,
                self._disk_failed,
                self.application.on_relay,
                self._security,
                self.platform.log_writer,
            )
            self._client = self.make_client(machine, (opened.bootstrap.memory.id, service))
            self.server, self._opened = Server(machine, opened, service, self._client), None
        application.on_created(machine)
        return machine

    def _warn_if_exposed(self, address: Address) -> None:
        if not ip_address(address[0].partition("%")[0]).is_loopback:
            text = "%s: no key= is set, so anyone who can reach %s can read and change the store"
            LOGGER.warning(text, self.name, format_address(address))

    def _server_options(self, opened: Resources) -> ServerOptions:
        settings, application, seeds = self.settings, self.application, self._discovery.seeds
        expects_others = bool(seeds or (self._snapshot and self._snapshot.recovered.alive))
        options = ServerOptions(
            memory=opened.bootstrap.memory,
            port=self.platform.advertised_port(settings.advertise_store_port) or opened.address[1],
            expect=(0 if seeds else 1) if settings.expect is None else settings.expect,
            config=settings.consensus,
            stored=opened.log.take_stored(),
            limits=settings.store_limits,
            compact_every=self.compact_every,
            replica=application.replica,
            looks=opened.bootstrap.was_there and expects_others,
            has_objects=bool(settings.replicated),
            roster=application.roster,
            majority_after=application.majority_after,
        )
        return self.platform.server_options(options)

    def make_client(
        self, machine: NodeMachine, local: tuple[str, StoreServer] | None = None
    ) -> StoreClient:
        """Return a store client for the calling event loop.

        Args:
            machine: The node's state machine.
            local: The local server's ID and `StoreServer`, if the client runs on the server's loop.
        """
        client = self.platform.store_client(
            self.name,
            lambda: machine.own_servers,
            local,
            rng=Random(SystemRandom().getrandbits(64)),
            timeout=self.platform.request_timeout(self.settings.timeout),
            entry_size_max=self.settings.consensus.payload_size_max,
            encrypt=self._security.connecting,
            cluster=lambda: machine.used_cluster,
        )
        client.on_session = machine.affinity.note_served
        client.why_replaced = lambda: machine.affinity.problem
        client.why_alone = lambda: machine.affinity.problem or self._why_alone()
        return client

    def _why_alone(self) -> str:
        """Return a message that explains why joining the addresses in `join=` failed.

        Return "" if the last join attempt did not fail. Also return "" if that attempt failed, but
        this node's member list contained another live member when the attempt ended.
        """
        failure = self._discovery.failure
        if not failure:
            return ""
        key = "that key= is correct" if self._keys else "pass key= if gossip is encrypted"
        return f"{failure}; check that a member is running there, and {key}"

    @property
    def machine(self) -> NodeMachine:
        """The node's `NodeMachine`, for reading gossip and Raft state directly."""
        return cast("NodeMachine", super().machine)

    def _pump(self) -> None:
        if self._driver is not None:
            self._driver.pump()

    def _wake_by(self, due: float | None) -> None:
        if self._driver is not None:
            self._driver.wake_by(due)

    # --- lifecycle

    @property
    def leaves_at_end(self) -> bool:
        """Whether the node leaves the cluster when `async with` exits.

        A client node leaves. A server remains a member, so that the server can restart.
        """
        return self.server is None

    async def start(self) -> None:
        """Start the node, and return after the first join attempt; see `Member.start`."""
        await super().start()
        self.machine.searched(asyncio.get_running_loop().time())

    async def _wait_until_left(self, limits: Config) -> None:
        await super()._wait_until_left(limits)
        if self.server is not None and not await self.server.wait_until_removed():
            text = "%s: left, but is still one of two voters: restart it to restore the quorum"
            LOGGER.warning(text, self.name)

    async def close(self) -> None:
        """Stop the node without leaving the cluster. A server stays in the Raft configuration."""
        returning = self._returning
        if returning is not None and returning is not asyncio.current_task():
            self._returning = None
            returning.cancel()
            await asyncio.wait([returning])
        if self._freeing is not None:
            await asyncio.shield(self._freeing)
        try:
            if self.server is not None:
                await self.server.prepare_stop()
        finally:
            await self._free()

    async def _free(self) -> None:
        self._handle_outputs()
        self._end(NotRunning("the node has left"), wanted=True)
        # Detach everything before the first `await`, so a concurrent `close` finds nothing to
        # close.
        client, server, opened = self._client, self.server, self._opened
        self._client = self.server = self._opened = None
        async with AsyncExitStack() as stack:  # closes in reverse order
            stack.push_async_callback(super().close)
            stack.callback(self._halt_service)  # a concurrent `close` may not have got that far
            if opened is not None:
                stack.callback(opened.close)
            if server is not None:
                stack.push_async_callback(server.close)
            if client is not None:
                stack.push_async_callback(client.close)

    def _halt_service(self) -> None:
        """Stop writing the log: a closed gossip driver drops the `Persist`s that it polls."""
        service, self._service = self._service, None
        if service is not None and not service.is_over:
            service.halt()

    def _disk_failed(self, error: BaseException) -> None:
        """Stop the server after a failed disk write, which leaves the disk's contents unknown."""
        if self._freeing is not None:  # the next write failed, too
            return
        LOGGER.critical("%s: the disk failed, so the server stops: %s", self.name, error)
        reason = NotRunning(f"the disk failed: {error}")
        reason.__cause__ = error
        self._end(reason)
        # Stop immediately: a leader that can't write but still sends heartbeats would block the
        # cluster.
        self._freeing = asyncio.create_task(self._free())
        if is_disk_full(reason):
            self._returning = asyncio.create_task(self._return())

    async def _return(self) -> None:
        """Try periodically to restart a server that stopped because its disk was full.

        Until a restart succeeds, calls to the node raise `NotRunning` with the disk error. This
        method gives up if a restart fails because the disk is broken (see `is_disk_broken`).
        """
        reason, last_failure = self._ended, ""
        assert self._freeing is not None
        await asyncio.shield(self._freeing)  # `close` cancels this task, and then awaits `_freeing`
        while True:
            await asyncio.sleep(ROOM_INTERVAL)
            self._freeing = None
            try:
                await self.start()
            except ShoalError as error:
                if is_disk_broken(error):
                    LOGGER.critical("%s: the server cannot restart: %s", self.name, error)
                    self._ended = None
                    self._end(NotRunning(f"the disk failed: {error}"))
                    return
                level = restart_log_level(error, last_failure)
                LOGGER.log(level, "%s: the server cannot restart yet: %s", self.name, error)
                last_failure = str(error)
                self._ended = reason
            else:
                LOGGER.warning(
                    "%s: disk space is available again, and the server has restarted", self.name
                )
                return

    def _end(self, reason: NotRunning, *, wanted: bool = False) -> None:
        """Mark the node as stopped with `reason`.

        `wanted` is True for a requested shutdown, and False for a failure. After a failure, also
        close the connections of the store client and of the store server.
        """
        super()._end(reason, wanted=wanted)
        if self._seed_monitor is not None:
            self._seed_monitor.close()
            self._seed_monitor = None
        self._backend.end(f"the node has stopped: {reason}")
        if self.server is not None:
            self.server.local_client.end()
        if not wanted:
            if self._client is not None:
                self._client.end(str(reason))
            if self.server is not None:
                self.server.service.halt()

    # --- the state machine

    def metrics(self) -> str:
        """Return the metrics in Prometheus text format; see `shoal.metrics.serve`."""
        figures = super().metrics() + render(expiry_metrics(self.settings.tls_context))
        return figures + ("" if self.server is None else self.server.metrics())

    def store_client(self) -> StoreClient:
        """Return the client that sends this node's requests, or raise `NotRunning`."""
        self._running()
        assert self._client is not None
        return self._client

    def running_server(self) -> Server:
        """Return the parts of this node, which must be a server, or raise `NotRunning`."""
        self._running()
        assert self.server is not None
        return self.server

    def _on_output(self, output: object) -> None:
        """Route an output of the node's state machine.

        Outputs whose type is in `_FOR_SERVICE`, such as Raft messages and disk writes, go directly
        to the `StoreServer`. The base class handles all other outputs.
        """
        if isinstance(output, _FOR_SERVICE):
            if (service := self._service) is not None and not service.is_over:
                service.take(output)
                service.schedule_flush()
        else:
            super()._on_output(output)

    def _handle(self, output: object) -> None:
        if isinstance(output, MembersChanged):
            if self.server is not None:
                self.server.service.servers_changed()
            elif self._seed_monitor is not None:
                self._seed_monitor.members_changed()
        match output:
            case ClusterEntered(cluster, founders):
                size = f"{len(founders)} servers" if len(founders) > 1 else "one server"
                text = f"bootstrapping cluster {cluster} with {size}"
                text = text if founders else f"belongs to cluster {cluster}"
                LOGGER.info("%s: %s", self.name, text)
            case ClusterForeign(name, cluster, relation):
                text, what = "%s: %s belongs to %s (%s): %s", relation.description
                LOGGER.error(text, self.name, name, what, cluster, _ADVICE[relation])
            case DirectoryCopied(name, was_first):
                text = "%s: %s runs on a copy of this data directory, so this server %s: %s"
                advice = "stop one of the two servers, and restart it with an empty directory"
                how = "has stopped serving requests" if was_first else "cannot serve requests"
                LOGGER.error(text, self.name, name, how, advice)
            case BootstrapStuck(missing):
                text = "%s: waiting for the servers that promised to bootstrap the cluster: %s"
                LOGGER.warning(text, self.name, ", ".join(missing))
            case _:
                super()._handle(output)


def is_disk_full(error: BaseException) -> bool:
    """Return whether `error.__cause__` is an `OSError` for a full disk or an exceeded quota."""
    return isinstance(error.__cause__, OSError) and error.__cause__.errno in FULL


def is_disk_broken(error: BaseException) -> bool:
    """Return whether `error.__cause__` is a disk fault that a restart would not fix.

    Every `RaftError` counts as a disk fault. So does every `OSError`, except for the temporary
    errors: a full disk, an unavailable or unresolvable address, and a shortage of file descriptors
    or memory.
    """
    cause = error.__cause__
    if isinstance(cause, OSError) and not isinstance(cause, socket.gaierror):
        return cause.errno not in FULL | _TEMPORARY_ERRORS
    return isinstance(cause, RaftError)


def restart_log_level(error: BaseException, last_failure: str) -> int:
    """Return the level at which to log `error`, which prevented a server from restarting.

    `last_failure` is the error message of the previous attempt.

    The level is `WARNING` for a new error. The level is `DEBUG` for a repeated error, and for a
    full disk, which was already logged when the server stopped.
    """
    is_known = is_disk_full(error) or str(error) == last_failure
    return logging.DEBUG if is_known else logging.WARNING
