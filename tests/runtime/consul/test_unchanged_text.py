"""URLs, templates and addresses stay as written; control characters never reach a terminal."""

import asyncio
import io
import json
import socket
import sys
from urllib.request import Request, urlopen

import pytest

from shoal.consul.testing import server
from shoal.runtime.servers.consul.checks import http
from shoal.runtime.servers.consul.command.main import run
from shoal.runtime.servers.consul.templates.running import _load

pytestmark = pytest.mark.real_time

ESCAPE = "\x1b]0;title\x07\x9b2J\r"
MASTER = "11111111-2222-3333-4444-555555555555"


def ask(consul, path, body=None):
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    method = "GET" if body is None else "PUT"
    request = Request(consul.url + path, data, {"X-Consul-Token": MASTER}, method=method)
    with urlopen(request) as response:
        return json.loads(response.read() or "null")


@pytest.mark.parametrize(
    ("written", "requested"),
    [
        *(
            (path, path)
            for path in ("/a?f[0]=1|2", "/a%2Fb%41?e=%20", "/a/../b//c", "/{x}^", "/a?")
        ),
        ("?x=1#a?b", "/?x=1"),
        ("/a#b?c", "/a"),
        ("/gr\u00fc n", "/gr%C3%BC%20n"),
    ],
)
def test_a_check_requests_its_url_as_written(written, requested):
    targets = []

    async def respond(reader, writer):
        targets.append((await reader.readuntil(b"\r\n\r\n")).split()[1].decode())
        writer.write(b"HTTP/1.1 204 No Content\r\n\r\n")
        writer.close()

    async def check():
        async with await asyncio.start_server(respond, "127.0.0.1", 0) as listener:
            port = listener.sockets[0].getsockname()[1]
            await http.run({"HTTP": f"http://127.0.0.1:{port}{written}"})

    asyncio.run(check())
    assert targets == [requested]


@pytest.mark.parametrize(
    ("source", "expected"),
    [
        ("a\r\nb\nc\r{{ env('X') }}\r\n", "a\r\nb\nc\r1\n2\r\n"),
        ("{% for n in (1,\r\n 2) %}\n{{ n }}\r\n  {% endfor %}\r\nend\n", "1\r\n2\r\nend\n"),
        ("a\n\n{#- x\r\n -#}\n\nb\r\n{% raw %}\r\n{{\n{% endraw %}\nc\r\n", "ab\r\n\r\n{{\nc\r\n"),
    ],
)
@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_template_keeps_the_ending_of_each_line(tmp_path, source, expected, encoding):
    file = tmp_path / "template"
    file.write_bytes(source.encode(encoding))

    assert _load(file).render({}, {"X": "1\n2"}).text == expected


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture(scope="module")
def consul():
    with server(acl_enabled=True, acl_tokens={"master": MASTER}) as started:
        service = {"Service": f"web{ESCAPE}", "Tags": [ESCAPE]}
        node = {"Node": f"n{ESCAPE}", "Address": "127.0.0.1", "Service": service}
        ask(started, "/v1/catalog/register", node)
        ask(started, "/v1/acl/token", {"Description": f"{ESCAPE}\nforged"})
        ask(started, "/v1/acl/policy", {"Name": "p", "Rules": "# \x1b]0;title\x07\n"})
        ask(started, "/v1/kv/value", ESCAPE.encode() + b"\xff\xc3")
        yield started


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "arguments"),
    [
        ("catalog services", ["-tags"]),
        ("catalog nodes", []),
        ("acl token list", []),
        ("acl policy read", ["-name=p"]),
        ("kv get", ["value"]),
        ("kv get", ["-recurse"]),
        ("kv get", ["-detailed", "value"]),
        ("catalog nodes", [f"-{ESCAPE}"]),
    ],
)
def test_control_characters_do_not_reach_a_terminal(consul, monkeypatch, command, arguments):
    terminal = Terminal(newline="")
    monkeypatch.setattr(sys, "stdout", terminal)
    monkeypatch.setattr(sys, "stderr", terminal)

    run([*command.split(), f"-http-addr={consul.url}", f"-token={MASTER}", *arguments])

    shown = terminal.getvalue()
    assert "x1b" in shown
    assert shown.replace("\r\n", "").replace("\n", "").isprintable()
    assert "\nforged" not in shown


@pytest.mark.slow
def test_a_value_reaches_a_pipe_unchanged(consul, capsysbinary):
    run(["kv", "get", f"-http-addr={consul.url}", f"-token={MASTER}", "value"])

    assert capsysbinary.readouterr().out == ESCAPE.encode() + b"\xff\xc3\n"


@pytest.mark.slow
def test_agents_run_on_ipv6_and_put_addresses_in_brackets():
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("this host has no IPv6 loopback address")
    ipv6 = {"bind_addr": "::1", "client_addr": "::1"}
    with server(**ipv6) as first:
        seed = f"[::1]:{first.agent.node.core.address[1]}"
        with server(node_name="client", server=False, join=(seed,), **ipv6) as client:
            assert ask(client, "/v1/kv/a", b"1") is True
            assert ask(client, "/v1/status/leader").startswith("[::1]:")
            assert ask(client, "/v1/status/peers") == [ask(first, "/v1/status/leader")]
