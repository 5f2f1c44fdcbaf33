"""The kinds of faults, and the random plan of faults for one run."""

from __future__ import annotations

import signal
from collections.abc import Callable, Sequence
from itertools import count
from random import Random
from typing import Final

from attrs import evolve, frozen

from shoal.testing.patches.exits import deliver
from shoal.testing.sim.host import AFTER, BEFORE, SYNCING, WRITING, Host
from shoal.testing.sim.sockets import Stream
from shoal.testing.sim.trace import FAULT, Kind
from shoal.testing.sim.world import World

Start = Callable[[Host], None]

#: A function that injects a fault on a host for a given number of seconds, and returns whether the
#: fault took effect immediately.
Inject = Callable[[World, Host, float, Start], bool]

#: The lengths, in seconds, of the quiet periods at the start and at the end of a run. No fault
#: occurs in the final period. In half of the runs, a single fault occurs in the initial period.
CALM: Final = (10.0, 30.0)

#: After a disk loss, no fault starts for this many seconds, so that the host can catch up.
CATCH_UP: Final = 10.0

#: Some faults are triggered by a program's call or send. The plan chooses one of these numbers at
#: random as the number of calls or sends to ignore before such a fault is injected.
SKIPS: Final = (0, 0, 1, 1, 2, 3)


@frozen
class Fault:
    """A fault that is injected at a given time and lasts for a given duration.

    Attributes:
        at: The start, in seconds after the start of the run. In `Cluster.faults`, the time is
            instead measured from the start of the simulation.
        kind: The name of the kind, such as "pause" or "power".
        host: The name of the affected host. Some kinds of faults ignore this attribute.
        seconds: The duration in seconds; for the kind "clock", the offset of the host's clock.
        skip: The number of triggers to ignore before the fault is injected. This attribute applies
            only to the kinds that have a trigger point (`FaultKind.point`), such as a program's
            next call to Shoal.
    """

    at: float
    kind: str
    host: str
    seconds: float
    skip: int = 0

    def __str__(self) -> str:
        text = KINDS[self.kind].text.format(self.seconds, host=self.host)
        calls = "call" if self.skip == 1 else "calls"
        return f"{text} (after skipping {self.skip} such {calls})" if self.skip else text

    def happen(self, world: World, start: Start) -> None:
        """Inject the fault and schedule its end.

        Some kinds of faults are injected immediately. Other kinds wait for a trigger point in a
        simulated program, such as "before a call". Such a fault is only registered now, and is
        injected when a program reaches the trigger point.
        """
        kind, host = KINDS[self.kind], world.hosts[self.host]
        if host.is_retired and "{host}" in kind.text:
            return
        world.record(FAULT, Kind.NOTE, str(self))
        for store in world.stores.values():
            store.share_fault(self.kind, self.at, self.host, self.seconds)
        if kind.point is None:
            _inject(self.kind, world, host, self.seconds, start)
            return

        point, opportunities = kind.point, count()

        def strike(victim: Host, where: str) -> None:
            if next(opportunities) < self.skip:
                world.ambushes.setdefault(point, strike)
            elif (left := min(self.seconds, world.calm - world.network.now)) > 0 and victim.runs:
                world.record(victim.name, Kind.HIT, where)
                _inject(self.kind, world, victim, left, start)

        world.ambushes[point] = strike


def _inject(kind: str, world: World, host: Host, seconds: float, start: Start) -> None:
    if KINDS[kind].inject(world, host, seconds, start):
        _count(world, kind, world.calm - world.network.now if kind == "clock" else seconds)


def _count(world: World, kind: str, seconds: float) -> None:
    world.injected[kind] += 1
    world.healed = max(world.healed, world.network.now + seconds)


def plan(rng: Random, names: Sequence[str], seconds: float) -> list[Fault]:
    """Return the faults for a run that lasts `seconds`, in order of time."""
    first = _first_faults(rng, names, seconds)
    faults = first + _second_faults(rng, names, first, seconds - CALM[1])
    # Most faults start while a program sleeps, and would always hit its first call after the sleep.
    faults = [
        evolve(fault, skip=rng.choice(SKIPS))
        if fault.at > CALM[0] and KINDS[fault.kind].point in (BEFORE, AFTER)
        else fault
        for fault in faults
    ]
    for kind in INDEPENDENT:
        hosts = names if "{host}" in KINDS[kind].text else names[:1]
        faults += _each_minute(rng, kind, hosts, first, seconds - CALM[1])
    return sorted(faults, key=lambda fault: fault.at)


def _first_faults(rng: Random, names: Sequence[str], seconds: float) -> list[Fault]:
    faults: list[Fault] = []
    at = over = CALM[0] + rng.uniform(0.0, 5.0)
    # A program's first-start initialisation may take less than a second.
    if at < seconds - CALM[1] and rng.random() < 0.5:
        first, lasts = 10 ** rng.uniform(-1.0, 1.0), rng.uniform(0.1, 10.0)
        faults.append(Fault(round(first, 3), rng.choice(WORST), rng.choice(names), round(lasts, 3)))
        over = max(over, first + lasts)
    while at < seconds - CALM[1]:
        kind = rng.choice([*FIRST, *WORST, *WORST])
        if kind == "disk" and at < over:  # the other hosts must have all of its data
            at = over
            continue
        lasts = min(rng.uniform(*KINDS[kind].seconds), seconds - CALM[1] - at)
        faults.append(Fault(round(at, 3), kind, rng.choice(names), round(lasts, 3)))
        if kind == "clock":  # its seconds are an offset, not a duration
            lasts = 0.0
        over = max(over, at + lasts)
        if kind == "disk":
            at = over = over + CATCH_UP
        else:  # the next fault may overlap this one
            at = rng.choice((at + 0.2 * lasts, over))
        at += rng.choice((0.0, 2.0, 8.0, 20.0))
    return faults


def _second_faults(
    rng: Random, names: Sequence[str], first: Sequence[Fault], end: float
) -> list[Fault]:
    """Return follow-up faults, each of which starts shortly after a fault in `first`.

    These faults are timed to occur while the cluster is still recovering from the earlier fault.
    """
    faults = []
    for fault in first:
        at = fault.at + abs(fault.seconds) + 10 ** rng.uniform(-2.0, 0.7)
        kind, host = rng.choice(SECOND), rng.choice((fault.host, rng.choice(names)))
        lasts = min(rng.uniform(*KINDS[kind].seconds), end - at)
        is_safe = _spares_disks(first, at, lasts)
        if rng.random() < 0.75 and is_safe and at > CALM[0] and lasts >= KINDS[kind].seconds[0]:
            faults.append(Fault(round(at, 3), kind, host, round(lasts, 3)))
    return faults


def _each_minute(
    rng: Random, kind: str, names: Sequence[str], first: Sequence[Fault], end: float
) -> list[Fault]:
    """Return faults of one kind, which occur in addition to those in `first`."""
    faults = []
    for minute in range(int(CALM[0]), int(end), 60):
        lasts = rng.uniform(*KINDS[kind].seconds)
        at = rng.uniform(minute, min(minute + 60, end) - lasts)
        if rng.random() < 0.4 and at > minute and _spares_disks(first, at, lasts):
            host = rng.choice(names) if len(names) > 1 else names[0]
            skip = rng.choice(SKIPS) if KINDS[kind].point else 0
            faults.append(Fault(round(at, 3), kind, host, round(lasts, 3), skip))
    return faults


def _spares_disks(faults: Sequence[Fault], at: float, seconds: float) -> bool:
    """Return whether a new fault occurs long enough before or after every planned disk loss.

    The new fault starts at the time `at` and lasts `seconds`. More than `CATCH_UP` seconds must
    separate the fault from each "disk" fault in `faults`.
    """
    return all(
        at + seconds + CATCH_UP < disk.at or at > disk.at + disk.seconds + CATCH_UP
        for disk in faults
        if disk.kind == "disk"
    )


# --- processes and hosts


def _kill(world: World, host: Host, seconds: float, start: Start) -> bool:
    if not host.runs:
        return False
    world.record(host.name, Kind.KILL)
    world.kill(host)
    world.later(seconds, start, host)
    return True


def _power(world: World, host: Host, seconds: float, start: Start) -> bool:
    host.is_off |= host.runs
    was_running = _kill(world, host, seconds, start)
    if losses := host.disk.cut_power(host.rng):
        files = "file" if len(losses) == 4 else "files"
        more = f"; and {len(losses) - 3} more {files}" if len(losses) > 3 else ""
        world.record(host.name, Kind.NOTE, f"loses unsynced data: {'; '.join(losses[:3])}{more}")
    return was_running


def _all(world: World, _: Host, seconds: float, start: Start) -> bool:
    return sum(_power(world, host, seconds, start) for host in world.programs()) > 0


def _disk(world: World, host: Host, seconds: float, start: Start) -> bool:
    others = [other for other in world.programs() if other is not host]
    if not all(other.runs for other in others) or world.has_retired_voter():
        return False  # a quorum must keep its data
    _kill(world, host, seconds, start)
    host.lose_disk()
    return True


def _twice(world: World, host: Host, seconds: float, start: Start) -> bool:
    """Cut the host's power twice, the second time just after its process has restarted."""
    down = seconds / 4
    up = min(10 ** host.rng.uniform(-2.5, 0.0), down)
    world.later(down + up, _power, world, host, seconds - down - up, start)
    return _power(world, host, down, start)


def _terminate(world: World, host: Host, seconds: float, start: Start) -> bool:
    """Send SIGTERM; after `seconds`, kill the process if it is still running, and restart it."""
    process = host.process
    if not host.runs or process.has_ended:
        return False
    process.is_terminating = True
    world.record(host.name, Kind.NOTE, "receives SIGTERM")
    if not deliver(host, signal.SIGTERM):
        return _kill(world, host, seconds, start)

    def restart() -> None:
        if host.process is process and host.runs:
            if not process.has_ended:
                world.record(host.name, Kind.KILL)
            world.kill(host)
        start(host)

    world.later(seconds, restart)
    return True


def _suspend(world: World, host: Host, seconds: float, resume: Callable[[], object]) -> bool:
    process = host.process
    world.record(host.name, Kind.PAUSE)

    def end() -> None:
        if host.process is process and not process.is_dead:
            resume()
            # A pause and a block can overlap. The program resumes when both have ended.
            if not process.is_paused and world.network.now >= process.blocked_until:
                world.record(host.name, Kind.RESUME)

    world.later(seconds, end)
    return True


def _pause(world: World, host: Host, seconds: float, _: Start) -> bool:
    if not host.runs:
        return False
    host.pause()
    return _suspend(world, host, seconds, host.resume)


def _sleep(world: World, host: Host, seconds: float, start: Start) -> bool:
    """Pause a host and postpone its program's timers, as when a virtual machine is frozen."""
    if host.runs:
        world.loop.delay(host.process.application, seconds)
    return _pause(world, host, seconds, start)


def _block(world: World, host: Host, seconds: float, _: Start) -> bool:
    if not host.runs:
        return False
    host.process.blocked_until = host.process.application.busy_until = world.network.now + seconds
    return _suspend(world, host, seconds, bool)


def _slow_disk(world: World, host: Host, seconds: float, _: Start) -> bool:
    host.disk_delay = 0.5
    world.later(seconds, lambda: setattr(host, "disk_delay", 0.0))
    return True


def _clock(world: World, host: Host, seconds: float, _: Start) -> bool:
    def set_to(ahead: float) -> None:
        host.clock = host.process.clock = ahead

    set_to(seconds)
    world.later(world.calm - world.network.now, set_to, 0.0)
    return True


# --- the network


def _cut(world: World, host: Host, seconds: float, _: Start) -> bool:
    world.isolate(host)
    world.later(seconds, world.network.heal)
    return True


def _cut_out(world: World, host: Host, seconds: float, _: Start) -> bool:
    own = dict.fromkeys([host.name, *host.members])
    servers = [name for store in world.stores.values() for name in store.names]
    for name in own:
        for other in dict.fromkeys([*world.hosts, *world.members, *servers]):
            if other not in own:
                world.network.cut(name, other)
    world.later(seconds, world.network.heal)
    return True


def _loss(world: World, _: Host, seconds: float, __: Start) -> bool:
    world.network.degrade()
    world.later(seconds, world.network.recover)
    return True


def _slow_link(world: World, host: Host, seconds: float, _: Start) -> bool:
    world.network.congest(host.name, 1)
    world.later(seconds, world.network.congest, host.name, -1)
    return True


def _reset(world: World, host: Host, _: float, __: Start) -> bool:
    return _reset_all(world.sockets.connections(host))


def _reset_all(streams: Sequence[Stream]) -> bool:
    for stream in streams:
        stream.reset()
    return bool(streams)


def _request(world: World, host: Host, seconds: float, start: Start) -> bool:
    """Partition a host, whose connections do not survive that.

    Otherwise TCP would deliver the write afterwards, even from a socket that has been closed.
    """
    world.later(seconds, _reset_all, world.sockets.connections(host))
    return _cut(world, host, seconds, start)


def _lag(world: World, _: Host, seconds: float, __: Start) -> bool:
    return any(store.lag(seconds) for store in world.stores.values())


def _answer(world: World, _: Host, seconds: float, __: Start) -> bool:
    """Inject a fault that loses the next write's response.

    If a Shoal server handles the write, a network partition isolates the server before the response
    is sent. The simulated etcd and PostgreSQL lose either the response or the write itself.
    """

    def lose(server: str) -> bool:
        world.on_write = lambda _: False
        left = min(seconds, world.calm - world.network.now)
        if left > 0 and server in world.members:
            host = world.members[server].host
            world.record(host.name, Kind.NOTE, "is partitioned before it responds to a write")
            world.isolate(host)
            world.later(left, world.network.heal)
            _count(world, "answer", left)
        return left > 0

    world.on_write = lose
    return False


def _response(world: World, _: Host, seconds: float, __: Start) -> bool:
    """Inject a fault that drops a write's response, by partitioning the client from the servers.

    The partition begins as soon as the store applies the next write that a program under test sends
    over the network. During the partition, that program can neither receive the response nor retry
    the write. Writes to the simulated etcd do not trigger this fault.
    """

    def lose(host: Host) -> None:
        if host not in world.programs():
            return
        world.on_applied = lambda _: None
        if (left := min(seconds, world.calm - world.network.now)) > 0:
            world.record(host.name, Kind.NOTE, "is partitioned before it gets a write's response")
            world.isolate(host)
            world.later(left, world.network.heal)
            _count(world, "response", left)

    world.on_applied = lose
    return False


def _watch(world: World, host: Host, seconds: float, _: Start) -> bool:
    host.process.watches_lost_until = world.network.now + seconds
    return False  # counted when a watch is actually lost


@frozen
class FaultKind:
    """One kind of fault.

    Attributes:
        text: The format string that describes the fault in reports. Its arguments are the duration
            and `host`.
        inject: The function that injects the fault.
        seconds: The minimum and maximum duration of the fault, in seconds; for the kind "clock",
            the range of the clock offset.
        point: A point in a program's execution that triggers the fault, such as `BEFORE` (before a
            call into Shoal). If `point` is set, the fault is injected when a program reaches that
            point after the fault's start time.
    """

    text: str
    inject: Inject
    seconds: tuple[float, float]
    point: str | None = None


_NEXT: Final = "the next process to get a result or send data"

KINDS: Final = {
    "process": FaultKind("kill {host}, and restart it after {:g} s", _kill, (0.1, 10.0)),
    "all": FaultKind("cut the power of all hosts for {:g} s", _all, (0.1, 5.0)),
    "disk": FaultKind("{host} loses its disk, and restarts after {:g} s", _disk, (1.0, 10.0)),
    "pause": FaultKind("pause {host} for {:g} s", _pause, (0.5, 20.0)),
    "sleep": FaultKind("suspend {host} and its timers for {:g} s", _sleep, (2.0, 20.0)),
    "late process": FaultKind(
        f"kill {_NEXT}, and restart it after {{:g}} s", _kill, (0.1, 10.0), AFTER
    ),
    "late pause": FaultKind(f"pause {_NEXT} for {{:g}} s", _pause, (2.0, 20.0), AFTER),
    "early pause": FaultKind(
        "pause the next process to call Shoal for {:g} s", _pause, (2.0, 20.0), BEFORE
    ),
    "block": FaultKind("block the program on {host} for {:g} s", _block, (0.5, 10.0)),
    "cut": FaultKind("partition {host} from the other hosts for {:g} s", _cut, (0.5, 15.0)),
    "cut out": FaultKind("drop all packets from {host} for {:g} s", _cut_out, (0.5, 15.0)),
    "loss": FaultKind("lose, delay and duplicate packets for {:g} s", _loss, (2.0, 15.0)),
    "slow link": FaultKind("limit {host} to 128 kbit/s for {:g} s", _slow_link, (2.0, 15.0)),
    "slow disk": FaultKind("slow down the disk of {host} for {:g} s", _slow_disk, (1.0, 15.0)),
    "clock": FaultKind("offset the clock of {host} by {:+g} s", _clock, (-30.0, 30.0)),
    "answer": FaultKind(
        "partition the leader for {:g} s, between a write and its response", _answer, (2.0, 10.0)
    ),
    "response": FaultKind(
        "partition the next process to write for {:g} s, before it gets the response",
        _response,
        (3.5, 8.0),
    ),
    "request": FaultKind(
        "partition the next https:// client to write for {:g} s, and lose the write",
        _request,
        (3.5, 8.0),
        WRITING,
    ),
    "lag": FaultKind("let an https:// server fall behind for {:g} s", _lag, (2.0, 6.0)),
    "power": FaultKind("cut the power of {host} for {:g} s", _power, (0.1, 5.0)),
    "late power": FaultKind(f"cut the power of {_NEXT} for {{:g}} s", _power, (0.1, 5.0), AFTER),
    "sync power": FaultKind(
        "cut the power of the next host to sync its disk for {:g} s", _power, (0.1, 5.0), SYNCING
    ),
    "twice": FaultKind(
        "cut the power of {host}, and again while it recovers, for {:g} s in total",
        _twice,
        (1.0, 5.0),
    ),
    "terminate": FaultKind(
        "send SIGTERM to {host}, and restart it after {:g} s", _terminate, (2.0, 10.0)
    ),
    "reset": FaultKind("reset the TCP connections of {host}", _reset, (0.0, 0.0)),
    "watch": FaultKind(
        "let the watches of {host} fall behind for {:g} s, then cancel them", _watch, (1.0, 8.0)
    ),
}

#: The fault kinds that are planned for each minute, in addition to the others.
INDEPENDENT: Final = ("response", "slow link", "request", "lag")

#: `SECOND` lists the fault kinds that are injected while the cluster recovers from an earlier
#: fault. `FIRST` lists the kinds of those earlier faults.
SECOND: Final = ("power", "late power", "sync power", "twice", "terminate", "reset", "watch", "all")
FIRST: Final = tuple(kind for kind in KINDS if kind == "all" or kind not in (*SECOND, *INDEPENDENT))

#: The fault kinds that find the most bugs; the plan chooses each of these kinds three times as
#: often as any other kind in `FIRST`.
WORST: Final = ("late process", "late pause")
