"""An agent survives garbage input, floods and slow clients, with bounded memory use."""

from __future__ import annotations

import asyncio
import json
import resource
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from random import Random
from threading import Thread
from urllib.request import Request, urlopen

import pytest

from memberlist.wire.codec import encode_ping
from shoal.runtime.node.wire.messages import Hello, encode_hello
from tests.benchmarks.processor_time import used
from tests.runtime.consul.processes import TIMEOUT, Solo, ask

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

MIB = 1 << 20

STREAMS = ("http", "dns", "server", "serf-lan", "serf-wan")
DATAGRAMS = ("dns", "serf-lan", "serf-wan")

#: What garbage begins with, so that it gets past the first look: a length, a type, a question.
BEGINNINGS = {
    "http": (b"PUT /v1/kv/a HTTP/1.1\r\nContent-Length: 99999999999\r\n\r\n", b"GET /v1/"),
    "dns": (b"\xff\xff", b"\x00\x1d\x12\x34\x01\x00\x00\x01", b"\x12\x34\x01\x00\x00\x01\x00\x00"),
    "server": (b"\x00\x3f\xff\xff", b"\x00\x00\x00\x08\x94\x02\xa6client", b"\xff\xff\xff\xff"),
    "serf-lan": (b"\x06", b"\x06\x83", b"\x09\x01", b"\x00\x82", b"\x0c", b"\x07\xff"),
    "serf-wan": (b"\x06", b"\x06\x83", b"\x09\x01", b"\x00\x82", b"\x0c", b"\x07\xff"),
}


@pytest.fixture(scope="module")
def consul() -> Iterator[Solo]:
    with Solo() as agent:
        yield agent


@pytest.fixture
def many_files() -> Iterator[int]:
    """Let this process open as many files as it may; return how many."""
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1], before[1]))
    yield before[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


def memory(consul: Solo) -> float:
    """Return how many MiB an agent has in memory."""
    status = Path(f"/proc/{consul.process.pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) / 1024


def assert_well(consul: Solo) -> None:
    """See that the agent does its work, and soon, unless the whole machine is busy."""
    put, taken = Request(f"{consul.url}/v1/kv/well", b"yes", method="PUT"), list[float]()
    while not taken or min(taken) > 1:
        assert len(taken) < 20, taken
        began = time.monotonic()
        with urlopen(put, timeout=TIMEOUT) as answer:
            assert answer.read().strip() == b"true"
        assert ask(f"{consul.url}/v1/kv/well")[0]["Value"] == "eWVz"
        taken.append(time.monotonic() - began)


def garbage(port: str, rng: Random, size: int) -> bytes:
    """Return bytes that a port may take for something at first."""
    return rng.choice((b"", *BEGINNINGS[port])) + rng.randbytes(rng.randrange(1, size))


@pytest.mark.parametrize("port", STREAMS)
def test_garbage_on_tcp_connections_does_not_affect_other_clients(consul: Solo, port: str) -> None:
    rng, before = Random(port), memory(consul)
    for number in range(300):
        size = 4 * MIB if number % 50 == 0 else 2000
        client = socket.create_connection(("127.0.0.1", consul.ports[port]), timeout=TIMEOUT)
        with client, suppress(ConnectionError):  # the agent may have heard enough
            client.sendall(garbage(port, rng, size))

    assert_well(consul)
    print(f"{port}: {memory(consul) - before:+.0f} MiB")
    assert memory(consul) - before < 64


@pytest.mark.parametrize("port", DATAGRAMS)
def test_garbage_datagrams_do_not_affect_other_clients(consul: Solo, port: str) -> None:
    rng, before = Random(port), memory(consul)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        for _ in range(5000):
            client.sendto(garbage(port, rng, 1400), ("127.0.0.1", consul.ports[port]))

    assert_well(consul)
    assert memory(consul) - before < 32


@pytest.mark.parametrize("path", ["/v1/kv/large", "/v1/txn", "/v1/agent/service/register"])
def test_an_endless_request_body_is_not_buffered(consul: Solo, path: str) -> None:
    before, chunk = memory(consul), b"100000\r\n%s\r\n" % bytes(MIB)
    head = f"PUT {path} HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n".encode()
    with socket.create_connection(("127.0.0.1", consul.ports["http"]), timeout=TIMEOUT) as client:
        client.sendall(head)
        with suppress(ConnectionError, TimeoutError):
            for _ in range(300):
                client.sendall(chunk)

    assert_well(consul)
    assert memory(consul) - before < 200


def test_slow_clients_do_not_delay_other_clients(consul: Solo) -> None:
    value = Request(f"{consul.url}/v1/kv/large", bytes(500_000), method="PUT")
    urlopen(value, timeout=TIMEOUT).close()
    before, place = memory(consul), ("127.0.0.1", consul.ports["http"])
    with ExitStack() as stack:
        for number in range(200):
            client = stack.enter_context(socket.create_connection(place, timeout=TIMEOUT))
            if number % 10:  # it never ends its request
                client.sendall(
                    b"PUT /v1/kv/slow HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nha"
                )
            else:  # it never reads the answers, however many it asks for
                client.sendall(b"GET /v1/kv/large HTTP/1.1\r\nHost: a\r\n\r\n" * 100)
        assert_well(consul)
        print(f"200 slow clients: {memory(consul) - before:+.0f} MiB")
        assert memory(consul) - before < 100  # an answer for each, not a hundred


def test_ten_thousand_silent_connections_do_not_disturb_other_clients(
    consul: Solo, many_files: int
) -> None:
    """Clients that send nothing or half a request do not block complete requests."""
    before, place = memory(consul), ("127.0.0.1", consul.ports["http"])
    began = time.monotonic()
    with ExitStack() as stack:
        for number in range(min(10_000, many_files - 1000)):
            client = stack.enter_context(socket.create_connection(place, timeout=TIMEOUT))
            if number % 2:
                with suppress(ConnectionError):  # already evicted
                    client.sendall(b"GET /v1/kv/a HTTP/1.1\r\nHost: a\r\nX-Half: ")
            if number % 2000 == 0:
                assert_well(consul)
        assert_well(consul)
        size, taken = memory(consul) - before, time.monotonic() - began
        print(f"10,000 silent connections: {size:+.0f} MiB in {taken:.1f} s")
        assert size < 100
        assert taken < TIMEOUT


def test_listing_all_keys_does_not_delay_probes(consul: Solo) -> None:
    for first in range(0, 60_000, 64):
        puts = [{"Verb": "set", "Key": f"all/{first + more}"} for more in range(64)]
        body = json.dumps([{"KV": put | {"Value": "dg=="}} for put in puts]).encode()
        urlopen(Request(f"{consul.url}/v1/txn", body, method="PUT"), timeout=TIMEOUT).close()

    def read() -> None:
        with urlopen(f"{consul.url}/v1/kv/all?recurse", timeout=TIMEOUT) as answer:
            while answer.read(MIB):
                pass

    longest: list[float] = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as prober:
        prober.connect(("127.0.0.1", consul.ports["serf-lan"]))
        prober.settimeout(TIMEOUT)
        while not longest or min(longest) > 0.1:
            assert len(longest) < 10, longest
            reader, works = Thread(target=read), [0.0]
            reader.start()
            while reader.is_alive():
                # Not the time until the answer, as the whole machine may be busy.
                before = used([consul.process.pid])
                prober.send(encode_ping(1, "", None, ""))
                prober.recv(1500)
                works.append(used([consul.process.pid]) - before)
                time.sleep(0.01)
            longest.append(max(works))
    print(f"60,000 keys are listed: a probe waits for {min(longest):.2f} s of work at most")


@pytest.mark.usefixtures("many_files")
def test_clients_cannot_exhaust_a_low_file_descriptor_limit() -> None:
    greeting = encode_hello(Hello("client", "guest"))
    with Solo() as agent:
        resource.prlimit(agent.process.pid, resource.RLIMIT_NOFILE, (512, 512))
        for name in STREAMS:
            with ExitStack() as stack:
                for _ in range(600):
                    place = "127.0.0.1", agent.ports[name]
                    client = stack.enter_context(socket.create_connection(place, timeout=TIMEOUT))
                    if name == "server":
                        with suppress(ConnectionError):  # already evicted
                            client.sendall(greeting)
                began = time.monotonic()
                assert_well(agent)
                print(f"600 connections to {name}: {time.monotonic() - began:.1f} s")


class Waiter(asyncio.Protocol):
    """A client that waits for a key to change."""

    def __init__(self, request: bytes) -> None:
        self._request = request
        self.answer = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport
        transport.write(self._request)

    def data_received(self, data: bytes) -> None:
        if not self.answer.done():
            self.answer.set_result(data)
        self._transport.close()


async def wait_for_news(consul: Solo, index: int, count: int) -> None:
    """Have many clients wait for one key, and write it."""
    loop, before, began = asyncio.get_running_loop(), memory(consul), time.monotonic()
    request = f"GET /v1/kv/news?raw&index={index}&wait=5m HTTP/1.1\r\nHost: a\r\n\r\n".encode()
    place = "127.0.0.1", consul.ports["http"]
    clients: list[Waiter] = []
    while len(clients) < count:
        made = (loop.create_connection(lambda: Waiter(request), *place) for _ in range(100))
        clients += [client for _, client in await asyncio.gather(*made)]
    await asyncio.to_thread(assert_well, consul)
    assert not any(client.answer.done() for client in clients)
    taken, size = time.monotonic() - began, memory(consul) - before

    began = time.monotonic()
    await asyncio.to_thread(write, consul, b"new")
    answers = await asyncio.gather(*(client.answer for client in clients))
    told = time.monotonic() - began

    print(
        f"{count:,} blocking queries: begun in {taken:.1f} s, {size:.0f} MiB, told in {told:.1f} s"
    )
    assert all(answer.startswith(b"HTTP/1.1 200 OK") for answer in answers)
    assert all(answer.endswith(b"new") for answer in answers)
    assert size < count * 0.05


def write(consul: Solo, value: bytes) -> None:
    """Write the key that they wait for."""
    urlopen(Request(f"{consul.url}/v1/kv/news", value, method="PUT"), timeout=60).close()


def test_ten_thousand_blocking_queries_wait_concurrently(consul: Solo, many_files: int) -> None:
    write(consul, b"old")
    index = ask(f"{consul.url}/v1/kv/news")[0]["ModifyIndex"]

    asyncio.run(wait_for_news(consul, index, min(10_000, many_files - 1000)))

    assert_well(consul)
