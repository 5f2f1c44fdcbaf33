"""A correct and a faulty replicated counter."""

from __future__ import annotations


class Counter:
    """Counts all commands and `guest` commands, and returns the number of `guest` commands."""

    def __init__(self) -> None:
        self.count = self.guests = 0

    def apply(self, _: int, payload: bytes) -> int:
        self.count += 1
        self.guests += payload == b"guest"
        return self.guests

    def snapshot(self) -> bytes:
        return b"%d %d" % (self.count, self.guests)

    def restore(self, data: bytes) -> None:
        self.count, self.guests = map(int, data.split())


class Forgetful(Counter):
    def snapshot(self) -> bytes:
        return b"%d 0" % self.count
