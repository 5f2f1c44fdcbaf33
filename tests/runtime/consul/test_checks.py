"""Health checks: status rules, and each check type against test servers and scripts."""

from __future__ import annotations

import asyncio
import gzip
import os
import signal
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random
from typing import Any, cast

import grpc as real_grpc
import pytest

from shoal.base.parsing.durations import SECOND
from shoal.runtime.servers.consul.agent.local import LocalState
from shoal.runtime.servers.consul.agent.persistence import PersistedState
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.checks import docker, grpc, http, runner, script, tcp
from shoal.runtime.servers.consul.checks.runner import Checks
from shoal.runtime.servers.consul.rules.checks import Result, Streak, Tail, aliased

pytestmark = pytest.mark.real_time

Respond = Callable[[str, bytes], bytes]


@asynccontextmanager
async def serving(respond: Respond, path: Path | None = None) -> AsyncIterator[str]:
    """Serve HTTP as `respond` wants: it gets the request line and what follows it."""

    answering: set[asyncio.Task[None]] = set()

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        answering.add(task)
        try:
            await converse(reader, writer)
        finally:
            writer.close()
            with suppress(OSError):
                await writer.wait_closed()

    async def converse(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(asyncio.IncompleteReadError):
            head = await reader.readuntil(b"\r\n\r\n")
            line, _, rest = head.partition(b"\r\n")
            lengths = [each[15:] for each in rest.lower().split(b"\r\n") if each[:15] == _LENGTH]
            rest += await reader.readexactly(int(lengths[0]) if lengths else 0)
            writer.write(respond(line.decode(), rest))
            await writer.drain()

    if path is None:
        server = await asyncio.start_server(answer, "127.0.0.1", 0)
        place = "{}:{}".format(*server.sockets[0].getsockname())
    else:
        server, place = await asyncio.start_unix_server(answer, path), str(path)
    async with server:
        yield place
        await asyncio.gather(*answering)


_LENGTH = b"content-length:"


def reply(status: str, body: bytes = b"", *headers: str) -> bytes:
    """Return an answer of HTTP."""
    head = "\r\n".join([f"HTTP/1.1 {status}", f"Content-Length: {len(body)}", *headers])
    return head.encode() + b"\r\n\r\n" + body


# --- rules


def test_the_first_result_applies_immediately_and_later_changes_need_a_streak() -> None:
    streak = Streak(successes_needed=2, failures_needed=3)

    statuses = ["critical", "passing", "passing", "critical", "critical", "passing", "critical"]

    counted = [streak.counts(status) for status in statuses]
    assert counted == [True, False, True, False, False, False, False]


def test_only_the_end_of_a_long_output_is_kept() -> None:
    tail = Tail(4)
    for piece in (b"abc", b"def", b"g"):
        tail.add(piece)

    assert tail.text == "defg"
    assert tail.report == "Captured 4 of 7 bytes\n...\ndefg"


def test_an_alias_has_the_worst_status_of_its_target_checks() -> None:
    fine = {"Name": "a", "Status": "passing", "Output": ""}
    worse = {"Name": "b", "Status": "warning", "Output": "hot"}

    assert aliased([fine, worse]) == Result("warning", 'Aliased check "b" failing: hot')
    assert aliased([fine]) == aliased([]) == Result("passing", "All checks passing.")


# --- HTTP


async def _http(status: str, state: str) -> None:
    body = b"" if status[:3] in {"204", "304"} else b"told"
    async with serving(lambda *_: reply(status, body)) as place:
        result = await http.run({"HTTP": f"http://{place}/x"})

    assert result == Result(state, f"HTTP GET http://{place}/x: {status} Output: {body.decode()}")


def run(test: Awaitable[None]) -> None:
    """Run an asynchronous test."""

    async def main() -> None:
        await test

    asyncio.run(main())


@pytest.mark.parametrize(
    ("status", "state"),
    [
        ("200 OK", "passing"),
        ("204 No Content", "passing"),
        ("304 Not Modified", "critical"),
        ("404 Not Found", "critical"),
        ("429 Too Many Requests", "warning"),
        ("500 Oh", "critical"),
    ],
)
def test_the_http_status_code_determines_the_check_status(status: str, state: str) -> None:
    run(_http(status, state))


def test_an_http_check_request_matches_its_definition() -> None:
    heard = []

    def respond(line: str, rest: bytes) -> bytes:
        heard.append((line, rest))
        return reply("200 OK")

    async def test() -> None:
        async with serving(respond) as place:
            definition = {"HTTP": f"http://{place}/a?b=c", "Method": "POST", "Body": "hello"}
            await http.run(definition | {"Header": {"X-Probe": ["yes"], "Accept": ["*/*"]}})

    run(test())
    ((line, rest),) = heard
    assert line == "POST /a?b=c HTTP/1.1"
    assert b"X-Probe: yes" in rest
    assert rest.lower().count(b"accept:") == 1
    assert rest.endswith(b"\r\n\r\nhello")


@pytest.mark.parametrize(
    ("path", "sent"),
    [
        ("/my app", "/my%20app"),
        ("/café?q=ä b", "/caf%C3%A9?q=%C3%A4%20b"),
        ("/a%20b/?c=d&e=%2F", "/a%20b/?c=d&e=%2F"),
        ("?a", "/?a"),
        ("/@me?to=a@b", "/@me?to=a@b"),
    ],
)
def test_an_http_check_sends_the_path_and_credentials_of_its_url(path: str, sent: str) -> None:
    heard = []

    def respond(line: str, rest: bytes) -> bytes:
        heard.append((line, b"Authorization: Basic YXBwOnDDpHM6cw==" in rest))
        return reply("200 OK")

    async def test() -> None:
        async with serving(respond) as place:
            result = await http.run({"HTTP": f"http://app:p%C3%A4s:s@{place}{path}"})

        assert heard == [(f"GET {sent} HTTP/1.1", True)]
        # The output is in the catalog, which others read.
        assert result.output == f"HTTP GET http://app:***@{place}{path}: 200 OK Output: "

    run(test())


@pytest.mark.parametrize(
    "credentials",
    [
        "app:top/secret",
        "app:top?secret",
        "app:top#secret",
        "app:top[secret]",
        "app:top\N{FULLWIDTH SOLIDUS}secret",
        "app:top@x/secret",
        "app:4711/secret",
        "app:/secret",
        "app@example.com:secret",
    ],
)
def test_a_failed_http_check_hides_a_password_that_is_not_percent_encoded(
    monkeypatch: pytest.MonkeyPatch, credentials: str
) -> None:
    async def refuse(*_: object) -> None:
        raise ConnectionRefusedError

    monkeypatch.setattr(asyncio, "open_connection", refuse)

    async def test() -> None:
        result = await http.run({"HTTP": f"http://{credentials}@web/health"})

        user = credentials.partition(":")[0]
        assert result.status == "critical"
        assert result.output.startswith(f'Get "http://{user}:***@web/health": ')
        assert not any(part in result.output for part in ("top", "secret", "4711", "x:80"))

    run(test())


def test_redirects_are_followed_and_compressed_responses_are_bounded() -> None:
    packed = gzip.compress(b"x" * 5_000_000 + b"end")

    def respond(line: str, _: bytes) -> bytes:
        if line.startswith("GET /old"):
            return reply("302 Found", b"", "Location: /new")
        return reply("200 OK", packed, "Content-Encoding: gzip")

    async def test() -> None:
        async with serving(respond) as place:
            result = await http.run({"HTTP": f"http://{place}/old", "OutputMaxSize": 5})
            assert (result.status, result.output[-5:]) == ("passing", "xxend")

    run(test())


def test_only_the_server_that_a_check_names_gets_its_credentials() -> None:
    heard = []
    private = {"Authorization": ["Bearer secret"], "Cookie": ["a=b"], "cookie2": ["c"]}

    async def test() -> None:
        def arrive(line: str, rest: bytes) -> bytes:
            heard.append((line, rest))
            return reply("200 OK", b"")

        def respond(line: str, rest: bytes) -> bytes:
            heard.append((line, rest))
            return reply("307 Found", b"", f"Location: {'/on' if 'old' in line else other}")

        async with serving(arrive) as place:
            other = f"http://{place}/"
            async with serving(respond) as first:
                definition = {"HTTP": f"http://{first}/old", "Header": {**private, "X-Api": ["k"]}}
                assert (await http.run(definition)).status == "passing"

    run(test())
    assert [line.split()[1] for line, _ in heard] == ["/old", "/on", "/"]
    assert [rest.count(b"secret") for _, rest in heard] == [1, 1, 0]
    assert b"ookie" not in heard[2][1]
    assert b"X-Api: k" in heard[2][1]


@pytest.mark.parametrize(("answer", "told"), [(b"", "EOF"), (b"garbage\r\n\r\n", "status line")])
def test_no_response_is_critical_with_the_reason(answer: bytes, told: str) -> None:
    async def test() -> None:
        async with serving(lambda *_: answer) as place:
            result = await http.run({"HTTP": f"http://{place}/"})
            assert result.status == "critical"
            assert told in result.output

    run(test())


def test_a_check_that_times_out_is_critical() -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = "http://{}:{}/".format(*silent.getsockname())
        result = asyncio.run(http.run({"HTTP": url, "Timeout": SECOND // 20}))

    assert result.status == "critical"
    assert "deadline exceeded" in result.output


def test_a_protocol_switch_counts_as_a_response() -> None:
    answer = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: upgrade\r\n\r\n"

    async def test() -> None:
        async with serving(lambda *_: answer) as place:
            wanted = {"Upgrade": ["x"], "Connection": ["upgrade"]}
            result = await http.run({"HTTP": f"http://{place}/", "Header": wanted})
            assert result.status == "critical"
            assert "101 Switching Protocols" in result.output

    run(test())


@pytest.fixture(scope="module")
def health() -> Iterator[str]:
    """Run a server of gRPC that was not written here; return its address."""

    class Health(real_grpc.GenericRpcHandler):  # type: ignore[misc]  # it has no types
        def service(self, details: Any) -> Any:
            if details.method != "/grpc.health.v1.Health/Check":
                return None

            def answer(request: bytes, context: Any) -> bytes:
                if b"missing" in request:
                    context.abort(real_grpc.StatusCode.NOT_FOUND, "no sérvice")
                return b"\x08\x02" if b"down" in request else b"\x08\x01"

            return real_grpc.unary_unary_rpc_method_handler(answer)

    server = real_grpc.server(ThreadPoolExecutor(2))
    server.add_generic_rpc_handlers([Health()])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield f"127.0.0.1:{port}"
    server.stop(None)


@pytest.mark.parametrize(
    ("service", "status", "output"),
    [
        ("", "passing", "gRPC check {}: success"),
        ("/web/v1", "passing", "gRPC check {}: success"),
        ("/" + "x" * 300, "passing", "gRPC check {}: success"),
        ("/down", "critical", "gRPC application didn't report service healthy"),
        ("/missing", "critical", "rpc error: code = NotFound desc = no sérvice"),
    ],
)
def test_a_grpc_check_queries_the_health_of_a_service(
    health: str, service: str, status: str, output: str
) -> None:
    asked = health + service

    result = asyncio.run(grpc.run({"GRPC": asked}))

    assert result == Result(status, output.format(asked))


@pytest.mark.slow
def test_a_stopped_grpc_check_does_not_wait_for_its_response() -> None:
    async def test() -> None:
        asking = asyncio.create_task(grpc.run({"GRPC": place, "Timeout": 20 * SECOND}))
        await asyncio.sleep(0.1)  # it is being asked by then, or about to be
        asking.cancel()

    with socket.create_server(("127.0.0.1", 0)) as silent:
        place = "{}:{}".format(*silent.getsockname())
        began = time.monotonic()
        run(test())
    assert time.monotonic() - began < 10


# --- programs


@pytest.mark.parametrize(
    ("code", "state"), [(0, "passing"), (1, "warning"), (2, "critical"), (99, "critical")]
)
def test_the_exit_code_determines_the_check_status(code: int, state: str) -> None:
    async def test() -> None:
        result = await script.run({"ScriptArgs": ["sh", "-c", f"echo a; echo b >&2; exit {code}"]})
        assert result == Result(state, "a\nb\n")

    run(test())


@pytest.mark.slow
def test_a_program_that_takes_too_long_is_killed_with_its_children(tmp_path: Path) -> None:
    async def test() -> None:
        command = f"(sleep 60; touch {tmp_path}/late) & echo $! > {tmp_path}/child; wait"
        definition = {"ScriptArgs": ["sh", "-c", command], "Timeout": SECOND}
        result = await script.run(definition)
        assert result == Result("critical", "Timed out (1s) running check")

    run(test())
    child = Path("/proc", (tmp_path / "child").read_text().strip(), "stat")
    assert not child.exists() or child.read_text().split()[2] == "Z"


@pytest.mark.parametrize("ending", ["exit 0", "sleep 60"])
def test_the_output_pipe_is_closed_even_if_a_detached_child_holds_the_pipe(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    create, pipes = asyncio.create_subprocess_exec, []
    pid_file = tmp_path / "child"

    async def record(*command: str, **options: Any) -> asyncio.subprocess.Process:
        process: Any = await create(*command, **options)
        pipes.append(process._transport.get_pipe_transport(1).get_extra_info("pipe"))
        return cast("asyncio.subprocess.Process", process)

    monkeypatch.setattr(asyncio, "create_subprocess_exec", record)

    async def test() -> None:
        command = f"setsid sh -c 'echo $$ > {pid_file}; exec sleep 20' & {ending}"
        began = time.monotonic()
        await script.run({"ScriptArgs": ["sh", "-c", command], "Timeout": SECOND // 2})
        assert time.monotonic() - began < 15
        assert pipes[0].closed

    try:
        run(test())
    finally:
        with suppress(OSError, ValueError):
            os.kill(int(pid_file.read_text()), signal.SIGKILL)


def test_a_missing_program_makes_the_check_critical() -> None:
    async def test() -> None:
        result = await script.run({"ScriptArgs": ["/no/such/program"]})
        told = "fork/exec /no/such/program: no such file or directory"
        assert result == Result("critical", told)

    run(test())


def test_a_program_in_a_container_is_run_by_dockers_interface(tmp_path: Path) -> None:
    answers = {
        "POST /containers/web/exec": b'{"Id": "7"}',
        "POST /exec/7/start": b"fine",
        "GET /exec/7/json": b'{"ExitCode": 1}',
    }

    def respond(line: str, _: bytes) -> bytes:
        body = answers[line.removesuffix(" HTTP/1.1")]
        kind = "text/plain" if body == b"fine" else "application/json"
        return reply("200 OK", body, f"Content-Type: {kind}", "Connection: close")

    async def test() -> None:
        async with serving(respond, tmp_path / "docker") as place:
            with pytest.MonkeyPatch.context() as patch:
                patch.setenv("DOCKER_HOST", f"unix://{place}")
                definition = {"DockerContainerID": "web", "ScriptArgs": ["check"]}
                assert await docker.run(definition) == Result("warning", "fine")

    run(test())


# --- connections


def test_a_tcp_check_passes_if_the_connection_is_accepted() -> None:
    async def test() -> None:
        async with serving(lambda *_: b"") as place:
            assert await tcp.run({"TCP": place}) == Result(
                "passing", f"TCP connect {place}: Success"
            )
        result = await tcp.run({"TCP": place})
        assert result == Result("critical", f"dial tcp {place}: connect: connection refused")

    run(test())


# --- the runner


@pytest.mark.parametrize("is_resumed", [False, True])
def test_a_ttl_check_becomes_critical_without_a_timely_update(is_resumed: bool) -> None:
    """Output from before the check restarted is not reported as the last output."""

    async def test() -> None:
        changed = asyncio.Event()
        local = LocalState("n1", changed.set)

        async def news(_: float) -> None:
            await changed.wait()

        checks = Checks(local, cast("StateClient", None), lambda _: "", news, Random(1))
        local.runners = checks
        local.add_check({"Name": "beat", "TTL": SECOND // 20})
        checks.update_ttl(local.checks["beat"], "passing", "well")
        assert local.checks["beat"].record["Status"] == "passing"
        if is_resumed:
            local.resume(local.checks["beat"])
        while local.checks["beat"].record["Status"] == "passing":
            changed.clear()
            await changed.wait()
        told = "" if is_resumed else " (last output before timeout follows): well"
        assert local.checks["beat"].record["Output"] == f"TTL expired{told}"
        await checks.close()

    run(test())


def test_a_check_that_can_not_be_run_is_critical_and_is_tried_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """An address that is no text stands for any mistake of ours."""

    async def test() -> None:
        changed = asyncio.Event()
        local = LocalState("n1", changed.set)
        checks = Checks(local, cast("StateClient", None), lambda _: "", _forever, Random(1))
        local.runners = checks
        local.add_check({"Name": "c", "TCP": 1, "Status": "passing"})
        while local.checks["c"].record["Status"] == "passing":
            changed.clear()
            await changed.wait()
        local.update_check("c", "passing", "")
        while local.checks["c"].record["Status"] == "passing":
            changed.clear()
            await changed.wait()
        await checks.close()

    monkeypatch.setattr(runner, "INTERVAL_MIN", 0.01)
    run(asyncio.wait_for(test(), 60))


async def _forever(_: float) -> None:
    await asyncio.Event().wait()


def test_a_check_keeps_running_while_the_disk_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        changed = asyncio.Event()
        local = LocalState("n1", changed.set)
        checks = Checks(local, cast("StateClient", None), lambda _: "", _forever, Random(1))
        local.runners = checks
        local.add_check({"Name": "beat", "TTL": SECOND // 50})
        persisted = PersistedState(tmp_path / "missing" / "x")
        (tmp_path / "missing").touch()  # so nothing can be written below
        local.persisted = persisted
        for _ in range(2):
            with suppress(OSError):
                checks.update_ttl(local.checks["beat"], "passing", "well")
            while local.checks["beat"].record["Status"] == "passing":
                changed.clear()
                await changed.wait()
        await checks.close()

    monkeypatch.setattr(runner, "PAUSE", 0.01)
    run(asyncio.wait_for(test(), 60))


def test_a_script_check_registered_over_http_is_restored_only_if_scripts_are_enabled(
    tmp_path: Path,
) -> None:
    def agent() -> LocalState:
        return LocalState("n", lambda: None)

    before = agent()
    before.persisted = persisted = PersistedState(tmp_path)
    before.add_check({"Name": "script", "ScriptArgs": ["true"], "Interval": SECOND})
    before.add_check({"Name": "beat", "TTL": SECOND})
    service = {"ID": "web", "Service": "web", "Tags": None}
    before.add_service(service, [{"ScriptArgs": ["true"], "DockerContainerID": "c"}])

    allowed, forbidden, later = agent(), agent(), agent()
    persisted.restore(allowed, allow_scripts=True)
    persisted.restore(forbidden, allow_scripts=False)
    persisted.restore(later, allow_scripts=True)

    assert allowed.checks.keys() == before.checks.keys()
    assert [*forbidden.checks] == [*later.checks] == ["beat"]
