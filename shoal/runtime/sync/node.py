"""`Node` for programs without asyncio."""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from os import PathLike
from typing import TypeVar

import memberlist
import raft
import serfevents
from shoal.base.net.certificates import Files
from shoal.base.parsing.arguments import Keys, arguments_of
from shoal.runtime.member.options import Profile
from shoal.runtime.member.seeds import Seeds
from shoal.runtime.node import node
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.settings import REQUEST_TIMEOUT
from shoal.runtime.node.wire.status import ClusterStatus
from shoal.runtime.sync.member import MemberMethods
from shoal.runtime.sync.objects import Replicated
from shoal.sync.store import Coordinator

_T = TypeVar("_T")


class Node(MemberMethods[node.Node], Coordinator[node.Node]):
    """A node for programs without asyncio, with the methods of `shoal.Node`.

    A `with node.lock(...)` block is not interrupted when its lock is lost. Exiting the block then
    raises `LockLost`, unless the block has raised another exception. For repeated jobs, use
    `Lock.work`, which confirms the hold before each.

    Example:
        ```python
        with shoal.sync.Node("n1", directory="data", bind="127.0.0.1:0") as node:
            with node.lock("report") as hold:
                print(hold.is_held)  # True
        ```

    Args:
        name: The node's name, which must be unique in the cluster.
        directory: The directory for this node's replica of the store. A node with a directory is a
            server. A node without a directory is a client of the servers.
        expect: Number of servers needed to bootstrap a new cluster. Use the same value on every
            server. The value must be more than half of the servers you start, or two separate
            clusters can form. By default, a server without `join` bootstraps a single-server
            cluster, and a server with `join` waits to be added to an existing cluster.
        store_port: The TCP port on which a server accepts store requests and Raft messages; 0
            selects any free port. Other nodes learn the port through gossip.
        timeout: Seconds after which a request to the store fails.
        consensus: Raft's timeouts and limits. `reuse_ids` is always on.
        bind: The address on which the node listens for gossip; see `Member`.
        advertise: The gossip address that other members use to reach this node; see `Member`.
        join: The addresses of existing members through which to join the cluster; see `Member`.
        tags: The node's gossip tags; see `Member`. The tag name `shoal` is reserved.
        key: The cluster's gossip encryption key; see `Member`. Unless `tls` is given, the key also
            encrypts and authenticates the connections to the store.
        plaintext: Allow a `bind` beyond loopback without `key`. Any host that reaches the ports can
            then join the cluster and, without `tls`, read and change the store.
        profile: The gossip timing profile; see `Member`.
        limits: The `serfevents.Config` for events and queries; see `Member`.
        tls: Certificates for connections to the store, instead of the certificates derived from
            `key`. Pass an `ssl.SSLContext`, or a tuple with the paths of three PEM files: the
            certificate authority, this node's certificate and its private key. The files are
            reloaded when they change.
        advertise_store_port: The port at which other nodes reach this server's store; 0 advertises
            `store_port`. Set this argument if the two ports differ, for example behind NAT.
        replicated: The classes of the replicated objects that this server runs, by object name.
        quota: The maximum size of the store's keys and values in bytes, or 0 for no limit. Above
            it, writes that add data raise `QuotaExceeded`. A server applies its value to the whole
            cluster when it becomes the leader, so use the same value on every server. None keeps
            the cluster's value, which is 256 MiB for a new cluster.
        history_size: The maximum size in bytes of the recent changes that watches can resume
            from. It is applied like `quota`. The cluster's value is initially 16 MiB.
    """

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
        key: Keys | None = None,
        plaintext: bool = False,
        profile: Profile | memberlist.Config = "lan",
        limits: serfevents.Config | None = None,
        tls: ssl.SSLContext | Files | None = None,
        advertise_store_port: int = 0,
        replicated: Mapping[str, type] | None = None,
        quota: int | None = None,
        history_size: int | None = None,
    ) -> None:
        super().__init__(node.Node(**arguments_of(locals())))

    @property
    def machine(self) -> NodeMachine:
        """The node's `NodeMachine`, for reading gossip and Raft state directly.

        The state machine runs on the background thread, so use `inspect` for a consistent read.

        Raises:
            RuntimeError: The application has not started the node, or has stopped the node.
            NotRunning: The node has stopped, although the application did not stop the node.
        """
        return self._call(lambda: self._original.machine)

    def replicated(self, name: str, cls: type[_T]) -> Replicated[_T]:
        """Return a handle for the replicated object that the servers run under `name`.

        Raises:
            TypeError: The class has no methods decorated with `writes` or `reads`, or their
                annotations are not supported.
        """
        return Replicated(self._original.replicated(name, cls)._caller, self._run)

    def remove_server(self, name: str) -> None:
        """Remove a server from the cluster; see `shoal.Node.remove_server`."""
        self._run(self._original.remove_server(name))

    def transfer_leadership(self, to: str | None = None) -> str:
        """Make another voter the leader; see `shoal.Node.transfer_leadership`."""
        return self._run(self._original.transfer_leadership(to))

    def take_snapshot(self, server: str | None = None) -> dict[str, int]:
        """Make servers write a snapshot; see `shoal.Node.take_snapshot`."""
        return self._run(self._original.take_snapshot(server))

    def why_not_ready(self) -> str:
        """Return why this node is not ready, or "" if it is; see `shoal.Node.why_not_ready`."""
        return self._original.why_not_ready()

    def status(self, *, timeout: float = 3.0) -> ClusterStatus:
        """Return the cluster's status: its `leader`, `voters`, `learners` and `has_quorum`.

        Args:
            timeout: The timeout in seconds for each of two steps: checking for a quorum, and then
                requesting a server's status. The call can therefore take twice this time.
        """
        return self._run(self._original.status(timeout=timeout))
