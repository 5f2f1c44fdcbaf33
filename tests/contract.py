"""Executable checks of the state machine contract, shared by all state machines.

This module provides the `Machine` protocol, input logs (`Call`), log replay (`Battery.trace`), one
check for each externally observable rule, and a comparison across hash seeds. It must not import
any of the packages under test. A state machine needs only a few lines to use the checks:

    BATTERY = Battery(
        make=lambda rng, now: Memberlist("a", ADDRESS, Config.lan(), rng=rng, now=now),
        refusals=(MemberlistError,),
        misuse=(call("broadcast", b"x" * 10_000),),
        ending=call("leave"),
    )

    @given(logs(PACKETS, COMMANDS))          # tests/strategies.py
    def test_the_state_machine_obeys_the_contract(log: list[Call]) -> None:
        BATTERY.check(log)

    def trace() -> list[Step]:
        return BATTERY.trace(LOG)

    def test_the_trace_is_the_same_under_any_hash_seed() -> None:
        assert_same_under_hash_seeds(trace)

The rules have the numbers of docs/concepts/contract.md. Where a rule has several checks, a word in
parentheses tells them apart. Rule 6, that effects may fail, is left to the simulations.

Most checks are metamorphic. They replay a log with additions that must have no effect (queries,
early timeouts, misuse or late polls), and compare the traces.
"""

from __future__ import annotations

import copy
import enum
import functools
import gc
import hashlib
import inspect
import io
import itertools
import math
import os
import pickle
import random
import re
import subprocess
import sys
import types
import weakref
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import attrs

ROOT = Path(__file__).resolve().parent.parent

HASH_SEEDS = ("0", "1", "random")

# Timeouts fired at the end of each replay, so that a log also shows what it set in motion.
ROUNDS = 20

# Timeouts after which a machine that was told to end must have ended (rule 10).
ROUNDS_TO_END = 1_000

# Seconds. Long enough to miss every period a machine has; a machine that catches up by firing
# each missed period fails on its outputs instead of hanging the test.
LATENESS = 1_000.0

# Seconds. Callers may pass time since boot or since 1970: a deadline must still move there.
ORIGINS = (0.0, 1_700_000_000.0)


class Machine(Protocol):
    """The methods that every state machine has, in addition to its specific inputs."""

    def poll(self) -> object | None:
        """Return the oldest output not yet fetched, or None."""

    def next_timeout(self) -> float | None:
        """Return when `handle_timeout` is due, or None. Pure."""

    def handle_timeout(self, now: float) -> None:
        """Fire the timers that are due at `now`."""


Make = Callable[[random.Random, float], Machine]


@attrs.frozen
class Call:
    """One input: `machine.method(*args, now, **options)`.

    Attributes:
        method: Name of the input.
        args: Positional arguments before `now`.
        now: Seconds after the start of the run. Logs may go back in time: see rule 4.
        options: What follows `now`, by keyword.
    """

    method: str
    args: tuple[object, ...] = ()
    now: float = 0.0
    options: Mapping[str, object] = attrs.field(factory=dict)


def call(method: str, *args: object, now: float = 0.0, **options: object) -> Call:
    """Return the `Call` that represents `method(*args, now, **options)`."""
    return Call(method, args, now, options)


@attrs.frozen
class Step:
    """The effect of one input, described by strings that can be compared across processes.

    Attributes:

        method: The input method's name, or `start` for the constructor.
        result: The handle that the input returned, or the exception that it raised.
        refused: Whether the input raised an exception.
        outputs: The outputs that were polled after the input.
        deadline: `next_timeout()` after the input, in seconds since the start of the run.
    """

    method: str
    result: str
    refused: bool
    outputs: tuple[str, ...]
    deadline: float | None


class ContractBroken(AssertionError):
    """A state machine violated a contract rule. The message begins with the rule's number."""


def require(rule: str, holds: bool, why: str) -> None:
    """Raise `ContractBroken` unless `holds`."""
    if not holds:
        raise ContractBroken(f"{rule}: {why}")


@attrs.frozen(kw_only=True)
class Battery:
    """The contract checks, configured for one state machine.

    Attributes:

        make: Builds the state machine from an rng and a start time.
        refusals: What commands may raise besides ValueError and TypeError (rule 8).
        network: Name prefixes of the inputs that come from peers or drivers. These inputs must
            never raise (rule 7).
        queries: Query name -> arguments, for queries that need arguments. Properties and queries
            without arguments are found automatically.
        misuse: Calls that must be rejected in every state.
        ending: The command that stops the state machine, at once or after some timeouts (rule 10).
        revives: Commands that restart a stopped state machine.
        outputs_max: The maximum number of outputs that one input may cause (rule 9).
        renders: Whether outputs are built from the current state when they are polled (see
            rule 2). If so, late polling may yield fewer outputs.
        describe: Returns a stable one-line description of an output, handle or query result.
    """

    make: Make
    refusals: tuple[type[Exception], ...] = ()
    network: tuple[str, ...] = ("receive", "stream_", "handle_timeout", "persisted")
    queries: Mapping[str, tuple[object, ...]] = attrs.field(factory=dict)
    misuse: Sequence[Call] = ()
    ending: Call | None = None
    revives: frozenset[str] = frozenset()
    outputs_max: int = 100
    renders: bool = False
    describe: Callable[[object], str] = repr

    def check(self, log: Sequence[Call]) -> None:
        """Check the state machine against every rule, using one log of inputs.

        Raises:

            ContractBroken: The state machine violated a rule.
        """
        check_shape(self)
        log = in_order(log)
        expected = self.trace(log)
        for rule in RULES:
            rule(self, log, expected)

    def trace(self, log: Sequence[Call], *, seed: int = 1) -> list[Step]:
        """Return the trace of a new state machine that receives `log` and then several timeouts."""
        run = Run(self, seed=seed)
        run.replay(log)
        run.fire(ROUNDS)
        return run.steps

    def is_network(self, method: str) -> bool:
        """Return whether an input comes from peers or drivers."""
        return method.startswith(self.network)


class Run:
    """Runs one state machine, and checks the rules that apply to every input."""

    def __init__(self, battery: Battery, *, seed: int = 1, origin: float = 0.0) -> None:
        self.battery = battery
        self.origin = origin
        self.clock = 0.0  # Seconds after the start. Invariant: the newest `now` given so far.
        self.rng = random.Random(seed)
        world = random.getstate()
        self.machine = battery.make(self.rng, origin)
        require(
            "rule 5", random.getstate() == world, "the constructor drew from the global `random`"
        )
        self.calls: list[Call] = []
        self.steps: list[Step] = []
        self.record("start", "")

    def with_machine(self, machine: Machine) -> Run:
        """Return a run that continues this one with another state machine."""
        run = copy.copy(self)
        run.machine, run.calls, run.steps = machine, [*self.calls], [*self.steps]
        return run

    def replay(self, log: Iterable[Call]) -> None:
        """Apply each input of `log`, and record its effects."""
        for each in log:
            self.step(each)

    def fire(self, rounds: int) -> None:
        """Fire the next `rounds` timeouts, each exactly at its deadline (rule 3)."""
        for _ in range(rounds):
            if self.deadline() is None:
                return
            self.expire()

    def expire(self) -> None:
        """Advance exactly to the next deadline, or fire it now if it has passed (rule 3)."""
        at = self.deadline()
        assert at is not None
        if at < self.clock:
            self.expire_late(self.clock)
            return
        self.step(call("handle_timeout", now=at))
        self.require_progress("rule 3 (due)")

    def expire_late(self, now: float) -> None:
        """Fire a timeout late, at `now`, and require that each timer fires only once (rule 3)."""
        try:
            self.step(call("handle_timeout", now=now))
        except ContractBroken as broken:
            raise ContractBroken(f"rule 3 (late): a late timeout at {now}: {broken}") from broken
        self.require_progress("rule 3 (late)")

    def require_progress(self, rule: str) -> None:
        """Require that the next deadline is in the future, as it must be after a due timeout."""
        at = self.deadline()
        ahead = at is None or at > self.clock
        require(rule, ahead, f"handle_timeout({self.clock}) leaves next_timeout() at {at}")

    def step(self, each: Call) -> Step:
        """Apply one input and record its effects."""
        result, refused = self.give(each)
        step = self.record(each.method, result, refused=refused)
        require("rule 8", not (refused and step.outputs), f"{each} was refused and caused {step}")
        return step

    def record(self, method: str, result: str, *, refused: bool = False) -> Step:
        """Poll and record an input's outputs. Polling must change nothing else (rule 2)."""
        before, draws = self.machine.next_timeout(), self.rng.getstate()
        outputs = self.drain(self.battery.outputs_max)
        after = self.machine.next_timeout()
        require("rule 2", after == before, f"polling moved next_timeout() from {before} to {after}")
        require("rule 2", self.rng.getstate() == draws, "polling drew randomness")
        self.steps.append(Step(method, result, refused, outputs, self.deadline()))
        return self.steps[-1]

    def give(self, each: Call) -> tuple[str, bool]:
        """Apply one input; return its described handle or exception, and whether it raised."""
        self.calls.append(each)
        now = self.origin + each.now
        self.clock = max(self.clock, now - self.origin)  # As rounded as what the machine sees.
        deadline, draws = self.machine.next_timeout(), self.rng.getstate()
        world = random.getstate()
        try:
            method = getattr(self.machine, each.method)
            handle = method(*each.args, now, **each.options)
        except Exception as refusal:
            rule = "rule 7" if self.battery.is_network(each.method) else "rule 8"
            allowed: tuple[type[Exception], ...] = (ValueError, TypeError, *self.battery.refusals)
            if rule == "rule 7" or not isinstance(refusal, allowed):
                raise ContractBroken(f"{rule}: {each} raised {refusal!r}") from refusal
            require(
                "rule 8", self.rng.getstate() == draws, f"{each} was refused and drew randomness"
            )
            kept = self.machine.next_timeout() == deadline
            require("rule 8", kept, f"{each} was refused and moved next_timeout()")
            return repr(refusal), True
        require("rule 5", random.getstate() == world, f"{each} drew from the global `random`")
        return self.battery.describe(handle), False

    def drain(self, limit: int) -> tuple[str, ...]:
        """Poll all outputs, and require that there are at most `limit` of them (rule 9)."""
        outputs: list[str] = []
        while (output := self.poll()) is not None:
            outputs.append(output)
            require("rule 9", len(outputs) <= limit, f"more than {limit} outputs of one input")
        return tuple(outputs)

    def poll(self) -> str | None:
        """Poll once and describe the output."""
        try:
            output = self.machine.poll()
        except Exception as error:
            raise ContractBroken(f"rule 2: poll() raised {error!r}") from error
        if output is None:
            return None
        require(
            "rule 2 (mutable)",
            not has_mutable_field(output),
            f"{output!r} can be changed by its receiver",
        )
        return self.battery.describe(output)

    def deadline(self) -> float | None:
        """Return `next_timeout()` in seconds after the start."""
        at = self.machine.next_timeout()
        return None if at is None else at - self.origin


# --- logs


def in_order(log: Iterable[Call], *, start: float = 0.0) -> list[Call]:
    """Return `log` with each `now` raised to at least the latest preceding `now`."""
    log = list(log)
    newest = itertools.accumulate((each.now for each in log), max, initial=start)
    return [
        attrs.evolve(each, now=now)
        for each, now in zip(log, itertools.islice(newest, 1, None), strict=True)
    ]


def with_old_times(log: Iterable[Call]) -> list[Call]:
    """Return `log` with every second `now` moved back by an hour."""
    return [
        attrs.evolve(each, now=each.now - 3_600.0) if index % 2 else each
        for index, each in enumerate(log)
    ]


def require_same(rule: str, expected: Sequence[object], actual: Sequence[object], why: str) -> None:
    """Raise `ContractBroken` at the first difference between two traces."""
    for index, (left, right) in enumerate(itertools.zip_longest(expected, actual)):
        require(
            rule, left == right, f"{why}; at step {index}\n  expected {left}\n  got      {right}"
        )


# --- rules: each is given the battery, a log in order, and the trace of that log


def check_shape(battery: Battery) -> None:
    """Rule 1: every public method takes `now` last, or is `poll`, or is a query."""
    for name, method in public_methods(battery.make(random.Random(1), 0.0)):
        parameters = list(inspect.signature(method).parameters.values())
        positional = [p.name for p in parameters if p.kind < p.KEYWORD_ONLY]
        if takes_now(method):
            last = positional[-1:] == ["now"] or name == "pump"  # a driver, not an input
            require("rule 1", last, f"`now` is not the last positional parameter of {name}()")
            continue
        required = [p for p in parameters if p.default is p.empty and p.kind < p.VAR_POSITIONAL]
        require(
            "rule 1",
            name in battery.queries or not required,
            f"{name}() takes no `now`: if it is a query, give the battery arguments for it",
        )


def check_queries_are_pure(battery: Battery, log: Sequence[Call], expected: list[Step]) -> None:
    """Rule 1: queries use no randomness, change nothing and can be repeated."""
    run = Run(battery)
    for each in log:
        run.step(each)
        draws, world = run.rng.getstate(), random.getstate()
        for name, ask in queries(battery, run.machine):
            first, second = answer(ask, battery), answer(ask, battery)
            require("rule 1", first == second, f"{name} answered {first}, then {second}")
            require("rule 1", run.rng.getstate() == draws, f"{name} drew randomness")
            require("rule 1", random.getstate() == world, f"{name} drew from the global `random`")
    run.fire(ROUNDS)
    require_same("rule 1", expected, run.steps, "asking queries changed what happens")


def check_polls_only_pop(battery: Battery, log: Sequence[Call], expected: list[Step]) -> None:
    """Rule 2: whether outputs are polled immediately, one by one or at the end does not matter."""
    eager = Run(battery)
    eager.replay(log)
    eager.fire(ROUNDS)
    for polls in (0, 1):
        late = Run(battery)
        polled = list(late.steps[0].outputs)
        seen = [("", late.deadline())]
        for each in eager.calls:
            result, _ = late.give(each)
            polled += [output for _ in range(polls) if (output := late.poll()) is not None]
            seen.append((result, late.deadline()))
        polled += late.drain(battery.outputs_max * len(expected))
        why = f"polling {polls} outputs after each input changed what happens"
        require_same("rule 2", [(step.result, step.deadline) for step in expected], seen, why)
        if not battery.renders:
            require_same("rule 2", all_outputs(expected), polled, why)


def check_old_times_are_clamped(battery: Battery, log: Sequence[Call], _: list[Step]) -> None:
    """Rule 4: a `now` that moves backwards is treated as the latest `now` seen.

    The contract does not specify whether the `now` of a rejected command (rule 8) counts as seen.
    """
    run, newest = Run(battery), 0.0
    old = with_old_times(log)
    for each in old:
        now = max(newest, each.now)
        if not run.step(attrs.evolve(each, now=now)).refused:
            newest = now
    run.fire(ROUNDS)
    require_same("rule 4", run.steps, battery.trace(old), "an old `now` counted")


def check_early_is_free(battery: Battery, log: Sequence[Call], expected: list[Step]) -> None:
    """Rule 3: an early timeout changes nothing and consumes no randomness."""
    run = Run(battery)
    steps = [run.steps[0]]
    for each in log:
        give_early(run, each.now)
        steps.append(run.step(each))
    for _ in range(ROUNDS):
        at = run.deadline()
        if at is None:
            break
        # As late as early can be: a machine that rounds would fire here.
        give_early(run, math.nextafter(at, -math.inf))
        run.expire()
        steps.append(run.steps[-1])
    require_same("rule 3 (early)", expected, steps, "an early timeout changed what happens")


def give_early(run: Run, now: float) -> None:
    """If `now` is before the deadline, call `handle_timeout` and require that nothing happens."""
    deadline, draws = run.deadline(), run.rng.getstate()
    now = max(now, run.clock)
    if deadline is None or now >= deadline:
        return
    step = run.step(call("handle_timeout", now=now))
    require(
        "rule 3 (early)", not step.outputs, f"handle_timeout({now}) before {deadline} caused {step}"
    )
    require(
        "rule 3 (early)",
        step.deadline == deadline,
        f"handle_timeout({now}) moved {deadline}: {step}",
    )
    require("rule 3 (early)", run.rng.getstate() == draws, f"handle_timeout({now}) drew randomness")


def check_on_the_dot_progresses(battery: Battery, log: Sequence[Call], _: list[Step]) -> None:
    """Rule 3: a timeout exactly at the deadline advances the deadline, for any clock origin."""
    for origin in ORIGINS:
        run = Run(battery, origin=origin)
        for each in log:
            run.step(each)
            run.fire(1)
        run.fire(ROUNDS)


def check_late_is_one_round(battery: Battery, log: Sequence[Call], _: list[Step]) -> None:
    """Rule 3: a late timeout fires each due timer once and re-arms from `now`."""
    for length in {len(log) // 2, len(log)}:
        run = Run(battery)
        run.replay(log[:length])
        run.expire_late(run.clock + LATENESS)


def check_deterministic(battery: Battery, log: Sequence[Call], expected: list[Step]) -> None:
    """Rule 5: the same constructor arguments, seed and inputs give the same outputs."""
    require_same("rule 5", expected, battery.trace(log), "a second run differs")


def check_misuse_is_atomic(battery: Battery, log: Sequence[Call], expected: list[Step]) -> None:
    """Rule 8: misuse is rejected and has no effect on state, outputs or randomness."""
    run = Run(battery)
    for each in log:
        for wrong in battery.misuse:
            result, refused = run.give(attrs.evolve(wrong, now=each.now))
            require("rule 8", refused, f"{wrong} was accepted and returned {result}")
            outputs = run.drain(battery.outputs_max)
            require("rule 8", not outputs, f"{wrong} was refused and caused {outputs}")
        run.step(each)
    run.fire(ROUNDS)
    require_same("rule 8", expected, run.steps, "misuse changed what happens")


def check_refusals_are_atomic(battery: Battery, log: Sequence[Call], expected: list[Step]) -> None:
    """Rule 8: removing the rejected commands from the log does not change the trace."""
    run = Run(battery)
    for each, step in zip(log, expected[1:], strict=False):
        if step.refused:
            run.clock = max(run.clock, each.now)
        else:
            run.step(each)
    run.fire(ROUNDS)
    accepted = [step for step in expected if not step.refused]
    require_same("rule 8", accepted, run.steps, "a refused command changed what happens")


def check_over_is_over(battery: Battery, log: Sequence[Call], _: list[Step]) -> None:
    """Rule 10: a stopped state machine has no deadline and ignores inputs, but can be polled."""
    if battery.ending is None:
        return
    run = Run(battery)
    run.replay(log)
    run.step(attrs.evolve(battery.ending, now=run.clock))
    run.fire(ROUNDS_TO_END)
    require(
        "rule 10",
        run.deadline() is None,
        f"{ROUNDS_TO_END} timeouts after {battery.ending}"
        f" there is still a deadline, {run.deadline()}",
    )
    draws = run.rng.getstate()
    after = [each for each in log if each.method not in battery.revives]
    for each in [*after, call("handle_timeout", now=LATENESS)]:
        step = run.step(attrs.evolve(each, now=run.clock + 1.0))
        require("rule 10", not step.outputs, f"after the end {each} caused {step}")
        require("rule 10", step.deadline is None, f"after the end {each} armed {step.deadline}")
        require("rule 10", run.rng.getstate() == draws, f"after the end {each} drew randomness")
    if battery.renders:
        return
    late = Run(battery)
    for each in run.calls:
        late.give(each)
    polled = [*late.steps[0].outputs, *late.drain(battery.outputs_max * len(run.steps))]
    require_same("rule 10", all_outputs(run.steps), polled, "after the end outputs were lost")


def check_copies(battery: Battery, log: Sequence[Call], expected: list[Step]) -> None:
    """Rule 11: a copy with unpolled outputs behaves like the original, and does not affect it."""
    at = len(log) // 2
    original = Run(battery)
    original.replay(log[:at])
    for each in log[at : at + 1]:
        result, refused = original.give(each)
    runs = [original.with_machine(each) for each in copies(original.machine)]
    for run in [*runs, original] if runs else ():
        for each in log[at : at + 1]:
            run.record(each.method, result, refused=refused)
        run.replay(log[at + 1 :])
        run.fire(ROUNDS)
        why = "a copy changed the original" if run is original else "a copy behaves differently"
        require_same("rule 11", expected, run.steps, why)


RULES = (
    check_deterministic,
    check_queries_are_pure,
    check_polls_only_pop,
    check_early_is_free,
    check_on_the_dot_progresses,
    check_late_is_one_round,
    check_old_times_are_clamped,
    check_misuse_is_atomic,
    check_refusals_are_atomic,
    check_over_is_over,
    check_copies,
)


# --- looking at a machine


def public_methods(machine: Machine) -> Iterator[tuple[str, Callable[..., object]]]:
    """Yield the public methods of a machine, except `poll`."""
    for name in dir(type(machine)):
        method = inspect.getattr_static(type(machine), name)
        if not name.startswith("_") and name != "poll" and inspect.isfunction(method):
            yield name, getattr(machine, name)


def takes_now(method: Callable[..., object]) -> bool:
    """Return whether a method is an input."""
    return "now" in inspect.signature(method).parameters


def queries(battery: Battery, machine: Machine) -> Iterator[tuple[str, Callable[[], object]]]:
    """Yield every query of a state machine, ready to be called."""
    for name, method in public_methods(machine):
        if not takes_now(method):
            yield name, functools.partial(method, *battery.queries.get(name, ()))
    for name in dir(type(machine)):
        kind = inspect.getattr_static(type(machine), name)
        if not name.startswith("_") and isinstance(kind, property):
            yield name, functools.partial(getattr, machine, name)


def answer(ask: Callable[[], object], battery: Battery) -> str:
    """Call a query and describe its result, without object addresses."""
    refusals: tuple[type[Exception], ...] = (LookupError, ValueError, *battery.refusals)
    try:
        result = ask()
    except refusals as refusal:
        return repr(refusal)
    if isinstance(result, Iterator):
        result = tuple(result)
    return re.sub(r"0x[0-9a-f]+", "0x", battery.describe(result))


def all_outputs(steps: Iterable[Step]) -> list[str]:
    """Return the outputs of a trace in their order."""
    return [output for step in steps for output in step.outputs]


def has_mutable_field(output: object) -> bool:
    """Return whether a list, dict, set or buffer can be reached in an output."""
    if isinstance(output, bytearray | memoryview | list | dict | set):
        return True
    if isinstance(output, tuple | frozenset):
        return any(has_mutable_field(item) for item in output)
    kind = type(output)
    if not attrs.has(kind):
        return False
    return any(has_mutable_field(getattr(output, field.name)) for field in attrs.fields(kind))


# --- copies


def pickled(machine: Machine) -> Machine:
    """Pickle and unpickle a machine. The tests' own hooks, often lambdas, pass by reference."""
    hooks, file = [], io.BytesIO()

    class Pickler(pickle.Pickler):
        def persistent_id(self, each: object) -> int | None:
            if isinstance(each, types.FunctionType) and each.__module__.startswith("tests."):
                hooks.append(each)
                return len(hooks) - 1
            return None

    class Unpickler(pickle.Unpickler):
        def persistent_load(self, number: int) -> object:
            return hooks[number]

    Pickler(file).dump(machine)
    file.seek(0)
    return Unpickler(file).load()


COPIERS = {"copy.copy": copy.copy, "copy.deepcopy": copy.deepcopy, "pickle": pickled}


def copies(machine: Machine) -> list[Machine]:
    """Copy a machine in each way that it allows, and require that no mutable state is shared."""
    found = []
    for name, copier in COPIERS.items():
        try:
            found.append(copier(machine))
        except TypeError:
            continue
        except Exception as error:
            raise ContractBroken(f"rule 11: {name} raised {error!r}") from error
        ours, theirs = containers(machine), containers(found[-1])
        shared = sorted({type(ours[key]).__name__ for key in ours.keys() & theirs.keys()})
        require("rule 11", not shared, f"after {name}, the copy and the original share {shared}")
    return found


def containers(root: object) -> dict[int, object]:
    """Return the mutable containers that are reachable from `root` without a global name, by ID."""
    seen, waiting = {}, [root]
    while waiting:
        each = waiting.pop()
        if id(each) in seen or isinstance(each, type | types.ModuleType | enum.Enum):
            continue
        seen[id(each)] = each
        if isinstance(each, types.FunctionType):
            waiting += [*(each.__closure__ or ()), each.__defaults__]
        elif isinstance(each, weakref.ref):
            waiting.append(each())
        elif not isinstance(each, types.MappingProxyType) and not hasattr(each, "cache_info"):
            waiting += gc.get_referents(each)
    mutable = list | dict | set | deque | bytearray | random.Random
    return {key: each for key, each in seen.items() if isinstance(each, mutable)}


# --- several processes


CHILD = """
import importlib, sys
from tests.contract import digest
module, name = sys.argv[1:]
print(digest(getattr(importlib.import_module(module), name)()))
"""


def digest(trace: Iterable[object]) -> str:
    """Return one hash of a whole trace."""
    total = hashlib.sha256()
    for step in trace:
        total.update(repr(step).encode() + b"\n")
    return total.hexdigest()


def digests_under_hash_seeds(trace: Callable[[], Iterable[object]]) -> dict[str, str]:
    """Run a function in one process per hash seed, and return the digests of its traces.

    Args:

        trace: A module-level function without arguments, in an importable module.
    """
    digests = {}
    for hash_seed in HASH_SEEDS:
        done = subprocess.run(
            [sys.executable, "-c", CHILD, trace.__module__, trace.__qualname__],
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": hash_seed},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        digests[hash_seed] = done.stdout.strip()
    return digests


def assert_same_under_hash_seeds(trace: Callable[[], Iterable[object]]) -> None:
    """Rule 5 across processes: the trace does not depend on set order, `hash` or `id`."""
    digests = digests_under_hash_seeds(trace)
    require(
        "rule 5", len(set(digests.values())) == 1, f"PYTHONHASHSEED shows in the trace: {digests}"
    )
