"""The `Cluster` methods that assert common invariants, such as mutual exclusion.

The checks raise `AssertionError` explicitly, so they also work under `python -O`.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter
from collections.abc import Awaitable, Iterable, Iterator
from itertools import combinations
from typing import Any, NoReturn, TypeVar

from kvstore.testing import Model, Operation, Recorder, Registers, check
from shoal.testing.holders import NOTICE, Holders, Span, named, overlap_within_process
from shoal.testing.sim.process import HERE
from shoal.testing.sim.trace import Event, Kind
from shoal.testing.sim.world import World

_T = TypeVar("_T")


class Checks:
    """The methods that a test uses to verify a simulated `Cluster` and its programs' output.

    A pattern is a regular expression that is searched for in each printed line. The value of a
    match is the text of the pattern's first capture group, or the whole match if the pattern has no
    group.

    Attributes:
        printed: The lines that the programs wrote to standard output, in order. With
            `merge_stderr`, the lines on standard error are included.
        story: The event log, as (time, host, text) tuples. Examples of events are a fault, a
            printed line, and the start or exit of a process.
    """

    def __init__(self, world: World) -> None:
        self.printed: list[str] = world.trace.printed
        self.story: list[tuple[float, str, str]] = world.trace.story
        self._world = world
        self._trace = world.trace
        self._recorder = Recorder()
        # The virtual time and the host of each step of the recorder's logical clock.
        self._steps: list[tuple[float, str]] = []
        #: The number of lines that had been printed when `run` returned. The programs keep running,
        #: and may print more lines afterwards.
        self._in_time: int | None = None

    def found(self, pattern: str, *, groups: bool = False) -> list[Any]:
        """Search each printed line for `pattern`, and return the matches in order.

        Each item is the text of the first capture group, or the whole match if the pattern has no
        group.

        Args:
            pattern: A regular expression.
            groups: Return a tuple of all groups for each match.
        """
        return _Found(pattern, self.printed, groups=groups)

    def check_once(self, pattern: str, *, of: Iterable[object] | None = None) -> None:
        r"""Assert that `pattern` does not capture the same value in two printed lines.

        The value is the first capture group, or the whole match if the pattern has no group.

        Unless `of` is given, at least one line must match.

        Args:
            pattern: A regular expression for the line that reports a completed job, such as
                `r"does job (\d+)"`.
            of: The values that must all be printed. By default, no particular value is required.
        """
        counts = Counter(self.found(pattern))
        if twice := [job for job, count in counts.items() if count > 1]:
            self._fail(
                f"these values were printed more than once: {_listed(twice)}",
                self._lines(pattern, twice[0]),
            )
        missing = _missing(map(str, of or ()), counts)
        if missing:
            self._fail(
                "these expected values were never printed: "
                f"{_listed(missing)}{'' if counts else self._hint(pattern)}"
            )
        if of is None and not counts:
            self._fail_unmatched(pattern)

    async def check_kept(
        self,
        pattern: str,
        *,
        among: Iterable[object] | None = None,
        timeout: float = 30.0,
    ) -> None:
        r"""Assert that no acknowledged value is lost.

        The program acknowledges a value by printing a line that matches `pattern`. Each value that
        `pattern` captures must occur in `among`.

        At least one line must match `pattern`. Acknowledgements that are printed after
        `cluster.run` has returned are ignored.

        Args:
            pattern: A regular expression for the line that acknowledges a value, such as
                `r"accepts (\S+)"`.
            among: The values in which to look for each acknowledged value, such as
                `cluster.found(r"ships (\S+)")`. By default, the check uses the keys of the
                cluster's key-value store, which are read once all replicas agree.
            timeout: Virtual seconds to wait for all acknowledged values to appear in `among`; 30 by
                default. Without `among`, the check instead waits for the replicas to agree, with a
                timeout of at least 30 seconds.
        """
        wanted = _found(pattern, self.printed[: self._in_time])
        if not wanted:
            self._fail_unmatched(pattern)
        until = self._world.network.now + timeout
        if among is None:
            await self.check_copies(timeout=max(timeout, 30.0))
            among, until = self._world.keys(), 0.0  # every acknowledged write is there by now
        there: set[str] = set()
        while True:
            there.update(among.values() if isinstance(among, _Found) else map(str, among))
            if there.issuperset(wanted) or self._world.network.now >= until:
                break
            await asyncio.sleep(1.0)
        if missing := _missing(wanted, there):
            self._fail(
                f"these acknowledged values were lost: {_listed(missing)}",
                self._lines(pattern, missing[0]),
            )

    async def check_copies(self, *, timeout: float = 30.0) -> None:
        """Assert that the replicas of all running `shoal.Node` servers become identical.

        Args:
            timeout: Virtual seconds to wait for the replicas to become identical; 30 by default.
        """
        until = self._world.network.now + timeout
        while len(set((copies := self._world.copies()).values())) != 1:
            if self._world.network.now < until:
                await asyncio.sleep(0.05)
            elif copies:
                self._fail(
                    f"the servers' replicas differ; (applied index, digest) per server: {copies}"
                )
            else:
                self._fail("there is no store to check: no host runs a `Node` with a `directory`")

    async def check_progress(
        self, pattern: str, *, timeout: float = 30.0, every_host: bool = False
    ) -> None:
        """Assert that the programs print a matching line soon after the last fault has ended.

        Args:
            pattern: Matches a line that shows progress, such as `"does job"`.
            timeout: Virtual seconds to wait for the line, counted from the end of the last fault.
            every_host: Require such a line from every host, not only from one.
        """
        world = self._world
        hosts = [host.name for host in world.programs()]
        while True:
            since, until = world.healed, world.healed + timeout
            lines = self._lines(pattern)
            done = {line.host for line in lines if since <= line.at <= until}
            silent = [host for host in hosts if host not in done]
            if not silent or (done and not every_host):
                return
            if world.network.now >= until:
                break
            await asyncio.sleep(min(1.0, until - world.network.now + 1e-9))
        last = [line for line in lines if line.host in silent and line.at < since][-1:]
        self._fail(
            f"no progress: no line from {', '.join(silent)} matches {pattern!r} within {timeout:g} "
            f"s after the last fault, which ended at {since:.3f} s"
            f"{'' if lines else self._hint(pattern)}",
            last,
        )

    def check_one_holder(self, begins: str, ends: str, *, step: float = 0.0) -> None:
        r"""Assert mutual exclusion: no two processes hold the same resource at the same time.

        A process starts to hold a resource when it prints a line that matches `begins`. The process
        stops holding the resource when it prints a line that matches `ends`, or dies. A process
        does not count as a holder while it is paused, or in the first 0.1 s after it acquires the
        resource. A process also does not count in the first 0.1 s after it resumes, because the
        process needs time to notice that it lost a lock during the pause.

        If both patterns have a capture group, mutual exclusion is also checked between the threads
        and tasks of each process. This additional check ignores an acquisition unless the same
        thread or task prints both the `begins` line and the `ends` line.

        Args:
            begins: Matches the line that reports the acquisition of a resource, such as
                `r"leads (\w+)"` or `"leads"`. If the pattern has a capture group, the group must
                capture the resource's name, not the holder's name.
            ends: Matches the line that reports the release of a resource. Print the line before the
                lock is released. Use a `finally` clause inside the lock's `async with` block, so
                that the line is also printed when the loss of the lock cancels the block.
            step: The tolerated overlap in seconds: two processes may hold the same resource for
                this long without failing the check. If the program detects a lost lock by checking
                `lock.is_held` before each unit of work, pass the duration of the longest unit of
                work.

        Raises:
            ValueError: `begins` matches the holder's host name instead of the resource's name.
        """
        holders = self._holders(begins, ends)
        if holders.are_named():
            raise ValueError(
                f"the pattern {begins!r} matches the name of the holder, so the check could never "
                'fail: omit the name from the pattern, as in "is the leader", or capture the name '
                "of the resource in a group"
            )
        by_name: dict[str, list[Span]] = {}
        for span in holders.spans:
            by_name.setdefault(span.what, []).append(span)
        for spans in by_name.values():
            for one, other in combinations(spans, 2):
                first, last = max(one.since, other.since), min(one.until, other.until)
                if one.host != other.host and first + step < last:
                    self._fail_overlap(f"{one.host} and {other.host}", one, other)
        if both := overlap_within_process(begins, ends, self._trace.events, NOTICE + step):
            self._fail_overlap(f"two threads or tasks of {both[0].host}", *both)

    def check_at_most(self, most: int, begins: str, ends: str, *, step: float = 0.0) -> None:
        r"""Assert a concurrency limit: at most `most` activities are in progress at the same time.

        An activity lasts from a printed line that matches `begins` to a printed line that matches
        `ends`, or until its process ends. An activity does not count towards the limit during its
        first 0.1 s, or while its process is paused. The activity also does not count for 0.1 s
        after the process resumes, because the process needs time to notice that it has lost a lock.

        Args:
            most: The maximum number of concurrent activities.
            begins: A regular expression for an activity's first line, such as `r"begins (\w+)"`.
                The first capture group, or else the whole match, identifies the activity within its
                process.
            ends: A regular expression for an activity's last line. The first capture group
                identifies the activity. If the pattern has no group, a matching line ends all
                activities of the process.
            step: The tolerated overlap in seconds: the limit may be exceeded for this long without
                failing the check. See `check_one_holder` for how to choose the value.
        """
        active: list[Span] = []
        for span in sorted(self._holders(begins, ends).spans, key=lambda span: span.since):
            active = [each for each in [*active, span] if each.until - step > span.since]
            if len(active) > most:
                names = ", ".join(f"{each.host}: {each.what}" for each in active)
                lines = [each.line for each in active]
                found = f"{len(active)} at a time, at {span.since:.3f} s: {names}"
                self._fail(f"more than {most} concurrent holders; {found}", lines)

    async def call(self, request: object, work: Awaitable[_T]) -> _T:
        """Await an operation, and record it for `check_linearizable`.

            await cluster.call(Read("stock"), shop.read_stock())

        Args:
            request: A description of the operation, such as `Read("stock")`. The model that you
                pass to `check_linearizable` must accept this description; see `kvstore.testing`.
            work: An awaitable that performs the operation and returns the operation's result. If
                `work` raises, the operation may or may not have taken effect.
        """
        here = HERE.get()
        client = "test" if here is None else f"{here.process.host}.{here.process.life}"
        host = client.rpartition(".")[0] or client
        number = self._recorder.called(client, request)
        self._steps.append((self._world.network.now, host))
        result = await work
        self._recorder.returned(number, result)
        self._steps.append((self._world.network.now, host))
        return result

    def check_linearizable(self, model: Model[Any, Any, Any] | None = None) -> None:
        """Assert that the operations that were wrapped in `cluster.call(...)` are linearizable.

        Args:
            model: The sequential specification; `kvstore.testing.Registers()` by default.
        """
        if not self._recorder.operations:
            self._fail("no operation was recorded: wrap each one in `await cluster.call(...)`")
        report = check(model or Registers(), self._recorder.operations)
        if report.verdict.value != "legal":
            stuck = [part.stuck for part in report.illegal[:1] if part.stuck is not None]
            self._fail(str(report), [event for each in stuck for event in self._locate(each)])

    def _locate(self, operation: Operation) -> Iterator[Event]:
        """Add the call and the return of a recorded operation to the trace; yield the events."""
        for step, text in (
            (operation.called, f"calls {operation.input!r}"),
            (operation.returned, f"gets {operation.output!r} from {operation.input!r}"),
        ):
            if step is not None:
                at, host = self._steps[int(step)]
                yield self._trace.add(Event(at, host, Kind.NOTE, f"{text} (step {step})"))

    def _holders(self, begins: str, ends: str) -> Holders:
        holders = Holders(begins, ends, self._trace.events, self._world.network.now)
        if not holders.spans and not self._lines(begins):
            self._fail_unmatched(begins)
        if not holders.spans:
            self._fail(
                f"there is nothing to check: lines match {begins!r}, but no process holds the "
                f"resource for more than {NOTICE} s after such a line"
            )
        return holders

    def _lines(self, pattern: str, value: str | None = None) -> list[Event]:
        """Return the printed lines that match `pattern`.

        If `value` is not None, return only the lines whose first capture group equals `value`. If
        the match has no first group, the whole match is compared instead.
        """
        return [
            line
            for line in self._trace.of(Kind.STDOUT)
            if (match := re.search(pattern, str(line.detail))) and value in (None, named(match))
        ]

    def _hint(self, pattern: str) -> str:
        """Return advice to use `merge_stderr` if `pattern` matches a line on standard error.

        Return "" if no such line matches.
        """
        if not any(re.search(pattern, str(line.detail)) for line in self._trace.of(Kind.STDERR)):
            return ""
        return (
            "; such lines went to standard error, where `logging` writes by default: pass "
            "`merge_stderr=True` to `cluster.run`"
        )

    def _fail(self, message: str, events: Iterable[Event] = ()) -> NoReturn:
        __tracebackhide__ = True
        self._trace.marked += events
        raise AssertionError(message)

    def _fail_unmatched(self, pattern: str) -> NoReturn:
        self._fail(f"no printed line matches {pattern!r}{self._hint(pattern)}")

    def _fail_overlap(self, holders: str, one: Span, other: Span) -> NoReturn:
        first, last = max(one.since, other.since), min(one.until, other.until)
        text = f"{holders} both hold {one.what!r}, from {first:.3f} s to {last:.3f} s"
        resumed = [
            event
            for event in self._trace.of(Kind.RESUME)
            if event.host in (one.host, other.host) and 0 <= first - event.at <= 2 * NOTICE
        ]
        self._fail(text, [one.line, other.line, *resumed])


class _Found(list[Any]):
    """The return value of `Checks.found`: a list of a pattern's matches in the programs' output."""

    def __init__(self, pattern: str, lines: list[str], *, groups: bool) -> None:
        matches = [match for line in lines if (match := re.search(pattern, line))]
        super().__init__(match.groups("") if groups else named(match) for match in matches)
        self._pattern, self._lines = pattern, lines

    def values(self) -> list[str]:
        """Repeat the search on all lines printed so far, and return the value of each match."""
        return _found(self._pattern, self._lines)


def _found(pattern: str, lines: Iterable[str]) -> list[str]:
    return [named(match) for line in lines if (match := re.search(pattern, line))]


def _missing(wanted: Iterable[str], there: Iterable[str]) -> list[str]:
    return [each for each in dict.fromkeys(wanted) if each not in there]


def _listed(names: list[str]) -> str:
    more = f" and {len(names) - 10} more" if len(names) > 10 else ""
    return ", ".join(names[:10]) + more
