"""Keeps a member connected to its cluster.

This module contacts the seeds periodically, and updates the member's advertised address when the
host's IP address changes.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from ipaddress import ip_address
from random import SystemRandom
from typing import Any, Protocol

from memberlist import Address, JoinFinished, Keyring
from serfevents import Member as Peer
from shoal.base import timeouts
from shoal.base.net.addresses import format_address
from shoal.drivers.asyncio_driver import Driver
from shoal.errors import OWN_ADDRESS, CannotJoin, NotRunning, Refused
from shoal.runtime.member.keys import PAUSE, find_key
from shoal.runtime.member.log_messages import MemberLogger
from shoal.runtime.member.options import read_advertised
from shoal.runtime.member.platform import Platform
from shoal.runtime.member.seeds import due
from shoal.runtime.net.local_address import moved_to, reachable
from shoal.serf.agent import SerfAgent

# ruff: noqa: SLF001 - `_Member` lists the internal methods that a core lends to its discovery

#: The seconds between two attempts to contact the seeds; each attempt resolves host names again.
#: While no other member is alive, the interval doubles from `SEARCH_PAUSE` up to
#: `SEARCH_PAUSE_MAX`. Otherwise, the interval is `SEARCH_INTERVAL`.
SEARCH_PAUSE, SEARCH_PAUSE_MAX, SEARCH_INTERVAL = 1.0, 4.0, 30.0

#: Seconds for which a new member waits for its other seeds once one has responded.
SEED_TIMEOUT = 0.5
#: Further seconds for which its first event waits for them: enough for TCP to resend a SYN twice.
FIRST_EVENT_TIMEOUT = 3.0

#: The interval in seconds between two checks of whether the host's IP address has changed.
HOST_INTERVAL = 10.0


class _Member(Protocol):
    """The methods of `MemberCore` that discovery uses."""

    name: str
    platform: Platform

    @property
    def has_ended(self) -> bool: ...
    @property
    def address(self) -> Address: ...
    @property
    def members(self) -> tuple[Peer, ...]: ...
    @property
    def known(self) -> tuple[Peer, ...]: ...
    def _running(self) -> Driver[SerfAgent]: ...
    def _call(self, method: Callable[..., Any], *args: Any) -> Any: ...
    async def _join(self, seeds: Sequence[Address], **options: bool) -> JoinFinished: ...


class Discovery:
    """Contacts the seeds periodically, and keeps the member's announced address current.

    Attributes:
        seeds: The addresses given as `join=`; hosts may be names.
        advertised: The address that the application chose to advertise. If None, the member
            advertises its listening address, or the host's IP address in place of a wildcard.
        failure: The error messages from the last attempt to contact the seeds. The value is "" if
            there were no errors, or if this member knew another live member after the attempt.
        on_resolved: Receives the current IP addresses of `seeds` and of those passed to `join`.
    """

    def __init__(
        self,
        member: _Member,
        seeds: tuple[Address, ...],
        advertised: Address | None,
        log: MemberLogger,
    ) -> None:
        self.seeds = seeds
        self.advertised = advertised
        self.failure = ""
        self.on_resolved: Callable[[Iterable[Address]], object] = bool
        self._resolved: dict[tuple[Address, ...], list[Address]] = {}
        self._searched = asyncio.Event()  # set when every seed has been tried, or is overdue
        self._member = member
        self._log = log
        self._tasks: list[asyncio.Task[None]] = []
        self._first_search = asyncio.Event()  # set when the first search finishes or fails
        self.has_met = False  # whether another member was seen since the start
        self._remembered: Sequence[Address] = ()
        self._keyring: Keyring | None = None
        self._is_key_known = False

    async def start(self, keyring: Keyring | None = None) -> None:
        """Start the tasks that contact the seeds and that monitor the host's IP address.

        The host's IP address is monitored only if the member binds a wildcard address, such as
        0.0.0.0, and no address to advertise was configured.

        If there are seeds, wait until the first attempt to contact them has ended, or for
        `SEED_TIMEOUT` after another member has been found.
        """
        self._first_search = asyncio.Event()  # a restart may run on another event loop
        self._searched = asyncio.Event()
        self.has_met, self._keyring = False, keyring
        if self.advertised is None and ip_address(self._bound[0]).is_unspecified:
            self._tasks.append(asyncio.create_task(self._follow_host()))
        if keyring is not None and len(keyring) > 1:
            self._tasks.append(asyncio.create_task(self._follow_key(keyring)))
        if self.seeds:
            self._tasks.append(asyncio.create_task(self._search()))
            await self._first_search.wait()
            # The first peer may be new too, and know neither the cluster nor its Lamport times.
            try:
                async with timeouts.timeout(SEED_TIMEOUT):
                    await self._searched.wait()
            except TimeoutError:
                asyncio.get_running_loop().call_later(FIRST_EVENT_TIMEOUT, self._searched.set)

    @property
    def has_pending_seeds(self) -> bool:
        return bool(self.seeds) and not self._searched.is_set()

    async def wait_for_seeds(self) -> None:
        """Wait for the pending seeds, until `FIRST_EVENT_TIMEOUT` after `start` has returned."""
        await self._searched.wait()

    async def resolve_seeds(self) -> list[Address]:
        """Resolve `seeds` again, and return their addresses."""
        addresses, _ = await self._member.platform.resolve(self.seeds)
        self._record(self.seeds, addresses)
        return addresses

    async def join_once(self, address: Address) -> None:
        """Exchange member lists with `address`, even if it is that of a known member."""
        await self._member._join([address], remember=False)

    def _record(self, seeds: tuple[Address, ...], addresses: list[Address]) -> None:
        if addresses:  # a failed lookup changes nothing
            self._resolved[seeds] = addresses
            self.on_resolved(each for found in self._resolved.values() for each in found)

    def stop(self) -> None:
        while self._tasks:
            self._tasks.pop().cancel()

    def end_first_search(self) -> None:
        """Let `Discovery.start` return now, even if the first join attempt has not finished."""
        self._first_search.set()
        self._searched.set()

    def peers_found(self) -> None:
        """Record that this member has discovered at least one other member."""
        self._first_search.set()
        if not self.seeds:  # the route to the peers determines the address to announce
            member = self._member
            self._face([each.address for each in member.members if each.name != member.name])
        self.has_met = True

    # --- the cluster's key; see `keys`

    async def order_keys(
        self, keys: tuple[bytes, ...], remembered: Sequence[Address]
    ) -> tuple[bytes, ...]:
        """Return `keys`, beginning with the one that the seeds or the remembered peers use."""
        self._remembered = remembered
        found = await self._find_key(keys) if len(keys) > 1 else None
        self._is_key_known = found is not None
        return keys if found is None else tuple(dict.fromkeys((found[1], *keys)))

    async def _find_key(
        self, keys: Sequence[bytes], known: Iterable[Address] = (), own: Iterable[Address] = ()
    ) -> tuple[Address, bytes] | None:
        platform = self._member.platform
        seeds, _ = await platform.resolve(self.seeds)
        peers = {*seeds, *self._remembered, *known}.difference(own)
        return await find_key(platform.probe_key, sorted(peers), keys)

    async def _adopt_key(self, seeds: Sequence[Address]) -> None:
        """Encrypt with the key that `seeds` use, unless that could cut off the current peers."""
        member, keyring = self._member, self._keyring
        if keyring is None or len(keyring) < 2 or len(member.members) > 1:
            return
        addresses, _ = await member.platform.resolve(seeds)
        peers, before = sorted({*addresses} - {member.address, self._bound}), keyring.keys
        found = await find_key(member.platform.probe_key, peers, before)
        if found is not None and keyring.keys == before:
            keyring.use(found[1])
            self._is_key_known = True

    async def _follow_key(self, keyring: Keyring) -> None:
        member = self._member
        while len(keyring) > 1:
            await asyncio.sleep(PAUSE)
            if member.has_ended or (self._is_key_known and len(member.members) > 1):
                continue
            known, before = [each.address for each in member.known], keyring.keys
            found = await self._find_key(before, known, (member.address, self._bound))
            self._is_key_known |= found is not None
            # A rotation that has changed the keyring in the meantime takes precedence.
            if found is not None and found[1] != before[0] and keyring.keys == before:
                keyring.use(found[1])
                with suppress(Refused, NotRunning):
                    await member._join([found[0]], remember=False)

    # --- the member's own address

    @property
    def _bound(self) -> Address:
        return self._member._running().address

    def _announce(self, address: Address) -> None:
        self._member._call(self._member._running().machine.update_address, address)

    def update_address(self, advertise: str | None) -> None:
        """Announce this member's new gossip address; see `Member.update_address`."""
        bound = self._bound
        address = read_advertised(advertise, self._member.address[1]) or reachable(bound, None)
        self._announce(address)
        if advertise is not None:
            self.advertised = address  # this stops `_follow_host`

    async def _follow_host(self) -> None:
        """Poll the host's IP address, and announce the new address whenever it changes."""
        while self.advertised is None and not self._member.has_ended:
            found = moved_to(self._member.address, self._bound)
            if found is not None:
                text = f"the host's address changed to {format_address(found)}"
                self._log.log(logging.INFO, text)
                with suppress(Refused):  # the tags are too large for now; retry later
                    self._announce(found)
            await asyncio.sleep(HOST_INTERVAL)

    def _face(self, others: Iterable[Address]) -> None:
        """Advertise the IP address of the local interface that has a route to `others`.

        `others` holds the addresses of other members.

        This method has an effect only until the first peer is found, and only if the member listens
        on a wildcard address without an explicit `advertise` address.
        """
        bound = self._bound
        if self.advertised is not None or self.has_met or not ip_address(bound[0]).is_unspecified:
            return
        found = reachable(bound, None, [host for host, _ in others])
        if found != self._member.address:
            with suppress(Refused):  # the tags leave no room for a longer address
                self._announce(found)

    # --- the other members

    async def join(self, seeds: Sequence[Address]) -> int:
        """Join a cluster through `seeds`, and return the number of members reached.

        See `Member.join`.
        """
        if not seeds:
            raise ValueError("seeds is empty: pass the address of at least one member")
        await self._adopt_key(seeds)
        contacted, reasons = await self._contact(seeds)
        if not contacted:
            own = dict.fromkeys(map(format_address, seeds), OWN_ADDRESS)
            raise CannotJoin(reasons or own)
        return contacted

    async def _contact(
        self, seeds: Sequence[Address], *, remember: bool = True
    ) -> tuple[int, dict[str, str]]:
        """Exchange member lists with each seed that is not already a known live member.

        Args:
            seeds: The seed addresses. Each host may be an IP address or a DNS name.
            remember: Whether the gossip protocol remembers the contacted addresses, and retries
                them later to heal a partition.

        Returns:
            A pair (count, errors). `count` is the number of resolved addresses that were contacted
            successfully or already belong to live members, excluding this member. `errors` maps
            each failed address to an error message.
        """
        member = self._member
        addresses, reasons = await member.platform.resolve(seeds)
        if remember or seeds == self.seeds:  # not a periodic attempt with some of the seeds
            self._record(tuple(seeds), addresses)
        self._face(addresses)
        ours = {member.address, self._bound}
        live = {each.address for each in member.members} - ours
        others = [address for address in addresses if address not in ours | live]
        already = len(live.intersection(addresses))
        if not others:
            return already, reasons
        finished = await member._join(others, remember=remember)
        reasons |= {format_address(it.seed): it.reason for it in finished.seeds if not it.joined}
        return already + finished.contacted, reasons

    async def _search(self) -> None:
        """Contact the seeds periodically, because a host name may resolve to new addresses.

        If an address does not respond, `SerfAgent` must not retry that address automatically, so
        this task joins with `remember=False`. Such a retry could reach another cluster that has
        since taken over the address.
        """
        member, pause, is_logged = self._member, SEARCH_PAUSE, False
        while True:
            try:
                seeds = due(
                    self.seeds,
                    members=len(member.members),
                    known={each.address for each in member.known},
                    chance=SystemRandom().random(),
                )
                _, reasons = await self._contact(seeds, remember=False)
            except Refused as refusal:  # too many streams are open
                reasons = {"not tried": str(refusal)}
            self._first_search.set()
            self._searched.set()
            alone = len(member.members) == 1
            why = "; ".join(f"{where}: {reason}" for where, reason in reasons.items())
            self.failure = why if alone else ""
            if alone and reasons and not is_logged:
                self._log.log(logging.WARNING, f"no other member found, still trying ({why})")
                is_logged = True
            await asyncio.sleep(pause if alone else SEARCH_INTERVAL)
            pause = min(2 * pause, SEARCH_PAUSE_MAX)
