"""Imitations of macOS, FreeBSD and Windows. `portable/` has the tests on real system calls."""

import ast
import errno
import fcntl
import os
import re
import socket
import sys
from contextlib import closing

import pytest

from shoal.base import platforms
from shoal.base.net.sockets import unix_listener
from shoal.disk.log_directory import Directory
from shoal.drivers.shared import RECEIVE_BUFFER, bind
from shoal.runtime.platforms import format_command
from shoal.runtime.serf import files
from tests.manual import ROOT
from tests.runtime.portable.helpers import python
from tests.support.system_calls import check_power_cuts

F_FULLFSYNC = 51


@pytest.mark.slow
def test_only_one_module_makes_calls_that_differ_between_platforms():
    differing = re.compile(
        r"os\.(f(data)?sync|pread|pwrite|fchmod|fchown|sysconf)|fcntl\..*|resource\.(get|set)r.*"
        r"|socket\.(AF_UNIX|SO_REUSEADDR|SO_RCVBUF)|signal\.SIGHUP"
    )
    found = [
        f"{path.relative_to(ROOT)}: {name}"
        for path in (ROOT / "shoal").rglob("*.py")
        if path.name != "platforms.py" and ROOT / "shoal" / "testing" not in path.parents
        if differing.search(source := path.read_text())
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.Attribute) and differing.fullmatch(name := ast.unparse(node))
    ]

    assert found == []


# --- macOS


@pytest.fixture
def syncs(monkeypatch):
    """Provide F_FULLFSYNC, and record the name of each sync call."""
    calls = []
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda *_: calls.append("full"))
    for name in ("fsync", "fdatasync"):
        monkeypatch.setattr(os, name, lambda _: calls.append("fsync"))
    return calls


def test_every_sync_flushes_the_drive(syncs, tmp_path):
    with closing(Directory(tmp_path)) as directory:
        syncs.clear()
        directory.append("file", b"x")
        directory.sync("file")
        directory.sync_directory()
        directory.read("file")
        directory.sync("file")
    (tmp_path / "tags").touch()
    files.replace(tmp_path / "tags", b"{}")

    assert syncs == ["full"] * 5


def fail_with(number):
    def fail(*_):
        raise OSError(number, os.strerror(number))

    return fail


def test_a_file_system_without_full_sync_gets_fsync(syncs, monkeypatch, tmp_path):
    monkeypatch.setattr(fcntl, "fcntl", fail_with(errno.ENOTSUP))

    platforms.sync_path(tmp_path)

    assert syncs == ["fsync"]


def test_a_failed_full_sync_is_not_retried(syncs, monkeypatch, tmp_path):
    monkeypatch.setattr(fcntl, "fcntl", fail_with(errno.EIO))

    with pytest.raises(OSError, match="Input/output error"):
        platforms.sync_path(tmp_path)
    assert syncs == []


@pytest.mark.slow
def test_a_full_sync_is_simulated(monkeypatch):
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", F_FULLFSYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", lambda *_: 0)  # the real call succeeds on macOS
    monkeypatch.setenv("SHOAL_SEEDS", "40")  # few runs have a power cut that loses data

    check_power_cuts()


KQUEUE = """
import collections, select, sys
select.KQ_FILTER_READ, select.KQ_FILTER_WRITE, select.KQ_EV_ADD, select.KQ_EV_DELETE = -1, -2, 1, 2
select.kevent = collections.namedtuple("kevent", "ident filter flags")
class kqueue:
    def control(self, changes, *_):
        assert all(change.ident < 1 << 20 for change in changes or ()), "a simulated descriptor"
        return []
    def close(self):
        pass
select.kqueue = kqueue
vars(select).pop("epoll", None)
sys.modules.pop("selectors", None)
import selectors
assert selectors.DefaultSelector is selectors.KqueueSelector
import shoal.testing
from tests.support.system_calls import check_default_selector
check_default_selector()
"""


@pytest.mark.slow
def test_kqueue_is_simulated(tmp_path):
    python(tmp_path, "-c", KQUEUE)


# --- FreeBSD


@pytest.mark.parametrize(("limit", "sizes"), [(RECEIVE_BUFFER - 1, [RECEIVE_BUFFER // 2]), (0, [])])
def test_a_refused_receive_buffer_is_halved(limit, sizes, monkeypatch):
    accepted = []

    def setsockopt(self, level, option, value):
        if (level, option) == (socket.SOL_SOCKET, socket.SO_RCVBUF):
            if value > limit:
                fail_with(errno.ENOBUFS)()
            accepted.append(value)

    monkeypatch.setattr(socket.socket, "setsockopt", setsockopt)
    monkeypatch.setattr(socket.socket, "getsockopt", lambda *_: 42_080)

    for each in bind("127.0.0.1"):
        each.close()

    assert accepted == sizes


# --- Windows

WITHOUT_POSIX = """
import asyncio, importlib, signal, sys, time, time_machine
sys.modules["resource"] = sys.modules["fcntl"] = None
del signal.SIGHUP, signal.SIGKILL
for name in dir(time):
    if name.startswith(("clock_", "CLOCK_", "pthread_")):
        delattr(time, name)
import shoal.testing, shoal.runtime.servers.etcd.serving, shoal.runtime.servers.consul.command.agent
from shoal.command.main import COMMANDS, module_of
for name in COMMANDS:
    importlib.import_module(module_of(name))
"""


@pytest.mark.slow
def test_no_import_needs_posix(tmp_path):
    python(tmp_path, "-c", WITHOUT_POSIX)


def test_the_lack_of_unix_sockets_is_explained(monkeypatch, tmp_path):
    monkeypatch.delattr(socket, "AF_UNIX")

    with pytest.raises(OSError, match="not available on Windows: use a TCP address"):
        unix_listener(str(tmp_path / "socket"), backlog=1)


def test_a_repeat_command_is_for_powershell(monkeypatch):
    monkeypatch.setattr(sys, "platform", "win32")

    command = format_command(["pytest", "it's a\\test.py"], {"SHOAL_SEED": "1:2,3"})

    assert command == "$env:SHOAL_SEED='1:2,3'; & 'pytest' 'it''s a\\test.py'"
