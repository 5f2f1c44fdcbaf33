"""Users' copies of the client and the routes of 1.7.1 work with the library, on their packages."""

import asyncio
import os
import subprocess
import sys

import pytest

import kvstore as kv
from shoal.drivers.http import HttpClient, serve_clients
from tests.support.http_clients import COUNT, HOST, READ, failure, on_loop, visits
from tests.support.ports import free_port
from tests.support.raft_drivers import alone
from tests.support.releases import unpack

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

SERVER = """
import asyncio, sys, kvstore, routes
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver

async def main():
    server = RaftDriver(kvstore.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
    async with server, routes.serve_clients(server, "127.0.0.1", int(sys.argv[1])):
        print(flush=True)
        await asyncio.to_thread(sys.stdin.read)

asyncio.run(main())
"""
READER = """
import asyncio, sys, client, kvstore as kv

async def main():
    data = kv.encode_command(kv.Get("visits"))
    async with client.open_session() as http, http.post(f"{sys.argv[1]}/query", data=data) as reply:
        print(int(kv.decode_result(await reply.read()).entry.value))

asyncio.run(main())
"""


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    root = unpack(tmp_path_factory.mktemp("release"), "1.7.1", ["examples/reports"])
    subprocess.run(["sh", "secrets.sh"], cwd=root / "examples/reports", check=True)
    return root / "examples/reports"


def files(folder, own, other):
    return [folder / "secrets" / name for name in (f"{other}.crt", f"{own}.crt", f"{own}.key")]


def start(folder, *arguments):
    variables = {"PYTHONPATH": str(folder.parents[1]), "CREDENTIALS_DIRECTORY": "secrets"}
    return asyncio.create_subprocess_exec(
        sys.executable, *arguments, cwd=folder, env=os.environ | variables, stdin=-1, stdout=-1
    )


@on_loop
async def test_the_copied_client_uses_serve_clients(folder):
    async def output(*arguments):
        return (await (await start(folder, *arguments)).communicate())[0]

    server, tls = alone(kv.Replica()), files(folder, "server", "client")
    async with server, serve_clients(server, HOST, 0, tls=tls) as port:
        assert await output("client.py", f"a=https://{HOST}:{port}") == b"visit 1\n"
        assert await output("-c", READER, f"https://{HOST}:{port}") == b"1\n"


@on_loop
async def test_http_client_uses_the_copied_routes(folder):
    port, tls = free_port(), files(folder, "client", "server")
    server = await start(folder, "-c", SERVER, str(port))
    try:
        await server.stdout.readline()
        async with HttpClient([f"https://{HOST}:{port}"], tls=tls, request_timeout=60) as client:
            results = await asyncio.gather(*(client.submit(COUNT) for _ in range(100)))
            assert sorted(map(visits, results)) == list(range(1, 101))
            assert visits(await client.query(READ)) == 100
            assert (await failure(client.submit(bytes(2 << 20)))).code == "rejected"
    finally:
        await server.communicate(b"")
