"""The connection from an agent to the state: reads, writes and blocking queries.

A server reads its own replica after the leader has confirmed that the replica is up to
date; a client queries a server. Every write goes to the leader's log and is applied once.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from functools import partial
from random import Random, SystemRandom
from time import perf_counter
from typing import Any, Concatenate, Final, ParamSpec, Protocol, TypeVar, cast

from attrs import evolve

from kvstore.codec.codec import encode_command
from kvstore.commands import Count, Get
from shoal.consul.agent.telemetry import Telemetry
from shoal.consul.errors import ConsulError
from shoal.consul.state import acl_precheck, tokens
from shoal.consul.state.access import Access
from shoal.consul.state.acl_gate import NOT_IN_EFFECT
from shoal.consul.state.calls import Call, encode_call, name_of
from shoal.consul.state.draft import Draft
from shoal.consul.state.reader import KEY_WATCH, Found, Reader
from shoal.consul.state.replica import CALL, ConsulReplica, read_answer
from shoal.consul.web.reply import Reply
from shoal.consul.web.request import Reading
from shoal.coordination.errors import NoAnswer, OutcomeUnknown
from shoal.errors import ShoalError
from shoal.node.client.client import StoreClient
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.watch_messages import encode_wait

P = ParamSpec("P")
T = TypeVar("T")

#: The error if no server responds.
NO_LEADER: Final = "No cluster leader"

#: The maximum jitter of a blocking query, as a fraction of its wait; it staggers the
#: responses.
_JITTER: Final = 1 / 16

#: Seconds between two checks of whether the ACL settings have taken effect.
_HOLD_INTERVAL: Final = 0.02

_ESTABLISH: Final = name_of(tokens.establish)


class Place(Protocol):
    """The location of a state: the local datacenter or a remote one."""

    @property
    def requests(self) -> StoreClient:
        """Sends requests to the servers."""

    @property
    def replica_here(self) -> ConsulReplica | None:
        """The local replica of the state, if there is one."""

    def contact(self) -> tuple[int, bool]:
        """Return the milliseconds since the last leader contact, and whether a leader is known."""


class StateClient:
    """Reads and writes a state for one agent.

    Args:
        node: The location of the state.
        telemetry: Records the number and duration of requests.
        hold_timeout: Seconds that a request waits for the server's ACL settings to take
            effect.
    """

    def __init__(
        self, node: Place, telemetry: Telemetry | None = None, hold_timeout: float = 0.0
    ) -> None:
        self._hold_timeout = hold_timeout
        self._node = node
        self._telemetry = telemetry or Telemetry()
        self._rng = Random(SystemRandom().getrandbits(64))
        # Reads that wait for the leader's confirmation, requested once per loop iteration.
        self._unconfirmed: list[asyncio.Future[None]] = []
        self._asking: set[asyncio.Task[None]] = set()

    async def write(
        self,
        token: str,
        function: Callable[Concatenate[Draft, P], T],
        *args: P.args,
        **options: P.kwargs,
    ) -> T:
        """Run a write function of `state` through the Raft log, and return its result.

        Raises:
            ConsulError: The function rejected the request, or there is no leader.
        """
        assert not options, "a call has positional arguments only"
        name, began = name_of(function), perf_counter()
        call = Call(name, args, token, time.time())
        replica = self._node.replica_here
        try:
            # The leader's `establish` is the write that puts the settings into effect.
            if replica is not None and not replica.admits(call) and name != _ESTABLISH:
                await self._hold(partial(replica.admits, call))
            if replica is not None and acl_precheck.is_needed(replica, token):
                await self._confirm()
                if (refused := acl_precheck.refusal(replica, call)) is not None:
                    return cast("T", refused)
            answer = await self._node.requests.write(CALL + encode_call(call))
        except (NoAnswer, OutcomeUnknown):
            self._telemetry.count("consul.client.rpc.failed")
            raise ConsulError(500, NO_LEADER) from None
        except ShoalError as error:
            raise ConsulError(500, f"raft apply failed: {error}") from error
        finally:
            self._telemetry.called(name, began)
        value: T = read_answer(answer)
        return value

    async def read(
        self,
        token: str,
        reading: Reading,
        function: Callable[Concatenate[Reader, P], Found],
        *args: P.args,
        **options: P.kwargs,
    ) -> Reply:
        """Run a function that reads the state; for a blocking query wait for a change first.

        Raises:
            ConsulError: The function rejected the request, or there is no leader.
        """
        assert not options, "a call has positional arguments only"
        loop = asyncio.get_running_loop()
        until = loop.time() + reading.wait * (1 + self._rng.uniform(0, _JITTER))
        before = 0
        while True:
            # Use the current time: the token may have expired since the last read.
            call, began = Call(name_of(function), args, token, time.time()), perf_counter()
            try:
                reply = await self._read_once(call, reading)
            finally:
                self._telemetry.called(call.name, began, reads=True)
            left = until - loop.time()
            index = reply.found.index
            # An index goes down only when an older state was restored: that is a change as well.
            if not reading.index or index > reading.index or index < before or left <= 0:
                return reply
            before = index
            await self._wait(reply.found, left)

    async def access(self, token: str) -> Access | None:
        """Return a token's permissions from the local replica; None if there is no replica.

        Raises:
            ConsulError: The token is unknown, or the server's ACL settings are not in effect.
        """
        replica = self._node.replica_here
        if replica is None:
            return None
        if not replica.enforces_acls():
            await self._hold(replica.enforces_acls)
        return replica.access(token, time.time())

    # --- internals

    async def _hold(self, is_admitted: Callable[[], bool]) -> None:
        """Wait until the server's ACL settings are in effect.

        Raises:
            ConsulError: The settings are not in effect within the hold timeout.
        """
        try:
            async with asyncio.timeout(self._hold_timeout):
                while not is_admitted():  # noqa: ASYNC110 - only after a change of the settings
                    await asyncio.sleep(_HOLD_INTERVAL)
        except TimeoutError:
            has_leader = self._node.contact()[1]
            raise ConsulError(500, NOT_IN_EFFECT if has_leader else NO_LEADER) from None

    async def _read_once(self, call: Call, reading: Reading) -> Reply:
        replica = self._node.replica_here
        if replica is not None and not replica.admits(call):
            await self._hold(partial(replica.admits, call))
        is_stale = reading.consistency == "stale"
        if is_stale and replica is not None and reading.max_stale is not None:
            is_stale = self._node.contact()[0] <= reading.max_stale * 1000
            reading = reading if is_stale else evolve(reading, consistency="leader")
        try:
            if replica is None:
                kind = RequestKind.STALE if is_stale else RequestKind.READ
                answer = await self._node.requests.read(CALL + encode_call(call), kind=kind)
                value, index, watch, seen = read_answer(answer)
                return Reply(Found(value, index, tuple(watch), seen), reading.consistency)
            if not is_stale:
                await self._confirm()
        except NoAnswer:
            self._telemetry.count("consul.client.rpc.failed")
            raise ConsulError(500, NO_LEADER) from None
        except ShoalError as error:
            raise ConsulError(500, f"rpc error making call: {error}") from error
        reply = Reply(replica.read(call), reading.consistency)
        if is_stale:
            contact, knows = self._node.contact()
            reply = evolve(reply, last_contact=contact, knows_leader=knows)
        return reply

    async def _confirm(self) -> None:
        """Wait until the local replica has every write acknowledged before this call.

        All calls in one event-loop iteration share one request to the leader.

        Raises:
            ShoalError: There is no leader.
        """
        loop = asyncio.get_running_loop()
        if not self._unconfirmed:
            task = loop.create_task(self._ask_leader())
            self._asking.add(task)
            task.add_done_callback(self._asking.discard)
        sure: asyncio.Future[None] = loop.create_future()
        self._unconfirmed.append(sure)
        await sure

    async def _ask_leader(self) -> None:
        """Wait until the local replica has caught up with the leader, then wake all waiters."""
        waiting, self._unconfirmed = self._unconfirmed, []
        try:
            await self._node.requests.read(b"")
            for future in waiting:
                if not future.done():  # else it was cancelled
                    future.set_result(None)
        except ShoalError as error:
            for future in waiting:
                if not future.done():
                    future.set_exception(error)
        finally:  # when the agent ends, this task is cancelled: the calls must not wait forever
            for future in waiting:
                future.cancel()

    async def _wait(self, found: Found, within: float) -> None:
        """Wait until the result may have changed, for `within` seconds at most."""
        kind, name = found.watch
        command: Any = Get(name) if kind == KEY_WATCH else Count(name)
        data = encode_wait(found.seen, within, encode_command(command))
        try:
            await self._node.requests.read(data, kind=RequestKind.WAIT, timeout=within + 1)
        except ShoalError:
            await asyncio.sleep(min(within, 0.1))  # the next read raises if the error persists
