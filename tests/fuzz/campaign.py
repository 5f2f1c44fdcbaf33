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

#: Inputs that one machine gets before it is made anew.
EPISODE = 64

#: Processor seconds that an input may take, and for each of its bytes: a hundred times what an
#: honest one takes.
SECONDS_MAX, SECONDS_PER_BYTE = 0.02, 2e-6

#: Bytes by which one input may raise the most memory that the run had.
MEMORY_MAX = 32 << 20

#: Outcomes that are remembered, and the samples that they add.
OUTCOMES_MAX = 2_000


@frozen
class Target:
    """Something that reads strangers' bytes.

    Attributes:
        about: What it is, in a line.
        samples: Returns well-formed inputs.
        open: Returns a fresh reader. It may raise nothing, whatever it is fed.
    """

    about: str
    samples: Callable[[], Sequence[bytes]]
    open: Callable[[], Feed]


class Fault(AssertionError):
    """An input that a target could not take, with how to repeat it."""


def run(target: Target, seconds: float, seed: int) -> int:
    """Feed a target for some time and return how many inputs it took.

    Raises:
        Fault: One of them was too much for it.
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
    """Have Linux count the peak of memory anew: an earlier one would hide what an input takes."""
    with suppress(OSError):
        Path("/proc/self/clear_refs").write_text("5")


def check(target: Target, inputs: Sequence[bytes]) -> None:
    """Feed a fresh reader some inputs.

    Raises:
        Fault: One was too much for it.
    """
    feed = target.open()
    for count in range(1, len(inputs) + 1):
        attempt(feed, inputs[:count], target)


def attempt(feed: Feed, fed: Sequence[bytes], target: Target, slowness: float = 1.0) -> str:
    """Feed the last of some inputs; return its outcome.

    Args:
        feed: The reader, which had the others.
        fed: The inputs.
        target: What opened the reader.
        slowness: How many times longer than usual everything may take.

    Raises:
        Fault: It raised, or took too long or too much.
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
    """Return the processor seconds of the last input at the best of three tries, all anew."""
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
    """Return what went wrong, and the inputs that lead there, the last one being the culprit."""
    return "\n".join([what.rstrip(), "inputs, as hex:", *(data.hex() for data in fed)])
