"""The interface between a node and a server that embeds it, such as `shoal etcd`.

A server subclasses `EmbeddedNode`, or `EmbeddedMember` for gossip alone, and overrides the hooks.
It uses no private name of the node. Everything runs on the event loop that started the node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, TypeVar

from memberlist import Address, Keyring
from raft import Role
from shoal.drivers.asyncio_driver import Driver
from shoal.errors import NotRunning
from shoal.member.core import MemberCore
from shoal.node.client.client import StoreClient
from shoal.node.cluster.machine import NodeMachine
from shoal.node.core import NodeCore
from shoal.node.server.metrics import Timings
from shoal.node.server.server import Answering
from shoal.node.wire.certificates import Certificates
from shoal.node.wire.responses import Answer, Done

__all__ = ["EmbeddedMember", "EmbeddedNode"]

_T = TypeVar("_T")

ACTIVATION_TIMEOUT: Final = 5.0


class EmbeddedMember(MemberCore):
    """A gossip member with hooks for the server that embeds it.

    Attributes:
        driver_class: The class that performs the gossip I/O.
    """

    driver_class: type[Driver[Any]] = Driver

    # --- hooks

    def on_starting(self) -> None:
        """Prepare a start, before any socket is opened; raise `CannotStart` to abort it."""

    def gossip_options(self) -> dict[str, Any]:
        """Return the `SerfAgent` arguments for encryption and admission, such as `keyring`."""
        return super()._encryption()

    def on_listening(self, driver: Driver[Any]) -> None:
        """Configure the instance of `driver_class`, once it has bound the gossip port."""

    def on_output(self, output: object) -> bool:  # noqa: ARG002 - for subclasses
        """Observe an output of the gossip state machine; return True to consume it."""
        return False

    def on_failed(self, reason: NotRunning) -> None:
        """React to an unexpected stop, for example after a disk error or a name conflict."""

    # --- services

    @property
    def configured_key(self) -> bytes | None:
        """The decoded `key` argument."""
        return self._key

    def call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call a method of `machine` with the current time appended, and handle its outputs.

        Raises:
            Refused: The state machine rejected the call.
            NotRunning: The member is not running.
        """
        return self._call(method, *args, **options)

    # --- the calls of the hooks

    async def _listen(self) -> None:
        self.on_starting()
        await super()._listen()

    def _encryption(self) -> dict[str, Any]:
        return self.gossip_options()

    async def _drive(self, make: Callable[[Address, float], Any], at: Address) -> None:
        await super()._drive(make, at)
        assert self._driver is not None
        self.on_listening(self._driver)

    def _handle(self, output: object) -> None:
        if not self.on_output(output):
            super()._handle(output)

    def _end(self, reason: NotRunning, *, wanted: bool = False) -> None:
        super()._end(reason, wanted=wanted)
        if not wanted:
            self.on_failed(reason)


class EmbeddedNode(EmbeddedMember, NodeCore):
    """A node with hooks for the server that embeds it.

    A subclass may also set the public attributes of `NodeCore`, such as `replica`. It reads and
    writes through `local_client` on a server, or through `requests` on any node.
    """

    # --- hooks

    def server_tags(self, port: int) -> Mapping[str, str]:  # noqa: ARG002 - for subclasses
        """Return extra gossip tags for a server whose store listens on `port`."""
        return {}

    def make_certificates(self, keyring: Keyring | None) -> Certificates | None:
        """Return the certificates for connections to the store; None for plaintext."""
        return super()._certify(keyring)

    def on_created(self, machine: NodeMachine) -> None:
        """Set up the state machine of a new start, before any of its outputs is handled."""

    async def on_relay(self, data: bytes) -> Answer:
        """Respond to a `RequestKind.RELAY` request, without raising. The default refuses it."""
        return await super()._relay(data)

    # --- services

    @property
    def configured_certificates(self) -> Certificates | None:
        """The certificates of the `tls` argument."""
        return self._certificates

    @property
    def requests(self) -> StoreClient:
        """The client that sends this node's requests to the servers."""
        return self._store_client()

    @property
    def leads(self) -> bool:
        """Whether this node is the leader."""
        store = self.machine.store
        return store is not None and store.raft.role is Role.LEADER

    @property
    def timings(self) -> Timings | None:
        """The latencies of disk syncs, writes and elections; None unless a server is running."""
        return None if self._service is None else self._service.timings

    @property
    def problem(self) -> str:
        """Why this server must not serve from its replica: it has halted or diverged. Else ""."""
        store = self.machine.store
        return "" if store is None else store.machine.problem

    @property
    def is_activating(self) -> bool:
        """Whether the first store version is about to be activated, as in a new cluster."""
        store, servers = self.machine.store, self.machine.servers
        if store is None or store.replica.version > 1 or store.machine.control.is_held:
            return False
        return not store.machine.problem and all(
            id_ in servers and servers[id_].is_alive and servers[id_].server.has_versions
            for id_ in store.raft.configuration.members
        )

    async def wait_for_activation(self) -> None:
        """Wait while `is_activating`, for `ACTIVATION_TIMEOUT` seconds at most."""
        with suppress(TimeoutError):
            async with asyncio.timeout(ACTIVATION_TIMEOUT):
                while self.is_activating:  # noqa: ASYNC110 - the wait ends within milliseconds
                    await asyncio.sleep(0.005)

    async def take_snapshot(self) -> bool:
        """Take a snapshot of the local replica; return whether it has become durable."""
        store, loop = self.machine.store, asyncio.get_running_loop()
        if store is None or self._service is None:
            return False
        done: asyncio.Future[Answer] = loop.create_future()
        self._service.track(
            store.take_snapshot(loop.time()),
            lambda it: None if done.done() else done.set_result(it),
        )
        return isinstance(await done, Done)

    def defer(self, callback: Callable[[], None]) -> bool:
        """Run `callback` after the committed entries are applied, and before responses are sent.

        Return False, and schedule nothing, unless a server is running.
        """
        if self._service is None:
            return False
        self._service.defer(callback)
        return True

    def answer_soon(self, client: Answering) -> None:
        """Call `client.write_frames` at the next flush, before messages go to other servers."""
        if self._service is None or self._service.is_over:
            asyncio.get_running_loop().call_soon(client.write_frames)
        else:
            self._service.answered(client)

    # --- the calls of the hooks

    def _make(self, bound: Address, now: float) -> NodeMachine:
        if self._listener is not None:
            self._tags.update(self.server_tags(self._listener.getsockname()[1]))
        machine = super()._make(bound, now)
        self.on_created(machine)
        return machine

    def _certify(self, keyring: Keyring | None) -> Certificates | None:
        return self.make_certificates(keyring)

    async def _relay(self, data: bytes) -> Answer:
        return await self.on_relay(data)
