"""Startup and shutdown logic that the etcd-compatible and ZooKeeper-compatible servers share."""

from __future__ import annotations

import asyncio
import logging
import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AsyncExitStack, contextmanager
from ipaddress import ip_address
from typing import Any, ClassVar, Self

from memberlist import Address
from shoal.base.net.listeners import Acceptor
from shoal.base.net.sockets import tcp_listener
from shoal.drivers.shared import find_own
from shoal.errors import CannotStart, NotRunning, describe_os_error
from shoal.runtime.servers.common.faults import Faults, FaultyProtocol
from shoal.runtime.servers.common.node import FrontendNode


class FrontendServer(ABC):
    """Base class of the etcd-compatible and ZooKeeper-compatible servers; use with `async with`.

    A subclass implements `_start`. For each component that `_start` starts, the subclass adds a
    cleanup callback to `_stack`, an `AsyncExitStack`.

    Args:
        faults: The faults to inject between the server and its clients in tests. None disables
            fault injection.

    Attributes:
        node: The Shoal node that runs gossip and Raft for this server.
        over: An event that is set when the server must stop, because the server was removed from
            the cluster or has failed. Starting the server again replaces a set event with a new
            event.
    """

    node: FrontendNode
    _logger: ClassVar[logging.Logger]

    def __init__(self, faults: Faults | None) -> None:
        self._faults = faults
        self._stack = AsyncExitStack()
        self.over = asyncio.Event()
        self._failure: NotRunning | None = None

    async def __aenter__(self) -> Self:
        if self.over.is_set():
            # Create a new event, because the previous run may have used another event loop.
            self.over, self._failure = asyncio.Event(), None
        async with self._stack as stack:
            await self._start()
            self.node.on_failure = self._fail
            try:
                _ = self.node.machine
            except NotRunning as error:  # the node has failed while other parts were starting
                self._fail(error)
            self._stack = stack.pop_all()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stack.aclose()

    @property
    @abstractmethod
    def place(self) -> Address:
        """The first address on which the server accepts clients."""

    async def ready(self) -> None:
        """Wait until the cluster has a leader and the local replica has caught up."""
        await self.node.catch_up()

    async def serve_forever(self) -> None:
        """Wait until the server is removed from the cluster or fails.

        Raises:
            NotRunning: The server has failed, and must be closed and replaced with a new server.
        """
        await self.over.wait()
        if self._failure is not None:
            raise self._failure

    def _fail(self, reason: NotRunning) -> None:
        self._failure = reason
        self.over.set()

    @abstractmethod
    async def _start(self) -> None:
        """Start the server's node, listeners and background tasks."""

    def _begin(self, work: Coroutine[Any, Any, None]) -> None:
        """Run `work` as a background task, which is cancelled when the server stops."""
        self._stack.callback(asyncio.create_task(work).cancel)

    async def _listen(
        self,
        make: Callable[[], asyncio.Protocol],
        bound: socket.socket,
        tls: ssl.SSLContext | None,
        *,
        for_peers: bool = False,
    ) -> None:
        """Start accepting clients on the socket `bound`, which is closed when the server stops."""

        def connect() -> Any:
            return make() if self._faults is None else FaultyProtocol(make(), self._faults)

        warn = self._logger.warning
        await self._stack.enter_async_context(
            Acceptor(bound, connect, warn, batch=100, for_peers=for_peers, tls=tls)
        )


@contextmanager
def listening(place: str) -> Iterator[None]:
    """Convert an `OSError` in the `with` block to a `CannotStart` whose message names `place`.

    `place` is the name and value of the setting that specifies the listen address, such as
    `--listen-client-urls http://10.0.0.5:2379`.

    Raises:
        CannotStart: The block raised an `OSError`.
    """
    try:
        yield
    except OSError as error:
        raise CannotStart(f"can't listen on {place}: {describe_os_error(error)}") from error


def bind(address: Address, place: str) -> socket.socket:
    """Return a socket that listens on `address`.

    A wildcard address accepts both IPv4 and IPv6 if the host supports dual-stack sockets.

    Raises:
        CannotStart: The address cannot be bound. The error message contains `place`, which names
            the setting that specifies the address.
    """
    with listening(place):
        family, own = find_own(*address)
        if ip_address(own[0]).is_unspecified and socket.has_dualstack_ipv6():
            return tcp_listener(("::", own[1]), socket.AF_INET6, backlog=1024, dualstack=True)
        return tcp_listener(own, family, backlog=1024)
