"""The factors in which replicas differ, none of which may affect an application's outputs."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Sequence
from importlib import import_module
from random import Random
from typing import Final, NamedTuple

_DAY: Final = 86_400


class Factors(NamedTuple):
    """The defaults are those of the recording process.

    The search for a cause eliminates factors in this order. `date.today()` thus names the clock,
    although the time zone changes it too.
    """

    restores: tuple[int, ...] = ()  # the snapshots' indexes; the replay continues from the last
    takes_snapshots: bool = True
    digest_interval: int = 1  # in log entries
    query_interval: int = 1
    time_zone: str = "UTC"
    random_seed: int = 0
    hash_seed: int = 1
    clock: tuple[int, int] = (1_592_395_200, 0)  # the start, and seconds per log entry


CAUSES: Final = {
    "restores": "a restart from a snapshot. `restore` must rebuild the whole state: look for an"
    " omitted field, a class attribute, a module variable, a mutable default or the order of a set",
    "takes_snapshots": "calls of `snapshot`, which must not change the state",
    "digest_interval": "calls of `state_digest`, which must not change the state",
    "query_interval": "earlier queries. `query` must not change the state or use a stale cache",
    "time_zone": "the time zone. Pass an explicit one, such as `datetime.UTC`",
    "random_seed": "the `random` module's seed. Put random numbers into the command",
    "hash_seed": "the hash seed. Sort each set before iterating, and replace `hash` with `hashlib`",
    "clock": "the clock (date or time). Use the cluster's time, or put the time into the command",
}
PROCESS: Final = (
    "the process, because identical runs differ. Look for `uuid`, `secrets`, an unseeded"
    " `random.Random`, `id`, a set of objects, the PID, a database's clock, threads or files"
)

#: Each zone's POSIX rule, for which the C library needs no time zone database.
ZONE_RULES: Final = {
    "UTC": "UTC0",
    "Etc/GMT+12": "AOE12",
    "Pacific/Kiritimati": "LIN-14",
    "Asia/Kathmandu": "NPT-5:45",
    "America/New_York": "EST5EDT,M3.2.0,M11.1.0",
    "Europe/Berlin": "CET-1CEST,M3.5.0,M10.5.0/3",
    "Pacific/Auckland": "NZS-12NZD,M9.5.0,M4.1.0/3",
}
_ZONES: Final = ("UTC", "UTC", *ZONE_RULES)


def variants(snapshots: Sequence[int], commands: int) -> list[Factors]:
    """Return the factors of the replays. Each full one halves the risk that set orders coincide."""
    rng = Random(1)
    early = [snapshots[min(position, len(snapshots) - 1)] for position in (1, commands)]
    restarts: list[tuple[int, ...]] = [(index,) for index in (*early, *rng.choices(snapshots, k=2))]
    restarts.append(tuple(index for index in snapshots if index <= snapshots[-1] - commands))
    return [
        Factors(
            restores,
            takes_snapshots=False,
            digest_interval=7 if number == 1 else 1,
            query_interval={1: 7, 2: sys.maxsize}.get(number, 1),
            time_zone=_ZONES[number % len(_ZONES)],
            random_seed=number + 1,
            hash_seed=number + 2,
            # From 2001 to 2076, on each weekday and at various hours.
            clock=(10**9 + number * (2_122 * _DAY + 18_433), (_DAY + 3_661, 1, 607)[number % 3]),
        )
        for number, restores in enumerate([*[()] * len(_ZONES), *restarts])
    ]


class Clock:
    """Replaces this process's clocks with a function of the log index and the number of readings.

    A real clock would make identical runs differ, and a frozen one would break correct code that
    divides by a duration.
    """

    def __init__(self, start: int, pace: int) -> None:
        self.index = 0
        self._pace = pace
        self._nanoseconds = start * 10**9
        # time-machine imports pytest if it can, which doubles a process's run time.
        sys.modules["pytest"] = None  # type: ignore[assignment]
        traveller = import_module("time_machine").travel(start).start()
        del sys.modules["pytest"]
        traveller.time_ns = self._read
        for name in ("monotonic", "perf_counter"):
            setattr(time, name, lambda: self._read() / 1e9)
            setattr(time, f"{name}_ns", self._read)
        asctime = time.asctime
        vars(time).update(  # time-machine omits these
            asctime=lambda moment=None: asctime(moment or time.localtime()),
            ctime=lambda seconds=None: asctime(time.localtime(seconds)),
        )

    def _read(self) -> int:
        self._nanoseconds += 100_003 + 101 * self._pace
        return self._nanoseconds + self.index * self._pace * 10**9


def name_time_zone(name: str) -> None:
    """Give the zone's name to libraries such as tzlocal, while the C library keeps its rule."""
    os.environ["TZ"] = name
    os.putenv("TZ", ZONE_RULES[name])


def shuffle_heap() -> list[bytes]:
    """Randomize the addresses of new objects, while the caller keeps the result.

    Their low bits order a set of objects, and would otherwise follow from the other factors.
    """
    blocks = [bytes(size) for size in range(8, 200, 16) for _ in range(2_000)]
    Random().shuffle(blocks)
    return blocks[::2]
