"""Everything that fails in a cluster, and the plan of one run."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import TYPE_CHECKING

from attrs import frozen

from shoal.testing.holders import ENDS, GOES_ON, STOPS
from shoal.testing.sim.host import AFTER, BEFORE, Host

if TYPE_CHECKING:
    from shoal.testing.sim.world import World

Start = Callable[[Host], None]
Happen = Callable[["World", Host, float, Start], None]

#: The faults that find most.
WORST = ("late process", "late pause")

#: Seconds without faults at the beginning, but for one in every other run, and at the end.
CALM = (10.0, 30.0)


@frozen
class Fault:
    """Something fails, and works again after a while.

    Attributes:
        at: Seconds after the beginning of the run.
        kind: A key of `KINDS`.
        host: Where.
        seconds: For how long.
    """

    at: float
    kind: str
    host: str
    seconds: float

    def __str__(self) -> str:
        return KINDS[self.kind][0].format(self.seconds, host=self.host)

    def happen(self, world: World, start: Start) -> None:
        """Let it happen, and have it end in time."""
        KINDS[self.kind][1](world, world.hosts[self.host], self.seconds, start)


def plan(rng: Random, names: Sequence[str], seconds: float) -> list[Fault]:
    """Return what fails in a run of so many seconds."""
    faults: list[Fault] = []
    at = over = CALM[0] + rng.uniform(0.0, 5.0)
    # What a program does once, at its first start, may take a moment only.
    if at < seconds - CALM[1] and rng.random() < 0.5:
        first, lasts = 10 ** rng.uniform(-1.0, 1.0), rng.uniform(0.1, 10.0)
        faults.append(Fault(round(first, 3), rng.choice(WORST), rng.choice(names), round(lasts, 3)))
        over = max(over, first + lasts)
    while at < seconds - CALM[1]:
        kind = rng.choice([*KINDS, *WORST, *WORST])
        if kind == "disk" and at < over:  # all others have to have what it had
            at = over
            continue
        least, greatest = KINDS[kind][2]
        lasts = min(rng.uniform(least, greatest), seconds - CALM[1] - at)
        faults.append(Fault(round(at, 3), kind, rng.choice(names), round(lasts, 3)))
        if kind == "clock":  # its seconds are no time that passes
            lasts = 0.0
        over = max(over, at + lasts)
        if kind == "disk":
            at = over = over + 10.0
        else:  # the next one may begin meanwhile
            at = rng.choice((at + 0.2 * lasts, over))
        at += rng.choice((0.0, 2.0, 8.0, 20.0))
    return faults


def _process(world: World, host: Host, seconds: float, start: Start) -> None:
    if host.runs:
        world.tell(host.name, ENDS)
        world.kill(host)
        world.later(seconds, start, host)


def _disk(world: World, host: Host, seconds: float, start: Start) -> None:
    others = [other for other in world.programs() if other is not host]
    if all(other.runs for other in others):  # a majority has to stay
        _process(world, host, seconds, start)
        host.lose_disk()


def _all(world: World, _: Host, seconds: float, start: Start) -> None:
    for host in world.programs():
        _process(world, host, seconds, start)


def _pause(world: World, host: Host, seconds: float, _: Start) -> None:
    if host.runs:
        process = host.process
        host.pause()
        world.tell(host.name, STOPS)

        def resume() -> None:
            if host.process is process and not process.is_dead:
                host.resume()
                world.tell(host.name, GOES_ON)

        world.later(seconds, resume)


def _sleep(world: World, host: Host, seconds: float, start: Start) -> None:
    """Stop a machine with its clocks: the program's work goes on where it was."""
    if host.runs:
        world.loop.delay(host.process.application, seconds)
        _pause(world, host, seconds, start)


def _late(fault: Happen) -> Happen:
    """Return a fault that waits for the worst moment: a call is done, and nobody has heard."""

    def wait(world: World, _: Host, seconds: float, start: Start) -> None:
        world.ambushes[AFTER] = _ambush(world, fault, seconds, start)

    return wait


def _early(world: World, _: Host, seconds: float, start: Start) -> None:
    """Stop who is about to call: it has looked whether it may, and does it much later."""
    world.ambushes[BEFORE] = _ambush(world, _pause, seconds, start)


def _ambush(
    world: World, fault: Happen, seconds: float, start: Start
) -> Callable[[Host, str], None]:
    def strike(host: Host, where: str) -> None:
        if (left := min(seconds, world.calm - world.network.now)) > 0:
            world.tell(host.name, f"is hit {where}")
            fault(world, host, left, start)

    return strike


def _block(world: World, host: Host, seconds: float, _: Start) -> None:
    if host.runs:
        process = host.process
        process.application.busy_until = world.network.now + seconds
        world.tell(host.name, STOPS)

        def go_on() -> None:
            if host.process is process and not process.is_dead:
                world.tell(host.name, GOES_ON)

        world.later(seconds, go_on)


def _cut(world: World, host: Host, seconds: float, _: Start) -> None:
    world.isolate(host)
    world.later(seconds, world.network.heal)


def _cut_out(world: World, host: Host, seconds: float, _: Start) -> None:
    for name in host.members:
        for other in world.members:
            if other not in host.members:
                world.network.cut(name, other)
    world.later(seconds, world.network.heal)


def _loss(world: World, _: Host, seconds: float, __: Start) -> None:
    network = world.network
    usual = network.latency
    network.conditions(loss=0.2, reordering=0.3, duplication=0.1, latency=(0.005, 0.05))
    calm = {"loss": 0.0, "reordering": 0.0, "duplication": 0.0}
    world.later(seconds, lambda: network.conditions(latency=usual, **calm))


def _slow_disk(world: World, host: Host, seconds: float, _: Start) -> None:
    host.disk_delay = 0.5
    world.later(seconds, lambda: setattr(host, "disk_delay", 0.0))


def _clock(world: World, host: Host, seconds: float, _: Start) -> None:
    def set_to(ahead: float) -> None:
        host.clock = host.process.clock = ahead

    set_to(seconds)
    world.later(world.calm - world.network.now, set_to, 0.0)


def _answer(world: World, host: Host, seconds: float, _: Start) -> None:
    """Cut off the server that executes the next write, before it answers."""
    del host

    def lose(server: str) -> bool:
        world.on_write = lambda _: False
        left = min(seconds, world.calm - world.network.now)
        if left > 0 and server in world.members:
            world.isolate(world.members[server].host)
            world.later(left, world.network.heal)
        return left > 0

    world.on_write = lose


#: The words for each fault, what it does, and the least and the greatest seconds that it lasts.
KINDS: dict[str, tuple[str, Happen, tuple[float, float]]] = {
    "process": ("{host} is killed, and back after {:g} s", _process, (0.1, 10.0)),
    "all": ("all are killed, and back after {:g} s", _all, (0.1, 5.0)),
    "disk": ("{host} loses its disk, and is back after {:g} s", _disk, (1.0, 10.0)),
    "pause": ("{host} stands still for {:g} s", _pause, (0.5, 20.0)),
    "sleep": (
        "{host} sleeps for {:g} s with all its timers, and then goes on where it was",
        _sleep,
        (2.0, 20.0),
    ),
    "late process": (
        "whoever gets the next result is killed before, and back after {:g} s",
        _late(_process),
        (0.1, 10.0),
    ),
    "late pause": (
        "whoever gets the next result stands still before, for {:g} s",
        _late(_pause),
        (2.0, 20.0),
    ),
    "early pause": ("whoever calls next stands still before, for {:g} s", _early, (2.0, 20.0)),
    "block": ("{host} computes for {:g} s without `await`", _block, (0.5, 10.0)),
    "cut": ("{host} is cut off for {:g} s", _cut, (0.5, 15.0)),
    "cut out": ("{host} can't send for {:g} s", _cut_out, (0.5, 15.0)),
    "loss": ("packets are lost and delayed for {:g} s", _loss, (2.0, 15.0)),
    "slow disk": ("{host} has a slow disk for {:g} s", _slow_disk, (1.0, 15.0)),
    "clock": ("{host} has its clock set to {:+g} s", _clock, (-30.0, 30.0)),
    "answer": (
        "the leader is cut off between a write and its answer, for {:g} s",
        _answer,
        (2.0, 10.0),
    ),
}
