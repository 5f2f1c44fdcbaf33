"""A server wakes one idle worker for each job."""

import asyncio
import time
from contextlib import AsyncExitStack
from unittest import mock

import pytest

import shoal
from kvstore import ClaimFirst, Malformed, Put, encode_command
from shoal.base.net.addresses import format_address
from shoal.coordination.backends.backend import now_ms
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.results import read_result
from shoal.runtime.node.wire.watch_messages import encode_wait
from tests.shoal.coordination.conformance import finish_next
from tests.support.recipes import record, simulated, started

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _outside_the_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


async def connect(stack, node, count):
    url = f"shoal://{format_address(node.address)}"
    return [await stack.enter_async_context(shoal.connect(url)) for _ in range(count)]


async def wait(node, *, limit=1, skew=0, prefix="q/"):
    """Return the server's response, and the seconds that it took."""
    began = time.time()
    command = ClaimFirst(prefix, "claims/", "", scheduled="later/", until=now_ms() + skew)
    request = encode_wait(limit, 30, encode_command(command))
    result = read_result(await node._backend.send_read(request, RequestKind.WAIT, 30))
    return getattr(result, "count", result), round(time.time() - began)


@simulated
async def test_each_job_costs_one_claim_however_many_clients_are_idle(node):
    async with AsyncExitStack() as stack:
        stores = await connect(stack, node, 8)
        workers = [await started(finish_next(each.queue("mail"))) for each in stores * 2]
        claims = [record(each._backend, "claim") for each in stores]
        await node.queue("mail").put(b"")
        await node.queue("mail").put(b"", delay=1)
        await node.queue("mail").put_many([b""] * 3)
        await asyncio.sleep(3)

        assert sum(each.done() for each in workers) == sum(map(len, claims)) == 5
        for each in workers:
            each.cancel()
        await asyncio.sleep(1)
        assert not node._core.server.service._claim_waiters._groups


@simulated
async def test_paused_workers_delay_a_job_by_one_second(node):
    async def pause(*_):
        await asyncio.Event().wait()

    async with AsyncExitStack() as stack:
        stores = await connect(stack, node, 5)
        *paused, live = [await started(finish_next(each.queue("mail"))) for each in stores]
        for each in stores[:-1]:
            stack.enter_context(mock.patch.object(each._backend, "claim", pause))
        await node.queue("mail").put(b"")
        await asyncio.wait_for(live, 1.1)
        for each in paused:
            each.cancel()


@simulated
async def test_keys_are_offered_up_to_each_limit_and_by_each_clock(node):
    waits = [await started(wait(node, limit=2, skew=skew)) for skew in (-3_600_000, 0, 3000)]
    await node.execute(Put(f"later/{now_ms() + 5000:016}/0/a"))
    assert await waits[2] == (1, 2)
    assert [await each for each in waits[:2]] == [(1, 4), (1, 3)]  # the key is still free

    await node.delete_all("later/")
    waits = [await started(wait(node, limit=2)) for _ in range(3)]
    await node.transact(*(Put(f"q/{name}") for name in ("a", "b", "c", "nested/d")))
    assert [(await each)[0] for each in waits[:2]] == [2, 1]
    await node.delete_all("q/")
    assert await waits[2] == (0, 30)


@simulated
async def test_a_malformed_command_is_refused(node):
    assert await wait(node, prefix="q") == (Malformed("prefix", "must end with a slash"), 0)
