"""A custom service on Raft: a counter that is replicated across several servers.

`Tally` is the application, and `raft.statemachine` replicates it. You supply only a transport and
storage; see `../transports/zeromq_sqlite.py`. To run it in the simulator, which supplies both:

    pytest test_counter.py
"""


class Tally:
    """The state. The same commands produce the same total on every server."""

    def __init__(self) -> None:
        self.total = 0

    def apply(self, _: int, command: bytes) -> bytes:
        """Add an amount, and return the new total to the client."""
        if not command.isdigit() or len(command) > 9:
            return b"bad command"  # An exception would stop every server.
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

    def state_digest(self) -> bytes:
        """Return the value by which replicas are compared."""
        return b"%d" % self.total


if __name__ == "__main__":
    print(__doc__)
