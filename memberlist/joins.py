"""Runs joins: a push/pull with each of several seeds, and one report of the outcomes.

Source: memberlist `Join`, which contacts the seeds one after another.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from attrs import define

from memberlist.core import Core
from memberlist.exchange import Exchanges
from memberlist.node import Address
from memberlist.outputs import JoinFinished, SeedOutcome

#: The maximum number of seeds of one join that are contacted concurrently.
JOIN_CONCURRENCY = 8


@define(eq=False)
class _Join:
    """A join in progress.

    `outcomes[i]` is the result of contacting `seeds[i]`, or None until that attempt has finished.
    The attempts may finish in any order.

    `names` is either empty or contains the name of the expected member at each seed address. If
    names are given, each seed is pinged first, and a stream to the seed is opened only if the
    expected member responds.
    """

    number: int
    seeds: tuple[Address, ...]
    outcomes: list[SeedOutcome | None]
    names: tuple[str, ...] = ()
    started: int = 0
    finished: int = 0

    def give_up(self, reason: str) -> None:
        """Mark the seeds that have not been tried yet as failed, with `reason`.

        Attempts that are already in progress continue, and record their own outcomes.
        """
        for place in range(self.started, len(self.seeds)):
            self.outcomes[place] = SeedOutcome(self.seeds[place], False, reason)
        self.finished += len(self.seeds) - self.started
        self.started = len(self.seeds)


class Joins:
    """The joins in progress.

    `ask` is `FailureDetector.ask` with two tries. `contacted` is told of each attempt to reach a
    seed, and whether the state exchange succeeded.
    """

    def __init__(
        self,
        core: Core,
        exchanges: Exchanges,
        *,
        ask: Callable[[str, Address, Callable[[bool], None]], bool],
        contacted: Callable[[Address, bool], None],
    ) -> None:
        self._core = core
        self._exchanges = exchanges
        self._ask = ask
        self._contacted = contacted
        self._running: dict[_Join, None] = {}
        # The join and the index of each seed whose expected member is being pinged.
        self._asked: dict[tuple[_Join, int], None] = {}
        self._next_join = 1

    def join(self, seeds: Sequence[Address], names: Sequence[str] = ()) -> int:
        """Start a push/pull with each seed; return the join's ID. `_Join` describes `names`."""
        join = _Join(self._next_join, tuple(seeds), [None] * len(seeds), tuple(names))
        self._next_join += 1
        self._begin(join)
        return join.number

    def contact(self, addresses: Sequence[Address]) -> None:
        """Start a push/pull with each of `addresses`, without emitting a `JoinFinished` event."""
        self._begin(_Join(0, tuple(addresses), [None] * len(addresses)))

    def stop(self) -> None:
        """Try no further seeds. Each join finishes when its open streams have been closed."""
        for join in self._running:
            join.give_up("left")
        while self._asked:
            (join, place), _ = self._asked.popitem()
            self._seed_ended(join, place, "left")

    def _begin(self, join: _Join) -> None:
        self._running[join] = None
        for _ in range(min(JOIN_CONCURRENCY, len(join.seeds))):
            self._join_next(join)

    def _join_next(self, join: _Join) -> None:
        place = join.started
        if place == len(join.seeds):
            return
        join.started += 1
        if not join.names:
            self._contact_seed(join, place)
            return
        self._asked[join, place] = None
        ended = partial(self._seed_answered, join, place)
        if not self._ask(join.names[place], join.seeds[place], ended):
            join.give_up("too-many-pings")
            ended(False)

    def _seed_answered(self, join: _Join, place: int, answered: bool) -> None:
        """Handle the result of pinging a seed."""
        del self._asked[join, place]
        if answered:
            self._contact_seed(join, place)
        else:
            self._seed_ended(join, place, "unreachable")

    def _contact_seed(self, join: _Join, place: int) -> None:
        ended = partial(self._seed_ended, join, place)
        self._exchanges.push_pull(join.seeds[place], join=True, ended=ended)

    def _seed_ended(self, join: _Join, place: int, reason: str) -> None:
        """Record the outcome for a seed. `reason` describes the failure, and is "" for success."""
        seed = join.seeds[place]
        self._contacted(seed, not reason)
        join.outcomes[place] = SeedOutcome(seed, not reason, reason)
        join.finished += 1
        if join.finished < len(join.seeds):
            self._join_next(join)
            return
        del self._running[join]
        if join.number:
            outcomes = tuple(outcome for outcome in join.outcomes if outcome is not None)
            contacted = sum(outcome.joined for outcome in outcomes)
            self._core.emit(JoinFinished(join.number, contacted, outcomes))
            if contacted:
                self._exchanges.push_pull_soon()
