"""`shoal.base.process.platforms`, with mocks for what the operating system decides."""

import io
import os
import signal
import subprocess
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from shoal.base.process import platforms


@pytest.fixture
def windows(monkeypatch):
    """The `sys` that `platforms` sees."""
    monkeypatch.setattr(platforms, "sys", SimpleNamespace(platform="win32"))
    return platforms.sys


def test_a_pipe_is_pollable_and_a_file_is_not():
    reader, writer = os.pipe()
    with os.fdopen(reader), os.fdopen(writer, "w"), Path(__file__).open() as file:
        assert platforms.is_pollable_pipe(reader)
        assert not platforms.is_pollable_pipe(file.fileno())


@pytest.mark.parametrize(("name", "output"), [("win32", b"\xc3\xa9\n"), ("linux", b"\xe9\r\n")])
def test_only_windows_reconfigures_its_streams(name, output, windows, monkeypatch):
    monkeypatch.delenv("PYTHONIOENCODING", raising=False)
    windows.platform, windows.stdin, windows.stderr = name, None, None
    windows.stdout = io.TextIOWrapper(io.BytesIO(), "cp1252", newline="\r\n")
    platforms.configure_streams()
    print("\xe9", file=windows.stdout, flush=True)
    assert windows.stdout.buffer.getvalue() == output


def test_a_process_group_is_killed():
    with subprocess.Popen(["sleep", "60"], start_new_session=True) as process:
        platforms.kill_group(process.pid)
    assert process.returncode == -signal.SIGKILL


def test_windows_kills_the_leader_even_without_taskkill(windows, monkeypatch):
    monkeypatch.setattr(subprocess, "run", run := Mock(side_effect=FileNotFoundError))
    monkeypatch.setattr(platforms, "os", system := Mock(environ={}))
    platforms.kill_group(42)
    assert run.call_args.args[0][1:] == ["/F", "/T", "/PID", "42"]
    system.kill.assert_called_once_with(42, signal.SIGTERM)
