"""`shoal serve` and `shoal kv`: a running server, and access to its store from a shell."""

from __future__ import annotations

import fcntl
import io
import json
import signal
import subprocess
import sys
import termios
import time
from array import array
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import IO
from unittest.mock import AsyncMock

import pytest

from shoal.command.main import main
from shoal.coordination.backends.lease import MARGIN
from tests.support.ports import free_place
from tests.support.serve import ENVIRONMENT, SHOAL, TIMEOUT, Process, serve

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


Captured = pytest.CaptureFixture[str]


@pytest.fixture(scope="module")
def at(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[str]]:
    """Run a server, and return the flag with its address."""
    server = serve(tmp_path_factory.mktemp("store"), "--name", "n1")
    place = server.wait_for(r"listens on ([\d.:]+)")[1]
    yield ["--at", place]
    assert server.end()[0] == 0


@pytest.fixture(autouse=True)
def _nothing_counts_as_slow(monkeypatch: pytest.MonkeyPatch) -> None:
    """Commands in this process say nothing of waiting, however busy the machine is."""
    monkeypatch.setattr("shoal.base.process.run.PROGRESS_DELAY", TIMEOUT)


# --- keys ------------------------------------------------------------------------------------


#: Runs the command in its arguments, and prints the modules that it has loaded when it ends.
LISTING = """
import atexit, sys
atexit.register(lambda: print(*sys.modules, file=sys.stderr))
from shoal.command.main import main
sys.exit(main(sys.argv[1:]))
"""


def test_a_short_command_does_not_load_the_server(at: list[str]) -> None:
    assert main(["kv", "put", "short", "v", *at]) == 0

    words = [sys.executable, "-c", LISTING, "kv", "get", "short", *at]
    done = subprocess.run(words, env=ENVIRONMENT, capture_output=True, text=True, check=True)
    loaded = set(done.stderr.split())

    assert done.stdout == "v"
    assert "shoal.runtime.remote.shoal" in loaded
    assert loaded & {"aiohttp", "cryptography", "shoal.runtime.node.core", "vivaldi"} == set()


def test_values_round_trip_byte_for_byte(
    at: list[str],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfdbinary: pytest.CaptureFixture[bytes],
) -> None:
    value = bytes(range(256))
    (tmp_path / "value").write_bytes(value)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(value)))

    for words in ([], ["--file", str(tmp_path / "value")]):
        assert main(["kv", "put", "bytes", *words, *at]) == 0
        capfdbinary.readouterr()
        assert main(["kv", "get", *at, "bytes"]) == 0
        assert capfdbinary.readouterr().out == value


def test_ctrl_c_ends_a_command_that_waits_for_its_input(at: list[str]) -> None:
    put = subprocess.Popen([*SHOAL, "kv", "put", "a", *at], env=ENVIRONMENT, stdin=subprocess.PIPE)
    with put:
        assert put.stdin is not None
        put.stdin.write(b"the beginning")
        put.stdin.flush()
        while unread(put.stdin):
            time.sleep(0.05)
        put.send_signal(signal.SIGINT)
        assert put.wait(TIMEOUT) == 130


def unread(pipe: IO[bytes]) -> int:
    """Return how many bytes of a pipe nobody has read yet."""
    count = array("i", [0])
    fcntl.ioctl(pipe, termios.FIONREAD, count)
    return count[0]


def test_a_missing_key_is_code_1(at: list[str], capsys: Captured) -> None:
    assert main(["kv", "get", "nothing", *at]) == 1
    assert capsys.readouterr() == ("", "there is no key 'nothing'\n")
    assert main(["kv", "delete", "nothing", *at]) == 1
    assert capsys.readouterr() == ("deleted 0 keys\n", "")


def test_keys_with_a_prefix_are_listed_in_a_table(at: list[str], capsys: Captured) -> None:
    for key in ("color/b", "color/a"):
        assert main(["kv", "put", key, *at, "re\nd"]) == 0
    capsys.readouterr()

    assert main(["kv", "get", "color/", "--prefix", *at]) == 0
    heads, _, *rows = capsys.readouterr().out.splitlines()
    assert heads.split() == ["key", "revision", "value"]
    assert [(row.split()[0], row.split()[2]) for row in rows] == [
        ("color/a", "re\\nd"),
        ("color/b", "re\\nd"),
    ]
    assert main(["kv", "delete", "color/", "--prefix", *at]) == 0
    assert capsys.readouterr().out == "deleted 2 keys\n"


def test_a_concurrently_modified_key_is_not_overwritten(at: list[str], capsys: Captured) -> None:
    assert main(["kv", "put", "config", "v1", "--if-revision", "0", *at]) == 0
    revision = capsys.readouterr().out.split()[1]

    assert main(["kv", "put", "config", "v2", "--if-revision", "0", *at]) == 1
    complaint = f"shoal kv: 'config' is at revision {revision}, not 0\n"
    assert capsys.readouterr().err == complaint
    assert main(["kv", "put", "config", "v2", "--if-revision", revision, *at]) == 0


def test_watch_prints_the_current_value_and_each_change(at: list[str]) -> None:
    main(["kv", "put", "w/a", "1", *at])
    watch = Process("kv", "watch", "w/", "--prefix", *at)
    watch.wait_for(r"^w/a  \d+  1$")

    main(["kv", "put", "w/b", "2", *at])
    watch.wait_for(r"^w/b  \d+  2$")
    main(["kv", "delete", "w/a", *at])
    watch.wait_for(r"^w/a  \d+  deleted$")

    assert watch.end() == (128 + signal.SIGINT, "")


def test_a_watch_ends_with_its_reader_though_nothing_changes(at: list[str]) -> None:
    main(["kv", "put", "quiet", "1", *at])
    line = [*SHOAL, "kv", "watch", "quiet", *at]
    with subprocess.Popen(line, env=ENVIRONMENT, stdout=subprocess.PIPE) as watch:
        assert watch.stdout is not None
        watch.stdout.readline()
        watch.stdout.close()

        assert watch.wait(TIMEOUT) == 128 + signal.SIGPIPE


@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (["get", "\udcff"], "argument KEY: the value is not valid UTF-8: b'\\xff'"),
        (["delete", "a", "--prefix", "--if-revision", "3"], "not allowed with argument --prefix"),
        (["delete", "--prefix", ""], "an empty prefix would delete every key"),
        (["delete", "--prefix"], "pass either KEY or --everything"),
        (["delete", "a", "--everything"], "pass either KEY or --everything"),
        (["put", "a", "v", "--file", "f"], "shoal kv put: pass either VALUE or --file, not both"),
        (
            ["put", "a", "v", "--if-revision", "9" * 19],
            "argument --if-revision: 9999999999999999999 ",
        ),
        (["get", "a", "--at", "7946"], "7946 is a port without a host: write HOST:PORT"),
        (["lock", "job", "--ttl", "0.5"], "argument --ttl: must be at least 1 second, not 0.5"),
    ],
)
def test_invalid_input_is_rejected_immediately(
    words: list[str], complaint: str, capsys: Captured
) -> None:
    assert main(["kv", *words]) == 2
    assert complaint in capsys.readouterr().err


def test_an_export_can_be_imported_elsewhere(
    at: list[str], tmp_path: Path, capsys: Captured
) -> None:
    for words in (["a", "1"], ["\u65e5", "\udcff"], ["b", "2", "--ttl", "1000"]):
        assert main(["kv", "put", f"kept/{words[0]}", *words[1:], *at]) == 0
    capsys.readouterr()
    assert main(["kv", "export", "kept/", *at]) == 0
    exported = capsys.readouterr().out
    keys = [(each["key"], each["value"], each.get("ttl")) for each in json.loads(exported)]
    assert keys == [
        ("kept/a", "MQ==", None),
        ("kept/b", "Mg==", 1000),
        ("kept/\u65e5", "/w==", None),
    ]

    main(["kv", "delete", "--prefix", "kept/", *at])
    (tmp_path / "saved").write_text(exported, encoding="utf-16")
    capsys.readouterr()
    assert main(["kv", "import", str(tmp_path / "saved"), *at]) == 0
    assert capsys.readouterr().out == "imported 3 keys\n"
    main(["kv", "export", "kept/", *at])
    assert capsys.readouterr().out == exported


def test_an_import_in_windows_1252_names_the_remedy(tmp_path: Path, capsys: Captured) -> None:
    (tmp_path / "saved").write_text('[{"key": "café", "value": ""}]', "cp1252")
    assert main(["kv", "import", str(tmp_path / "saved"), "--at", "127.0.0.1:1"]) == 1
    assert "save it as UTF-8" in capsys.readouterr().err


def test_an_import_reads_its_input_for_a_dash_and_names_a_missing_file(
    tmp_path: Path, capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(b"nothing")))
    assert main(["kv", "import", "-", "--at", "127.0.0.1:1"]) == 1
    assert "standard input is not the output of `export`" in capsys.readouterr().err
    missing = str(tmp_path / "missing")
    assert main(["kv", "import", missing, "--at", "127.0.0.1:1"]) == 1
    assert capsys.readouterr().err == (
        f"shoal kv: can't use {missing!r}: No such file or directory\n"
    )


@pytest.mark.parametrize(
    ("text", "complaint"),
    [
        ("", "JSONDecodeError"),
        ('[{"key": "a", "value": "MQ=="}, {"key": "b", "value": "?"}]', "base64"),
        ('["a"]', "not a mapping"),
        ('[{"key": "a", "value": "MQ==", "ttl": "x"}]', "not a key-value entry"),
    ],
)
def test_an_import_that_is_wrong_anywhere_writes_nothing(
    text: str, complaint: str, tmp_path: Path, capsys: Captured
) -> None:
    """No request is sent: there is no server."""
    (tmp_path / "saved").write_text(text)
    assert main(["kv", "import", str(tmp_path / "saved"), "--at", "127.0.0.1:1"]) == 1
    shown = capsys.readouterr().err
    assert shown.startswith(f"shoal kv: {tmp_path / 'saved'} is not the output of `export`: ")
    assert complaint in shown


# --- locks -----------------------------------------------------------------------------------


def test_a_command_runs_while_the_lock_is_held(
    at: list[str], capfd: pytest.CaptureFixture[str]
) -> None:
    numbers = []
    for code in (0, 3):
        line = ["--", "sh", "-c", f"echo $SHOAL_FENCING; exit {code}"]
        assert main(["kv", "lock", "job", *at, *line]) == code
        numbers.append(int(capfd.readouterr().out))

    assert 0 < numbers[0] < numbers[1]
    assert main(["kv", "lock", "job", *at, "no-such-command"]) == 127


def test_a_command_must_end_before_a_lost_lock_passes_on(
    at: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    supervise = AsyncMock(return_value=0)
    monkeypatch.setattr("shoal.command.kv.actions.supervise", supervise)

    assert main(["kv", "lock", "job", "--ttl=8", *at, "true"]) == 0
    assert 0 < supervise.call_args.args[2] < MARGIN * 8


def test_a_waiter_reports_its_wait_and_gets_the_lock_when_the_holder_ends(
    at: list[str],
) -> None:
    first = Process("kv", "lock", "turn", *at)
    first.wait_for("locked 'turn'")
    second = Process("kv", "lock", "turn", *at)
    second.wait_for("waiting for the lock 'turn'")

    assert first.end(signal.SIGTERM) == (128 + signal.SIGTERM, "")
    second.wait_for("locked 'turn'")
    assert second.end() == (128 + signal.SIGINT, "")


def test_a_command_ends_when_its_lock_is_lost(at: list[str]) -> None:
    script = "trap 'echo ended; exit' TERM; echo begun; while :; do sleep 0.1; done"
    holder = Process("kv", "lock", "--ttl", "3", "mine", *at, "--", "sh", "-c", script)
    holder.wait_for("begun")

    main(["kv", "delete", "mine", *at])

    holder.wait_for("ended")
    holder.wait_for("^shoal kv: lock 'mine': another client has deleted or acquired its key, or")
    assert holder.wait() == (1, "")


# --- servers ---------------------------------------------------------------------------------


def test_servers_report_missing_peers_and_bootstrap_when_all_are_known(tmp_path: Path) -> None:
    first = serve(tmp_path / "1", "--name", "n1", "--expect", "2")
    place = first.wait_for(r"listens on ([\d.:]+)")[1]
    first.wait_for("waiting for 1 more of 2 servers to bootstrap a cluster; alive: n1$")
    second = serve(tmp_path / "2", "--name", "n2", "--expect", "2", "--join", place)

    for server in (first, second):
        server.wait_for("the store is ready, and n[12] leads")
    assert second.end()[0] == 0
    first.wait_for("waiting for a leader; 2 of 2 servers must be reachable, and n2 is not")
    assert first.end(signal.SIGTERM)[0] == 0


def complaint(words: Sequence[str], capsys: Captured) -> str:
    """Return the one line that a command ends with."""
    assert main(words) in (1, 2)
    shown = capsys.readouterr()
    assert shown.out == ""
    assert shown.err.count("\n") == 1
    return shown.err


def test_the_key_for_all_commands_may_be_set_in_the_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Captured
) -> None:
    key = "c2hhcmtzIHN3aW0gaGVyZQ=="
    monkeypatch.setitem(ENVIRONMENT, "SHOAL_KEY", key)
    server = serve(tmp_path, "--name", "n1")
    place = server.wait_for(r"listens on ([\d.:]+)")[1]

    monkeypatch.setenv("SHOAL_KEY", key)
    assert main(["members", "--at", place]) == 0
    assert "n1" in capsys.readouterr().out
    server.wait_for("the store is ready")
    assert main(["kv", "put", "secret", "v", "--at", place]) == 0
    assert main(["kv", "get", "secret", "--at", place]) == 0
    assert capsys.readouterr().out.endswith("\nv")
    assert server.end()[0] == 0


def test_a_server_that_cannot_start_names_the_flag(
    at: list[str], tmp_path: Path, capsys: Captured
) -> None:
    place = ["serve", "--directory", str(tmp_path / "n2")]

    taken = complaint([*place, "--bind", at[1]], capsys)
    assert taken.startswith(f"shoal serve: can't listen on {at[1]}: ")
    assert taken.endswith("set --bind to another address\n")
    (tmp_path / "file").touch()
    no_folder = complaint(["serve", "--directory", str(tmp_path / "file")], capsys)
    assert no_folder.startswith(f"shoal serve: can't use --directory '{tmp_path / 'file'}")
    unset = complaint([*place, "--name", ""], capsys)
    assert "argument --name: the value is empty: is a shell variable unset?" in unset
    assert "--directory: the value is empty" in complaint(["serve", "--directory", ""], capsys)


def test_an_address_without_a_store_is_reported_with_a_remedy(
    capsys: Captured, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("shoal.runtime.remote.shoal.START", 0.0)
    shown = complaint(["kv", "get", "a", "--at", "127.0.0.1:1"], capsys)

    assert shown.startswith(
        "shoal kv: can't reach 127.0.0.1:1: Connection refused; pass the address"
    )


def test_a_server_that_finds_no_cluster_to_join_says_so(tmp_path: Path) -> None:
    """As one does that is told to join itself."""
    server = serve(tmp_path, "--name", "n1", "--join", "127.0.0.1:1")

    server.wait_for("waiting to join a cluster: no other server is reachable$")
    assert server.end()[0] == 0


@pytest.mark.parametrize(
    ("words", "warning"),
    [
        (["export", "typo"], "no key begins with 'typo'"),
        (["put", "key"], "standard input is empty"),
    ],
)
def test_a_likely_mistake_is_reported(words, warning, at, capsys, monkeypatch):
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO()))
    assert main(["kv", "put", "key", "value", *at]) == 0
    assert main(["kv", *words, *at]) == 0
    assert warning in capsys.readouterr().err


def test_every_key_is_deleted_on_request(at, capsys):
    for key in "one", "two":
        assert main(["kv", "put", key, "value", *at]) == 0
    assert main(["kv", "delete", "--everything", *at]) == 0
    capsys.readouterr()
    main(["kv", "export", *at])
    assert json.loads(capsys.readouterr().out) == []


def test_a_backup_is_not_restored_inside_a_store(at, tmp_path):
    backup = str(tmp_path / "backup")
    assert main(["store", "backup", backup, *at]) == 0
    assert main(["store", "restore", backup, str(tmp_path / "new")]) == 0
    assert main(["store", "restore", backup, str(tmp_path / "new/store")]) == 1


@pytest.mark.slow
def test_a_server_joins_a_list_of_addresses(tmp_path):
    with ExitStack() as stack:
        stack.callback((first := serve(tmp_path / "a", "--name", "a")).end)
        seeds = f"{free_place()}, " + first.wait_for(r"listens on ([\d.:]+)")[1]
        stack.callback((second := serve(tmp_path / "b", "--name", "b", "--join", seeds)).end)
        assert second.wait_for("the store is ready, and a leads")
