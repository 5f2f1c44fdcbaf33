"""A custom service on Raft: a counter that is replicated across several servers.

`Tally` is the application, and `raft.statemachine` replicates it. You supply only a transport and
storage; see `zeromq_sqlite.py`. In this example the simulator supplies both, and `test_counter.py`
runs `Counter` under random faults.
"""

from __future__ import annotations

from raft.statemachine import InlineStateMachine, Settings
from raft.testing import Birth


class Tally:
    """The state. The same commands produce the same total on every server."""

    def __init__(self) -> None:
        self.total = 0

    def apply(self, _: int, command: bytes) -> bytes:
        """Add an amount, and return the new total to the client."""
        self.total += int(command)
        return b"%d" % self.total

    def query(self, _: bytes) -> bytes:
        """Return the total."""
        return b"%d" % self.total

    def snapshot(self) -> bytes:
        """Return the whole state."""
        return b"%d" % self.total

    def restore(self, data: bytes) -> None:
        """Replace the state."""
        self.total = int(data)


class Counter(InlineStateMachine):
    """One simulated server: `submit(b"5", now)` adds to the total, and `query(b"", now)` reads it.

    Args:
        birth: The server's name, configuration and stored log.
    """

    tally_type = Tally

    def __init__(self, birth: Birth) -> None:
        super().__init__(
            self.tally_type(),
            birth.name,
            birth.config,
            rng=birth.rng,
            now=birth.now,
            stored=birth.stored,
            settings=Settings(snapshot_entries=3),  # frequent, so that short tests use snapshots
        )
