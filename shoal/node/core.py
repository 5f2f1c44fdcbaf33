"""`NodeCore`: the implementation of `shoal.Node`. The core runs entirely on one event loop.

Applications use `shoal.Node`. The core owns the node's sockets and files. On a server, the core
also owns the data directory and the connections to other servers and to clients. `NodeMachine`
makes all decisions about the cluster.
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import ssl
from collections.abc import Mapping
from concurrent.futures import Future
from ipaddress import ip_address
from os import PathLike
from pathlib import Path
from random import Random, SystemRandom
from typing import Any, Final, cast

import memberlist
import raft
import serfevents
import vivaldi
from memberlist import Address
from raft import LeaderChanged, Persist, RaftError, RoleChanged, SendMessage
from raft.statemachine import DigestMismatch, Halted, VersionActivated
from serfevents import MembersChanged
from shoal.coordination.api import CoordinationAPI
from shoal.drivers.asyncio_driver import Driver
from shoal.drivers.shared import find_own
from shoal.engine.executor import in_thread
from shoal.engine.public import renamed_argument
from shoal.errors import CannotStart, NotRunning, ShoalError, describe_os_error
from shoal.member.core import MemberCore
from shoal.member.options import Profile, check_count, check_port, check_request_timeout
from shoal.member.seeds import Seeds
from shoal.metrics import render
from shoal.net.addresses import format_address
from shoal.net.local_address import reachable
from shoal.net.sockets import tcp_listener
from shoal.node.admin.service import AdminService
from shoal.node.client.client import StoreClient
from shoal.node.client.local import LocalClient
from shoal.node.client.store import ShoalBackend
from shoal.node.cluster.machine import NodeMachine, ServerOptions
from shoal.node.cluster.outputs import (
    BootstrapStuck,
    ClusterEntered,
    ClusterForeign,
    DirectoryCopied,
    SaveBootstrapState,
    ServerTooOld,
)
from shoal.node.cluster.roster import Roster
from shoal.node.objects.definition import define_all
from shoal.node.objects.replica import ObjectReplica
from shoal.node.objects.service import ObjectService
from shoal.node.server.bootstrap_file import BootstrapFile
from shoal.node.server.gateway import GatewayDriver
from shoal.node.server.log_writer import LogWriter
from shoal.node.server.metrics import store_metrics
from shoal.node.server.server import StoreServer
from shoal.node.server.store_directory import open_store
from shoal.node.server.tls_policy import TlsPolicy
from shoal.node.state.limits import Limits
from shoal.node.state.replica import CannotRestore, Replica
from shoal.node.state.snapshots import COMPACT_EVERY
from shoal.node.wire.certificates import Certificates, Files, KeyCertificates, read_tls
from shoal.node.wire.framing import clamp_to_frame_size
from shoal.node.wire.responses import Answer, Answered, Refused
from shoal.storage.log_directory import DirectoryInUse, LogDirectory

LOGGER = logging.getLogger("shoal.node")

#: The default timeout of a store request, in seconds.
REQUEST_TIMEOUT = 30.0

#: The `errno` values of a failed `bind` that concern the port rather than the host address: the
#: port is in use, or is privileged.
_PORT_ERRORS = {errno.EADDRINUSE, errno.EACCES}


#: `FULL` holds the `errno` values that indicate a full disk. `ROOM_INTERVAL` is the number of
#: seconds between attempts to restart a server that stopped because its disk was full.
FULL = frozenset({errno.ENOSPC, errno.EDQUOT})
ROOM_INTERVAL = 2.0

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

    The arguments are the same as for `shoal.Node`. Most methods are the same too, but `status` and
    `replicated`, for example, exist only on `shoal.Node`.

    Attributes:
        replica: The class that holds a server's copy of the replicated state. A subclass of
            `NodeCore` may override this attribute.
        object_service: The class that serves replicated objects.
        service: The class that performs a server's network and disk I/O for the store; simulations
            substitute another class.
        client_class: The class that sends requests to the store.
        log_writer: The class that writes the Raft log and the bootstrap state to disk.
        compact_every: The minimum number of Raft log entries between two snapshots, unless the
            replica requests an earlier snapshot. A subclass may override the value.
        roster: A function that returns the role that the operator has assigned to a server (voter,
            observer or removed); None to choose voters automatically. Set this attribute before
            startup.
        majority_after: Seconds to wait at startup for all `expect` servers; None to wait
            indefinitely. After this time, a majority of `expect` servers is enough to bootstrap a
            cluster.
    """

    driver_class: type[Driver[Any]] = GatewayDriver
    replica: type[Replica] = ObjectReplica
    object_service: type[ObjectService] = ObjectService
    service: type[StoreServer] = StoreServer
    client_class: type[StoreClient] = StoreClient
    log_writer: type[LogWriter] = LogWriter
    compact_every: int = COMPACT_EVERY
    roster: Roster | None = None
    majority_after: float | None = None

    _backend: ShoalBackend

    @renamed_argument("patience", "timeout")
    def __init__(
        self,
        name: str,
        *,
        directory: str | PathLike[str] | None = None,
        expect: int | None = None,
        store_port: int = 0,
        timeout: float = REQUEST_TIMEOUT,
        consensus: raft.Config | None = None,
        bind: str = "127.0.0.1:7946",
        advertise: str | None = None,
        join: Seeds = (),
        tags: Mapping[str, str] | None = None,
        key: str | bytes | None = None,
        profile: Profile | memberlist.Config = "lan",
        limits: serfevents.Config | None = None,
        tls: ssl.SSLContext | Files | None = None,
        advertise_store_port: int = 0,
        replicated: Mapping[str, type] | None = None,
        quota: int | None = None,
        history_size: int | None = None,
    ) -> None:
        super().__init__(
            name,
            bind=bind,
            advertise=advertise,
            join=join,
            tags=tags,
            key=key,
            directory=directory,
            profile=profile,
            limits=limits,
        )
        if expect is None:
            expect = 0 if self._discovery.seeds else 1
        self._expect = check_count("expect", expect, 0)
        self._store_port = check_port("store_port", store_port)
        self._announced_port = check_port("advertise_store_port", advertise_store_port)
        self._timeout = check_request_timeout(timeout)
        self._backend = ShoalBackend(name, self._store_client)
        if consensus is not None and not isinstance(consensus, raft.Config):
            raise TypeError(f"consensus must be a raft.Config, not {type(consensus).__name__}")
        self._consensus = clamp_to_frame_size(consensus)
        self._definitions = define_all(replicated)
        serves = directory is not None
        self._store_limits = Limits(quota, history_size)
        if not serves and self._store_limits != Limits():
            raise ValueError(
                "quota and history_size are settings of a server, which has a directory"
            )
        self._certificates = None if tls is None else read_tls(tls, serves=serves)
        self._disk: LogDirectory | None = None
        self._memory: BootstrapFile | None = None
        self._listener: socket.socket | None = None
        self._service: StoreServer | None = None
        self._admin: AdminService | None = None
        self._client: StoreClient | None = None
        self._local_client: LocalClient | None = None
        # The task that closes a server whose disk failed.
        self._freeing: asyncio.Task[None] | None = None
        # The task that restarts the server after its disk was full.
        self._returning: asyncio.Task[None] | None = None

    @property
    def keeps_store(self) -> bool:
        """Whether this node is a server, with a replica of the store."""
        return self._directory is not None

    async def _listen(self) -> None:
        if self._definitions and not issubclass(self.replica, ObjectReplica):
            raise CannotStart(f"replicated= cannot be used with {self.replica.__name__}")
        if self._directory is not None:
            await self._open_disk(self._directory / "store")
        await super()._listen()
        self._ended = None  # from now on the state machine's outputs are handled
        local = None
        if self._disk is not None:
            assert self._memory is not None
            assert self._listener is not None
            assert self._service is not None
            await self._service.listen(self._listener)
            local = self._memory.memory.id, self._service
            if isinstance(self._driver, GatewayDriver):
                self._driver.serve_tunnels(local[0], self._listener.getsockname()[:2])
        self._client = self.make_client(local)
        if self._service is not None:
            self._local_client = LocalClient(self._client, self.machine)
            self._admin = AdminService(self.machine, self._service, self._client)
            self._service.admin = self._admin
            self._backend.server_started()
            if issubclass(self.replica, ObjectReplica):
                assert self._directory is not None
                self._service.objects = self.object_service(
                    self.machine,
                    self._definitions,
                    self._service,
                    self._client,
                    self._directory / "store",
                )

    def make_client(self, local: tuple[str, StoreServer] | None = None) -> StoreClient:
        """Return a store client for the calling event loop.

        Args:
            local: The local server's ID and `StoreServer`, if the client runs on the server's loop.
        """
        machine = self.machine  # `self.machine` raises once the node has left
        client = self.client_class(
            self.name,
            lambda: machine.servers,
            local,
            rng=Random(SystemRandom().getrandbits(64)),
            timeout=self._timeout,
            entry_size_max=self._consensus.payload_size_max,
            encrypt=self._security.connecting,
        )
        client.why_alone = self._why_alone
        return client

    def _why_alone(self) -> str:
        """Return a message that explains why joining the addresses in `join=` failed.

        Return "" if the last join attempt did not fail. Also return "" if that attempt failed, but
        this node's member list contained another live member when the attempt ended.
        """
        failure = self._discovery.failure
        if not failure:
            return ""
        key = "that key= is correct" if self._key else "pass key= if gossip is encrypted"
        return f"{failure}; check that a member is running there, and {key}"

    @property
    def _expects_others(self) -> bool:
        """Whether this node has seeds, or has saved peer addresses from an earlier run."""
        return bool(self._discovery.seeds or (self._snapshot and self._snapshot.recovered.alive))

    async def _open_disk(self, directory: Path) -> None:
        """Open the Raft log and the saved bootstrap state, and listen on the store's TCP port."""
        opening = in_thread(open_store, directory, self.name, self.replica)
        try:
            self._disk, self._memory = await asyncio.wrap_future(opening)
        except (OSError, DirectoryInUse, RaftError, CannotRestore) as error:
            text = f"can't use directory={str(directory)!r}: {describe_os_error(error)}"
            if isinstance(error, OSError) and error.filename not in (None, str(directory)):
                text = f"{text} ({error.filename})"
            if isinstance(error, OSError) and error.errno == errno.EIO:
                text += (
                    ". Replace the disk; then start with an empty directory if a majority of the"
                    " servers is intact, or else restore a backup"
                )
            raise CannotStart(text) from error
        except asyncio.CancelledError:
            opening.add_done_callback(_close_log)  # the opening thread cannot be cancelled
            raise
        wanted = self._bind[0], self._store_port
        try:
            family, target = find_own(*wanted)
            both = target[0] == "::" and socket.has_dualstack_ipv6()
            self._listener = tcp_listener(target, family, backlog=1024, dualstack=both)
        except OSError as error:
            text = f"can't serve the store on {format_address(wanted)}: {describe_os_error(error)}"
            is_port = error.errno in _PORT_ERRORS
            fix = "set store_port= to another port" if is_port else "set bind= to another address"
            raise CannotStart(f"{text}; {fix}") from error

    def _make(self, bound: Address, now: float) -> NodeMachine:
        encryption = self._encryption()
        certificates = self._certify(encryption["keyring"])
        if certificates is None and self._listener is not None:
            host, port = self._listener.getsockname()[:2]
            if not ip_address(host.partition("%")[0]).is_loopback:
                text = (
                    "%s: no key= is set, so anyone who can reach %s can read and change the store"
                )
                LOGGER.warning(text, self.name, format_address((host, port)))
        keeping = None
        if self._disk is not None:
            assert self._memory is not None
            assert self._listener is not None
            keeping = ServerOptions(
                memory=self._memory.memory,
                port=self._announced_port or self._listener.getsockname()[1],
                expect=self._expect,
                config=self._consensus,
                stored=self._disk.take_stored(),
                limits=self._store_limits,
                compact_every=self.compact_every,
                replica=self.replica,
                looks=self._memory.was_there and self._expects_others,
                takes_tls=certificates is not None,
                has_objects=bool(self._definitions),
                roster=self.roster,
                majority_after=self.majority_after,
            )
        machine = NodeMachine(
            self.name,
            reachable(bound, self._discovery.advertised),
            self._gossip,
            self._limits,
            rng=Random(SystemRandom().getrandbits(64)),
            now=now,
            tags=self._tags,
            keeping=keeping,
            **encryption,
            coordinates=vivaldi.Config.serf(),
            recovered=None if self._snapshot is None else self._snapshot.recovered,
        )
        self._security = TlsPolicy(certificates, lambda: machine.keys)
        if self._disk is not None:
            assert self._memory is not None
            # Create the server before the first output, because each `Persist` is emitted only
            # once.
            self._service = self.service(
                machine,
                self._disk,
                self._memory,
                self._pump,
                self._wake_by,
                LOGGER,
                self._disk_failed,
                self._relay,
                self._security,
                self.log_writer,
            )
        return machine

    def _certify(self, keyring: memberlist.Keyring | None) -> Certificates | None:
        """Return the TLS certificates for connections with store servers; None for plaintext."""
        if self._certificates is not None or keyring is None:
            return self._certificates
        return KeyCertificates(lambda: keyring.keys)

    async def _relay(self, data: bytes) -> Answer:  # noqa: ARG002 - for subclasses
        """Reject a `RequestKind.RELAY` request; a subclass may handle the request instead.

        A relay request is not for the store. The request is for the application that runs on this
        server, such as the Consul agent.
        """
        return Refused("this node knows no other cluster to forward the request to")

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
        return self._service is None  # a server stays a member so that it can restart

    async def start(self) -> None:
        """Start the node, and return after the first join attempt; see `Member.start`."""
        await super().start()
        self.machine.searched(asyncio.get_running_loop().time())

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
            if self._service is not None and self._service.objects is not None:
                await self._service.objects.stop()
        finally:
            if self._service is not None:
                self._service.hand_over()
            await self._free()

    async def _free(self) -> None:
        self._handle_outputs()
        self._end(NotRunning("the node has left"), wanted=True)
        # Detach everything before the first `await`, so a concurrent `close` finds nothing to
        # close.
        asker, self._client = self._client, None
        service, self._service, self._admin = self._service, None, None
        disk, self._disk = self._disk, None
        listener, self._listener = self._listener, None
        try:
            if asker is not None:
                await asker.close()
        finally:
            try:
                if service is not None:
                    await service.close()
                elif disk is not None:
                    disk.close()
            finally:
                if listener is not None:
                    listener.close()
                await super().close()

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
        self._backend.end(f"the node has stopped: {reason}")
        if self._local_client is not None:
            self._local_client.end()
        if not wanted:
            if self._client is not None:
                self._client.end(str(reason))
            if self._service is not None:
                self._service.halt()

    # --- the state machine

    def metrics(self) -> str:
        """Return the metrics in Prometheus text format; see `shoal.metrics.serve`."""
        figures = super().metrics()
        if self._service is None:
            return figures
        assert self.machine.store is not None
        if self._service.objects is not None:
            figures += render(self._service.objects.metrics())
        if self._admin is not None:
            figures += render(self._admin.metrics())
        return figures + render(store_metrics(self.machine.store, self._service.timings))

    @property
    def object_problem(self) -> str:
        """Why this server does not serve one of its replicated objects, or ""."""
        objects = None if self._service is None else self._service.objects
        return "" if objects is None else objects.problem

    @property
    def is_caught_up(self) -> bool:
        """Whether this server has applied the writes that it missed while it had no leader."""
        return self._admin is not None and self._admin.is_caught_up and not self.object_problem

    def _store_client(self) -> StoreClient:
        self._running()
        assert self._client is not None
        return self._client

    @property
    def local_client(self) -> LocalClient:
        """The store client of a server, which can also read the local replica directly."""
        self._running()
        assert self._local_client is not None
        return self._local_client

    def _on_output(self, output: object) -> None:
        """Route an output of the node's state machine.

        Outputs whose type is in `_FOR_SERVICE`, such as Raft messages and disk writes, go directly
        to the `StoreServer`. The base class handles all other outputs.
        """
        if isinstance(output, _FOR_SERVICE):
            if self._service is not None:  # the service is None while the node closes
                self._service.take(output)
                self._service.schedule_flush()
        else:
            super()._on_output(output)

    def _handle(self, output: object) -> None:
        if isinstance(output, MembersChanged) and self._service is not None:
            self._service.servers_changed()
        match output:
            case ClusterEntered(cluster, founders):
                size = f"{len(founders)} servers" if len(founders) > 1 else "one server"
                text = f"bootstrapping cluster {cluster} with {size}"
                text = text if founders else f"belongs to cluster {cluster}"
                LOGGER.info("%s: %s", self.name, text)
            case ClusterForeign(name, cluster):
                text = "%s: %s belongs to another cluster, %s: the two can't be merged"
                LOGGER.error(text, self.name, name, cluster)
            case ServerTooOld(name):
                text = "%s: %s runs Shoal 0.3 or earlier and cannot join this cluster: upgrade it"
                LOGGER.error(text, self.name, name)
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


def _close_log(opening: Future[tuple[LogDirectory, BootstrapFile]]) -> None:
    """Close the Raft log if a background thread finished opening it after startup was cancelled."""
    if not opening.cancelled() and opening.exception() is None:
        opening.result()[0].close()
