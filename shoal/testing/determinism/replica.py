"""Runs an application in a child process: records a log and its outputs, or replays them."""

from __future__ import annotations

import faulthandler
import random
from collections.abc import Callable, Iterator, Sequence
from itertools import count, pairwise
from time import monotonic  # bound before `Clock` replaces it
from traceback import format_exc, format_exception
from typing import Any, Final, NamedTuple

from raft.entries import Entries, Entry
from raft.membership.configuration import Configuration
from raft.sessions.requests import Register, encode_command, encode_request
from raft.statemachine.applying.applier import Applier
from raft.statemachine.applying.caller import Caller
from raft.statemachine.extended import required_version
from raft.statemachine.outputs import Apply, Query, Restore
from raft.statemachine.replicated.clock import stamp
from raft.statemachine.replicated.control import (
    ACTIVATE,
    APPLICATION,
    RESTORED_ENTRY,
    UNDECLARED,
    control_entry,
)
from raft.statemachine.replicated.state import Results, read_header, request_entry
from raft.stored import Snapshot
from shoal.testing.determinism.factors import Clock, Factors, name_time_zone, shuffle_heap
from shoal.testing.determinism.values import Value

NO_EXCEPTION: Final = "no exception"
_RESULT: Final = "the result"
_DIGEST: Final = "the digest"
_SAMPLE: Final = 200
_SESSION: Final = 1  # the index of the entry that registers it
_SNAPSHOT_BYTES: Final = 16 << 20  # for a whole log, roughly
_GAPS: Final = (0.0, 0.0, 0.0, 0.001, 0.01, 0.1, 0.5, 1.0, 3.0, 20.0, 4_000.0, 90_000.0)
_TIME_MAX: Final = 1e9  # a later deadline means "never"


class Step(NamedTuple):
    entry: bytes
    place: str
    outputs: dict[str, Value]


class Recording(NamedTuple):
    steps: dict[int, Step]
    snapshots: dict[int, bytes]
    has_upgrades: bool
    problem: str  # why equal outputs would prove nothing
    final_snapshot: bytes | None  # if no output shows the state
    has_effect: bool  # whether a command visibly changed the state


class Difference(NamedTuple):
    what: str
    expected: str
    found: str


#: Proves neither a bug nor its absence.
SNAPSHOTS_DIFFER: Final = Difference(
    "only its snapshots show its state, and they differ: add a method `state_digest`", "", ""
)


class Replica:
    """An application and its `Applier`. The constructor takes over the process's clocks."""

    def __init__(
        self, factory: Callable[[], Any], queries: Sequence[bytes], factors: Factors, timeout: float
    ) -> None:
        self._queries = queries
        self._factors = factors
        self._timeout = timeout
        self._rearm_at = 0.0
        self._clock = Clock(*factors.clock)
        name_time_zone(factors.time_zone)
        self._begin(0)
        self._heap = shuffle_heap()
        random.seed(factors.random_seed)
        self._applier = Applier(factory())
        self._caller = Caller(self._applier.application)
        self._deadline: float | None = None
        self._query_error: Exception | None = None
        self._has_answered = False
        if self._applier.index:
            raise ValueError(
                f"{self._caller.name} starts with a checkpoint: the factory must create an empty"
                " database at each call, such as SQLite's ':memory:'"
            )
        self._apply(_SESSION, request_entry(encode_request(Register()), 0))

    def record(self, commands: Sequence[bytes], upgrades: bool) -> Recording:
        """Run the commands at the highest version, or with `upgrades`, at each version in turn."""
        lowest, highest = self._caller.versions or UNDECLARED
        log = self._log(commands, range(lowest if upgrades else highest, highest + 1))
        length = 3 * len(commands) + _SAMPLE
        steps, snapshots, due = {}, {}, 0
        for index, (entry, place) in enumerate(log, _SESSION + 1):
            try:
                result = self._apply(index, entry)
                if index >= due:
                    snapshots[index] = data = self._applier.snapshot()
                    due = index + min(len(data) * length // _SNAPSHOT_BYTES, length // 4)
                steps[index] = Step(entry, place, result | self._read(index))
            except Exception as error:
                error.add_note(f"Raised {place} (log index {index}).")
                raise
        is_opaque = self._is_opaque(steps)
        final = self._applier.snapshot() if is_opaque else None
        has_effect = (
            _states_differ([*snapshots.values(), final]) if final else self._shows_effect(steps)
        )
        problem = self._problem(is_opaque)
        return Recording(steps, snapshots, lowest < highest, problem, final, has_effect)

    def replay(self, recording: Recording) -> Difference | None:
        """Return the first output that differs from the recording."""
        restores, steps = self._factors.restores, recording.steps
        start = max(restores, default=_SESSION)
        last = max(steps)
        for index in (*restores, *range(start + 1, last + 1)):
            entry, place, expected = steps[index]
            place += f" (log index {index})"
            try:
                if index <= start:
                    self._restore(index, recording.snapshots[index])
                outputs = self._apply(index, entry) if index > start else {}
                if self._factors.takes_snapshots and index in recording.snapshots:
                    self._applier.snapshot()
                outputs |= self._read(last - index)
            except Exception:  # noqa: BLE001
                return Difference(f"the outcome differs {place}", NO_EXCEPTION, format_exc())
            for what, value in outputs.items():
                if not value.matches(expected[what]):
                    return Difference(f"{what} differs {place}", expected[what].text, value.text)
        final = recording.final_snapshot
        return SNAPSHOTS_DIFFER if final and final != self._applier.snapshot() else None

    def _log(self, commands: Sequence[bytes], versions: range) -> Iterator[tuple[bytes, str]]:
        """Yield entries as a leader would, each after the previous one is applied."""
        rng = random.Random(1)
        serials = count(1)
        for version in versions:
            time = [True] if version >= self._caller.time_from_version else []
            place = f"before the command {commands[0]!r:.200}"
            if version > versions[0]:
                place = f"at the upgrade to version {version}"
            yield control_entry(ACTIVATE, APPLICATION, version, *time), place
            usable = self._usable(commands)
            # Replays restart before both passes, so one reads a lost value before rewriting it.
            sample = [*usable[::-1], *rng.choices(usable, k=_SAMPLE), *usable] if usable else []
            # In the first pass, no command finds its lease expired, and deadlines tie.
            for batch, gaps in (usable, (0.0,)), (sample, _GAPS):
                for command in batch:
                    now = max(1.0, self._applier.time + rng.choice(gaps))
                    for expiry in self._expiries(now, 1):
                        yield expiry
                        now = self._applier.time
                    serial = next(serials)
                    entry = request_entry(encode_command(_SESSION, serial, serial, command), 0)
                    prefix = stamp(1, now) if time else b""
                    yield prefix + entry, f"at the command {command!r:.200}"
                if batch is usable:  # The sample leaves its leases for `upgrade`.
                    yield from self._expiries(_TIME_MAX, 10)
        if self._caller.has("backup_restored"):
            yield RESTORED_ENTRY, "at `backup_restored`"
        yield from self._expiries(_TIME_MAX, 10)

    def _expiries(self, until: float, limit: int) -> Iterator[tuple[bytes, str]]:
        for _ in range(limit):
            deadline = self._deadline  # Another call would be missing from the replays.
            if deadline is None or deadline > until:
                return
            yield stamp(1, max(deadline, self._applier.time) + 0.001), "at `expire`"

    @property
    def _version(self) -> int:
        return self._applier.control.version(APPLICATION)

    def _usable(self, requests: Sequence[bytes]) -> list[bytes]:
        application = self._applier.application
        return [each for each in requests if required_version(application, each) <= self._version]

    def _begin(self, index: int) -> None:
        self._clock.index = index
        if monotonic() >= self._rearm_at:  # Each call starts a thread.
            self._rearm_at = monotonic() + 1
            faulthandler.dump_traceback_later(self._timeout, exit=True, file=2)

    def _apply(self, index: int, entry: bytes) -> dict[str, Value]:
        self._begin(index)
        results = self._applier.run(Apply(Entries.of([Entry(1, index, entry)])))
        (result,) = results.values if isinstance(results, Results) else results
        return {_RESULT: Value.of(result)} if isinstance(result, bytes) else {}

    def _restore(self, index: int, data: bytes) -> None:
        self._begin(index)
        self._applier.run(Restore(Snapshot(index, 1, Configuration(["n1"]), 1, data)))

    def _read(self, position: int) -> dict[str, Value]:
        """Return the outputs whose interval divides `position`."""
        outputs = {}
        if self._caller.has_deadlines:
            self._deadline = self._caller.deadline(self._version)
            outputs["the next deadline"] = Value.of(self._deadline)
        if self._caller.has("state_digest") and position % self._factors.digest_interval == 0:
            outputs[_DIGEST] = Value.of(self._caller.digest(self._version))
        if position % self._factors.query_interval == 0:
            for query in self._usable(self._queries):
                outputs[f"the answer to the query {query!r}"] = self._answer(query)
        return outputs

    def _answer(self, query: bytes) -> Value:
        answer = self._applier.run(Query(0, query))
        if isinstance(answer, Exception):
            self._query_error = answer
            return Value(f"raises {type(answer).__name__}")
        self._has_answered = True
        return Value.of(answer)

    def _is_opaque(self, steps: dict[int, Step]) -> bool:
        """Return whether no output has shown the state, as when results only acknowledge."""
        return not (self._queries or self._caller.has("state_digest") or _results_vary(steps))

    def _shows_effect(self, steps: dict[int, Step]) -> bool:
        """Return whether a command has changed an output, or a later command's result."""
        # The time alone can change a digest, as it does a store's, so answers are better evidence.
        ignored = {_RESULT, _DIGEST} if self._queries and self._applier.time else {_RESULT}
        return _results_vary(steps) or any(
            not step.outputs[what].matches(before.outputs[what])
            for before, step in pairwise(steps.values())
            if _RESULT in step.outputs
            for what in step.outputs.keys() - ignored
        )

    def _problem(self, is_opaque: bool) -> str:
        if self._query_error is not None and not self._has_answered:
            return "every query raises:\n" + "".join(format_exception(self._query_error))
        if is_opaque and self._caller.has("query"):
            return "its results do not show its state: pass `queries`"
        return ""


def _results_vary(steps: dict[int, Step]) -> bool:
    """Return whether one command has had different results."""
    results = {(step.place, step.outputs.get(_RESULT)) for step in steps.values()}
    return len(results) > len({place for place, _ in results})


def _states_differ(snapshots: Sequence[bytes]) -> bool:
    """Compare snapshots without their headers, which every command changes."""
    return len({data[read_header(data)[-1] :] for data in snapshots}) > 1
