"""What a member knows of its cluster: queries, which change nothing."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from math import inf
from typing import Any, TypeVar

from memberlist import Address, MemberlistError
from serfevents import Member as Peer
from serfevents import SerfEventsError, Status
from shoal.drivers.asyncio_driver import Driver
from shoal.errors import NotRunning, Refused, again
from shoal.member.arguments import check_count
from shoal.member.metrics import member_metrics
from shoal.member.narration import Narrator
from shoal.metrics import render
from shoal.serf.agent import SerfAgent
from shoal.serf.running import Running

_T = TypeVar("_T")


class View(Running):
    """The queries of a `MemberCore`."""

    name: str
    _narrator: Narrator

    def __init__(self) -> None:
        super().__init__()
        # Why every call is refused; None while the member runs.
        self._ended: NotRunning | None = NotRunning("it was not started: use `async with`")
        self._changed = asyncio.Event()

    @property
    def has_ended(self) -> bool:
        """Whether it was not started, or has ended: then every call is refused."""
        return self._ended is not None

    @property
    def is_open(self) -> bool:
        """Whether it has sockets and files that are open."""
        return self._driver is not None

    @property
    def machine(self) -> SerfAgent:
        """The machine itself, for queries that have no method here.

        Raises:
            NotRunning: The member was not started, or has ended.
        """
        return self._running().machine

    @property
    def address(self) -> Address:
        """The address at which others reach us."""
        return self.machine.membership.node.address

    @property
    def members(self) -> tuple[Peer, ...]:
        """All members that are alive, ourselves included."""
        known = self.machine.events.members
        return tuple(member for member in known if member.status is Status.ALIVE)

    @property
    def known(self) -> tuple[Peer, ...]:
        """All members, including those that failed or left not long ago: see `Peer.status`."""
        return self.machine.events.members

    def nearest(self, count: int) -> tuple[Peer, ...]:
        """Return at most `count` of the other members, the nearest first.

        Members without an estimated round trip come last; see `distance`.
        """
        check_count("count", count, 0)
        others = [member for member in self.members if member.name != self.name]
        return tuple(sorted(others, key=lambda member: self.distance(member.name))[:count])

    def distance(self, name: str) -> float:
        """Return the estimated round trip to a member in seconds; `inf` without an estimate."""
        machine = self.machine
        ours, theirs = machine.coordinates.own, machine.coordinate(name)
        return inf if ours is None or theirs is None else ours.distance_to(theirs)

    def metrics(self) -> str:
        """Return our figures in the format that Prometheus reads; see `shoal.metrics.serve`."""
        return render(member_metrics(self.machine))

    async def wait_for(self, count: int) -> None:
        """Wait until at least `count` members are alive, ourselves included.

        Use `asyncio.timeout` to limit the wait.
        """
        if len(self.members) < count:
            here = ", ".join(sorted(member.name for member in self.members))
            self._narrator.log(logging.INFO, f"waits for {count} members; here: {here}")
        while len(self.members) < count:
            await self._changed.wait()

    @property
    def next_change(self) -> asyncio.Event:
        """Set when a member changes, from now on, and at our end."""
        return self._changed

    # --- the machine

    def _running(self) -> Driver[SerfAgent]:
        if self._ended is not None:
            raise again(self._ended)
        return super()._running()

    def _call(self, method: Callable[..., _T], *args: Any, **options: Any) -> _T:
        """Call a method of the machine; its refusals become `Refused`."""
        try:
            return super()._call(method, *args, **options)
        except (MemberlistError, SerfEventsError) as error:
            raise Refused(str(error)) from error
