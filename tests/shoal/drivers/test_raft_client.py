"""`RaftClient` against drivers in memory, in virtual time."""

import asyncio
from contextlib import AsyncExitStack
from functools import partial
from random import Random

import pytest

import kvstore as kv
from raft import NotLeader
from raft.sessions import ClientSession, CommandFailed, Register, encode_reply, encode_request
from raft.sessions.replies import Status, decode_reply
from raft.statemachine import RequestCompleted, Settings
from shoal.drivers import RaftClient
from tests.support.raft_drivers import NAMES, Servers, alone, idle, value, virtual


async def failure(request):
    with pytest.raises(CommandFailed) as caught:
        await request
    return caught.value


@pytest.mark.slow
@virtual
async def test_each_command_is_applied_once_despite_lost_replies_and_a_new_leader(cluster):
    async def call(name, data):
        reply = await servers[name].execute(data)
        if rng.random() < 0.1:
            raise EOFError
        return await idle() if rng.random() < 0.05 else bytearray(reply)

    rng, results = Random(1), []
    async with Servers() as servers, RaftClient(NAMES, call, request_timeout=60) as client:
        leader, follower, _ = await servers.form()
        for _ in range(2):
            results += await asyncio.gather(*(client.submit(b"1") for _ in range(30)))
            await servers.stop(leader)

        assert sorted(map(int, results)) == list(range(1, 61))
        assert await servers[follower].read(value) == 60


@pytest.mark.parametrize("cause", [ConnectionRefusedError, ConnectionResetError])
@virtual
async def test_a_failure_is_indeterminate_unless_the_connections_were_refused(cluster, cause):
    async def call(name, data):
        if data.endswith(b"fails"):
            raise LookupError from cause()
        return await server.execute(data)

    async with alone() as server, RaftClient(["a"], call) as client:
        error = await failure(client.submit(b"fails"))

    assert (error.code, error.indeterminate) == ("timeout", cause is ConnectionResetError)
    assert isinstance(error.__cause__, LookupError)


@virtual
async def test_a_cancelled_command_is_not_retried(cluster):
    server = alone()
    async with RaftClient(["a"], lambda _, data: server.execute(data)) as client:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(client.submit(b"100"), 1)
        async with server:
            await asyncio.sleep(5)

            assert await client.submit(b"1") == b"1"


@pytest.mark.slow
@virtual
async def test_closing_fails_the_pending_commands_and_leaves_no_task(cluster):
    async def call(name, data):
        return await (idle() if data.endswith(b"hangs") else server.execute(data))

    async with alone() as server:
        tasks = asyncio.all_tasks()
        async with RaftClient(["a"], call) as client:
            await client.submit(b"1")
            pending = asyncio.gather(*(failure(client.submit(b"hangs")) for _ in range(1100)))
            await asyncio.sleep(0.1)
        sent, *_, queued = await pending

        assert (sent.code, sent.indeterminate, queued.indeterminate) == ("cancelled", True, False)
        assert "closed" in str(await failure(client.submit(b"1")))
        assert asyncio.all_tasks() <= tasks


@virtual
async def test_a_move_to_an_unrelated_cluster_is_logged_at_a_limited_rate(cluster, caplog):
    async def warnings_after(server):
        route["x"] = server
        await client.submit(b"1")
        return caplog.text.count("moved to an unrelated cluster through 'x'")

    route = {}
    client = RaftClient(route, lambda name, data: route[name].execute(data))
    async with alone() as first, alone() as other, client:
        assert await warnings_after(first) == 0
        backup = await first.backup()
        async with alone(backup=lambda: backup) as restored:
            assert await warnings_after(restored) == 0
            assert await warnings_after(other) == 1
            assert await warnings_after(restored) == 1
            await asyncio.sleep(60)
            assert await warnings_after(other) == 2


@pytest.mark.slow
@pytest.mark.real_time
def test_misuse_raises():
    with pytest.raises(TypeError, match="`call` must be an async function"):
        RaftClient(NAMES, "http://a")
    client = RaftClient(NAMES, lambda *_: asyncio.sleep(0, "text"), request_timeout=0.5)
    with pytest.raises(CommandFailed, match="bytes-like"):
        asyncio.run(client.submit(b"1"))
    with pytest.raises(RuntimeError, match="another event loop"):
        asyncio.run(client.submit(b"1"))


@pytest.mark.slow
@virtual
async def test_a_follower_serves_many_clients(cluster):
    async with Servers() as servers, AsyncExitStack() as stack:
        _, follower, _ = await servers.form()
        create = partial(RaftClient, ["balancer"], lambda _, data: servers[follower].execute(data))
        clients = [await stack.enter_async_context(create()) for _ in range(8)]

        results = await asyncio.gather(*(client.submit(b"1") for client in 50 * clients))

    assert sorted(map(int, results)) == list(range(1, 401))


@pytest.mark.slow
@virtual
async def test_a_session_does_not_survive_a_restore_at_a_follower(cluster):
    async with RaftClient(["x"], lambda _, data: servers[follower].execute(data)) as client:
        async with Servers() as servers:
            _, follower, _ = await servers.form()
            assert await client.submit(b"1") == b"1"
            backup = await servers[follower].backup()
        async with Servers(backup=lambda: backup) as servers:
            _, follower, _ = await servers.form()
            assert await client.submit(b"1") == b"2"


@virtual
async def test_a_busy_follower_names_itself_so_that_the_client_slows_down(cluster):
    async with Servers(settings=Settings(request_timeout=2)) as servers:
        _, follower, _ = await servers.form()
        execute, register = servers[follower].execute, encode_request(Register())
        session = ClientSession(decode_reply(register, await execute(register)).session)
        servers.applications[follower].delay, tasks = 0.1, {}
        for _ in range(100):
            _, data = session.command(b"1")
            tasks[data] = asyncio.create_task(execute(data))
            await asyncio.sleep(0.025)
        replies = [decode_reply(data, await task) for data, task in tasks.items()]

    assert {each.leader for each in replies if "overloaded" in each.reason} == {follower}


@virtual
async def test_the_exception_that_stops_a_server_is_not_taken_for_a_refusal(cluster):
    async with Servers() as servers:
        _, follower, _ = await servers.form()
        servers.disks[follower].error, request = NotLeader(), encode_request(Register())
        reply = decode_reply(request, await servers[follower].execute(request))
        with pytest.raises(NotLeader):
            await servers.stop(follower)

    assert reply.status is Status.UNKNOWN


@pytest.mark.slow
@virtual
async def test_a_plain_command_passed_to_execute_is_referred_to_submit(cluster):
    async with Servers() as servers:
        leader, *_ = await servers.form()
        reply = decode_reply(b"1", await servers[leader].execute(b"1"))

    assert reply.status is Status.REJECTED
    assert reply.reason.endswith("pass a plain command to `submit`")


@pytest.mark.slow
@pytest.mark.parametrize("is_encoded", [False, True])
@virtual
async def test_an_attempt_passed_to_submit_is_referred_to_execute(cluster, is_encoded):
    async def call(name, data):
        results.append(result := await servers[name].submit(data))
        return encode_reply(data, RequestCompleted(1, result), None) if is_encoded else result

    results = []
    async with Servers(kv.Replica) as servers, RaftClient(NAMES, call, request_timeout=1) as client:
        await servers.form()
        error = await failure(client.submit(kv.encode_command(kv.Increment("n"))))

    refusal = kv.decode_result(results[0])
    assert refusal == kv.Unsupported("command 0", "this release cannot read it")  # as released
    assert "`execute`, not to `submit`" in str(refusal)
    assert "execute`" in str(error)


@pytest.mark.real_time
def test_a_timer_that_is_almost_due_can_be_replaced_on_uvloop():
    """For such a timer, uvloop returns a handle without `when`."""

    async def main():
        async with RaftClient(["a"], lambda *_: idle(), request_timeout=0.0004) as client:
            errors = await asyncio.gather(*(failure(client.submit(b"1")) for _ in range(5)))
        return {error.code for error in errors}

    assert pytest.importorskip("uvloop").run(main()) == {"timeout"}


@virtual
async def test_a_call_that_raises_cancelled_error_is_retried_like_any_lost_reply(cluster):
    async def call(name, data):
        if failures:
            raise failures.pop()
        return await server.execute(data)

    failures = [asyncio.CancelledError()]
    async with alone() as server, RaftClient(["a"], call, retry_timeout=5) as client:
        await server.ready()

        assert await asyncio.wait_for(client.submit(b"1"), 1) == b"1"
