"""The fixture `shoal_server`, and `temporary_server` behind it."""

import atexit
import errno
import os
import socket
import subprocess
import sys
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest

import shoal.sync
from shoal.server import testing
from shoal.server.testing import temporary_server
from tests.support.environment import ENVIRONMENT
from tests.support.guide_service import CLIENTS, block

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def port_of(server):
    return urlsplit(server.url).port


def test_a_client_outlasts_a_server_and_finds_the_next_one_empty():
    with temporary_server() as first:
        client = shoal.sync.connect(first.url, tls=first.tls, grace=0)
        client.start()
    try:
        for number in range(2):
            with temporary_server() as server:
                assert (server.url, server.tls) == (first.url, first.tls)
                assert client.increment("n") == 1
                assert server.store.get("n").value == b"1"
                if number:
                    client.stop()
    finally:
        client.stop()


def test_a_client_that_only_reads_logs_its_move_to_the_next_server(caplog):
    with ExitStack() as stack:
        with temporary_server() as first:
            client = stack.enter_context(shoal.sync.connect(first.url, tls=first.tls, grace=0))
            client.get("n")
        assert "unrelated cluster" not in caplog.text
        with temporary_server(), stack:
            client.get("n")

    assert "moved to an unrelated cluster" in caplog.text


def test_a_server_avoids_the_ports_of_another_server_and_of_another_process(monkeypatch):
    with temporary_server() as first, temporary_server() as second:
        assert first.url != second.url
    taken = range(port_of(first) - 3, port_of(first) - 2)
    monkeypatch.setattr(testing, "_reserved", [])  # as in another process
    monkeypatch.setattr(testing, "_PORTS", taken)
    monkeypatch.setattr(testing, "_ATTEMPTS", 1)
    socket.create_server(("127.0.0.1", port_of(first))).close()  # No server is running there.

    with pytest.raises(OSError, match="found no four free ports"), temporary_server():
        pass


def test_another_failure_is_not_taken_for_a_port_in_use(monkeypatch):
    monkeypatch.setattr(testing, "_reserve", lambda _: socket.socket(fileno=1 << 20))

    with pytest.raises(OSError, match=str(errno.EBADF)), temporary_server():
        pass


def test_only_the_process_that_has_created_the_certificates_deletes_them(monkeypatch):
    at_exit = []
    monkeypatch.setattr(atexit, "register", at_exit.append)
    folder = testing._credentials.__wrapped__()

    with monkeypatch.context() as child:
        child.setattr(os, "getpid", lambda: 0)
        at_exit[0]()
    assert (folder / "server.crt").exists()

    at_exit[0]()
    assert not folder.exists()


def run_pytest(folder, *options):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "shoal.pytest_plugin", *options]
    done = subprocess.run(
        command, cwd=folder, env=ENVIRONMENT, capture_output=True, text=True, check=False
    )
    return done.stdout


@pytest.mark.interop
@pytest.mark.parametrize(
    "options",
    [[], ["test_web.py", "test_visits.py"], ["-n", "2"]],
    ids=["alone", "reversed", "xdist"],
)
def test_the_guides_tests_pass_together(options, tmp_path, monkeypatch):
    pytest.importorskip("flask")
    monkeypatch.setitem(ENVIRONMENT, "SHOAL_SEED", "1")
    (tmp_path / "test_visits.py").write_text(block(CLIENTS, "shoal.testing.faults"))
    markers = {"client": "usage: client.py", "web": "Flask(", "test_web": "def web(shoal_server"}
    for name, marker in markers.items():
        (tmp_path / f"{name}.py").write_text(block(CLIENTS, marker))

    assert "\n4 passed in" in run_pytest(tmp_path, *options)


@pytest.mark.simulation
@pytest.mark.parametrize("guide", [CLIENTS, "how-to/teams.md"])
def test_the_guides_test_under_faults_passes(guide, tmp_path, monkeypatch):
    monkeypatch.setitem(ENVIRONMENT, "SHOAL_SEED", "1")
    (tmp_path / "client.py").write_text(block(CLIENTS, "usage: client.py"))
    (tmp_path / "test_visits.py").write_text(block(guide, "shoal.testing.faults"))

    assert "1 passed in" in run_pytest(tmp_path)


@pytest.mark.interop
def test_without_the_extra_the_fixture_says_what_to_install(tmp_path):
    text = "import sys\nsys.modules['aiohttp'] = None\ndef test_it(shoal_server): pass"
    (tmp_path / "test_it.py").write_text(text)

    assert "with the extra http" in run_pytest(tmp_path)
