"""One life of one server: the machine on its own clock, and the application above it.

Owns what a driver owns between the network and the machine. Knows nothing of the cluster.
"""

from __future__ import annotations

from random import Random
from typing import Any, Protocol
from zlib import crc32

from attrs import frozen

from raft.config import Config
from raft.stored import Stored
from raft.wal.streaming import SnapshotFiles


@frozen(kw_only=True)
class Birth:
    """The argument of a factory, which makes one server's machine.

    Attributes:
        name: The server's id.
        config: Its settings.
        rng: Its own random numbers.
        now: The present time on its own clock.
        stored: The state on its disk.
        snapshots: Its snapshot files, if the cluster streams snapshots.
    """

    name: str
    config: Config
    rng: Random
    now: float
    stored: Stored
    snapshots: SnapshotFiles | None = None


class Application(Protocol):
    """The application that committed entries are applied to; it must be deterministic.

    The simulator compares the results of `apply` between servers, and after each batch of entries
    an attribute `digest`, if there is one. An application whose `apply` returns nothing should have
    it: otherwise a snapshot that lacks something goes unnoticed.
    """

    def apply(self, index: int, payload: bytes) -> object:
        """Apply one command, and return the answer for its client, the same on every server."""

    def snapshot(self) -> bytes:
        """Return the whole state."""

    def restore(self, data: bytes) -> None:
        """Replace the state by one that `snapshot` returned."""


class Journal:
    """The default application of a cluster: it remembers the commands that it applied.

    A composite applies entries by itself and makes its own snapshots. A journal can't read these,
    so that it has no checksum from then on.

    Attributes:
        count: How many commands it has seen.
        digest: A checksum of all of them, in order; None if it has not seen all.
        recent: The commands since the last restore.
    """

    __slots__ = ("count", "digest", "recent")

    def __init__(self) -> None:
        self.count = 0
        self.digest: int | None = 0
        self.recent: list[bytes] = []

    def apply(self, _: int, payload: bytes) -> None:
        """Remember a command."""
        self.count += 1
        if self.digest is not None:
            self.digest = crc32(payload, self.digest)
        self.recent.append(payload)

    def snapshot(self) -> bytes:
        """Return the state: twelve bytes, and as many more as there were commands, up to 500.

        Raises:
            ValueError: It does not know the state, because a composite keeps it.
        """
        if self.digest is None:
            raise ValueError(
                "the state machine under test holds the state, so it must take its own snapshots"
            )
        head = self.count.to_bytes(8, "big") + self.digest.to_bytes(4, "big")
        return head + bytes(min(self.count, 500))

    def restore(self, data: bytes) -> None:
        """Restore a state; one that a composite made leaves the journal without a checksum."""
        self.recent = []
        count = int.from_bytes(data[:8], "big")
        if data[12:] == bytes(min(count, 500)) and len(data) >= 12:
            self.count = count
            self.digest = int.from_bytes(data[8:12], "big")
        else:
            self.count, self.digest = 0, None


class Clock:
    """A server's monotonic clock: it may run fast or slow, but never back.

    Attributes:
        rate: Its seconds for each second of the simulation.
    """

    __slots__ = ("_local", "_shared", "rate")

    def __init__(self, origin: float = 0.0) -> None:
        self.rate = 1.0
        self._shared = 0.0
        self._local = origin

    def local(self, shared: float) -> float:
        """Return what it shows at a time of the simulation."""
        return self._local + (shared - self._shared) * self.rate

    def shared(self, local: float) -> float:
        """Return when it shows `local`."""
        return self._shared + (local - self._local) / self.rate

    def set_rate(self, rate: float, now: float) -> None:
        """Run at another rate from `now` on."""
        self._local, self._shared, self.rate = self.local(now), now, rate


class Host:
    """The process of one server, from one start to its end. The kernel treats it as the machine.

    Attributes:
        name: The server's id.
        life: Number of the start, over all servers.
        machine: The machine that the factory made.
        application: The application that its entries are applied to.
        applied: Index up to which they are applied.
        restored: Index of the stored snapshot, until the machine has reported it; else 0.
        clock: Its clock, which outlives it.
        is_over: Whether it crashed: nothing comes out of it any more.
        is_busy: Whether its outputs are fetched later.
        is_writing: Whether its disk syncs.
        is_late: Whether its machine was still due after it had handled its timeout.
        fuse: Number of outputs after which it crashes; 0 is never.
    """

    def __init__(
        self, name: str, life: int, machine: Any, application: Application, clock: Clock
    ) -> None:
        self.name = name
        self.life = life
        self.machine = machine
        self.application = application
        self.applied = self.restored = 0
        self.clock = clock
        self.is_over = self.is_busy = self.is_writing = self.is_late = False
        self.fuse = 0

    def poll(self) -> Any:
        """Return the machine's next output, unless its process is over."""
        return None if self.is_over else self.machine.poll()

    def next_timeout(self) -> float | None:
        """Return when the machine is due, in the simulation's time."""
        due: float | None = self.machine.next_timeout()
        return None if due is None else self.clock.shared(due)

    def handle_timeout(self, now: float) -> None:
        """Let the machine do what is due."""
        local = self.clock.local(now)
        due = self.machine.next_timeout()
        if due is not None and due > local and self.clock.shared(due) <= now:
            local = due  # The conversion to the shared time and back was rounded.
        self.machine.handle_timeout(local)
        due = self.machine.next_timeout()
        self.is_late = due is not None and due <= local

    def receive(self, message: Any, now: float) -> None:
        """Pass the machine a message."""
        self.machine.receive(message, self.clock.local(now))

    def persisted(self, seq: int, now: float) -> None:
        """Report to the machine that a `Persist` is durable."""
        self.machine.persisted(seq, self.clock.local(now))

    def command(self, method: str, args: tuple[Any, ...], now: float, **options: Any) -> Any:
        """Call one of the machine's other inputs."""
        return getattr(self.machine, method)(*args, self.clock.local(now), **options)
