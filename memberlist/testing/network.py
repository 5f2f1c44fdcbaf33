"""The simulator's core: named state machines, a virtual clock, faulty links and one event queue.

This module simulates time, links and paused processes. The module depends only on the sans-I/O
interface of the state machines, and not on the membership protocol.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from difflib import get_close_matches
from heapq import heappop, heappush
from math import inf, isnan
from random import Random
from typing import Any

from memberlist.callbacks import is_true

# --- network kernel

Action = Callable[..., object]


def nearest(word: str, words: Iterable[str]) -> str:
    """Return a hint for an error message, suggesting the item of `words` closest to `word`.

    If no item is similar to `word`, the hint lists the valid names instead.
    """
    known = [each for each in words if not each.startswith("_")]
    found = get_close_matches(word, known, 1, 0.5)
    return (
        f"; did you mean {found[0]!r}?" if found else f"; valid names: {', '.join(known) or 'none'}"
    )


def check_span(seconds: tuple[float, float], name: str) -> None:
    match seconds:
        case (int() | float() as least, int() | float() as greatest) if 0 <= least <= greatest:
            return
    raise ValueError(f"{name} must be (minimum, maximum) in seconds, not {seconds!r}")


def check_kind(kind: type) -> None:
    if not isinstance(kind, type):
        raise TypeError(f"kind must be an event class, not {kind!r}")


class Link:
    """One direction of a throttled host's connection to the network: a queue that drains at `rate`.

    Attributes:
        rate: Bytes per second; infinite once the limit is removed.
        queue_time: The seconds that a full queue takes to drain.
        bytes: The number of bytes that the link has accepted.
        idle_at: When the queue will be empty.
    """

    def __init__(self) -> None:
        self.rate = self.queue_time = inf
        self.bytes = 0
        self.idle_at = 0.0

    def take(self, size: int, now: float) -> float:
        """Queue `size` bytes, and return the time at which the last of them leaves."""
        self.bytes += size
        self.idle_at = max(self.idle_at, now) + size / self.rate
        return self.idle_at


class Network:
    """Named state machines, a virtual clock, faulty links and one queue of scheduled calls.

    A state machine is any object with `poll`, `next_timeout`, `handle_timeout` and input methods
    that take `now` as their last positional argument. For each unpaused state machine with a
    deadline, the queue holds a timer that fires at or before the deadline. The simulator therefore
    never scans all state machines for the next deadline. A subclass handles outputs in `route`, and
    may override `stepped` to inspect a state machine after each input.

    Attributes:
        rng: The only source of randomness. Each state machine's random generator is seeded from
            `rng`.
        now: Virtual seconds since the start.
        machines: The running state machines by name, including paused state machines.
        latency: Minimum and maximum time in seconds that a packet takes, without extra delays.
        buffer: Maximum number of inputs buffered for a paused state machine. Further inputs are
            dropped, as when a socket's buffer is full. An input that is buffered with `held(...,
            lossy=False)`, such as stream data, is never dropped.
        watched: Whether `stepped` is called after each input.
        links: The outgoing and the incoming link of each host that was ever throttled.
    """

    def __init__(self, seed: int, *, latency: tuple[float, float], buffer: int) -> None:
        if seed is None:
            raise TypeError("seed must be a number, so that the run can be repeated")
        check_span(latency, "latency")
        self.rng = Random(seed)
        self._random = self.rng.random
        self.now = 0.0
        self.machines: dict[str, Any] = {}
        self.latency = latency
        self.buffer = buffer
        self.watched = True
        self._loss = self._duplication = self._reordering = 0.0
        self._cuts: set[tuple[str, str]] = set()
        self._sides: dict[str, int] = {}
        self._slow: dict[str, float] = {}
        self._delayed_until: dict[str, float] = {}
        self.links: dict[str, tuple[Link, Link]] = {}
        self._faulty = False  # Invariant: True if any of the six faults above, or a pause, is set.
        # Each entry is (time, counter, action, name, what, args). The counter orders entries with
        # equal times.
        self._queue: list[tuple[float, int, Action, str, Any, Any]] = []
        self._count = 0
        # The time of each state machine's current timeout entry in the queue; `inf` if it has none.
        self._armed: dict[str, float] = {}
        # For `fast_forward`: the least time between timers, and when each node's next may fire.
        self._slack = 0.0
        self._ready: dict[str, float] = {}
        self._held: dict[str, deque[tuple[Action, tuple[Any, ...]]]] = {}
        self._stopped: set[str] = set()
        # The name of every state machine that was ever started, in order.
        self._entered: dict[str, None] = {}
        #: An optional callback that receives the node's name, the kind and the fields of each
        #: simulation event. `Tracer` sets this callback.
        self.witness: Callable[[str, str, dict[str, Any]], object] | None = None

    def route(self, name: str, output: Any) -> None:
        """Handle one output of the state machine `name`."""
        raise NotImplementedError

    def stepped(self, name: str, machine: Any) -> None:
        """Do nothing; a subclass can override this hook to inspect a state machine.

        The hook is called each time that a state machine has handled an input, unless the attribute
        `watched` is false.
        """

    def disturb(self, *names: str) -> None:
        """Handle a fault that affects the named state machines.

        This method is a hook for subclasses. The default implementation does nothing.
        """

    def size_of(self, packet: Any) -> int:
        """Return the size in bytes of the first argument of a call that `send` delivers."""
        return sum(map(len, packet)) if isinstance(packet, tuple) else len(packet)

    def tell(self, name: str, kind: str, **fields: Any) -> None:
        """Report a simulation event to the observer callback `self.witness`, if one is set."""
        if self.witness is not None:
            self.witness(name, kind, fields)

    def expect(self, *names: str, running: bool = False) -> None:
        """Check that each name belongs to a node that was started.

        If `running` is true, also check that each node is currently running.

        Raises:
            ValueError: A name is unknown, or `running` is true and a node has crashed. For an
                unknown name, the message suggests a similar known name, if there is one.
        """
        for name in names:
            if name not in self._entered:
                raise ValueError(f"no node is named {name!r}{nearest(name, self._entered)}")
            if running and name not in self.machines:
                raise ValueError(f"{name} has crashed: call `restart` first")

    def expect_input(self, name: str, machine: Any, method: str) -> None:
        """Check that `machine` has an input method called `method`.

        `name` is the state machine's name in the simulation, and is used in the error message.

        Raises:
            AttributeError: There is no such method. The message suggests a correction.
        """
        if callable(getattr(machine, method, None)):
            return
        kind, hint = type(machine).__name__, nearest(method, dir(machine))
        if hasattr(machine, method):
            hint = f"; {method!r} is an attribute: read `machine({name!r}).{method}`"
        raise AttributeError(f"{name} (a {kind}) has no input method {method!r}{hint}")

    def conditions(
        self,
        *,
        latency: tuple[float, float] | None = None,
        loss: float | None = None,
        duplication: float | None = None,
        reordering: float | None = None,
    ) -> None:
        """Change the conditions of all links from now on; None leaves a condition as it is.

        Args:
            latency: Minimum and maximum time in seconds that a packet takes, without extra delays.
            loss: Probability that a packet is lost.
            duplication: Probability that a packet arrives twice.
            reordering: Probability that a packet gets an extra delay of up to nine times the
                maximum latency, so that later packets can overtake it.

        Raises:
            ValueError: A probability is not between 0 and 1, or `latency` is not a valid (minimum,
                maximum) pair.
        """
        chances = {"loss": loss, "duplication": duplication, "reordering": reordering}
        for name, chance in chances.items():
            if chance is not None and not 0 <= chance <= 1:
                raise ValueError(f"{name} must be a probability from 0 to 1, not {chance}")
        if latency is not None:
            check_span(latency, "latency")
        self.latency = self.latency if latency is None else latency
        self._loss = self._loss if loss is None else loss
        self._duplication = self._duplication if duplication is None else duplication
        self._reordering = self._reordering if reordering is None else reordering
        self._update_faulty()

    def cut(self, source: str, to: str) -> None:
        """Cut the link from `source` to `to`; the other direction stays as it is."""
        self.expect(source, to)
        self._cuts.add((source, to))
        self.tell(source, "cut", to=to)
        self.disturb(source, to)
        self._update_faulty()

    def partition(self, *groups: Iterable[str]) -> None:
        """Cut all links between the groups; nodes that are in no group form one more group.

        The new partition replaces any earlier partition.
        """
        sides = {name: side for side, group in enumerate(groups, 1) for name in group}
        self.expect(*sides)
        self.disturb(*self.machines)
        self._sides = sides
        self.tell("", "parted", sides=dict(sides))
        self._update_faulty()

    def heal(self) -> None:
        """Restore all links that `cut` or `partition` has cut."""
        self._cuts.clear()
        self._sides.clear()
        self.tell("", "healed")
        self._update_faulty()

    def slow(self, name: str, seconds: float) -> None:
        """Set the extra delay of all packets to and from `name`; 0 removes the delay."""
        self.expect(name)
        self._slow[name] = seconds
        self.disturb(name)
        self._slow = {other: extra for other, extra in self._slow.items() if extra > 0}
        self._update_faulty()

    def delay(self, name: str, seconds: float) -> None:
        """Let no packet that is sent to `name` from now on arrive within the next `seconds`."""
        self.expect(name)
        if not 0 <= seconds < inf:
            raise ValueError(f"seconds must be finite and not negative, not {seconds}")
        self._delayed_until[name] = max(self.now + seconds, self._delayed_until.get(name, 0.0))
        self.disturb(name)

    def _end_delays(self) -> None:
        """Run until the delayed packets have arrived."""
        if (end := max(self._delayed_until.values(), default=0.0)) > self.now:
            self.run(end - self.now)
        self._delayed_until.clear()

    def throttle(self, name: str, rate: float | None, *, queue_size: int = 1 << 18) -> None:
        """Limit the bandwidth of a host. All of its peers share one queue in each direction.

        Args:
            name: The host.
            rate: Bytes per second in each direction; None removes the limit.
            queue_size: A packet is dropped if it finds this many bytes queued. Streams share the
                link, and keep the queue half full.

        Raises:
            ValueError: `rate` or `queue_size` is not positive.
        """
        self.expect(name)
        if not ((rate is None or rate > 0) and 0 < queue_size < inf):
            raise ValueError(f"rate and queue_size must be positive, not {rate} and {queue_size}")
        if rate is None and name not in self.links:
            return
        self.disturb(name)
        for link in self.links.setdefault(name, (Link(), Link())):
            link.rate = rate or inf
            link.queue_time = queue_size / link.rate or inf

    def path(self, source: str, to: str) -> list[Link]:
        """Return the throttled links between two hosts."""
        ends = enumerate((source, to) if source != to else ())
        return [self.links[name][way] for way, name in ends if name in self.links]

    def queue_packet(self, path: list[Link], size: int) -> float | None:
        """Queue a packet on `path`; return when it leaves, or None if a queue is full."""
        if any(link.idle_at - self.now >= link.queue_time for link in path):
            return None
        return max([self.now, *(link.take(size, self.now) for link in path)])

    def queue_segment(self, path: list[Link], size: int) -> tuple[int, float, float]:
        """Queue the first of a stream's `size` unsent bytes on `path`, which must not be empty.

        Returns:
            How many bytes were queued, when they leave, and when the stream may queue more.
        """
        fitting = min(link.rate * min(0.02, link.queue_time / 8) for link in path)
        size = int(min(size, max(1460, fitting)))
        leaves = max(link.take(size, self.now) for link in path)
        # As in TCP's slow start, a stream sends at most twice as fast as its data is acknowledged.
        paced = self.now + size / min(link.rate for link in path) / 2
        return size, leaves, max(paced, *(link.idle_at - link.queue_time / 2 for link in path))

    def pause(self, name: str, *, timers: bool = False) -> None:
        """Pause a state machine, and queue up to `self.buffer` inputs until it resumes.

        Args:
            name: The state machine's name. Pausing a paused state machine has no effect.
            timers: Whether the state machine's timers keep firing during the pause. If True, only
                its other inputs and its outgoing packets are delayed, as in the Lifeguard paper's
                experiments. If False, the state machine behaves like a stopped process, and handles
                its timeouts late when it resumes.
        """
        self.expect(name, running=True)
        if name not in self._held:
            self._held[name] = deque()
            self.tell(name, "paused")
            self.disturb(name)
            if not timers:
                self._stopped.add(name)
            self._update_faulty()

    def is_paused(self, name: str) -> bool:
        """Return whether a state machine is paused."""
        return name in self._held

    def resume(self, name: str) -> None:
        """Resume a paused state machine: fire its overdue timers, then deliver buffered inputs."""
        self.expect(name)
        held = self._held.pop(name, None)
        if held is None:
            return
        self.tell(name, "resumed")
        self._update_faulty()
        if name in self._stopped:
            self._stopped.remove(name)
            self.give(name, "handle_timeout", ())
        for function, args in held:
            function(*args)

    def held(self, name: str, function: Action, *args: Any, lossy: bool = True) -> bool:
        """Return whether `name` is paused; if so, queue `function(*args)` until `name` resumes.

        `self.buffer` is the capacity of the queue. If `lossy` is true and the queue is full, the
        call is dropped, like a datagram. With `lossy=False`, which suits stream data, the call is
        always queued.
        """
        waiting = self._held.get(name)
        if waiting is None:
            return False
        if not lossy or len(waiting) < self.buffer:
            waiting.append((function, args))
        return True

    def reaches(self, source: str, to: str) -> bool:
        """Return whether the link from `source` to `to` is free of cuts and partitions."""
        sides = self._sides
        return (source, to) not in self._cuts and sides.get(source, 0) == sides.get(to, 0)

    def loses(self) -> bool:
        """Decide at random, using the configured loss probability, whether a packet is lost."""
        return self._loss > 0.0 and self.rng.random() < self._loss

    def lag(self, source: str, to: str) -> float:
        """Return a random latency in seconds for one packet from `source` to `to`."""
        low, high = self.latency
        seconds = low + (high - low) * self._random()
        if self._faulty:
            if self._reordering and self._random() < self._reordering:
                seconds += 9 * high * self._random()
            seconds += self._slow.get(source, 0.0) + self._slow.get(to, 0.0)
        if to in self._delayed_until:
            seconds = max(seconds, self._delayed_until[to] - self.now)
        return seconds

    def at(
        self, time: float, action: Action, name: str, what: Any = None, args: Any = None
    ) -> None:
        """Schedule the call `action(name, what, args)` for the virtual time `time`, in seconds."""
        self._count += 1
        heappush(self._queue, (time, self._count, action, name, what, args))

    def send(self, source: str, to: str, method: str, args: tuple[Any, ...]) -> None:
        """Send a packet from the host `source` to the host `to`.

        When the packet arrives, the method named `method` of the recipient's state machine is
        called with `args` and the current time. The packet may be lost or duplicated.
        """
        if self._faulty and self.held(source, self.send, source, to, method, args):
            return
        if not (self.links and (path := self.path(source, to)) and self.reaches(source, to)):
            self._transmit(source, to, (method, args))
        elif (at := self.queue_packet(path, self.size_of(args[0]))) is not None:
            self.at(at, self._transmit, source, to, (method, args))
        else:
            self.tell(source, "sent", to=to, method=method, args=args, arrives=None)

    def _transmit(self, source: str, to: str, call: tuple[str, tuple[Any, ...]]) -> None:
        (method, args), copies = call, 1
        if self._faulty:
            if not self.reaches(source, to) or self.loses():
                self.tell(source, "sent", to=to, method=method, args=args, arrives=None)
                return
            if self._duplication and self.rng.random() < self._duplication:
                copies = 2
        for _ in range(copies):
            self._count += 1
            at = self.now + self.lag(source, to)
            heappush(self._queue, (at, self._count, self.give, to, method, args))
            if self.witness is not None:
                self.tell(source, "sent", to=to, method=method, args=args, arrives=at)

    def enter(self, name: str, machine: Any) -> None:
        """Start a state machine under `name`, which must not belong to a running state machine."""
        assert name not in self.machines, f"{name} is already running"
        self.machines[name] = machine
        self._entered[name] = None
        self._armed[name] = inf
        self.tell(name, "started")
        self.pump(name)

    def remove(self, name: str) -> Any:
        """Remove the state machine `name` from the network immediately, and return it.

        Any inputs that were queued while the state machine was paused are discarded.
        """
        self._held.pop(name, None)
        self._stopped.discard(name)
        del self._armed[name]
        self.tell(name, "ended")
        return self.machines.pop(name)

    def give(self, name: str, method: str, args: tuple[Any, ...], **options: Any) -> Any:
        """Call `method` on the state machine `name`, handle the outputs, and return the result.

        If the state machine is paused, the call is buffered, or dropped if the buffer is full. The
        result is None if the state machine is paused or is not running.
        """
        if self._held and self.held(name, lambda: self.give(name, method, args, **options)):
            return None
        machine = self.machines.get(name)
        if machine is None:
            return None
        handle = getattr(machine, method)(*args, self.now, **options)
        self.pump(name)
        return handle

    def pump(self, name: str) -> None:
        """Pass a state machine's pending outputs to `route`, then schedule its next timeout."""
        machine = self.machines[name]
        while (output := machine.poll()) is not None:
            if self.witness is not None:
                self.witness(name, "put out", {"output": output})
            self.route(name, output)
        self._arm(name, machine)
        if self.watched:
            self.stepped(name, machine)
        if self.witness is not None:
            self.witness(name, "stepped", {})

    def _arm(self, name: str, machine: Any) -> None:
        due = machine.next_timeout()
        if due is not None and self._slack:
            due = max(due, self._ready.get(name, due))
        if due is not None and due < self._armed.get(name, -inf):
            self._armed[name] = due = max(due, self.now)
            self._count += 1
            heappush(self._queue, (due, self._count, self._expire, name, due, None))

    def run(self, seconds: float) -> None:
        """Run the simulation for `seconds` of virtual time."""
        if not isinstance(seconds, (int, float)) or isnan(seconds):
            raise ValueError(f"seconds must be a number, not {seconds!r}")
        end = max(self.now, self.now + seconds)
        queue = self._queue
        while queue and queue[0][0] <= end:
            self.now, _, action, name, what, args = heappop(queue)
            action(name, what, args)
        self.now = end

    def fast_forward(self, seconds: float, slack: float = 0.4) -> None:
        """Run for `seconds` at a lower cost: a node's timers fire at least `slack` seconds apart.

        A timer is thus at most `slack` late, as on a busy host, and fewer heartbeats are sent.
        """
        self._slack = slack
        try:
            self.run(seconds)
        finally:
            self._slack = 0.0
            self._ready.clear()
        for name, machine in self.machines.items():
            self._arm(name, machine)
        self.run(0.0)

    def run_until(
        self, condition: Callable[[], bool], within: float, *, every: float = 0.1
    ) -> bool:
        """Advance virtual time until `condition()` is true or `within` seconds have passed.

        Returns:
            Whether the condition became true. The condition is checked at intervals of `every`
            seconds.
        """
        end = self.now + within
        while not is_true(holds := condition(), "condition") and self.now < end:
            self.run(min(every, end - self.now))
        return holds

    def _expire(self, name: str, at: float, _: None) -> None:
        if self._armed.get(name) != at:  # The entry is stale: superseded, or its node has crashed.
            return
        self._armed[name] = inf
        if name in self._stopped:
            return
        machine = self.machines[name]
        due = machine.next_timeout()
        if due is not None and due <= at:
            self._ready[name] = at + self._slack
            machine.handle_timeout(at)
            self.pump(name)
        else:  # The deadline moved since it was armed.
            self._arm(name, machine)

    def _update_faulty(self) -> None:
        chances = self._loss or self._duplication or self._reordering
        self._faulty = bool(chances or self._cuts or self._sides or self._slow or self._held)


# --- end of the network kernel
