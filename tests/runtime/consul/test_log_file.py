"""`-log-file` writes the log to files that are named and rotated as Consul's are."""

import logging
import re
from contextlib import closing

import pytest

from shoal.runtime.servers.consul.agent.configuration import read_command_line
from shoal.runtime.servers.consul.agent.log_file import LogFile
from shoal.runtime.servers.consul.command.main import run


def log(*flags, lines=3, age=0.0):
    settings = read_command_line(["-dev", *flags])
    assert settings.without_effect == ()
    with closing(LogFile(settings)) as handler:
        for number in range(lines):
            handler.handle(logging.makeLogRecord({"name": "shoal.consul", "msg": f"line {number}"}))
            handler._opened -= age


def contents(folder):
    return [re.findall(r"line (\d)", file.read_text()) for file in sorted(folder.iterdir())]


@pytest.mark.parametrize(
    ("given", "name"),
    [("", r"consul-\d+\.log"), ("agent", r"agent-\d+\.log"), ("a.txt", r"a-\d+\.txt")],
)
def test_the_file_is_named_after_its_creation_time(tmp_path, given, name):
    log(f"-log-file={tmp_path}/{given}")

    (file,) = tmp_path.iterdir()
    assert re.fullmatch(name, file.name)
    assert contents(tmp_path) == [["0", "1", "2"]]


@pytest.mark.parametrize(("keep", "left"), [(0, "012"), (1, "12"), (-1, "2")])
def test_rotation_by_size_deletes_only_the_oldest_log_files(tmp_path, keep, left):
    (tmp_path / "consul-notes.log").touch()

    log(f"-log-file={tmp_path}/", "-log-rotate-bytes=10", f"-log-rotate-max-files={keep}")

    assert contents(tmp_path) == [*map(list, left), []]


def test_rotation_by_age(tmp_path):
    log(f"-log-file={tmp_path}/", "-log-rotate-duration=1h", age=2000.0)

    assert contents(tmp_path) == [["0", "1"], ["2"]]


def test_the_agent_does_not_start_if_it_cannot_write_the_file(tmp_path, capsys):
    assert run(["agent", "-dev", f"-log-file={tmp_path}/missing/"]) == 1
    assert f"cannot write the log file {tmp_path}/missing/" in capsys.readouterr().err
