"""Calls and streams behave alike on any event loop and in blocking code."""

import asyncio
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from types import SimpleNamespace

import grpc
import pytest

from shoal.runtime.remote.etcd.grpc_channel import GrpcChannel
from shoal.runtime.remote.etcd.transport import RpcError
from shoal.runtime.remote.inline import run_inline
from tests.support.ports import free_address

pytestmark = pytest.mark.slow


@pytest.fixture
def server():
    started, ended, requests = threading.Event(), threading.Event(), []

    def respond(request, context):
        requests.append(request)
        if request == b"reject":
            context.abort(grpc.StatusCode.NOT_FOUND, "no such key")
        if request == b"sleep":
            ended.wait(30)
        if request == b"hang":
            context.add_callback(ended.set)
            started.set()
            ended.wait(30)
        return request + dict(context.invocation_metadata()).get("token", "").encode()

    def echo(messages, context):
        context.add_callback(ended.set)
        for message in messages:
            if message == b"end":
                return
            yield respond(message, context)

    methods = {
        "Call": grpc.unary_unary_rpc_method_handler(respond),
        "Echo": grpc.stream_stream_rpc_method_handler(echo),
    }
    with ThreadPoolExecutor(2) as pool:
        server = grpc.server(pool, [grpc.method_handlers_generic_handler("Test", methods)])
        address = "127.0.0.1", server.add_insecure_port("127.0.0.1:0")
        server.start()
        yield SimpleNamespace(address=address, started=started, ended=ended, requests=requests)
        ended.set()
        server.stop(0).wait()


async def call_async(channel, request, metadata=(), timeout=30):
    return await channel.call("/Test/Call", request, metadata, timeout)


async def call_blocking(*arguments, **options):
    return await asyncio.to_thread(run_inline, call_async(*arguments, **options), None)


async def call_on_other_loop(*arguments, **options):
    return await asyncio.to_thread(asyncio.run, call_async(*arguments, **options))


async def failure(work):
    with pytest.raises(RpcError) as caught:
        await work
    return caught.value


@pytest.mark.parametrize("call", [call_async, call_blocking, call_on_other_loop])
def test_responses_errors_and_timeouts(server, call):
    async def main():
        channel, unreachable = GrpcChannel(server.address, None), GrpcChannel(free_address(), None)
        assert await call(channel, b"") == b""
        assert await call(channel, b"a", (("token", "b"),)) == b"ab"
        error = await failure(call(channel, b"reject"))
        assert (error.code, error.text, error.is_sent) == ("NOT_FOUND", "no such key", True)
        error = await failure(call(channel, b"hang", timeout=0.05))
        assert (error.code, error.is_sent) == ("DEADLINE_EXCEEDED", True)
        error = await failure(call(unreachable, b""))
        assert (error.code, error.is_sent) == ("UNAVAILABLE", False)
        channel.close()
        unreachable.close()
        assert (await failure(call(channel, b""))).code == "CANCELLED"

    asyncio.run(main())


@pytest.mark.parametrize("call", [call_async, call_blocking, call_on_other_loop])
def test_closing_the_channel_fails_a_call_in_flight(server, call):
    async def main():
        channel = GrpcChannel(server.address, None)
        task = asyncio.create_task(call(channel, b"hang"))
        assert await asyncio.to_thread(server.started.wait, 20)
        assert len(channel.calls) == 1
        channel.close()
        error = await failure(task)
        assert (error.code, error.is_sent) == ("CANCELLED", True)
        assert not channel.calls

    asyncio.run(main())


def test_cancelling_the_task_cancels_the_call_at_the_server(server):
    async def main():
        channel = GrpcChannel(server.address, None)
        task = asyncio.create_task(call_async(channel, b"hang"))
        assert await asyncio.to_thread(server.started.wait, 20)
        task.cancel()
        assert await asyncio.to_thread(server.ended.wait, 20)
        assert task.cancelled()
        channel.close()

    asyncio.run(main())


def test_concurrent_calls_time_out_in_the_order_of_their_deadlines(server):
    async def main():
        channel = GrpcChannel(server.address, None)
        slow, *others = (
            asyncio.create_task(failure(call_async(channel, b"sleep", timeout=timeout)))
            for timeout in (30, 0.2, 0.05)
        )
        for task in others:
            assert (await asyncio.wait_for(task, 20)).code == "DEADLINE_EXCEEDED"
        assert not slow.done()
        channel.close()
        assert (await slow).code == "CANCELLED"

    asyncio.run(main())


def test_a_response_that_arrived_in_time_survives_a_blocked_event_loop(server):
    async def main():
        channel = GrpcChannel(server.address, None)
        await call_async(channel, b"connect")
        task = asyncio.create_task(call_async(channel, b"a", timeout=0.5))
        for _ in range(3):
            await asyncio.sleep(0)
        threading.Event().wait(0.7)
        assert await task == b"a"
        channel.close()

    asyncio.run(main())


@pytest.mark.parametrize("call", [call_async, call_blocking, call_on_other_loop])
def test_an_error_does_not_keep_a_closed_channel_connected(server, call):
    async def pipe(reader, writer):
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                writer.write(data)

    async def main():
        disconnected = asyncio.Event()

        async def serve(reader, writer):
            back, forth = await asyncio.open_connection(*server.address)
            await asyncio.gather(pipe(reader, forth), pipe(back, writer))
            disconnected.set()

        async with await asyncio.start_server(serve, "127.0.0.1") as proxy:
            channel = GrpcChannel(proxy.sockets[0].getsockname(), None)
            error = await failure(call(channel, b"reject"))
            channel.close()
            await asyncio.wait_for(disconnected.wait(), 10)
        assert error.code == "NOT_FOUND"

    asyncio.run(main())


def open_stream(channel, metadata=()):
    received = asyncio.Queue()
    stream = channel.stream("/Test/Echo", metadata, received.put_nowait)
    return stream, lambda: asyncio.wait_for(received.get(), 20)


@pytest.mark.parametrize(("last", "code"), [(b"end", "UNAVAILABLE"), (b"reject", "NOT_FOUND")])
def test_a_stream_delivers_its_messages_in_order_and_then_its_end(server, last, code):
    messages = [b"%d" % number for number in range(200)]

    async def main():
        channel = GrpcChannel(server.address, None)
        stream, receive = open_stream(channel, (("token", "!"),))
        for message in messages:
            stream.send(message)
        assert [await receive() for _ in messages] == [each + b"!" for each in messages]
        stream.send(last)
        assert (await receive()).code == code
        stream.send(b"ignored")
        stream.close()
        channel.close()

    asyncio.run(main())


@pytest.mark.parametrize("closed", ["stream", "channel"])
def test_closing_ends_a_stream_on_both_sides_and_leaves_no_thread(server, closed):
    async def main():
        channel, before = GrpcChannel(server.address, None), set(threading.enumerate())
        stream, receive = open_stream(channel)
        started = set(threading.enumerate()) - before
        threads = [each for each in started if "Executor" not in each.name]  # not the server's
        stream.send(b"a")
        assert await receive() == b"a"
        (stream if closed == "stream" else channel).close()
        assert (await receive()).code == "CANCELLED"
        assert await asyncio.to_thread(server.ended.wait, 20)
        stream.close()
        for thread in threads:
            await asyncio.to_thread(thread.join, 5)
        assert threads
        assert not [each for each in threads if each.is_alive()]
        channel.close()

    asyncio.run(main())


def test_a_stream_to_an_unreachable_endpoint_reports_the_failure():
    async def main():
        channel = GrpcChannel(free_address(), None)
        stream, receive = open_stream(channel)
        stream.send(b"a")
        assert (await receive()).code == "UNAVAILABLE"
        stream.close()
        channel.close()

    asyncio.run(main())


@pytest.mark.parametrize("call", [call_async, call_blocking, call_on_other_loop])
def test_a_closed_channel_fails_new_calls_and_streams(server, call):
    async def main():
        channel = GrpcChannel(server.address, None)
        channel.close()
        stream, receive = open_stream(channel)
        errors = await receive(), await failure(call(channel, b""))
        stream.close()
        return [error.code for error in errors]

    assert asyncio.run(main()) == ["CANCELLED"] * 2
