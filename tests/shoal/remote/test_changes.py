"""How a server answers a poll."""

import msgpack
import pytest

import kvstore as kv
from shoal.drivers.http.server.changes import Polls
from shoal.drivers.http.wire import changes
from shoal.drivers.http.wire.frames import SMALL
from shoal.drivers.raft_driver.polls import Poll
from tests.support.http_clients import on_loop
from tests.support.store_clients import Servers

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

CLAIM = kv.encode_command(kv.ClaimFirst("q/jobs/", "q/claims/", ""))


async def answer(servers, request):
    async def send_part(part):
        parts.append(part)

    server, parts = servers.servers["a"], []
    response = await Polls(server, server._constructed_with()[0]).answer(request, send_part, None)
    return response.status, [*parts, response.body]


@on_loop
async def test_a_large_revision_is_sent_in_parts():
    puts = [kv.Put(f"key/{n}", bytes(100_000), ttl=kv.seconds(60)) for n in range(3)]
    async with Servers() as servers:
        done = await servers.submit(kv.Txn(then=tuple(puts)))

        status, parts = await answer(servers, changes.encode_request(Poll("k", None, 0, 5, None)))

    events, revision = changes.decode_answer(b"".join(parts))
    assert (status, [len(each) for each in parts[:-1]]) == (200, [SMALL] * 4)
    assert [each.entry for each in events] == [
        it.entry._replace(expires=None) for it in done.results
    ]
    assert revision == events[0].revision


@on_loop
async def test_further_fields_are_ignored_and_a_compacted_position_is_gone():
    async with Servers() as servers:
        for value in b"1", b"2":
            revision = (await servers.submit(kv.Put("key", value))).entry.mod_revision
        await servers.submit(kv.Compact(revision))

        assert (await answer(servers, msgpack.packb(["k", None, 0, 5, None, "more"])))[0] == 410


@pytest.mark.parametrize(
    "fields",
    [
        None,
        ["k", None, 0, 5],
        ["k", None, -5, 5, None],
        ["k", None, 2**64 - 1, 5, None],
        ["k", None, 0, float("nan"), None],
        ["k", 7, 0, 5, None],
        [b"", 1, 5],
        [CLAIM, 0, 5],
        [CLAIM, 1, -1],
        [kv.encode_command(kv.Get("key")), 1, 5],
        [kv.encode_command(kv.ClaimFirst("q", "c", "")), 1, 5],
    ],
)
@on_loop
async def test_a_malformed_poll_is_refused(fields):
    async with Servers() as servers:
        request = b"\xc1" if fields is None else msgpack.packb(fields)

        assert (await answer(servers, request))[0] == 422


@on_loop
async def test_a_waiters_read_follows_only_a_deletion():
    request = changes.encode_read_request("ticket", 0, 0.1, kv.encode_command(kv.Get("lock")))
    async with Servers() as servers:
        await servers.submit(kv.Put("ticket", b""))
        assert await answer(servers, request) == (200, [b""])

        await servers.submit(kv.Txn(then=(kv.Delete("ticket"), kv.Put("lock", b"next"))))
        _, (result,) = await answer(servers, request)
        assert kv.decode_result(result).entry.value == b"next"
