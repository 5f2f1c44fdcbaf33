"""Runs a `SerfAgent` on an event loop, handles its outputs, and writes its snapshot file.

This module contains the code that the `shoal agent` command and `shoal.Member` share.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, TypeVar

import serfevents
from memberlist import Address, AddressUnreachable, JoinFinished, PingCompleted
from serfevents import Left, Remember
from shoal.base import timeouts
from shoal.drivers.asyncio_driver import Driver
from shoal.runtime.serf.snapshots import SnapshotFile
from shoal.serf.agent import SerfAgent

#: The seconds added to the configured timeouts when waiting for a graceful leave to complete.
LEAVE_MARGIN = 2.0

_T = TypeVar("_T")


class Running:
    """Runs a `SerfAgent` with the asyncio driver.

    A subclass extends `_handle` to process more of the agent's outputs.
    """

    def __init__(self) -> None:
        self._driver: Driver[SerfAgent] | None = None
        self._snapshot: SnapshotFile | None = None
        self._outputs: deque[object] = deque()
        self._joins: dict[int, asyncio.Future[JoinFinished]] = {}
        self._left = asyncio.Event()
        self._seemed_unreachable = False

    def _running(self) -> Driver[SerfAgent]:
        """Return the asyncio driver that runs the `SerfAgent`, which must have been started."""
        assert self._driver is not None
        return self._driver

    async def _drive(self, make: Callable[[Address, float], SerfAgent], at: Address) -> None:
        """Bind UDP and TCP sockets to `at`, and start the `SerfAgent` that `make` creates."""
        self._driver = await Driver.start(make, self._on_output, *at, plaintext=True)  # as Serf

    def _call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call a `SerfAgent` method through the `Driver`, which adds the time as an argument."""
        return self._running().call(method, *args, **options)

    async def _join(self, seeds: Sequence[Address], **options: bool) -> JoinFinished:
        """Join the cluster through the addresses `seeds`, and return the `JoinFinished` event."""
        number = self._call(self._running().machine.join, seeds, **options)
        self._joins[number] = asyncio.get_running_loop().create_future()
        try:
            return await self._joins[number]
        finally:
            self._joins.pop(number, None)

    async def _wait_until_left(self, limits: serfevents.Config) -> None:
        """Wait until this member has finished leaving the cluster, or raise `TimeoutError`.

        The timeout is computed from `limits`. A leaving member first gossips its queued user events
        and queries. This method keeps waiting while any of those messages are unsent, because the
        state machine has a separate timeout for sending them.
        """
        longest = 2 * limits.broadcast_timeout + limits.leave_propagate_delay + LEAVE_MARGIN
        events = self._running().machine.events
        while True:
            is_sending = events.unsent > 0
            try:
                async with timeouts.timeout(longest):
                    await self._left.wait()
            except TimeoutError:
                if not is_sending:
                    raise
            else:
                return

    async def _halt(self) -> None:
        """Close the sockets and the snapshot file. A second call does nothing."""
        driver, self._driver = self._driver, None
        snapshot, self._snapshot = self._snapshot, None
        try:
            if driver is not None:
                await driver.close()
        finally:
            self._seemed_unreachable = False
            if snapshot is not None:
                snapshot.close()

    # --- outputs

    def _on_output(self, output: object) -> None:
        """Queue an output of `SerfAgent`, to be handled in the next event-loop iteration.

        An output may refer to a join or a query by ID. The delay lets the code that started the
        join or query register the ID before the output is handled.

        The `PingCompleted` event of a periodic probe is not queued. The event is frequent, and the
        state machine has already used it, for example to update the network coordinates.

        The first `AddressUnreachable` after each start is dropped: a restart also causes one.
        """
        if type(output) is PingCompleted and output.ping is None:
            return
        if type(output) is AddressUnreachable and not self._seemed_unreachable:
            self._seemed_unreachable = True
            return
        if not self._outputs:
            asyncio.get_running_loop().call_soon(self._handle_outputs)
        self._outputs.append(output)

    def _handle_outputs(self) -> None:
        try:
            while self._outputs:
                self._handle(self._outputs.popleft())
        finally:
            if self._outputs:  # an output raised an exception: still handle the rest
                asyncio.get_running_loop().call_soon(self._handle_outputs)

    def _handle(self, output: object) -> None:
        """Handle one output of `SerfAgent`.

        For a `Remember` output, append `output.record` to Serf's snapshot file, if there is one.
        For `JoinFinished` or `Left`, wake the coroutine that waits for the join or the leave.
        """
        match output:
            case JoinFinished(number) if number in self._joins:
                with suppress(asyncio.InvalidStateError):
                    self._joins.pop(number).set_result(output)
            case Remember(record) if self._snapshot is not None:
                self._snapshot.append(record)
            case Left():
                self._left.set()
