"""A simulated leader merges session renewals, and responds only after Raft has committed them."""

import asyncio
import time

import pytest

import shoal
from kvstore import Put, SessionOpen, SessionRenew, decode_result, encode_command
from raft.sessions import Close, Register, Session, encode_request
from shoal.testing.sim.host import current
from shoal.testing.sim.renewals import RENEWAL
from tests.shoal.testing.support import simulate

pytestmark = pytest.mark.slow


def node_of(name, address, others):
    return shoal.Node(name, directory=name, bind=address, join=others, expect=3)


async def execute(node, command):
    return decode_result(await node._backend.send_write(encode_command(command)))


def test_only_renewals_are_recognised():
    renewal = encode_command(SessionRenew(("n1-a",)))
    others = (
        encode_command(SessionRenew(("n1-a",)), actor="token"),
        encode_command(Put("key", renewal)),
        Session(1).command(renewal)[1],
        encode_request(Register()),
        encode_request(Close(1)),
    )

    assert renewal.startswith(RENEWAL)
    assert not any(each.startswith(RENEWAL) for each in others)


def test_the_renewals_of_three_holders_share_log_entries():
    async def main(name, address, *others):
        async with node_of(name, address, others) as node, node.lock(name, ttl=2.0):
            await asyncio.sleep(5)
            before = node.machine.store.raft.last_index
            await asyncio.sleep(20)
            print("entries", node.machine.store.raft.last_index - before)
            await asyncio.Future()

    assert simulate(main, hosts=3, seconds=30).found(r"entries (\d+)") == ["40"] * 3


def test_a_merged_renewal_has_the_result_of_an_ordinary_renewal():
    async def main(name, address, *_):
        async with shoal.Node(name, directory=name, bind=address) as node:
            await execute(node, SessionOpen("a", ttl=5000))
            await asyncio.sleep(1)
            for ids in (("a",), ("b",), ("a", "b")):
                result = await execute(node, SessionRenew(ids))
                deadline = node.machine.store.replica.store.session_deadline("a")
                assert result.deadlines == ((("a", deadline),) if "a" in ids else ())
                assert result.missing == (("b",) if "b" in ids else ())
            print("done")

    assert simulate(main, seconds=5).printed == ["done"]


def test_a_partitioned_leader_acknowledges_no_renewal(seed):
    """Another leader replaces the renewal's entry, so the client has to send the renewal again."""

    async def main(name, address, *others):
        async with node_of(name, address, others) as node:
            await asyncio.sleep(5)
            if (await node.status()).leader == name:
                opened = await execute(node, SessionOpen("a", ttl=60_000))
                await asyncio.sleep(2)
                await node.put("key", b"")  # advances the store's clock by two seconds
                host = current()
                host.world.isolate(host)
                host.world.later(2.5, host.world.network.heal)
                began = time.monotonic()
                renewed = await execute(node, SessionRenew(("a",)))
                print("took", time.monotonic() - began)
                print("gained", renewed.deadlines[0][1] - opened.deadline)
            await asyncio.Future()

    cluster = simulate(main, hosts=3, seconds=20, seed=seed)

    assert float(*cluster.found(r"took (\S+)")) >= 2.5
    assert int(*cluster.found(r"gained (\d+)")) >= 2000
