"""How a member finds its cluster, and stays reachable when its host moves."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import ip_address
from random import SystemRandom

from memberlist import Address
from shoal.errors import CannotJoin, Refused
from shoal.member.core import View
from shoal.member.options import read_advertised
from shoal.member.seeds import due, parse_seeds, resolve
from shoal.net.addresses import place
from shoal.net.local_address import moved_to, reachable

#: Seconds between two searches for the cluster, which resolve names again. While we are alone the
#: pause doubles from the first number to the second; the third is the pause with other members.
SEARCH_PAUSE, SEARCH_PAUSE_MAX, SEARCH_INTERVAL = 1.0, 4.0, 30.0

#: Seconds between two checks of the host's own address.
HOST_INTERVAL = 10.0


class Searching(View):
    """The part of a `MemberCore` that looks for others, and for our own address."""

    _seeds: tuple[Address, ...]
    #: The address that the program has announced; None if it is the host's.
    _advertised: Address | None

    def __init__(self) -> None:
        super().__init__()
        self._looked = asyncio.Event()  # set after the first search, found or not
        self._has_met = False  # whether there was any other member since the start

    # --- our own address ---------------------------------------------------------------------

    async def _follow_host(self) -> None:
        """Announce the host's new address when it has lost the old one."""
        while self._advertised is None and self._ended is None:
            found = moved_to(self.address, self._running().address)
            if found is not None:
                self._narrator.log(logging.INFO, f"the host moved: we are at {place(found)} now")
                with suppress(Refused):  # our tags leave no room; they may be shorter next time
                    self._call(self.machine.update_address, found)
            await asyncio.sleep(HOST_INTERVAL)

    def _face(self, others: Iterable[Address]) -> None:
        """Before we have met others, announce the address that the route to them gives."""
        bound = self._running().address
        if self._advertised is not None or self._has_met:
            return
        if not ip_address(bound[0]).is_unspecified:
            return
        found = reachable(bound, None, [host for host, _ in others])
        if found != self.address:
            with suppress(Refused):  # our tags leave no room for a longer address
                self._call(self.machine.update_address, found)

    async def update_address(self, advertise: str | None = None) -> None:
        """Announce a new address; members and events stay.

        Serf's and Consul's own agents accept a new address only from a member that had left: in a
        pool with them leave, and start a new member.

        Args:
            advertise: `HOST` or `HOST:PORT`; None for the host's present address.

        Raises:
            Refused: Our tags leave no room for a longer address.
        """
        bound = self._running().address
        address = read_advertised(advertise, self.address[1]) or reachable(bound, None)
        self._call(self.machine.update_address, address)
        if advertise is not None:
            self._advertised = address  # so `_follow_host` stops

    # --- finding the others ------------------------------------------------------------------

    async def join(self, seeds: Iterable[str]) -> int:
        """Join the cluster of one or more members; return how many were reached.

        Raises:
            CannotJoin: No member was reached.
        """
        addresses = parse_seeds(seeds)
        if not addresses:
            raise ValueError("seeds is empty: pass the address of at least one member")
        contacted, reasons = await self._contact(addresses)
        if not contacted:
            raise CannotJoin(reasons or dict.fromkeys(map(place, addresses), "that is ourselves"))
        return contacted

    async def _contact(
        self, seeds: Iterable[Address], *, remember: bool = True
    ) -> tuple[int, dict[str, str]]:
        """Exchange states with all addresses of the seeds that are not those of living members.

        Args:
            seeds: Addresses; hosts may be names.
            remember: Whether the machine retries the addresses that fail.

        Returns:
            How many of the addresses are members of our cluster now, and why others failed.
        """
        addresses, reasons = await resolve(seeds)
        self._face(addresses)
        ours = {self.address, self._running().address}
        here = {member.address for member in self.members} - ours
        others = [address for address in addresses if address not in ours | here]
        already = len(here.intersection(addresses))
        if not others:
            return already, reasons
        finished = await self._join(others, remember=remember)
        reasons |= {place(seed.seed): seed.reason for seed in finished.seeds if not seed.joined}
        return already + finished.contacted, reasons

    async def _look_for_others(self) -> None:
        """Contact the seeds, again and again: names may lead to other members later.

        The machine doesn't retry the addresses, as other clusters may have them by then.
        """
        pause, is_logged = SEARCH_PAUSE, False
        while True:
            try:
                seeds = due(
                    self._seeds,
                    members=len(self.members),
                    known={member.address for member in self.known},
                    chance=SystemRandom().random(),
                )
                _, reasons = await self._contact(seeds, remember=False)
            except Refused as refusal:  # too many streams are under way
                reasons = {"not tried": str(refusal)}
            self._looked.set()
            alone = len(self.members) == 1
            if alone and reasons and not is_logged:
                why = "; ".join(f"{where}: {reason}" for where, reason in reasons.items())
                self._narrator.log(logging.WARNING, f"no other member found, still trying ({why})")
                is_logged = True
            await asyncio.sleep(pause if alone else SEARCH_INTERVAL)
            pause = min(2 * pause, SEARCH_PAUSE_MAX)
