"""A member of the demonstration: a `Memberlist` that can be frozen, killed and restarted."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from random import Random
from typing import Any, Protocol

from memberlist import (
    Address,
    Config,
    JoinFinished,
    Keyring,
    Memberlist,
    MemberlistLeft,
    MessageReceived,
    UserStateReceived,
)
from serfevents import encode_tags
from shoal.base import timeouts
from shoal.drivers.asyncio_driver import Driver
from shoal.runtime.command.demos.cluster.freezable import Freezable
from shoal.runtime.command.demos.cluster.serf_protocol import SERF_VERSIONS, SerfGuest
from shoal.runtime.command.demos.cluster.timeline import Timeline

#: The value of `Member.fate` before the member's first start.
NEVER = "never started"


class Setting(Protocol):
    """The settings that the members of one cluster share."""

    bind: Address
    key: bytes | None
    rng: Random
    config: Config
    timeline: Timeline


class Member:
    """One member of the demonstration: a `Memberlist` with its driver and its current status.

    The attribute `fate` holds the status: "never started", "running", "frozen", "killed" or "left".
    """

    def __init__(self, name: str, cluster: Setting) -> None:
        self.name = name
        self.cluster = cluster
        self.guest = SerfGuest(name)
        self.fate = NEVER
        self.address: Address = cluster.bind
        self._driver: Driver[Freezable] | None = None
        self._joins: dict[int, asyncio.Future[JoinFinished]] = {}
        self._left = asyncio.Event()

    @property
    def machine(self) -> Memberlist:
        """The member's `Memberlist`, for reading state. A killed member keeps its last state."""
        assert self._driver is not None
        return self._driver.machine.machine

    @property
    def is_up(self) -> bool:
        """Whether the member is running and not frozen (paused, as if by SIGSTOP)."""
        return self.fate == "running"

    def call(self, method: Callable[..., Any], *args: Any) -> Any:
        """Call `method(*args, now)` on the state machine, and handle the resulting outputs."""
        assert self._driver is not None
        return self._driver.call(method, *args)

    async def start(self) -> None:
        """Bind the sockets and create the state machine; a restart reuses the same port.

        Raises:
            OSError: The address can't be bound.
        """
        # The command has checked that the address needs no key, or has one.
        self._driver = await Driver.start(self._make, self._on_event, *self.address, plaintext=True)
        self.address = self._driver.address
        self._left.clear()
        self.fate = "running"

    def _make(self, address: Address, now: float) -> Freezable:
        cluster = self.cluster
        serf: dict[str, Any] = {}
        if cluster.config.app_versions == SERF_VERSIONS:
            serf = {
                "meta": encode_tags({"role": "shoal"}, SERF_VERSIONS[2]),
                "user_state": self.guest.state,
            }
        machine = Memberlist(
            self.name,
            address,
            cluster.config,
            rng=Random(cluster.rng.random()),
            now=now,
            keyring=Keyring([cluster.key]) if cluster.key else None,
            **serf,
        )
        return Freezable(machine)

    async def join(self, seeds: Sequence[Address]) -> JoinFinished:
        """Join the cluster through `seeds`, and wait for the `JoinFinished` event."""
        number = self.call(self.machine.join, seeds)
        self._joins[number] = asyncio.get_running_loop().create_future()
        return await self._joins[number]

    def _on_event(self, event: object) -> None:
        match event:
            case JoinFinished(join) if join in self._joins:
                waiting = self._joins.pop(join)
                if not waiting.cancelled():  # a signal can cancel the join
                    waiting.set_result(event)
            case MemberlistLeft():
                self._left.set()
            case MessageReceived(_, payload) | UserStateReceived(_, payload):
                self.guest.hear(payload)
        self.cluster.timeline.note(self.name, event)

    def freeze(self) -> None:
        """Pause the member, as SIGSTOP pauses a process."""
        self.fate = "frozen"
        assert self._driver is not None
        self.call(self._driver.machine.freeze)

    def thaw(self) -> None:
        """Resume the paused member, as SIGCONT resumes a process."""
        self.fate = "running"
        assert self._driver is not None
        self.call(self._driver.machine.thaw)

    async def kill(self) -> None:
        """Stop the member without notifying the others."""
        assert self._driver is not None
        self.fate = "killed"
        await self._driver.close()

    async def leave(self) -> None:
        """Leave the cluster and stop; in a Serf pool, first broadcast Serf's leave intent."""
        assert self._driver is not None
        if self.cluster.config.app_versions == SERF_VERSIONS:
            self.call(self.machine.broadcast, self.guest.leave_intent())
            await asyncio.sleep(3 * self.cluster.config.gossip_interval)  # intent before leave
        self.call(self.machine.leave)
        with suppress(TimeoutError):
            async with timeouts.timeout(10.0):
                await self._left.wait()
        self.fate = "left"
        await self._driver.close()
