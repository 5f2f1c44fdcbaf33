"""Virtual time for the `time` and `datetime` modules.

The time-machine library patches the interpreter's C functions that read the wall clock, so
`datetime.datetime` does not have to be replaced with a fake class. This module replaces the
monotonic clocks and `sleep`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from shoal.testing.patches.state import Running, replacing
from shoal.testing.sim.process import EPOCH, HERE
from shoal.testing.sim.thread import current

#: When a program has read the clock `LOOKS` times without virtual time advancing, the program's
#: clock advances by `LOOKS` microseconds, so that a busy-wait loop terminates.
LOOKS: Final = 1000


@contextmanager
def wall_clock() -> Iterator[None]:
    """Make the wall clock return the simulated time of the calling code's host.

    Threads outside the simulation still get the real time.
    """
    # pytest warns if a plugin's package, such as this one, was imported before pytest started.
    import time_machine  # noqa: PLC0415

    def time_ns() -> int:
        here = HERE.get()
        if here is None:
            return time_machine.escape_hatch.time.time_ns()
        return EPOCH * 10**9 + round((_monotonic() + here.process.clock) * 1e9)

    with time_machine.travel(EPOCH, tick=False) as traveller:
        traveller.time_ns = time_ns  # type: ignore[method-assign]
        yield


def _monotonic() -> float:
    here = HERE.get()
    assert here is not None
    now: float = Running.world.network.now
    if here.busy_until > now:  # noqa: PLR1730 - as `Loop.time`, but without a call
        now = here.busy_until
    if now != here.looked_at:
        here.looked_at, here.looks = now, 0
    here.looks += 1
    if here.looks >= LOOKS:
        here.busy_until = now + LOOKS * 1e-6
    return now


def _monotonic_ns() -> int:
    return int(_monotonic() * 1e9)


def sleep(seconds: float) -> None:
    """Simulate `time.sleep`: block the calling thread or event loop in virtual time."""
    here, thread = HERE.get(), current()
    assert here is not None
    if seconds < 0:
        raise ValueError("sleep length must be non-negative")
    if thread is not None:
        thread.wait(asyncio.sleep(seconds))
    else:
        for host in Running.world.hosts.values():
            host.disk.times.update()  # the host's clock advances without the event loop
        here.busy_until = Running.world.loop.time() + seconds


def _clock(clock: int) -> float:
    return time.time() if clock == time.CLOCK_REALTIME else _monotonic()


def _ctime(seconds: float | None = None, /) -> str:
    return _CTIME(time.time() if seconds is None else seconds)


def _asctime(*moment: Any) -> str:
    return _ASCTIME(*(moment or (time.localtime(),)))


def _strftime(format_: str, /, *moment: Any) -> str:
    return _STRFTIME(format_, *(moment or (time.localtime(),)))


# time-machine does not patch the first two, and its `strftime` does not use the host's clock.
_CTIME, _ASCTIME, _STRFTIME = time.ctime, time.asctime, time.strftime

_MONOTONIC: Final = ("monotonic", "perf_counter", "process_time", "thread_time")

CHANGES: Final = tuple(
    replacing(time, name, fake)  # type: ignore[arg-type]
    for name, fake in (
        ("sleep", sleep),
        ("ctime", _ctime),
        ("asctime", _asctime),
        ("strftime", _strftime),
        ("clock_gettime", _clock),
        ("clock_gettime_ns", lambda clock: int(_clock(clock) * 1e9)),
        *((name, _monotonic) for name in _MONOTONIC),
        *((f"{name}_ns", _monotonic_ns) for name in _MONOTONIC),
    )
    if hasattr(time, name)
)
