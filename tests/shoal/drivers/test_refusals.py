"""`RaftClient` says that a command had no effect only if real HTTP clients have not sent it."""

import asyncio
import socket
from contextlib import AsyncExitStack, closing

import aiohttp
import httpx
import pytest

from raft.sessions import CommandFailed
from shoal.drivers import RaftClient
from shoal.drivers.refusals import failed_before_sending
from tests.support.loops import on_both_loops
from tests.support.raft_drivers import alone, virtual

pytestmark = pytest.mark.real_time

REDIRECT = b"HTTP/1.1 %d Moved\r\nContent-Length: 0\r\nLocation: %b\r\n\r\n"
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"


class Peers(AsyncExitStack):
    """HTTP clients, a port that refuses connections, and servers with fixed responses."""

    def __init__(self):
        super().__init__()
        unused = self.enter_context(socket.socket())
        unused.bind(("127.0.0.1", 0))
        self.port = unused.getsockname()[1]
        self.closed, self.requests = f"http://127.0.0.1:{self.port}/", 0

    async def serve(self, *responses):
        """Accept one connection. After the responses, read one more request, and close."""

        async def handle(reader, writer):
            server.close()
            with closing(writer):
                for response in responses:
                    await reader.readuntil(b"command")
                    self.requests += 1
                    writer.write(response)

        server = await asyncio.start_server(handle, "127.0.0.1")
        return f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"

    async def httpx(self, **options):
        client = httpx.AsyncClient(trust_env=False, verify=False, follow_redirects=True, **options)
        await self.enter_async_context(client)
        return lambda url, method="POST": client.request(method, url, content=b"command")

    async def aiohttp(self, **options):
        async def request(url, method="POST"):
            async with session.request(method, url, data=b"command") as response:
                await response.read()

        session = await self.enter_async_context(aiohttp.ClientSession(**options))
        return request


async def error_of(call):
    with pytest.raises((httpx.HTTPError, aiohttp.ClientError)) as caught:
        await call
    return caught.value


def caused_by(cause):
    error = LookupError()
    error.__cause__ = cause
    return error


libraries = pytest.mark.parametrize("library", [Peers.httpx, Peers.aiohttp])


@on_both_loops
@libraries
@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_a_refused_connection_is_unsent_also_if_the_caller_wraps_its_error(run, library, method):
    async def main():
        async with Peers() as peers:
            return await error_of((await library(peers))(peers.closed, method))

    error = run(main())
    assert failed_before_sending(error)
    assert failed_before_sending(caused_by(caused_by(error)))


@libraries
def test_a_name_whose_addresses_all_refuse_is_unsent(library):
    async def main():
        async def getaddrinfo(host, port, **_):
            hosts.append(host)
            ips = "127.0.0.1", "127.0.0.2"
            return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (ip, port)) for ip in ips]

        asyncio.get_running_loop().getaddrinfo = getaddrinfo
        async with Peers() as peers:
            return await error_of((await library(peers))(f"http://localhost:{peers.port}/"))

    hosts = []
    assert failed_before_sending(asyncio.run(main()))
    assert hosts


@libraries
@pytest.mark.parametrize("status", [303, 307])
def test_a_refusal_after_a_redirect_proves_nothing(library, status):
    async def main():
        async with Peers() as peers:
            url = await peers.serve(REDIRECT % (status, peers.closed.encode()))
            return await error_of((await library(peers))(url)), peers.requests

    error, requests = asyncio.run(main())
    assert isinstance(error, httpx.ConnectError | aiohttp.ClientConnectorError)
    assert (requests, failed_before_sending(error), failed_before_sending(caused_by(error))) == (
        1,
        False,
        False,
    )


@libraries
def test_a_lost_connection_proves_nothing(library):
    async def main():
        async with Peers() as peers:
            return await error_of((await library(peers))(await peers.serve(b"")))

    assert not failed_before_sending(asyncio.run(main()))


def test_a_refusal_after_aiohttps_own_retry_proves_nothing():
    async def main():
        async with Peers() as peers:
            request, url = await peers.aiohttp(), await peers.serve(OK, b"")
            await request(url, "PUT")
            return await error_of(request(url, "PUT")), peers.requests

    error, requests = asyncio.run(main())
    assert (type(error), requests, failed_before_sending(error)) == (
        aiohttp.ClientConnectorError,
        2,
        False,
    )


async def retrying_middleware(peers):
    async def retry(request, handler):
        with pytest.raises(aiohttp.ServerDisconnectedError):
            await handler(request)
        return await handler(request)

    return await peers.aiohttp(middlewares=[retry])


async def retrying_transport(peers):
    class Retrying(httpx.AsyncHTTPTransport):
        async def handle_async_request(self, request):
            with pytest.raises(httpx.RemoteProtocolError):
                await super().handle_async_request(request)
            return await super().handle_async_request(request)

    return await peers.httpx(transport=Retrying(verify=False))


@pytest.mark.parametrize("library", [retrying_middleware, retrying_transport])
def test_a_refusal_after_a_plugins_retry_proves_nothing(library):
    async def main():
        async with Peers() as peers:
            return await error_of((await library(peers))(await peers.serve(b""))), peers.requests

    error, requests = asyncio.run(main())
    assert isinstance(error, httpx.ConnectError | aiohttp.ClientConnectorError)
    assert (requests, failed_before_sending(error)) == (1, False)


async def traced_by(peers, hook):
    tracing = aiohttp.TraceConfig()
    tracing.on_request_end.append(hook)
    tracing.on_request_exception.append(hook)
    return await peers.aiohttp(trace_configs=[tracing])


async def checked_by(peers, hook):
    return await peers.aiohttp(raise_for_status=hook)


async def hooked_by(peers, hook):
    return await peers.httpx(event_hooks={"response": [hook]})


@libraries
@pytest.mark.parametrize(
    ("client", "response"),
    [(traced_by, OK), (traced_by, b""), (checked_by, OK), (hooked_by, OK)],
    ids=["trace", "trace-of-a-failure", "raise_for_status", "event-hook"],
)
def test_the_refusal_of_a_hooks_own_request_proves_nothing(client, response, library):
    async def main():
        async def report(*_):
            await hooks_request(peers.closed)

        async with Peers() as peers:
            hooks_request, request = await library(peers), await client(peers, report)
            return await error_of(request(await peers.serve(response))), peers.requests

    error, requests = asyncio.run(main())
    assert isinstance(error, httpx.ConnectError | aiohttp.ClientConnectorError)
    assert (requests, failed_before_sending(error)) == (1, False)


def test_the_connection_attempts_of_httpxs_retries_are_unsent():
    async def main():
        async with Peers() as peers:
            transport = httpx.AsyncHTTPTransport(verify=False, retries=1)
            return await error_of((await peers.httpx(transport=transport))(peers.closed))

    assert failed_before_sending(asyncio.run(main()))


def test_with_another_client_only_a_direct_cause_counts():
    refusal, handled, cycle = ConnectionRefusedError(), LookupError(), LookupError()
    handled.__context__, cycle.__cause__ = refusal, cycle
    errors = refusal, caused_by(refusal), caused_by(caused_by(refusal)), handled, cycle

    assert list(map(failed_before_sending, errors)) == [True, True, False, False, False]


@pytest.mark.slow
@libraries
@pytest.mark.parametrize("is_redirected", [False, True])
@virtual
async def test_a_command_has_had_no_effect_unless_it_was_redirected(
    cluster, library, is_redirected
):
    async def call(_, data):
        if not data.endswith(b"fails"):
            return await server.execute(data)
        redirect = REDIRECT % (307, peers.closed.encode())
        return await request(await peers.serve(redirect) if is_redirected else peers.closed)

    async with Peers() as peers, alone() as server, RaftClient(["a"], call) as client:
        request = await library(peers)
        with pytest.raises(CommandFailed) as caught:
            await client.submit(b"fails")

    assert caught.value.indeterminate == is_redirected
