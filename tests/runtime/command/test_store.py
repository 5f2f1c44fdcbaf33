"""`shoal serve`, and the commands that reach it with `shoal://`."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path

import pytest

import shoal.sync
from kvstore import Delete, Put
from shoal.command.main import main
from shoal.runtime.node.objects.manifests import IN_USE
from tests.support.ports import free_place
from tests.support.serve import ENVIRONMENT, TIMEOUT, serve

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


def test_an_export_names_the_objects_that_it_omits(at: list[str], capsys: Captured) -> None:
    with shoal.sync.connect(f"shoal://{at[1]}") as store:
        store.execute(Put(IN_USE + "shop", b""))
        assert main(["kv", "export", *at]) == 0
        store.execute(Delete(IN_USE + "shop"))

    assert "replicated objects were not exported" in capsys.readouterr().err


def test_a_short_command_does_not_load_the_server(at: list[str]) -> None:
    assert main(["kv", "put", "short", "v", *at]) == 0

    words = [sys.executable, "-c", LISTING, "kv", "get", "short", *at]
    done = subprocess.run(words, env=ENVIRONMENT, capture_output=True, text=True, check=True)
    loaded = set(done.stderr.split())

    assert done.stdout == "v"
    assert "shoal.runtime.remote.shoal" in loaded
    assert loaded & {"aiohttp", "cryptography", "shoal.runtime.node.core", "vivaldi"} == set()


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
