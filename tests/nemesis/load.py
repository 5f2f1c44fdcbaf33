"""An open-loop load on `service/`: calls arrive whether or not earlier ones have ended.

Each server sleeps in `apply` for each call, so the capacity does not depend on the machine.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import Any

from attrs import frozen

import kvstore as kv
from tests.nemesis.disk import STALLED

KEY = "open-loop-load"
#: Calls per second that a server can apply. Few, because each timeout costs a TLS handshake.
CAPACITY = 20
#: The servers sleep only while this file exists, so that a later restart replays the log quickly.
LOADED = "loaded"
#: While this file exists, they also sleep for the other clients' commands. It exists until a stall
#: ends, because a server admits commands by the cost of the latest ones. After a cheap one, every
#: attempt of the stall would enter the log; `stall_after_cheap_commands` in
#: tests/benchmarks/bench_overload.py measures that case.
EQUAL = "equal-costs"
#: A caller waits this many seconds for each of this many attempts.
PATIENCE, ATTEMPTS = 2.0, 3
#: The least goodput under overload, as a fraction of the capacity.
GOODPUT_MIN = 0.6
#: The longest time until normal service, in seconds.
RECOVERY_MAX = 15.0


@frozen
class Phase:
    """A period with a constant `load`, which is a multiple of the capacity."""

    seconds: float
    load: float = 0.5
    is_stalled: bool = False


#: Each follows `BEFORE`, and precedes `AFTER`.
PHASES = {"overload": Phase(24, load=2), "stalled": Phase(10, is_stalled=True)}
BEFORE, AFTER = Phase(3), Phase(RECOVERY_MAX + 5)

#: The start of a call, and the time of its success or None, in seconds since the fault began.
Call = tuple[float, float | None]


@frozen
class Outcome:
    """How the service handled a load.

    Attributes:

        goodput: The successes in the second half of an overload, as a fraction of the capacity.
        recovery: Seconds from the end of the fault to the start of the last call that failed.
    """

    goodput: float | None
    recovery: float

    @classmethod
    def of(cls, phase: Phase, calls: Sequence[Call]) -> Outcome:
        """Measure the calls around `phase`."""
        end = phase.seconds
        successes = sum(at is not None and end / 2 <= at < end for _, at in calls)
        goodput = successes / (CAPACITY * end / 2) if phase.load > 1 else None
        return cls(goodput, max([0.0, *(began - end for began, at in calls if at is None)]))

    def violations(self) -> Iterator[str]:
        """Yield the limits that the service missed."""
        if self.goodput is not None and self.goodput < GOODPUT_MIN:
            yield f"goodput below {GOODPUT_MIN:.0%} of the capacity"
        if self.recovery > RECOVERY_MAX:
            yield f"no recovery within {RECOVERY_MAX:g} s"

    def __str__(self) -> str:
        goodput = "" if self.goodput is None else f"goodput {self.goodput:.0%}, "
        return f"{goodput}calls failed for {self.recovery:.1f} s afterwards"


def limit_capacity(folder: Path) -> None:
    """Make this process's replicas sleep for each call of the load."""
    apply = kv.Replica.apply

    def slow_apply(self: Any, index: int, command: bytes, now: float) -> bytes:
        if (folder / EQUAL).exists() or (KEY.encode() in command and (folder / LOADED).exists()):
            time.sleep(1 / CAPACITY)
        return apply(self, index, command, now)

    kv.Replica.apply = slow_apply  # type: ignore[method-assign]


async def offer(folder: Path, fault: Phase, urls: Sequence[str], rng: Random) -> list[Call]:
    """Make calls before, during and after a fault."""
    import aiohttp  # noqa: PLC0415  # Other kinds of cluster do not need it.

    from tests.nemesis.service.tls import context  # noqa: PLC0415

    async def call(servers: Sequence[str]) -> Call:
        began = time.monotonic() - origin
        for url in servers:
            with suppress(aiohttp.ClientError, OSError):
                post = http.post(f"{url}/keys/{KEY}", data=str(began))
                async with asyncio.timeout(PATIENCE), post as response:
                    await response.read()
                    if response.status == 200:
                        return began, time.monotonic() - origin
        return began, None

    tls = context(folder / "secrets", "client", "server", listens=False)
    async with aiohttp.ClientSession(connector=aiohttp.TCPConnector(ssl=tls, limit=0)) as http:
        calls, at = [], time.monotonic()
        origin = at + BEFORE.seconds
        (folder / LOADED).touch()
        if fault.is_stalled:
            (folder / EQUAL).touch()
        for phase in BEFORE, fault, AFTER:
            if phase.is_stalled:
                (folder / STALLED).touch()
            end = at + phase.seconds
            while (at := at + rng.expovariate(phase.load * CAPACITY)) < end:
                await asyncio.sleep(at - time.monotonic())
                calls.append(asyncio.create_task(call(rng.choices(urls, k=ATTEMPTS))))
            at = end
            if phase.is_stalled:
                (folder / STALLED).unlink()
                (folder / EQUAL).unlink()
        results = await asyncio.gather(*calls)
    (folder / LOADED).unlink()
    return results


def main(folder: str, fault: str, seed: str, *urls: str) -> None:
    """Print the calls as JSON."""
    print(json.dumps(asyncio.run(offer(Path(folder), PHASES[fault], urls, Random(seed)))))


if __name__ == "__main__":
    main(*sys.argv[1:])
