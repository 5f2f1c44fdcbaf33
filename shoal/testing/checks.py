"""What most programs promise, as one line each: see `Checks`.

All but the copies of the store are seen in what the programs print.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Iterable
from itertools import combinations, count
from typing import TYPE_CHECKING, Any, TypeVar
from weakref import WeakKeyDictionary

from kvstore.testing import Model, Recorder, Registers, check
from shoal.testing.holders import NOTICE, PRINTS, Holders, Threads, named
from shoal.testing.sim.loop import HERE
from shoal.testing.sim.thread import current

if TYPE_CHECKING:
    from shoal.testing.sim.world import World

_T = TypeVar("_T")


class Checks:
    """The checks of a `Cluster`.

    Patterns are regular expressions that are searched for in printed lines. What their first group
    finds counts, or without a group all that they find.

    Attributes:
        printed: The lines that the programs printed, in order.
        story: What happened, each with its time and host.
        moments: When it happened what a check complained of.
    """

    def __init__(self, world: World) -> None:
        self.printed: list[str] = []
        self.story: list[tuple[float, str, str]] = []
        self._world = world
        self._recorder = Recorder()
        self.moments: list[float] = []
        #: The thread or task that printed an event of the story, by numbers.
        self._speakers: dict[int, int] = {}
        self._known: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        self._numbers = count()
        self._in_time: int | None = None  # lines when `run` returned; the programs run on

    @property
    def has_returned(self) -> bool:
        """Whether `run` has."""
        return self._in_time is not None

    def found(self, pattern: str, *, groups: bool = False) -> list[Any]:
        """Return what a pattern finds in the printed lines, in order.

        Args:
            pattern: The pattern; its first group finds what counts.
            groups: Return what each of its groups finds, as a tuple for each line.
        """
        return _Found(pattern, self.printed, groups=groups)

    def check_once(self, pattern: str, *, of: Iterable[object] | None = None) -> None:
        r"""Assert that each job is done once: nothing that the pattern finds comes twice.

        Args:
            pattern: Finds what is done, such as `r"does job (\d+)"`.
            of: All that has to be done; by default anything, but something.
        """
        counts = Counter(self.found(pattern))
        twice = [job for job, count in counts.items() if count > 1]
        self._note(pattern, twice[:1])
        assert not twice, f"more than once: {_listed(twice)}"
        if of is None:
            assert counts, f"no line has {pattern!r}"
        else:
            _compare("never done", map(str, of), counts)

    async def check_kept(
        self, pattern: str, *, among: Iterable[object] | None = None, within: float = 30.0
    ) -> None:
        r"""Assert that nothing acknowledged is lost: all that the pattern finds is still there.

        Args:
            pattern: Finds what was acknowledged, such as `r"accepts (\S+)"`.
            among: Where it has to be, such as `cluster.found(r"ships (\S+)")`; by default among
                the keys of the store, when all copies are equal.
            within: Virtual seconds that the programs get to bring there what they accepted last.
                What they accept after the end of `cluster.run` doesn't count.
        """
        wanted = _found(pattern, self.printed[: self._in_time])
        assert wanted, f"no line has {pattern!r}"
        until = self._world.network.now + within
        if among is None:
            await self.check_copies()
            among, until = self._world.keys(), 0.0  # what was acknowledged is there by now
        there: set[str] = set()
        while True:
            there.update(among.names() if isinstance(among, _Found) else map(str, among))
            if there.issuperset(wanted) or self._world.network.now >= until:
                break
            await asyncio.sleep(1.0)
        self._note(pattern, [each for each in wanted if each not in there][:1])
        _compare("lost", wanted, there)

    async def check_copies(self, *, within: float = 30.0) -> None:
        """Assert that all servers come to have the same, within so many virtual seconds."""
        until = self._world.network.now + within
        while True:
            copies = self._world.copies()
            if len(set(copies.values())) == 1:
                return
            assert self._world.network.now < until, (
                f"the copies differ, by index and digest: {copies}"
            )
            await asyncio.sleep(0.05)

    def check_one_holder(self, begins: str, ends: str, *, step: float = 0.0) -> None:
        r"""Assert that no two hold the same at a time.

        A process holds from a line with the first pattern to one with the second, or until it is
        killed. It doesn't while it stands still, nor in the tenth of a second after: nobody can
        notice earlier that a lock is lost. If a group finds what is held, two threads or tasks of a
        process can't hold the same either.

        Args:
            begins: Finds what is held, such as `r"leads (\w+)"`, or just `"leads"`.
            ends: Finds the same. Print it before the lock is released: in a `finally` inside its
                block, as the body is cancelled when the lock is lost.
            step: For a program that is not cancelled, but looks at `lock.is_held` before each step
                of its work: the seconds of the longest one, which may end beside a new holder.

        Raises:
            ValueError: The first pattern finds who holds, not what is held.
        """
        holders, threads = Holders(begins, ends), Threads(begins, ends, NOTICE + step)
        for number, event in sorted(enumerate(self.story), key=lambda each: each[1][0]):
            holders.hear(*event)
            threads.hear(*event, self._speakers.get(number))
        holders.end(self._world.network.now)
        assert holders.spans, f"nobody prints {begins!r} and then runs on"
        if holders.are_named():
            raise ValueError(
                f"{begins!r} finds who holds, not what is held, so that nothing has two holders: "
                'leave the name out, as in "leads", or have a group find what is held'
            )
        for what, of in holders.spans.items():
            for (host, since, until), (other, start, end) in combinations(of, 2):
                first, last = max(since, start), min(until, end)
                if host != other and first + step < last:
                    self.moments.append(first)
                assert host == other or first + step >= last, (
                    f"{host} and {other} both hold {what!r}, from {first:.3f} s to {last:.3f} s"
                )
        for host, what, first, last in threads.both[:1]:
            self.moments.append(first)
            raise AssertionError(
                f"two of {host} both hold {what!r}, from {first:.3f} s to {last:.3f} s"
            )

    def check_at_most(self, most: int, begins: str, ends: str, *, step: float = 0.0) -> None:
        r"""Assert that not more than so many things are done at a time.

        Args:
            most: How many.
            begins: Finds what is begun, such as `r"begins (\w+)"`; without a group, a process can
                do only one at a time.
            ends: Finds the same when it ends.
            step: See `check_one_holder`, which has the same rules for who stands still.
        """
        holders = Holders(begins, ends)
        for event in sorted(self.story, key=lambda each: each[0]):
            holders.hear(*event)
        holders.end(self._world.network.now)
        assert holders.spans, f"nobody prints {begins!r} and then runs on"
        spans = [
            (since, until, f"{host}: {what}")
            for what, of in holders.spans.items()
            for host, since, until in of
        ]
        going: list[tuple[float, float, str]] = []
        for span in sorted(spans):
            since = span[0]
            going = [each for each in [*going, span] if each[1] - step > since]
            if len(going) > most:
                self.moments.append(since)
                names = ", ".join(name for *_, name in going)
                raise AssertionError(f"{len(going)} at a time, at {since:.3f} s: {names}")

    def _speaker(self) -> int | None:
        """Return the number of the thread or task that runs, if it is one."""
        who = current() or asyncio.current_task(self._world.loop)
        if who is not None and who not in self._known:
            self._known[who] = next(self._numbers)
        return None if who is None else self._known[who]

    def _note(self, pattern: str, names: list[str]) -> None:
        """Note when the lines came in which a pattern finds one of the names."""
        for at, _, event in self.story if names else ():
            match = re.search(pattern, event.removeprefix(PRINTS))
            if match and event.startswith(PRINTS) and named(match) in names:
                self.moments.append(at)

    async def call(self, request: object, work: Awaitable[_T]) -> _T:
        """Await a call of the program, and note it for `check_linearizable`.

            await cluster.call(Read("stock"), shop.read_stock())

        Args:
            request: What is asked, as the model has it: see `kvstore.testing`.
            work: Returns what the model answers. If it raises, it may have been done or not.
        """
        here = HERE.get()
        client = "test" if here is None else f"{here.process.host}.{here.process.life}"
        number = self._recorder.called(client, request)
        result = await work
        self._recorder.returned(number, result)
        return result

    def check_linearizable(self, model: Model[Any, Any, Any] | None = None) -> None:
        """Assert that all `call`s were answered as if they had come one at a time.

        Args:
            model: What would have answered them; `kvstore.testing.Registers()` by default.
        """
        report = check(model or Registers(), self._recorder.operations)
        assert report.verdict.value == "legal", str(report)


class _Found(list[Any]):
    """What a pattern finds in the lines that are printed so far."""

    def __init__(self, pattern: str, lines: list[str], *, groups: bool) -> None:
        matches = [match for line in lines if (match := re.search(pattern, line))]
        super().__init__(match.groups("") if groups else named(match) for match in matches)
        self._pattern, self._lines = pattern, lines

    def names(self) -> list[str]:
        """Return what counts for a check, also in the lines that have been printed since."""
        return _found(self._pattern, self._lines)


def _found(pattern: str, lines: Iterable[str]) -> list[str]:
    return [named(match) for line in lines if (match := re.search(pattern, line))]


def _compare(complaint: str, wanted: Iterable[str], there: Iterable[str]) -> None:
    missing = [each for each in dict.fromkeys(wanted) if each not in there]
    assert not missing, f"{complaint}: {_listed(missing)}"


def _listed(names: list[str]) -> str:
    more = f" and {len(names) - 10} more" if len(names) > 10 else ""
    return ", ".join(names[:10]) + more
