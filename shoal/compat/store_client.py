"""The version 0.1 client for `examples/replicated_kv.py`. New programs should use `shoal.Node`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from random import Random
from typing import Any

import msgpack

from kvstore.commands import Command, Operation
from kvstore.results import Result
from memberlist import Address
from shoal import timeouts
from shoal.coordination.errors import NoAnswer, OutcomeUnknown
from shoal.coordination.errors import StoreRefused as RequestRefused
from shoal.net.addresses import format_address
from shoal.node.client.connection import ClientConnection
from shoal.node.core import NodeCore
from shoal.node.wire.messages import Hello, RequestKind, encode_hello
from shoal.node.wire.responses import Done

__all__ = ["Client", "OutcomeUnknown", "RequestRefused"]

#: The timeout of a status request, in seconds.
ATTEMPT = 1.0


class Client:
    """A store client that joins the cluster as a member.

    Args:
        name: The client's name, which must be unique in the cluster.
        servers: The servers' addresses by name.
        rng: Ignored; accepted for compatibility with version 0.1.
        patience: The timeout of a command or a read, in seconds.
    """

    def __init__(
        self,
        name: str,
        servers: Mapping[str, Address],
        *,
        rng: Random | None = None,  # noqa: ARG002 - kept for compatibility
        patience: float = 15.0,
    ) -> None:
        is_here = all(host in {"127.0.0.1", "localhost"} for host, _ in servers.values())
        self._node = NodeCore(
            name,
            bind="127.0.0.1:0" if is_here else "0.0.0.0:0",
            join=[format_address(address) for address in servers.values()],
            profile="local",
            timeout=patience,
        )
        self._starting = asyncio.Lock()
        self._is_started = False

    @property
    def repeated(self) -> int:
        """The number of retries that this client has made since it started."""
        if not self._is_started:
            return 0
        return self._node.store_client().repeated

    async def execute(self, command: Command) -> Result:
        """Execute a command at most once, and return its result, which may be a `Refusal`.

        Raises:
            OutcomeUnknown: The command may or may not have been executed.
            RequestRefused: The command was not executed, and will not be.
        """
        await self._start()
        try:
            return await self._node.execute(command)
        except NoAnswer as error:
            raise OutcomeUnknown(str(error)) from error

    async def query(self, command: Operation, *, at: str | None = None) -> Result:  # noqa: ARG002
        """Execute a linearizable read, with the same exceptions as `execute`.

        The caller cannot select a server. The client chooses one automatically, and ignores the
        argument `at`.
        """
        await self._start()
        try:
            return await self._node.read(command)
        except NoAnswer as error:
            raise OutcomeUnknown(str(error)) from error

    async def status(self, server: str) -> dict[str, Any] | None:
        """Return a server's status, or None if the server is unknown or unreachable."""
        await self._start()
        for known in self._node.machine.servers.values():
            if known.name == server:
                return await status(known.address)
        return None

    async def close(self) -> None:
        """Leave the cluster."""
        if self._is_started:
            self._is_started = False
            await self._node.leave()

    async def _start(self) -> None:
        async with self._starting:
            if not self._is_started:
                await self._node.start()
                self._is_started = True


async def status(address: Address) -> dict[str, Any] | None:
    """Return the status of the `examples/replicated_kv.py` server at `address`.

    Return None if the server cannot be reached, or does not return a status within `ATTEMPT`
    seconds.
    """
    channel = ClientConnection(encode_hello(Hello("client", "status")), address, lambda: None)
    try:
        async with timeouts.timeout(ATTEMPT):
            channel.open()
            answer = await channel.request(RequestKind.RELAY, b"status")
    except OSError:  # includes `ConnectionError` and `TimeoutError`
        return None
    finally:
        channel.close()
    return msgpack.unpackb(answer.result) if isinstance(answer, Done) else None
