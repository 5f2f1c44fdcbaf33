"""The scripts and the transport of "Write a driver or a transport"."""

import asyncio
import sys
from functools import partial
from types import ModuleType

import pytest

from raft import LeaderChanged
from tests.manual import blocks
from tests.support.guide_service import block
from tests.support.ports import free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]
GUIDE = "how-to/driver.md"


@pytest.fixture
def total(monkeypatch):
    monkeypatch.setitem(sys.modules, "total", module := ModuleType("total"))
    exec(block("../README.md", "class Total"), vars(module))
    return module


@pytest.mark.usefixtures("total")
@pytest.mark.parametrize(("marker", "number"), [("Applier(", 1), ("RemoteClient(", 2)])
def test_a_script_prints_its_output(marker, number, capsys):
    exec(block(GUIDE, marker), {})

    assert capsys.readouterr().out == blocks(GUIDE, "text")[number]


def test_the_transport_of_calls_forms_a_cluster(total, tmp_path, monkeypatch):
    aiohttp = pytest.importorskip("aiohttp")
    test_utils = pytest.importorskip("aiohttp.test_utils")
    code = block(GUIDE, "CallTransport(")
    monkeypatch.chdir(tmp_path)
    ports = {name: free_port() for name in "ab"}
    urls = {name: f"http://127.0.0.1:{port}" for name, port in ports.items()}
    elected = asyncio.Event()

    def on_event(event):
        if isinstance(event, LeaderChanged) and event.leader:
            elected.set()

    async def serve(name):
        exec(code, scope := {"urls": urls, "Total": total.Total})
        scope["RaftDriver"] = partial(scope["RaftDriver"], on_event=on_event)
        app = aiohttp.web.Application()
        app.router.add_post("/raft", scope["handle"])
        endpoint = test_utils.TestServer(app, port=ports[name])
        async with endpoint, aiohttp.ClientSession() as scope["session"]:
            await scope["serve"](name, elected)

    async def main():
        await asyncio.wait_for(asyncio.gather(*map(serve, ports)), 30)

    asyncio.run(main())
    assert elected.is_set()
