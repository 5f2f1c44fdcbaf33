"""The HTTP server's handling of unusual and malicious clients."""

from __future__ import annotations

import asyncio
import gzip
import json
import socket
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest import mock
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

import pytest

from kvstore.entry import Record as Row
from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import keys, transactions
from shoal.runtime.servers.consul.web import bodies, connections
from shoal.runtime.servers.consul.web.response import LONG, compressed, json_pieces, write_json

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def consul() -> Iterator[Server]:
    with server() as started:
        yield started


def ask(consul: Server, path: str, method: str = "GET", body: bytes | None = None) -> Any:
    """Return what JSON a path answers with."""
    with urlopen(Request(consul.url + path, body, method=method), timeout=60) as answer:
        return json.load(answer)


@pytest.mark.parametrize(
    "garbage",
    [
        b"\x16\x03\x01\x02\x00\x01\x00\x01",
        b"GET\r\n\r\n",
        b"\0" * 5000,
        b"GET / HTTP/9.9\r\n\r\n",
        b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: -1\r\n\r\n",
        b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nxyz\r\n",
        b"GET /v1/kv/%zz HTTP/1.1\r\nHost: a\r\n\r\n",
        b"GET /" + b"a" * 2_000_000 + b" HTTP/1.1\r\n\r\n",
    ],
)
def test_garbage_ends_its_own_connection_only(consul: Server, garbage: bytes) -> None:
    with socket.create_connection((consul.host, consul.port), timeout=60) as client:
        # A server that closes with unread data resets the connection, which fails any later call.
        with suppress(ConnectionError):
            client.sendall(garbage)
        with suppress(OSError):
            client.shutdown(socket.SHUT_WR)
        try:
            answer = client.recv(100)
        except ConnectionResetError:
            answer = b""

    assert answer == b"" or answer.startswith((b"HTTP/1.1 4", b"HTTP/1.0 4"))
    assert ask(consul, "/v1/status/leader")


@pytest.mark.parametrize(
    ("path", "body", "told"),
    [
        ("/v1/kv/a?index=" + "9" * 5000, None, b"Invalid index"),
        ("/v1/kv/a?flags=" + "9" * 5000, b"", b"strconv.ParseUint: parsing"),
        ("/v1/session/create", b'{"Behavior": ' + b"9" * 5000 + b"}", b"json: cannot unmarshal"),
        ("/v1/session/create", b'{"LockDelay": 1e999}', b"json: cannot unmarshal number 1e999"),
        ("/v1/session/create", b'{"LockDelay": 1e99}', b"json: cannot unmarshal number"),
        ("/v1/agent/services?filter=Port==" + "9" * 5000, None, b"Failed to coerce value"),
    ],
)
def test_an_out_of_range_number_is_rejected_by_name(
    consul: Server, path: str, body: bytes | None, told: bytes
) -> None:
    with pytest.raises(HTTPError) as refusal:
        ask(consul, path, "GET" if body is None else "PUT", body)

    assert told in refusal.value.read()


@pytest.mark.parametrize(
    ("method", "path"),
    [
        ("GET", "%00?recurse"),
        ("GET", "%00?keys"),
        ("GET", "%00consul/settings/acl"),
        ("PUT", "%00consul/nodes/a"),
        ("DELETE", "%00?recurse"),
    ],
)
def test_hidden_keys_are_rejected_without_acls(consul: Server, method: str, path: str) -> None:
    with pytest.raises(HTTPError) as error:
        ask(consul, f"/v1/kv/{path}", method)

    with error.value as response:
        assert response.code == 400


@pytest.mark.slow
def test_filter_time_is_proportional_to_its_length(consul: Server) -> None:
    """A hundred thousand words: looking at the rest after each would take minutes."""
    began = time.process_time()
    with pytest.raises(HTTPError, match="HTTP Error"):
        ask(consul, "/v1/agent/services?filter=" + "Port." * 100_000)

    assert time.process_time() - began < 5


def said(consul: Server, *parts: bytes) -> bytes:
    """Return the first bytes of the answers to the parts of a request."""
    with socket.create_connection((consul.host, consul.port), timeout=60) as client:
        answers = b""
        for part in parts:
            client.sendall(part)
            answers += client.recv(100).partition(b"\r\n")[0]
    return answers


@pytest.mark.parametrize(
    ("expects", "size", "answers"),
    [
        (b"100-continue", 3, b"HTTP/1.1 100 ContinueHTTP/1.1 200 OK"),
        (b"100-continue", 10**7, b"HTTP/1.1 413 " + HTTPStatus(413).phrase.encode()),
        (b"tea", 3, b"HTTP/1.1 417 Expectation Failed"),
    ],
)
def test_expect_100_continue_is_honoured(
    consul: Server, expects: bytes, size: int, answers: bytes
) -> None:
    head = b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nExpect: %s\r\nContent-Length: %d\r\n\r\n"
    parts = [head % (expects, size), b"abc"][: answers.count(b"HTTP")]

    assert said(consul, *parts) == answers


@pytest.mark.parametrize("target", ["/v1/kv/café", "http://a:80/v1/kv/caf%C3%A9"])
def test_a_path_may_be_written_as_people_and_proxies_write_it(consul: Server, target: str) -> None:
    request = f"PUT {target} HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc"

    assert said(consul, request.encode()) == b"HTTP/1.1 200 OK"
    assert ask(consul, "/v1/kv/caf?keys") == ["café"]


@pytest.mark.parametrize("kind", ["service", "check"])
def test_deregistering_an_unknown_record_succeeds(consul: Server, kind: str) -> None:
    request = f"PUT /v1/agent/{kind}/deregister/none HTTP/1.1\r\nHost: a\r\n\r\n"

    assert said(consul, request.encode()) == b"HTTP/1.1 200 OK"


def test_a_stalled_client_does_not_delay_other_clients(consul: Server) -> None:
    with socket.create_connection((consul.host, consul.port)) as slow:
        slow.sendall(b"PUT /v1/kv/slow HTTP/1.1\r\nHost: a\r\nContent-Length: 10\r\n\r\nhalf")
        assert ask(consul, "/v1/kv/fast", "PUT", b"1") is True

    with pytest.raises(HTTPError, match="404"):
        ask(consul, "/v1/kv/slow")


@pytest.mark.parametrize("key", ["x/../y", "../agent/maintenance", "a//b", "/a", "./b", "a/."])
def test_escaped_slashes_are_part_of_the_key_name(consul: Server, key: str) -> None:
    path = f"/v1/kv/{quote(key, safe='')}"

    assert ask(consul, path, "PUT", key.encode()) is True
    assert [each["Key"] for each in ask(consul, path)] == [key]
    assert ask(consul, path, "DELETE") is True
    with pytest.raises(HTTPError, match="404"):
        ask(consul, path)


def test_a_value_that_is_too_large_is_refused(consul: Server) -> None:
    with pytest.raises(HTTPError, match="413") as refusal:
        ask(consul, "/v1/kv/large", "PUT", bytes(524_289))
    assert refusal.value.read().startswith(b"Request body(524289 bytes) too large")


def opened(consul: Server, data: bytes = b"") -> socket.socket:
    """Return a new connection that has sent something."""
    client = socket.create_connection((consul.host, consul.port), timeout=60)
    client.sendall(data)
    return client


def is_ended(client: socket.socket) -> bool:
    """Wait for the end of a connection without an answer; return whether there was none."""
    with suppress(ConnectionError):
        return client.recv(100) == b""
    return True


@pytest.mark.slow
def test_an_incomplete_request_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connections, "HEAD_TIME", 0.1)
    with server() as consul:
        for sent in (b"", b"GET /v1/kv/a HT", b"GET / HTTP/1.1\r\nHost: a\r\nX: "):
            with opened(consul, sent) as silent:
                assert is_ended(silent)

        # The same goes for the next request of a connection.
        with opened(consul, b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n") as second:
            assert second.recv(10_000).startswith(b"HTTP/1.1 200")
            second.sendall(b"GET /v1")
            assert is_ended(second)


def test_silent_connections_are_evicted_for_active_ones(
    consul: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "SILENT_MAX", 10)
    with ExitStack() as stack:
        known = stack.enter_context(closing(HTTPConnection(consul.host, consul.port)))
        silent = [stack.enter_context(opened(consul)) for _ in range(50)]
        for _ in range(2):
            known.request("GET", "/v1/status/leader")
            assert known.getresponse().read()
            assert ask(consul, "/v1/status/leader")

        assert all(map(is_ended, silent[:40]))


@pytest.mark.slow
def test_idle_connections_are_evicted_when_file_descriptors_run_out(
    consul: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connections, "connections_max", lambda: 10)
    question = b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n"
    waiting = b"GET /v1/kv/none?index=999999&wait=1s HTTP/1.1\r\nHost: a\r\n\r\n"
    with ExitStack() as stack:
        busy = stack.enter_context(opened(consul, waiting))
        for _ in range(20):
            resting = stack.enter_context(opened(consul, question))
            assert resting.recv(10_000).startswith(b"HTTP/1.1 200")

        assert busy.recv(10_000).startswith(b"HTTP/1.1 404")


def test_an_incomplete_body_times_out(consul: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bodies, "TIME", 0.05)
    head = b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nhalf"
    with opened(consul, head) as slow:
        assert slow.recv(100).startswith(b"HTTP/1.1 408")


def test_the_oldest_incomplete_body_is_evicted(
    consul: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(bodies, "SIZE_MAX", 1000)
    head = b"PUT /v1/kv/a HTTP/1.1\r\nHost: a\r\nContent-Length: 500000\r\n\r\n"
    with opened(consul, head + bytes(300_000)) as first, opened(consul, head) as second:
        second.sendall(bytes(300_000))
        assert first.recv(100).startswith(b"HTTP/1.1 408")
        second.sendall(bytes(200_000))
        assert second.recv(100).startswith(b"HTTP/1.1 200")


def test_a_small_body_does_not_evict_a_body_with_a_higher_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(bodies, "SIZE_MAX", 100)
    reader = bodies.Bodies()

    async def read(limit: int, size: int, meanwhile: Any = None) -> int:
        async def parts() -> Any:
            yield bytes(size)
            if meanwhile is not None:
                await asyncio.create_task(meanwhile)
            yield b"."

        return (await reader.read(mock.Mock(iter_any=parts), limit))[1]

    assert asyncio.run(read(1000, 500, meanwhile=read(80, 10))) == 501
    with pytest.raises(ConsulError, match="Timed out"):  # `SIZE_MAX` applies again
        asyncio.run(read(80, 60, meanwhile=read(80, 60)))


def test_a_snapshot_upload_without_permission_is_rejected_before_its_body() -> None:
    with server(acl_enabled=True, acl_default_policy="deny") as consul:
        head = b"PUT /v1/snapshot HTTP/1.1\r\nHost: a\r\nContent-Length: 1000000000\r\n\r\n"
        with opened(consul, head) as client:
            assert client.recv(100).startswith(b"HTTP/1.1 403")


def test_connections_per_client_are_limited() -> None:
    with server(http_max_conns_per_client=2) as consul:
        first, second = (socket.create_connection((consul.host, consul.port)) for _ in range(2))
        with first, second:
            with pytest.raises(HTTPError, match="429"):
                ask(consul, "/v1/status/leader")
            first.close()
            deadline = time.monotonic() + 60
            while True:  # until the server has seen that one has gone
                try:
                    assert ask(consul, "/v1/status/leader")
                    break
                except HTTPError:
                    assert time.monotonic() < deadline


@pytest.mark.slow
def test_https_is_served_with_certificate_files_after_a_handshake(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    cert, key = tmp_path / "cert.pem", tmp_path / "key.pem"
    command = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1"]
    names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"]
    files = ["-keyout", str(key), "-out", str(cert)]
    subprocess.run([*command, *names, *files], check=True, capture_output=True)
    context = ssl.create_default_context(cafile=str(cert))

    monkeypatch.setattr(connections, "HANDSHAKE_TIME", 0.1)
    with server(https_port=0, cert_file=cert, key_file=key) as consul:
        host, port = consul.agent.https_address
        with socket.create_connection((host, port), timeout=60) as silent:
            assert is_ended(silent)
        with urlopen(f"https://{host}:{port}/v1/status/leader", context=context) as answer:
            assert answer.status == 200


def test_https_without_certificates_is_refused() -> None:
    with pytest.raises(ConfigurationError, match="cert_file"), server(https_port=0):
        pytest.fail("it has started")


@pytest.mark.slow
@pytest.mark.parametrize("module", [keys, transactions])
def test_a_long_response_does_not_block_probes_and_heartbeats(
    module: ModuleType, consul: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    size = 20 * LONG
    for number in range(0, size, 64):
        puts = ({"Verb": "set", "Key": f"long/{number + more}"} for more in range(64))
        ask(consul, "/v1/txn", "PUT", json.dumps([{"KV": put} for put in puts]).encode())
    original, turns = keys.describe, [0]

    def describe(row: Row) -> Any:
        if not turns[-1]:
            asyncio.get_running_loop().call_soon(turns.append, 0)  # at the end of this turn
        turns[-1] += 1
        return original(row)

    monkeypatch.setattr(module, "describe", describe)

    if module is keys:
        found = ask(consul, "/v1/kv/long?recurse")
    else:
        step = {"KV": {"Verb": "get-tree", "Key": "long"}}
        found = ask(consul, "/v1/txn", "PUT", json.dumps([step]).encode())["Results"]
    assert len(found) == size
    assert sum(turns) == size
    assert max(turns) == LONG


@pytest.mark.parametrize("pretty", [True, False])
@pytest.mark.parametrize("size", [1, LONG, LONG + 1, 3 * LONG])
def test_the_pieces_of_a_response_join_to_the_whole_response(size: int, *, pretty: bool) -> None:
    records = {f"k\n{number}]": [{"Value": b"v"}, "\n]\n"] for number in range(size)}

    for value in (records, [*records.items()], {"Results": records, "Errors": None}):
        pieces = [*json_pieces(value, pretty=pretty)]
        assert b"".join(pieces) == write_json(value, pretty=pretty)
        assert gzip.decompress(b"".join(compressed(pieces))) == b"".join(pieces)
