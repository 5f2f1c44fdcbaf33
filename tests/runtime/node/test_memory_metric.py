"""The estimate of a server's memory counts each key's overhead, and the objects."""

from dataclasses import dataclass

import pytest

import shoal
from kvstore import Put
from tests.support.metrics import read
from tests.support.nodes import play

pytestmark = pytest.mark.real_time


@dataclass
class Blob:
    data: bytes = b""

    @shoal.writes
    def set(self, data: bytes) -> None:
        self.data = data


def test_small_keys_and_objects_raise_the_estimate(tmp_path):
    async def story():
        objects = {"blob": Blob}
        async with shoal.Node("n", directory=tmp_path, bind="127.0.0.1:0", replicated=objects) as n:

            def metric(name="estimate"):
                return read(n.metrics())[f"shoal_store_memory_{name}_bytes"]

            await n.put("first", b"")
            empty = metric()
            await n.transact(*(Put(f"{number}", b"") for number in range(100)))
            filled = metric()
            await n.replicated("blob", Blob).call(Blob.set, bytes(100_000))

            assert 100_000 < filled - empty < 200_000
            assert metric() - filled > 1_500_000
            assert metric("limit") > 100 << 20

    play(story)
