"""Runs one fuzz target: generates inputs, limits their cost and reports failures.

An input with a new outcome is added to the samples, so a run explores a format without a grammar. A
stateful target is reset after `EPISODE` inputs, so a short input sequence reproduces any failure.
"""

from __future__ import annotations

import resource
import time
import traceback
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import TypeAlias

from attrs import frozen

from tests.fuzz.mutation import Mutator

#: Takes an input and returns what became of it, in a few words.
Feed: TypeAlias = Callable[[bytes], str]

#: The number of inputs that one state machine gets before it is recreated.
EPISODE = 64

#: CPU seconds that an input may take, and for each of its bytes.
SECONDS_MAX, SECONDS_PER_BYTE = 0.02, 2e-6

#: Bytes by which one input may raise the most memory that the run had.
MEMORY_MAX = 32 << 20

#: Outcomes that are remembered, and the samples that they add.
OUTCOMES_MAX = 2_000


@frozen
class Target:
    """A parser of untrusted bytes.

    Attributes:

        about: A one-line description.
        samples: Returns well-formed inputs.
        open: Returns a new feed function, which must not raise for any input.
    """

    about: str
    samples: Callable[[], Sequence[bytes]]
    open: Callable[[], Feed]


class Fault(AssertionError):
    """An input made a target fail. The message contains the inputs that reproduce the failure."""


def run(target: Target, seconds: float, seed: int) -> int:
    """Fuzz a target for `seconds`, and return the number of inputs processed.

    Raises:

        Fault: An input raised an exception or exceeded the time or memory limit.
    """
    forget_peak()
    mutator = Mutator(Random(seed), target.samples())
    for sample in tuple(mutator.samples):
        check(target, [sample])
    outcomes: set[str] = set()
    count, until = 0, time.monotonic() + seconds
    while time.monotonic() < until:
        feed, fed = target.open(), list[bytes]()
        for _ in range(EPISODE):
            fed.append(mutator.next())
            outcome = attempt(feed, fed, target)
            if outcome not in outcomes and len(outcomes) < OUTCOMES_MAX:
                outcomes.add(outcome)
                mutator.samples.append(fed[-1])
        count += len(fed)
    return count


def forget_peak() -> None:
    """Reset Linux's peak memory counter, because an earlier peak would hide an input's use."""
    with suppress(OSError):
        Path("/proc/self/clear_refs").write_text("5")


def check(target: Target, inputs: Sequence[bytes]) -> None:
    """Pass `inputs` in order to a new instance of the target.

    Raises:

        Fault: An input raised an exception or exceeded the time or memory limit.
    """
    feed = target.open()
    for count in range(1, len(inputs) + 1):
        attempt(feed, inputs[:count], target)


def attempt(feed: Feed, fed: Sequence[bytes], target: Target, slowness: float = 1.0) -> str:
    """Pass the last input in `fed` to the target, and return the outcome.

    Args:

        feed: The feed function, which has already received the earlier inputs.
        fed: All inputs so far.
        target: The target that created `feed`.
        slowness: The factor by which to relax the time limit.

    Raises:

        Fault: The input raised an exception or exceeded the time or memory limit.
    """
    memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss
    begun = time.process_time()
    try:
        outcome = feed(fed[-1])
    except Exception as error:
        raise Fault(describe("".join(traceback.format_exception(error)[-6:]), fed)) from error
    took = time.process_time() - begun
    grown = (resource.getrusage(resource.RUSAGE_SELF).ru_maxrss - memory) << 10
    if grown > MEMORY_MAX:
        raise Fault(describe(f"{grown >> 20} MiB for {len(fed[-1])} bytes", fed))
    limit = slowness * (SECONDS_MAX + SECONDS_PER_BYTE * len(fed[-1]))
    if took > limit and (best := repeated(target, fed)) > limit:
        raise Fault(describe(f"{best:.3f} s for {len(fed[-1])} bytes", fed))
    return outcome


def repeated(target: Target, fed: Sequence[bytes]) -> float:
    """Replay `fed` on three new instances, and return the last input's minimum CPU seconds."""
    times = []
    for _ in range(3):
        feed = target.open()
        for data in fed[:-1]:
            feed(data)
        begun = time.process_time()
        feed(fed[-1])
        times.append(time.process_time() - begun)
    return min(times)


def describe(what: str, fed: Sequence[bytes]) -> str:
    """Format a failure and the inputs that reproduce it. The last input caused the failure."""
    return "\n".join([what.rstrip(), "inputs, as hex:", *(data.hex() for data in fed)])
