"""Generates nearly valid inputs by truncating, splicing and nesting samples and forging lengths.

The only format that the mutations understand is msgpack's headers, which most Shoal formats use.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random

#: Inputs are cut to this: amplification shows in small ones, and a datagram has no more.
SIZE_MAX = 1 << 16

#: Headers of msgpack that claim far more than follows: arrays, maps, texts and bytes.
CLAIMS = tuple(
    bytes([kind]) + size
    for kind, width in ((0xDC, 2), (0xDD, 4), (0xDE, 2), (0xDF, 4), (0xDA, 2), (0xDB, 4), (0xC6, 4))
    for size in (b"\xff" * width, b"\x7f" + b"\xff" * (width - 1), b"\x00" * (width - 1) + b"\x40")
)

#: What decoders tend to allow an array.
LIMITS = (64, 1_024, 4_096, 0xFFFF)

#: Numbers at the edges of what formats can hold, nil, truth and things that are no number.
EDGES = (
    b"\xcf" + b"\xff" * 8,
    b"\xd3\x80" + bytes(7),
    b"\xcf\x40" + bytes(7),
    b"\xcb\x7f\xf8" + bytes(6),
    b"\xcb\x7f\xf0" + bytes(6),
    b"\xce\xff\xff\xff\xff",
    b"\xc0",
    b"\xc2",
    b"\xff",
    b"\x00",
    b"\xc1",
    b"\xa1\xff",
    b"\xc4\x00",
    b"\xd4\x00\x00",
)

#: What can be put around itself many times over.
NESTS = (b"\x91", b"\x81\xa1a", b"\x92\x00", b"\xdc\x00\x01", b"[", b'{"a":', b"(", b"((a|")


class Mutator:
    """Generates inputs by mutating samples. The same seed and samples give the same inputs."""

    def __init__(self, rng: Random, samples: Sequence[bytes]) -> None:
        self.rng = rng
        self.samples = list(samples)
        self._ways: tuple[Callable[[bytes], bytes], ...] = (
            self._flip,
            self._cut,
            self._drop,
            self._repeat,
            self._insert,
            self._claim,
            self._edge,
            self._nest,
            self._splice,
            self._join,
        )

    def next(self) -> bytes:
        """Return the next input."""
        rng = self.rng
        data = rng.choice(self.samples)
        for _ in range(rng.choice((0, 1, 1, 1, 2, 2, 3, 6))):
            data = rng.choice(self._ways)(data)
        return data[:SIZE_MAX]

    def _place(self, data: bytes) -> int:
        """Return a random offset, biased towards the start of `data`, where headers usually are."""
        return self.rng.randint(0, min(len(data), self.rng.choice((2, 1 << 20, 1 << 20))))

    def _flip(self, data: bytes) -> bytes:
        at = self._place(data)
        return data[:at] + bytes([self.rng.randrange(256)]) + data[at + 1 :]

    def _cut(self, data: bytes) -> bytes:
        return data[: self._place(data)]

    def _drop(self, data: bytes) -> bytes:
        at = self._place(data)
        return data[:at] + data[at + self.rng.randint(1, 8) :]

    def _repeat(self, data: bytes) -> bytes:
        first, last = sorted((self._place(data), self._place(data)))
        return data[:last] + data[first:last] * self.rng.choice((1, 2, 30)) + data[last:]

    def _insert(self, data: bytes) -> bytes:
        at = self._place(data)
        return data[:at] + self.rng.randbytes(self.rng.randint(1, 8)) + data[at:]

    def _claim(self, data: bytes) -> bytes:
        """Insert headers with lengths that are excessive, or just within a decoder's limits."""
        at, times = self._place(data), self.rng.choice((1, 1, 8, 1_000))
        data += bytes(self.rng.choice((0, 0, 5_000, 60_000)))
        believed = b"\xdc" + min(len(data), self.rng.choice(LIMITS)).to_bytes(2, "big")
        header = self.rng.choice((believed, self.rng.choice(CLAIMS)))
        return data[:at] + header * times + data[at + self.rng.randint(0, 1) :]

    def _edge(self, data: bytes) -> bytes:
        at = self._place(data)
        return data[:at] + self.rng.choice(EDGES) + data[at + self.rng.choice((0, 1, 1, 9)) :]

    def _nest(self, data: bytes) -> bytes:
        at = self._place(data)
        deep = self.rng.choice((2, 30, 500, 990, 1_100, 5_000))
        return data[:at] + self.rng.choice(NESTS) * deep + data[at:]

    def _splice(self, data: bytes) -> bytes:
        other = self.rng.choice(self.samples)
        return data[: self._place(data)] + other[self._place(other) :]

    def _join(self, data: bytes) -> bytes:
        return data + self.rng.choice(self.samples)
