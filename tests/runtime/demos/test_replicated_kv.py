"""The replicated store in processes that are killed."""

from __future__ import annotations

import asyncio
import os
import re
import resource
import signal
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path
from typing import TypeVar

import pytest
import replicated_kv

from kvstore.commands import Put, Range
from kvstore.results import PutOk, RangeOk
from kvstore.testing import Read, Recorder, Write
from memberlist import Address
from shoal import NoAnswer, Node, OutcomeUnknown
from shoal.demos.replicated_kv import Process, judge
from shoal.process.arguments import parse_peers
from tests.support.ports import free_address

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

SCRIPT = Path(__file__).parents[3] / "examples" / "replicated_kv.py"

T = TypeVar("T")


# --- the demonstration -----------------------------------------------------------------------


def test_the_demonstration_kills_servers_and_loses_nothing() -> None:
    ended = subprocess.run(
        [sys.executable, str(SCRIPT)], capture_output=True, text=True, timeout=300, check=False
    )

    assert (ended.returncode, ended.stderr) == (0, ""), ended.stdout + ended.stderr
    story = ended.stdout
    assert re.search(r"kill -9 of the leader n\d, under load", story)
    assert re.search(r"without a completed write since the kill: \d+\.\d\d s", story)
    assert len(re.findall(r"n\d: belongs to cluster", story)) == 4
    assert "all three servers have the same state" in story
    assert "linearizability check: LEGAL" in story


def test_a_server_is_outside_the_process_group_that_receives_ctrl_c():
    async def group_of_child():
        lines = asyncio.Queue()
        program = "import os; print(os.getpgrp(), flush=True); input()"
        process = Process([sys.executable, "-c", program], lines.put_nowait)
        await process.start()
        try:
            return int(await lines.get())
        finally:
            await process.kill()

    assert asyncio.run(group_of_child()) != os.getpgrp()


def test_a_non_linearizable_history_is_judged_illegal(tmp_path: Path) -> None:
    recorder = Recorder()
    recorder.returned(recorder.called(1, Write("a", "key")), None)
    recorder.returned(recorder.called(2, Read("key")), None)

    assert judge(recorder, tmp_path, lambda _: None) == 1
    assert (tmp_path / "illegal.html").exists()


# --- processes -------------------------------------------------------------------------------


class Served:
    """A single-server cluster, run as a process."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.address: Address = free_address()
        self.process: subprocess.Popen[str] | None = None

    def start(self, *options: str) -> subprocess.Popen[str]:
        host, port = self.address
        command = [sys.executable, str(SCRIPT), "serve", "--with-parent", "--id", "n1"]
        command += ["--peers", f"n1={host}:{port}", "--directory", str(self.directory), *options]
        pipe = subprocess.PIPE
        self.process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, text=True)
        return self.process

    def kill(self) -> None:
        if self.process is not None:
            self.process.send_signal(signal.SIGKILL)
            self.process.communicate(timeout=300)
            self.process = None

    def use(self, work: Callable[[Node], Awaitable[T]], patience: float = 60.0) -> T:
        """Let a client do something."""

        async def use() -> T:
            join = "{}:{}".format(*self.address)
            options = {"bind": "127.0.0.1:0", "profile": "local", "timeout": patience}
            async with Node("test", join=[join], **options) as client:
                return await work(client)

        return asyncio.run(use())

    @property
    def segments(self) -> list[Path]:
        return sorted(self.directory.glob("store/*.wal"))


@pytest.fixture
def served(tmp_path: Path) -> Iterator[Served]:
    found = Served(tmp_path / "n1")
    yield found
    found.kill()


def putting(count: int) -> Callable[[Node], Awaitable[None]]:
    async def put(client: Node) -> None:
        for number in range(count):
            result = await client.execute(Put(f"key/{number}", b"%d" % number))
            assert isinstance(result, PutOk)

    return put


async def stored(client: Node) -> dict[str, bytes]:
    result = await client.read(Range("key/"))
    assert isinstance(result, RangeOk)
    return {entry.key: entry.value for entry in result.entries}


def expected(count: int) -> dict[str, bytes]:
    return {f"key/{number}": b"%d" % number for number in range(count)}


@pytest.mark.parametrize("damage", ["none", "half a record", "garbage"])
def test_acknowledged_writes_survive_kill_9(served: Served, damage: str) -> None:
    served.start("--found", "--compact-every", "10")
    served.use(putting(25))
    served.kill()
    last = served.segments[-1]
    torn = {"none": b"", "half a record": last.read_bytes()[-200:-60], "garbage": b"\7" * 700}
    with last.open("ab") as file:
        file.write(torn[damage])

    served.start()

    assert served.use(stored) == expected(25)
    assert len(list(served.directory.glob("store/*.snapshot"))) == 1


def test_a_server_whose_log_is_damaged_does_not_start(served: Served) -> None:
    served.start("--found")
    served.use(putting(20))
    served.kill()
    last = served.segments[-1]
    content = bytearray(last.read_bytes())
    content[len(content.rstrip(b"\0")) // 2] ^= 1  # zeros are room behind the log
    last.write_bytes(content)

    process = served.start()
    _, errors = process.communicate(timeout=300)

    assert process.returncode == 2
    assert re.search(r"can't go on: .*segment 1, byte \d+", errors)


def test_a_directory_of_an_earlier_release_is_left_alone(served: Served) -> None:
    served.directory.mkdir()
    (served.directory / "00000001.wal").write_bytes(b"log")

    process = served.start("--found")
    _, errors = process.communicate(timeout=300)

    assert (process.returncode, "by an earlier release" in errors) == (2, True)


def test_a_full_disk_ends_a_server_with_one_clear_line(served, monkeypatch):
    for name in [name for name in os.environ if name.startswith("COVERAGE")]:
        monkeypatch.delenv(name)  # coverage would report that it cannot write either
    process = served.start("--found")
    served.use(putting(1))
    (segment,) = served.segments
    size = segment.stat().st_size
    resource.prlimit(process.pid, resource.RLIMIT_FSIZE, (size, size))

    with pytest.raises((NoAnswer, OutcomeUnknown)):
        served.use(putting(2), patience=1.0)

    _, errors = process.communicate(timeout=300)
    assert process.returncode == 2
    assert re.fullmatch(r"can't go on: the disk failed: .*File too large.*\n", errors)


def test_a_server_ends_with_its_parent(served: Served) -> None:
    process = served.start("--found")
    served.use(putting(1))

    _, errors = process.communicate(timeout=300)  # closes its input

    assert (process.returncode, errors) == (0, "")


@pytest.mark.parametrize("peers", ["n1", "n1=host:0", "n2=host:1"])
def test_the_command_line_rejects_invalid_arguments(
    peers: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as ended:
        replicated_kv.main(["serve", "--id", "n1", "--directory", "d", "--peers", peers])

    assert ended.value.code == 2
    assert "usage:" in capsys.readouterr().err


def test_peers_are_read_from_the_command_line() -> None:
    assert parse_peers("a=::1:70,b=host:80") == {"a": ("::1", 70), "b": ("host", 80)}
