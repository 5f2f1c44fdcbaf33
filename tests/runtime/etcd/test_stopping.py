"""HTTP requests that arrive after the node has stopped, and before the listeners have closed."""

import asyncio

import aiohttp
import pytest

from shoal.runtime.servers.etcd.serving import Server
from shoal.runtime.servers.etcd.settings import make_settings
from tests.support.ports import free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

STOPPED = "etcdserver: server stopped"
REQUEST = {"key": "YQ==", "ID": 1}


async def answers(directory):
    peer = f"http://127.0.0.1:{free_port()}"
    flags = {
        "data-dir": str(directory),
        "listen-client-urls": "http://127.0.0.1:0",
        "advertise-client-urls": "http://127.0.0.1:0",
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": f"default={peer}",
    }
    found = {}
    async with (
        asyncio.timeout(60),
        Server(make_settings(flags, profile="local")) as server,
        aiohttp.ClientSession("http://{}:{}".format(*server.place)) as session,
    ):
        await server.node.core.leave()
        for path in ("/v3/kv/put", "/v3/kv/range", "/v3/lease/keepalive"):
            async with session.post(path, json=REQUEST) as response:
                found[path] = response.status, await response.text()
        async with session.get("/metrics") as response:
            found["/metrics"] = response.status, await response.text()
        async with session.ws_connect("/v3/kv/put") as socket:
            await socket.send_json(REQUEST)
            return found, await socket.receive()


def test_a_stopped_node_is_reported_as_unavailable(tmp_path, caplog):
    found, message = asyncio.run(answers(tmp_path))

    for path, (status, text) in found.items():
        assert (status, STOPPED in text) == (503, True), (path, text)
    assert message.json()["error"] == {"error": STOPPED, "code": 14, "message": STOPPED}
    assert "Traceback" not in caplog.text
