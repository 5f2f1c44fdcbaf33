"""One process of a simulated server: its sans-I/O state machine, its clock and its application.

`Host` passes inputs from the simulated network to the state machine, and converts between
simulation time and the server's clock.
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
    """The arguments for creating a simulated server's state machine.

    `Cluster` passes a `Birth` to the `make` function that the cluster was given.

    Attributes:
        name: The server's ID.
        config: The server's settings.
        rng: The server's random number generator.
        now: The current time on the server's clock.
        stored: The state on the server's disk.
        snapshots: The server's snapshot files, if the cluster streams snapshots.
        storage: The server's disk as a storage, to pass as `storage=` and to `server_id`. The
            simulator writes the `Persist`s that `poll` returns, so the server must not call `pump`.
        upgraded: Whether a `Redeploy` step has moved the server to the new release.
    """

    name: str
    config: Config
    rng: Random
    now: float
    stored: Stored
    snapshots: SnapshotFiles | None = None
    storage: Any = None
    upgraded: bool = False


class Application(Protocol):
    """A deterministic application, to which the simulator applies committed entries.

    After each command, the simulator compares the result and `state_digest()` between servers. An
    attribute `digest` can replace that method. Without either, unequal snapshots give a warning.
    """

    def apply(self, index: int, payload: bytes) -> object:
        """Apply one command and return its result, which must be the same on every server."""

    def snapshot(self) -> bytes:
        """Return the application's whole state, serialized as bytes."""

    def restore(self, data: bytes) -> None:
        """Replace the application's state with `data`, which the `snapshot` method produced."""


class Journal:
    """The default application of each simulated server; it records the applied commands.

    A test may instead run its own state machine, which wraps `Raft`, applies entries and takes its
    own snapshots. A `Journal` cannot parse those snapshots, so restoring one of them sets the
    journal's `digest` to None.

    Attributes:
        count: Number of commands applied.
        digest: A checksum of all commands, in order; None after the journal has restored a snapshot
            that it cannot read.
        recent: The commands that were applied since the last call of `restore`.
    """

    __slots__ = ("count", "digest", "recent")

    def __init__(self) -> None:
        self.count = 0
        self.digest: int | None = 0
        self.recent: list[bytes] = []

    def apply(self, _: int, payload: bytes) -> None:
        """Count the command, update the checksum `digest`, and append `payload` to `recent`."""
        self.count += 1
        if self.digest is not None:
            self.digest = crc32(payload, self.digest)
        self.recent.append(payload)

    def snapshot(self) -> bytes:
        """Return a snapshot that holds the command count and the checksum of the commands.

        `count` and `digest` take 12 bytes, and are followed by `min(count, 500)` zero bytes of
        padding.

        Raises:
            ValueError: `digest` is None, because `restore` was given a snapshot that a `Journal`
                did not create.
        """
        if self.digest is None:
            raise ValueError(
                "the state machine under test holds the state, so it must take its own snapshots"
            )
        head = self.count.to_bytes(8, "big") + self.digest.to_bytes(4, "big")
        return head + bytes(min(self.count, 500))

    def restore(self, data: bytes) -> None:
        """Restore the state from a snapshot.

        If `data` does not have the format of a `Journal` snapshot, the command count (`count`)
        becomes 0 and the checksum (`digest`) becomes None.
        """
        self.recent = []
        count = int.from_bytes(data[:8], "big")
        if data[12:] == bytes(min(count, 500)) and len(data) >= 12:
            self.count = count
            self.digest = int.from_bytes(data[8:12], "big")
        else:
            self.count, self.digest = 0, None


class Clock:
    """A server's monotonic clock, which may run fast or slow, but never backwards.

    Attributes:
        rate: The number of seconds by which the clock advances in one simulated second.
    """

    __slots__ = ("_local", "_shared", "rate")

    def __init__(self, origin: float = 0.0) -> None:
        self.rate = 1.0
        self._shared = 0.0
        self._local = origin

    def local(self, shared: float) -> float:
        """Return the clock's reading at a simulation time."""
        return self._local + (shared - self._shared) * self.rate

    def shared(self, local: float) -> float:
        """Return the simulation time at which this clock shows the time `local`."""
        return self._shared + (local - self._local) / self.rate

    def set_rate(self, rate: float, now: float) -> None:
        """Change the clock's rate to `rate`, starting at the simulation time `now`."""
        self._local, self._shared, self.rate = self.local(now), now, rate


class Host:
    """One process of a server, from start to crash. `Network` calls its methods.

    Attributes:
        name: The server's ID.
        life: Identifies this process. The cluster numbers all processes in the order in which they
            start.
        machine: The sans-I/O state machine: a `Raft`, or a custom object that wraps a `Raft`.
        application: The application that committed entries are applied to.
        applied: The index of the last log entry that the application has applied.
        restored: The log index of the snapshot from which the application was restored at startup;
            0 if the application was not restored from a snapshot. The value is reset to 0 at the
            process's first `SnapshotInstalled` event, which may report that same snapshot.
        clock: The server's clock, which survives restarts.
        is_over: Whether the process has crashed, and so produces no more outputs.
        is_busy: Whether the simulator is delaying its next poll of the state machine's outputs.
        is_writing: Whether a disk sync is in progress.
        is_late: Whether a timer was still due immediately after the last `handle_timeout`. Such a
            timer would make a real driver spin, so the invariant checker reports a violation of the
            rule `busy`.
        fuse: A countdown to a scheduled crash, in outputs of the state machine; 0 if no crash is
            scheduled.
        write_fuse: The same countdown, in `Persist`s.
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
        self.fuse = self.write_fuse = 0

    def poll(self) -> Any:
        """Return the state machine's next output; None if there is none or the process crashed."""
        return None if self.is_over else self.machine.poll()

    def next_timeout(self) -> float | None:
        """Return the state machine's next timeout, in simulation time."""
        due: float | None = self.machine.next_timeout()
        return None if due is None else self.clock.shared(due)

    def handle_timeout(self, now: float) -> None:
        """Fire the state machine's due timers."""
        local = self.clock.local(now)
        due = self.machine.next_timeout()
        if due is not None and due > local and self.clock.shared(due) <= now:
            local = due  # Correct the rounding error of the conversion to simulation time and back.
        self.machine.handle_timeout(local)
        due = self.machine.next_timeout()
        self.is_late = due is not None and due <= local

    def receive(self, message: Any, now: float) -> None:
        """Deliver a Raft message to the state machine."""
        self.machine.receive(message, self.clock.local(now))

    def persisted(self, seq: int, now: float) -> None:
        """Notify the simulated server that its write number `seq` (a `Persist`) is durable."""
        self.machine.persisted(seq, self.clock.local(now))

    def command(self, method: str, args: tuple[Any, ...], now: float, **options: Any) -> Any:
        """Call the state machine method named `method` with `args` and the server's local time."""
        return getattr(self.machine, method)(*args, self.clock.local(now), **options)
