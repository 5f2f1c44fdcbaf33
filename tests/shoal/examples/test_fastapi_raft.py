"""`examples/frameworks/fastapi_raft.py` under uvicorn, in real processes."""

import asyncio
import os
import shutil
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, asynccontextmanager, suppress
from textwrap import indent
from types import SimpleNamespace
from unittest import mock

import httpx
import pytest
from websockets import ConnectionClosed
from websockets.asyncio.server import serve
from websockets.sync.client import connect

from examples.frameworks.fastapi_raft import Peers, make_app
from memberlist import Keyring
from tests.manual import ROOT, blocks
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]
PROGRAM = ROOT / "examples/frameworks/fastapi_raft.py"
KEY = b"k" * 32


class Servers(ExitStack):
    def __init__(self, folder, names):
        super().__init__()
        self.folder, self.processes = folder, {}
        self.addresses = {name: f"127.0.0.1:{free_port()}" for name in names}
        self.http = self.enter_context(httpx.Client(trust_env=False, timeout=30))

    def start(self, *names, program=PROGRAM):
        options = {"SECRET": KEY.hex(), "EXPECT": str(len(self.addresses)), "PYTHONPATH": str(ROOT)}
        for name in names:
            command = [sys.executable, program, name, name, *map("=".join, self.addresses.items())]
            process = subprocess.Popen(command, cwd=self.folder, env=os.environ | options)
            self.processes[name] = self.enter_context(process)
            self.callback(process.kill)
        wait_until(lambda: all(self.has(name, "ready") for name in names), timeout=90)

    def url(self, name, path="visits"):
        return f"http://{self.addresses[name]}/{path}"

    def has(self, name, gauge):
        with suppress(httpx.TransportError):
            return f"shoal_raft_{gauge} 1\n" in self.http.get(self.url(name, "metrics")).text


def test_a_leader_with_an_open_stream_hands_over_and_a_lost_disk_is_replaced(tmp_path, capfd):
    with Servers(tmp_path, "abc") as servers:
        servers.start(*"abc")
        *_, follower, leader = sorted("abc", key=lambda name: servers.has(name, "leads"))
        with connect(f"ws://{servers.addresses[leader]}/raft", proxy=None) as stranger:
            stranger.send(Keyring([b"x" * 32]).seal(b"m", stranger.recv() + bytes(8), bytes(12)))
            with pytest.raises(ConnectionClosed):
                stranger.recv(5)
        with servers.http.stream("GET", servers.url(leader)) as stream:
            next(lines := stream.iter_lines())
            assert servers.http.post(servers.url(follower)).json() == 1
            assert next(filter(None, lines)) == "1"
            capfd.readouterr()
            servers.processes[leader].terminate()
            servers.processes[leader].wait(30)
            assert not any(lines)
        log = capfd.readouterr().err
        assert "the leader is" in log[: log.index("Shutting down")], log
        assert "Traceback" not in log
        assert servers.http.post(servers.url(follower)).json() == 2
        shutil.rmtree(tmp_path / leader)
        servers.start(leader)

        assert servers.http.post(servers.url(leader)).json() == 3


@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGINT])
def test_a_clean_stop_releases_the_holds(tmp_path, capfd, stop):
    with Servers(tmp_path, "a") as servers, ThreadPoolExecutor() as pool:
        servers.start("a")
        reports = [pool.submit(servers.http.post, servers.url("a", "reports")) for _ in range(3)]
        next(as_completed(reports))
        servers.processes["a"].send_signal(stop)
        servers.processes["a"].wait(30)

    assert {each.result().status_code for each in reports} == {200, 504}
    log = capfd.readouterr().err
    assert "gave up the leadership" in log
    assert "lost the" not in log
    assert "has not acknowledged" not in log
    assert "Traceback" not in log


def test_frames_hide_the_data_and_are_valid_only_once():
    challenge, received = b"c" * 16, []

    async def record():
        async def listen(socket):
            await socket.send(challenge)
            wire.set_result((str(socket.request.headers), await socket.recv()))

        wire = asyncio.Future()
        async with serve(listen, "127.0.0.1", port := free_port()):
            sender = Peers({"b": f"127.0.0.1:{port}"}, Keyring([KEY]))
            sender.send("b", b"customer")
            dialing = asyncio.create_task(sender.dial("b"))
            await wire
            dialing.cancel()
        return wire.result()

    def play(*frames):
        peers, socket = Peers({}, Keyring([KEY])), mock.AsyncMock()
        peers.server = SimpleNamespace(receive=received.append)
        socket.receive.side_effect = [*({"bytes": frame} for frame in frames), {}]
        asyncio.run(peers.accept(socket))

    headers, frame = asyncio.run(record())
    assert KEY.hex() not in headers
    assert b"customer" not in frame

    play(frame)  # with another challenge
    assert received == []
    with mock.patch("os.urandom", return_value=challenge):
        play(frame, frame)
    assert received == [b"customer"]


def test_a_fifth_concurrent_lock_request_is_refused_without_waiting():
    @asynccontextmanager
    async def lock(_):
        await granted.wait()
        yield SimpleNamespace(fencing=1)

    async def main():
        transport = httpx.ASGITransport(make_app(None, SimpleNamespace(lock=lock)))
        async with httpx.AsyncClient(transport=transport, base_url="http://localhost") as http:
            responses = asyncio.as_completed([http.post("/reports") for _ in range(5)])
            assert (await next(responses)).status_code == 503
            granted.set()
            assert [(await each).status_code for each in responses] == [200] * 4
            assert (await http.post("/reports")).status_code == 200

    granted = asyncio.Event()
    asyncio.run(main())


@pytest.mark.parametrize(
    ("arguments", "code", "text"),
    [
        ("--help", 0, "SECRET"),
        ("a data a=localhost", 2, "not 'a=localhost'"),
        ("a data b=localhost:1", 2, "must include 'a'"),
    ],
)
def test_help_and_wrong_arguments_print_the_usage(arguments, code, text):
    command = [sys.executable, PROGRAM, *arguments.split()]
    result = subprocess.run(command, capture_output=True, text=True, check=False)

    assert result.returncode == code
    assert (output := result.stdout + result.stderr).startswith("usage:")
    assert text in output


def test_a_failure_of_the_application_ends_the_process_with_an_error(tmp_path):
    bug = """
apply, visit = kv.Replica.apply, kv.encode_command(kv.Increment("n"))
kv.Replica.apply = lambda self, i, data, now: 1 / 0 if data == visit else apply(self, i, data, now)
if __name__"""
    (broken := tmp_path / "broken.py").write_text(PROGRAM.read_text().replace("if __name__", bug))
    with Servers(tmp_path, "a") as servers:
        servers.start("a", program=broken)
        with suppress(httpx.TransportError):
            servers.http.post(servers.url("a"))

        assert servers.processes["a"].wait(30) == 1


def test_the_guide_quotes_the_example():
    [quoted] = blocks("how-to/web-server.md", "python")

    for part in quoted.split("\n\n\n"):
        assert indent(part, "    ") in PROGRAM.read_text()
