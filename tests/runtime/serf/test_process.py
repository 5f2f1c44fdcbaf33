"""The Serf agent as a process: its output, RPC, signals and exit code."""

from __future__ import annotations

import asyncio
import json
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgpack
import pytest

from memberlist import parse_address
from shoal.runtime.serf.commands import ENDING_MAX
from shoal.runtime.serf.requests import COMMANDS
from shoal.runtime.serf.rpc import WAITING_MAX, Client
from shoal.runtime.serf.session import RpcSession, pack
from tests.interop.rpc_client import Listener, RpcClient
from tests.support.ports import free_place
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


TIMEOUT = 60.0


class Process:
    """One agent; what it prints is in `said`."""

    def __init__(self, *flags: str, ready: bool = True) -> None:
        self.address, self.rpc = free_place(), free_place()
        line = [sys.executable, "-m", "shoal", "agent", f"-bind={self.address}"]
        line += [f"-rpc-addr={self.rpc}", "-profile=local", *flags]
        self._process = subprocess.Popen(
            line, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )
        self.said = ""
        if ready:
            self.wait_for("Log data will now stream in")

    def wait_for(self, text: str) -> None:
        """Read what it prints until a text comes."""
        assert self._process.stdout is not None
        for line in iter(self._process.stdout.readline, ""):
            self.said += line
            if text in line:
                return
        raise AssertionError(self.said)

    def signal(self, number: int) -> None:
        self._process.send_signal(number)

    def end(self) -> int:
        """Wait for its end; return its exit code."""
        said, _ = self._process.communicate(timeout=TIMEOUT)
        self.said += said
        return self._process.returncode

    def kill(self) -> None:
        self._process.kill()
        self._process.communicate()


@pytest.fixture
def start() -> Iterator[Any]:
    started: list[Process] = []

    def launch(*flags: str, ready: bool = True) -> Process:
        started.append(Process(*flags, ready=ready))
        return started[-1]

    yield launch
    for process in started:
        process.kill()


def members(rpc: str) -> dict[str, str]:
    client = RpcClient(rpc)
    found = client.ask("members", bodies=1)[b"Members"]
    client.close()
    return {member[b"Name"].decode(): member[b"Status"].decode() for member in found}


# --- starting ---------------------------------------------------------------------------------


def test_an_agent_introduces_itself_as_serf_does(start: Any) -> None:
    agent = start("-node=me", "-encrypt=AAECAwQFBgcICQoLDA0ODw==")

    assert agent.said.startswith("==> Starting Serf agent...\n")
    assert "                      Node name: 'me'\n" in agent.said
    assert f"                      Bind addr: '{agent.address}'\n" in agent.said
    assert f"                       RPC addr: '{agent.rpc}'\n" in agent.said
    assert "                      Encrypted: true\n" in agent.said
    assert "    Message Compression Enabled: true\n" in agent.said
    assert re.search(r"    \d{4}/\d\d/\d\d \d\d:\d\d:\d\d \[INFO\] agent: Serf agent", agent.said)


def test_agents_find_each_other(start: Any) -> None:
    one = start("-node=one")
    start("-node=two", f"-join={one.address}")
    start("-node=three", f"-retry-join={one.address}", "-retry-interval=1s")

    alive = {"one": "alive", "two": "alive", "three": "alive"}
    wait_until(lambda: members(one.rpc) == alive)


def test_the_agent_exits_if_its_join_fails(start: Any) -> None:
    agent = start(f"-join={free_place()}", "-join=host:x", ready=False)

    assert agent.end() == 1
    assert "2 errors occurred:\n\t* Failed to resolve host:x: the port 'x'" in agent.said
    assert "\t* Failed to join 127.0.0.1: unreachable" in agent.said


def test_an_empty_address_is_ignored_with_a_warning(start: Any) -> None:
    alone = start("-join=", "-retry-join=")
    beside = start("-join=", f"-join={alone.address}")

    assert "[WARN] agent: ignoring an empty address in start_join (-join)" in alone.said
    assert "Joining cluster" not in alone.said
    assert "Join completed. Synced with 1 initial agents" in beside.said


def test_a_retried_join_gives_up_after_the_maximum_attempts(start: Any) -> None:
    agent = start(f"-retry-join={free_place()}", "-retry-interval=1s", "-retry-max=1", ready=False)

    assert agent.end() == 1
    assert "Join failed: 1 error occurred" in agent.said
    assert "maximum retry join attempts made, exiting" in agent.said


def test_an_invalid_flag_is_reported_in_one_line(start: Any, tmp_path: Path) -> None:
    bad_flag = start("-bogus", ready=False)
    bad_file = start(f"-keyring-file={tmp_path / 'none'}", ready=False)
    bad_tags = tmp_path / "tags"
    bad_tags.write_text("{")
    unread = start(f"-tags-file={bad_tags}", ready=False)

    assert bad_flag.end() == 1
    assert bad_flag.said == "shoal agent: unknown flag -bogus (see -help)\n"
    assert bad_file.end() == 1
    assert "==> can't read the keyring file" in bad_file.said
    assert unread.end() == 1
    assert f"==> the tags file {bad_tags}, line 1, column 2: " in unread.said


def test_an_address_in_use_is_reported_in_one_line(start: Any) -> None:
    one = start()
    other = start(f"-bind={one.address}", ready=False)
    third = start(f"-rpc-addr={one.rpc}", ready=False)

    assert other.end() == 1
    assert f"==> can't bind to {one.address}: Address already in use\n" in other.said
    assert third.end() == 1
    assert "==> Error starting RPC listener: " in third.said


def test_oversized_tags_and_an_unreadable_tags_file_are_reported(start: Any) -> None:
    oversized = start(f"-tag=role={'x' * 600}", ready=False)
    unreadable = start(f"-tags-file={'x' * 300}", ready=False)

    assert oversized.end() == unreadable.end() == 1
    assert "Traceback" not in oversized.said
    assert "512" in oversized.said
    assert "==> can't read the tags file" in unreadable.said


def test_help_is_not_an_error(start: Any) -> None:
    agent = start("-help", ready=False)

    assert agent.end() == 0
    assert agent.said.startswith("usage: shoal agent")


# --- living -----------------------------------------------------------------------------------


def test_a_hangup_reads_the_options_again(start: Any, tmp_path: Path) -> None:
    file = tmp_path / "config.json"
    joined = tmp_path / "joined"
    file.write_text(json.dumps({"tags": {"a": "1"}, "log_level": "err"}))
    agent = start(f"-config-file={file}", f"-event-handler=member-join=touch '{joined}'")
    wait_until(joined.exists)  # An earlier update would be coalesced with the join.
    listener = Listener(agent.rpc, "member-update")

    file.write_text(json.dumps({"tags": {"a": "2"}, "log_level": "info"}))
    agent.signal(signal.SIGHUP)
    agent.wait_for("Reloading configuration")
    wait_until(lambda: listener.records)
    file.write_text("{")
    agent.signal(signal.SIGHUP)
    agent.wait_for("Failed to reload configs")
    listener.close()

    (record,) = listener.records
    assert record[b"Members"][0][b"Tags"] == {b"a": b"2"}
    assert "[INFO] agent: Received event: member-update" in agent.said


def test_every_command_of_the_rpc_is_answered(start: Any) -> None:
    agent = start()
    others = COMMANDS.keys() - {"handshake", "leave"}
    commands = ["handshake", *sorted(others), "leave"]  # the last one ends the agent
    unpacker = msgpack.Unpacker(strict_map_key=False)
    answered: set[int] = set()

    with socket.create_connection(parse_address(agent.rpc, 0), TIMEOUT) as connection:
        for number, command in enumerate(commands):
            connection.sendall(pack({"Command": command, "Seq": number}))
            connection.sendall(pack({"Version": 1}) if COMMANDS[command] else b"")
        while len(answered) < len(commands) and (data := connection.recv(1 << 16)):
            unpacker.feed(data)
            answered |= {part["Seq"] for part in unpacker if "Seq" in part}

    assert answered == set(range(len(commands)))
    assert agent.end() == 0


def test_a_second_signal_ends_a_leave_that_takes_long(start: Any) -> None:
    one = start("-node=one")
    two = start("-node=two", f"-join={one.address}", "-broadcast-timeout=5m")
    wait_until(lambda: members(two.rpc) == {"one": "alive", "two": "alive"})
    one.signal(signal.SIGSTOP)

    two.signal(signal.SIGINT)
    two.wait_for("Gracefully shutting down")
    two.signal(signal.SIGINT)

    assert two.end() in (0, 1)
    one.signal(signal.SIGCONT)


@pytest.mark.parametrize("flag", ["-join", "-retry-join"])
def test_an_interrupt_aborts_a_stalled_join_without_an_error(start, flag):
    with socket.create_server(("127.0.0.1", 0)) as seed:
        seed.settimeout(TIMEOUT)
        agent = start(f"{flag}=127.0.0.1:{seed.getsockname()[1]}", "-profile=wan", ready=False)
        with seed.accept()[0]:
            agent.signal(signal.SIGINT)

            assert agent.end() == 0

    assert "Gracefully shutting down" in agent.said
    assert "Failed to join" not in agent.said


def test_no_join_is_retried_during_a_leave(start):
    with socket.create_server(("127.0.0.1", 0)) as seed:
        one = start("-node=one")
        flags = f"-retry-join=127.0.0.1:{seed.getsockname()[1]}", "-retry-interval=1s"
        two = start("-node=two", f"-join={one.address}", *flags)
    two.wait_for("Join failed")
    client = RpcClient(two.rpc)
    client.ask("leave")
    client.close()

    assert two.end() == 0
    assert "joining: " not in two.said.partition("requesting graceful leave")[2]


def test_a_restarted_agent_gets_no_address_warning(start):
    one = start("-node=one", "-profile=wan")  # remembers a member that left for longest
    flags = "-node=two", f"-bind={free_place()}", f"-join={one.address}"
    for _ in range(2):
        two = start(*flags)
        two.signal(signal.SIGINT)
        assert two.end() == 0

    assert "Refuting a" in two.said
    assert "unreachable" not in two.said


def test_signals_leave_only_if_they_should(start: Any, tmp_path: Path) -> None:
    file = tmp_path / "config.json"
    file.write_text(json.dumps({"leave_on_terminate": True, "skip_leave_on_interrupt": True}))
    leaves, stays = start(f"-config-file={file}"), start(f"-config-file={file}")

    leaves.signal(signal.SIGTERM)
    stays.signal(signal.SIGINT)

    assert leaves.end() == 0
    assert stays.end() == 1
    assert "requesting graceful leave" in leaves.said
    assert "requesting graceful leave" not in stays.said


# --- the RPC ----------------------------------------------------------------------------------


def test_streams_and_monitors_end_when_they_are_stopped(start: Any) -> None:
    agent = start()
    client = RpcClient(agent.rpc)
    client.ask("stream", {"Type": "user"})
    client.ask("stop", {"Stop": 1})
    client.ask("monitor", {"LogLevel": "err"})
    client.ask("stop", {"Stop": 3})
    client.ask("monitor", {"LogLevel": "err"})
    client.fire("unheard")
    stats = client.ask("stats", bodies=1)
    client.close()

    assert stats[b"agent"]


class Clogged(asyncio.StreamWriter):
    """The way to a client that does not read."""

    def __init__(self, waiting: int) -> None:  # it needs no loop
        self.waiting = waiting
        self.written = b""

    def __del__(self) -> None:
        """Nothing is open."""

    @property
    def transport(self) -> Any:
        return self

    def get_write_buffer_size(self) -> int:
        return self.waiting

    def is_closing(self) -> bool:
        return False

    def write(self, data: Any) -> None:
        self.written += data


@pytest.mark.parametrize(("waiting", "is_sent"), [(WAITING_MAX, True), (WAITING_MAX + 1, False)])
def test_records_for_a_client_that_does_not_read_are_dropped(waiting: int, is_sent: bool) -> None:
    writer = Clogged(waiting)

    sent = Client(RpcSession(), writer, "them").record(1, {"Log": "line"})

    assert sent is is_sent
    assert bool(writer.written) is is_sent


def test_surplus_clients_are_disconnected(start: Any) -> None:
    agent = start()
    host, port = agent.rpc.split(":")
    idle = [socket.create_connection((host, int(port))) for _ in range(256)]

    with socket.create_connection((host, int(port))) as late:
        late.settimeout(TIMEOUT)
        late.sendall(msgpack.packb({"Command": "handshake", "Seq": 0}))
        try:
            answer = late.recv(100)
        except ConnectionResetError:
            answer = b""
    for each in idle:
        each.close()

    assert answer == b""
    wait_until(lambda: reachable(agent.rpc))


def reachable(rpc: str) -> bool:
    try:
        return len(members(rpc)) == 1
    except ConnectionError:
        return False


def test_streams_have_a_limit(start: Any) -> None:
    agent = start()
    client = RpcClient(agent.rpc)
    for _ in range(64):
        client.ask("stream", {"Type": "user"})

    client.send("stream", {"Type": "user"})
    refused = client.read()
    client.close()

    assert refused[b"Error"] == b"Too many streams"


def test_the_oldest_complete_query_ends_early_when_too_many_await_their_deadline(
    start: Any,
) -> None:
    client = RpcClient(start().rpc)
    ping = {"Name": "_serf_ping", "RequestAck": True, "Timeout": 3600 * 10**9}

    for _ in range(ENDING_MAX + 1):
        client.ask("query", ping)
        assert [client.read().get(b"Type") for _ in range(2)] == [None, b"ack"]
    header, record = client.read(), client.read()
    client.close()

    assert (header[b"Seq"], record[b"Type"]) == (1, b"done")
