"""`NodePlatform`: the disk, sockets and threads of a node."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Sequence
from concurrent.futures import Future
from pathlib import Path
from typing import Final

from memberlist import Address, Keyring
from raft import RaftError
from shoal.base.engine.executor import in_thread
from shoal.base.net.addresses import format_address
from shoal.base.net.certificates import Certificates
from shoal.base.net.sockets import tcp_listener
from shoal.disk.directory_lock import DirectoryInUse
from shoal.disk.log_directory import LogDirectory
from shoal.drivers.shared import find_own
from shoal.errors import CannotStart, describe_os_error
from shoal.runtime.member.list_remote import list_remote_members
from shoal.runtime.member.platform import Platform
from shoal.runtime.member.remote_member import RemoteMember, decode_member
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.cluster.machine import ServerOptions
from shoal.runtime.node.objects.service import ObjectService
from shoal.runtime.node.server.bootstrap_file import BootstrapFile
from shoal.runtime.node.server.log_writer import InlineLogWriter, LogWriter
from shoal.runtime.node.server.server import StoreServer
from shoal.runtime.node.server.store_directory import open_store
from shoal.runtime.node.state.replica import CannotRestore, Replica

#: The errors of `bind` that concern the port rather than the host address.
_PORT_ERRORS: Final = {errno.EADDRINUSE, errno.EACCES}


class NodePlatform(Platform):
    """The operating system, as a `NodeCore` uses it. The simulator passes a subclass.

    Attributes:
        store_server: Performs a server's network and disk I/O.
        log_writer: Writes the Raft log, by default on a thread.
        object_service: Runs the replicated objects, by default on threads.
        store_client: Sends requests to the servers.
    """

    store_server: type[StoreServer] = StoreServer
    log_writer: type[LogWriter] = LogWriter
    object_service: type[ObjectService] = ObjectService
    store_client: type[StoreClient] = StoreClient

    async def open_store(
        self, directory: Path, name: str, replica: type[Replica]
    ) -> tuple[LogDirectory, BootstrapFile]:
        """Open a server's Raft log and bootstrap state, or raise `CannotStart`."""
        opening = in_thread(open_store, directory, name, replica)
        try:
            return await asyncio.wrap_future(opening)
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

    def listen(self, at: Address) -> socket.socket:
        """Bind the store's port, or raise `CannotStart`."""
        try:
            family, target = find_own(*at)
            both = target[0] == "::" and socket.has_dualstack_ipv6()
            return tcp_listener(target, family, backlog=1024, dualstack=both)
        except OSError as error:
            text = f"can't serve the store on {format_address(at)}: {describe_os_error(error)}"
            is_port = error.errno in _PORT_ERRORS
            fix = "set store_port= to another port" if is_port else "set bind= to another address"
            raise CannotStart(f"{text}; {fix}") from error

    async def list_members(self, address: Address, keys: Sequence[bytes]) -> list[RemoteMember]:
        """Return the member list at `address` without joining, or raise `Unreachable`."""
        nodes = await list_remote_members(address, key=Keyring(keys) if keys else None)
        return list(map(decode_member, nodes))

    def server_options(self, options: ServerOptions) -> ServerOptions:
        """Return the options to use for those that the application chose."""
        return options

    def advertised_port(self, port: int) -> int:
        """Return the store port to advertise for the one that the application chose."""
        return port

    def request_timeout(self, timeout: float) -> float:
        """Return the request timeout to use for the one that the application chose."""
        return timeout

    def certificates(self, certificates: Certificates | None) -> Certificates | None:
        """Return the certificates to use for those that the application chose."""
        return certificates


def _close_log(opening: Future[tuple[LogDirectory, BootstrapFile]]) -> None:
    if not opening.cancelled() and opening.exception() is None:
        opening.result()[0].close()


class InlinePlatform(NodePlatform):
    """The platform of a server that has its process to itself, and so may block on a fast disk."""

    log_writer = InlineLogWriter
