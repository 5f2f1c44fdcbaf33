"""Heal a partition that lasted so long that both sides have forgotten each other.

This module remembers lost members and the seed addresses of earlier joins, and contacts them
periodically. A lost member is a member that was declared dead or could not be reached. An address
does not identify a member, because the address may since have been assigned to another member,
possibly in another cluster. A lost member is therefore first "pinged by name": the ping, one small
packet, contains the member's name, and a member with a different name does not respond. A push/pull
follows only if the member responds. A seed is contacted without the ping in three cases. First, no
member was ever reached at the seed. Second, the seed is a host name, which may resolve to a
different address each time. Third, the local member has no live peers; the local member then
contacts all of its seeds.

The cluster's total rate of contact attempts is independent of the cluster's size, and each of n
members makes 1/n of the attempts. On average, a seed or a dead member's address therefore receives
about as many packets from a thousand members as from three.

Source: the SWIM libraries foca (periodic announcements to dead members) and ScaleCube (periodic
state exchanges with seeds). HashiCorp's memberlist has no such mechanism, so the two sides of a
long partition stay separate until the application joins them again (memberlist #222).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from attrs import define

from memberlist.core import Core
from memberlist.members import MemberTable
from memberlist.node import DEAD, SUSPECT, Address, canonical, is_resolved
from memberlist.timers import Timer

#: Maximum number of remembered seeds; the oldest seeds are forgotten first.
SEEDS_MAX: Final = 64
#: The average number of times per `heal_interval` that the cluster as a whole pings each lost
#: member and tries each seed. The members share these attempts.
TRIES: Final = 2
#: The maximum number of lost members that one member pings in one healing round.
ASKED_MAX: Final = 128


@define
class _Seed:
    """The state of one seed address that the application passed to `join`.

    Attributes:
        address: The address as the application passed it.
        reached: Whether a member was ever reached at the address. If that member is later declared
            dead, the member is pinged by name, to check whether the same member is back at the
            address.
        failing_since: The time of the first of the consecutive failed attempts to contact the
            address. None if the last attempt succeeded, or if no attempt has finished yet.
    """

    address: Address
    reached: bool = False
    failing_since: float | None = None


class Healer:
    """Heals network partitions by periodically contacting dead members and seeds.

    The seeds are the addresses that were passed to earlier `join` calls. The delay between two
    healing rounds is chosen at random, from 50 to 100 percent of `heal_interval`.
    """

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        *,
        ask: Callable[[str, Address, Callable[[], None]], object],
        contact: Callable[[Sequence[Address]], None],
    ) -> None:
        """Initialise with no seeds, and with no dead or unreachable members to retry.

        `ask` pings a named member once, and invokes a callback at its ack. `contact` starts a
        push/pull with each address.
        """
        self._core = core
        self._table = table
        self._ask = ask
        self._contact = contact
        # Keyed by canonical address, so that two notations of one IP are one seed.
        self._seeds: dict[Address, _Seed] = {}
        # The lost members that were removed from the table, each with its removal time and its
        # address. There are at most `remembered_max`.
        self._remembered: dict[str, tuple[float, Address]] = {}
        self._timer: Timer | None = None

    @property
    def remembered(self) -> tuple[str, ...]:
        """The names of the members that are remembered in order to heal a partition.

        These are dead members that were removed from the member table, and seeds whose names were
        passed to `join`. A name is dropped at the next healing round if the member is in the table
        by then.
        """
        return tuple(self._remembered)

    # --- lost members and seeds --------------------------------------------------------------

    def add_seeds(self, seeds: Sequence[Address]) -> None:
        """Remember the seed addresses of a join, to retry them after a network partition."""
        for address in seeds:
            key = canonical(address)
            self._seeds.pop(key, None)
            self._seeds[key] = _Seed(address)
        while len(self._seeds) > SEEDS_MAX:
            del self._seeds[next(iter(self._seeds))]
        self.wake()

    def contacted(self, address: Address, *, reached: bool) -> None:
        """Record whether an attempt to contact the seed at `address` succeeded."""
        seed = self._seeds.get(canonical(address))
        if seed is None:
            return
        if reached:
            seed.reached = True
            seed.failing_since = None
        elif seed.failing_since is None:
            seed.failing_since = self._core.now

    def remember(self, name: str, address: Address) -> None:
        """Remember a member's name and address, to ping the member later if it is not in the table.

        At most `remembered_max` members are remembered, in order from oldest to newest. On
        overflow, an entry in the middle is dropped. This choice protects the members on the other
        side of a partition when many crashed members fill the list. Those partitioned members are
        the oldest entries if the partition began before the crashes, and the newest entries if the
        partition began afterwards.

        A member whose address is in `_seeds` is dropped only if no other member can be dropped,
        because a seed may be the only member that both sides of a partition remember.
        """
        limit = self._core.config.remembered_max
        self._remembered.pop(name, None)
        if limit:
            self._remembered[name] = (self._core.now, address)
        if len(self._remembered) > limit:
            names = [lost for lost, (_, at) in self._remembered.items() if at not in self._seeds]
            names = names or list(self._remembered)
            del self._remembered[names[(len(names) - 1) // 2]]
        self.wake()

    def forget(self, name: str, address: Address | None) -> bool:
        """Stop trying to reach a lost member and its seed; return whether either was known."""
        remembered = self._remembered.pop(name, None)
        if remembered is not None:
            address = remembered[1]
        seed = None if address is None else self._seeds.pop(address, None)
        return remembered is not None or seed is not None

    # --- rounds ------------------------------------------------------------------------------

    def wake(self) -> None:
        """Schedule the next attempt to heal a partition, unless an attempt is already scheduled."""
        interval = self._core.config.heal_interval
        if self._timer is None and interval and (self._seeds or self._remembered):
            delay = interval * (0.5 + 0.5 * self._core.rng.random())
            self._timer = self._core.timers.arm(self._core.now + delay, self._heal)

    def stop(self) -> None:
        """Stop contacting seeds and dead or unreachable members, until `wake` is called."""
        self._core.timers.cancel(self._timer)
        self._timer = None

    def _heal(self, _: object) -> None:
        self._timer = None
        alive = len(self._table) - len(self._table.not_alive())
        share = min(1.0, TRIES / max(1, alive))
        self._ask_the_lost(share)
        try:
            self._try_seeds(share)
        finally:  # On a message transport, `user_state` runs here, and may raise.
            self.wake()

    def _ask_the_lost(self, share: float) -> None:
        """Ping a random sample of the lost members; each response starts a push/pull.

        A lost member is a member that was declared dead or could not be reached. On average, a
        round samples the fraction `share` of the lost members, but at most `ASKED_MAX` members.
        Below that limit, a member's chance of being sampled does not depend on how many members are
        lost. Permanently lost members therefore do not delay the discovery of a reachable member.

        A sampled member is skipped if an alive or suspect member has the same address.
        """
        random = self._core.rng.random
        lost = self._lost()
        expected = min(len(lost) * share, ASKED_MAX)
        asked = int(expected + random())  # Round up with a probability equal to the fraction.
        inhabited = self._inhabited() if asked else set()
        for place in range(asked):
            pick = place + int(random() * (len(lost) - place))
            lost[place], lost[pick] = lost[pick], lost[place]
            name, address = lost[place]
            if address not in inhabited:
                self.look_for(name, address)

    def look_for(self, name: str, address: Address) -> None:
        """Ping the member `name` at `address`, and start a push/pull if the member responds."""
        self._ask(name, address, partial(self._contact, [address]))

    def _lost(self) -> list[tuple[str, Address]]:
        """Return (name, address) for each dead or unreachable member, and prune `_remembered`."""
        oldest = self._core.now - self._core.config.remembered_time
        for name, (since, _) in list(self._remembered.items()):
            if since < oldest or name in self._table:
                del self._remembered[name]
        lost = [(name, address) for name, (_, address) in self._remembered.items()]
        dead = [node for node in self._table.not_alive() if node.state is DEAD]
        return lost + [(node.name, node.address) for node in dead]

    def _inhabited(self) -> set[Address]:
        """Return the addresses of all members that are alive or suspect."""
        return {node.address for node in self._table if node.state <= SUSPECT}

    def _try_seeds(self, share: float) -> None:
        """Start a push/pull with each seed that is due for a retry, as decided by `_is_due`."""
        alone = not self._table.has_live_peer
        due = [key for key in list(self._seeds) if self._is_due(key, share, alone=alone)]
        inhabited = self._inhabited() if due else set()
        missing = []
        for key in due:
            if key in inhabited:
                self._seeds[key].reached = True
            else:
                missing.append(self._seeds[key].address)
        if missing:
            self._contact(missing)

    def _is_due(self, key: Address, share: float, *, alone: bool) -> bool:
        """Return whether to try a seed in this round; remove a seed that has failed for too long.

        A member without live peers tries all seeds, because a seed may have started late or been
        replaced.
        """
        if alone:
            return True
        seed, config = self._seeds[key], self._core.config
        if seed.reached and is_resolved(key):
            return False
        since = seed.failing_since
        if since is not None and self._core.now - since > config.remembered_time:
            del self._seeds[key]
            return False
        return self._core.rng.random() < share
