"""`shoal cluster` as a process: its output and its exit code."""

from __future__ import annotations

import base64
import re
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from random import Random

import msgpack
import pytest

from memberlist import (
    Address,
    Config,
    Keyring,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    Memberlist,
    SendDatagram,
)
from shoal.command.main import main
from shoal.runtime.command.demos.cluster.freezable import Freezable
from shoal.runtime.command.demos.cluster.serf_protocol import SerfGuest
from tests.support.hosts import Running

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


KEY = bytes(range(32))


def command(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "shoal", "cluster", *arguments]


def run(*arguments: str) -> subprocess.CompletedProcess[str]:
    line = command(*arguments)
    return subprocess.run(line, capture_output=True, text=True, timeout=120, check=False)


@pytest.fixture
def pool() -> Iterator[Running[Memberlist]]:
    """Run one encrypted member, for others to join."""

    def make(address: Address, now: float) -> Memberlist:
        config = Config.local(retransmit_mult=4)
        keyring = Keyring([KEY])
        return Memberlist("host", address, config, rng=Random(1), now=now, keyring=keyring)

    running = Running("asyncio", make)
    yield running
    running.close()


# --- among themselves ------------------------------------------------------------------------


def test_a_run_prints_a_timeline_and_a_summary_table() -> None:
    pipe = subprocess.PIPE
    arguments = command("--duration", "600", "--seed", "1", "--members", "4")
    with subprocess.Popen(arguments, stdout=pipe, stderr=pipe, text=True) as played:
        assert played.stdout is not None
        assert played.stderr is not None
        told = ""
        for line in played.stdout:
            told += line
            if "--- killing shoal-" in line:
                played.send_signal(signal.SIGINT)  # ends it as its duration does
        assert played.stderr.read() == ""

    assert played.returncode == 0
    story, summary, _ = told.split("\n\n")
    assert "all members know each other" in story
    assert re.search(r"--- freezing shoal-\d until it is suspected", story)
    assert re.search(r"shoal-\d SUSPECTED: shoal-\d sent a ping, pings through shoal-\d", story)
    accuser = r"(shoal-\d|127\.0\.0\.1:\d+)"  # whose state said so, if it was no message
    assert re.search(rf"shoal-\d refutes a suspect message from {accuser}", story)
    assert re.search(r"shoal-\d refuted: \S+ learns that the member is alive", story)
    assert "--- killing shoal-" in story
    assert "--- all members leave" in story
    heads, _, *rows = summary.splitlines()
    assert heads.split()[:4] == ["member", "incarnation", "knows", "health"]
    assert [row.split()[0] for row in rows] == [f"shoal-{number}" for number in range(1, 5)]
    assert {row.split()[-1] for row in rows} <= {"left", "killed"}


def test_a_single_member_runs_for_the_whole_duration() -> None:
    ended = run("--duration", "1", "--members", "1", "--name", "hermit")

    assert (ended.returncode, ended.stderr) == (0, "")
    assert "hermit-1" in ended.stdout


def test_a_closed_output_pipe_ends_the_command_quietly() -> None:
    line = command("--duration", "30", "--members", "2")
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    process = subprocess.Popen(line, text=True, **pipes)  # type: ignore[call-overload]

    process.stdout.readline()
    process.stdout.close()

    assert process.wait(timeout=300) == 0
    assert process.stderr.read() == ""
    process.stderr.close()


# --- in a pool that exists -------------------------------------------------------------------


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_signal_makes_it_leave_properly(number: int, pool: Running[Memberlist]) -> None:
    key = base64.b64encode(KEY).decode()
    seed = "{}:{}".format(*pool.address)
    line = command("--members", "1", "--join", seed, "--key", key, "--pool", "memberlist")

    process = subprocess.Popen(line, stdout=subprocess.PIPE, text=True)
    pool.wait(lambda events: [e for e in events if isinstance(e, MemberJoined)])
    process.send_signal(number)
    output, _ = process.communicate(timeout=300)

    assert process.returncode == 0
    pool.wait(lambda events: [e for e in events if isinstance(e, MemberLeft)])
    assert [e for e in pool.events if isinstance(e, MemberFailed)] == []
    assert "--- all members leave" in output
    assert "others in the pool: host (alive)" in output


def test_a_signal_while_joining_ends_it_too() -> None:
    """The seed accepts the stream and says nothing: only `stream_timeout` (30 s) ends the join."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        seed = f"127.0.0.1:{silent.getsockname()[1]}"
        line = command("--members", "2", "--join", seed, "--profile", "wan")
        process = subprocess.Popen(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
        connection, _ = silent.accept()

        process.send_signal(signal.SIGINT)
        output, errors = process.communicate(timeout=300)
        connection.close()

    assert (process.returncode, errors) == (0, "")
    assert "--- all members leave" in output


# --- refusals --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("arguments", "words"),
    [
        (("--bogus",), "unrecognized arguments: --bogus"),
        (("--members", "0"), "'0' is not a number from 1 to 100"),
        (("--members", "many"), "'many' is not a number from 1 to 100"),
        (("--join", "host:x"), "the port 'x' in the address"),
        (("--join", ""), "the address '' has no host"),
        (("--join", "host:99999"), "the port must be from 1 to 65535, not 99999"),
        (("--key", "a!"), "is not base64"),
        (("--key", "AAAA"), "the encryption key has 3 bytes"),
        (("--duration", "-1"), "'-1' is not a positive number of seconds"),
        (("--duration", "nan"), "'nan' is not a positive number of seconds"),
        (("--profile", "moon"), "invalid choice: 'moon'"),
        (("--seed", "x"), "invalid int value: 'x'"),
        (("--bind", "127.0.0.1:65535"), "the last member would have port 65539"),
        (("--bind", "0.0.0.0"), "set --key or, on a private network, --plaintext"),
        (("--bind", "192.0.2.1", "--plaintext"), "can't bind to 192.0.2.1"),
        (("--bind", "no..name"), "can't bind to no..name"),
        (("--name", ""), "must be 1 to 100 bytes"),
    ],
)
def test_a_bad_argument_gets_one_line_and_code_2(
    arguments: tuple[str, ...], words: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        raise SystemExit(main(["cluster", *arguments]))

    shown = capsys.readouterr()
    assert (ended.value.code, shown.out) == (2, "")
    assert shown.err.startswith("shoal cluster: ")
    assert words in shown.err
    assert shown.err.count("\n") == 1


def test_a_pool_that_does_not_answer_gets_one_line_and_code_1(pool: Running[Memberlist]) -> None:
    nobody, host = "127.0.0.1:1", "{}:{}".format(*pool.address)

    alone, keyless = run("--join", nobody), run("--join", host)

    assert (alone.returncode, keyless.returncode) == (1, 1)
    assert alone.stderr == "shoal cluster: can't join 127.0.0.1:1: unreachable\n"
    assert keyless.stderr.startswith(f"shoal cluster: can't join {host}: ")
    assert keyless.stderr.count("\n") == 1


# --- the parts -------------------------------------------------------------------------------


def test_the_lamport_clock_follows_received_messages_and_never_decreases() -> None:
    guest = SerfGuest("us")

    def pack(kind: int, value: object) -> bytes:
        packed: bytes = msgpack.packb(value, use_bin_type=False)
        return bytes([kind]) + packed

    guest.hear(pack(1, {"LTime": 41, "Node": "them"}))
    assert guest.clock == 42
    for payload in (
        b"",
        b"\x00",
        b"\x01\xc1",
        pack(1, {"LTime": 5}),
        pack(0, {"LTime": "soon"}),
        pack(2, [1]),
        pack(2, {"LTime": 2**64 - 1}),
        pack(3, {"LTime": 99}),  # an event's clock is another one
    ):
        guest.hear(payload)

    assert guest.clock == 42
    intent = msgpack.unpackb(guest.leave_intent()[1:])
    assert intent == {"LTime": 43, "Node": "us", "Prune": False}


def test_a_frozen_member_is_silent_and_receives_its_inputs_when_resumed() -> None:
    machine = Memberlist("us", ("127.0.0.1", 1), Config.local(), rng=Random(1), now=0.0)
    frozen = Freezable(machine)
    ping = b"\x00\x82\xa4Node\xa2us\xa5SeqNo\x07"

    frozen.freeze(0.0)
    frozen.receive_datagram(ping, ("127.0.0.1", 2), 5.0)
    assert (frozen.poll(), frozen.next_timeout()) == (None, None)
    frozen.thaw(9.0)

    sent = [output for output in iter(frozen.poll, None) if isinstance(output, SendDatagram)]
    assert [b"\x02\x82\xa7Payload\xc0\xa5SeqNo\x07" in packet.data for packet in sent] == [True]
    deadline = frozen.next_timeout()
    assert deadline is not None
    assert deadline > 9.0
