"""Each simulated process has a separate, reproducible `hash` function."""

from __future__ import annotations

import sys

import pytest

from shoal.testing import Cluster
from shoal.testing.runner.decorator import play

NAMES = ("n1", "n2", "n3")


class Folded(str):
    """A text that equals another in lower case, as keys of headers do."""

    __slots__ = ()

    def __hash__(self) -> int:
        return hash(self.lower())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, str) and self.lower() == other.lower()


async def program(name: str) -> None:
    assert hash("key") == hash("k" + "ey")
    assert hash(("key", 1)) == hash(("key", 1.0))
    assert {"key": 1}[Folded("KEY")] == 1
    assert hash(12.0) == 12
    print(hash("key"))
    print(hash(("key", 1)))
    print(hash(frozenset({b"key"})))


def printed(seed: int) -> list[str]:
    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)

    return play(test, seed, NAMES).printed


@pytest.mark.slow
def test_each_process_has_its_own_string_hashes() -> None:
    one, same, other = map(printed, (1, 1, 2))

    assert one == same
    kinds = 3
    if sys.flags.hash_randomization:
        assert len({*one, *other}) == 2 * len(NAMES) * kinds
    else:  # as on real machines
        assert len({*one, *other}) == kinds
