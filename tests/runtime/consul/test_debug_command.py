"""`shoal consul debug` writes an archive of diagnostic reports."""

from __future__ import annotations

import json
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from shoal.consul.testing import server
from shoal.runtime.servers.consul.command import debug
from shoal.runtime.servers.consul.command.main import run

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def address() -> Iterator[str]:
    with server(node_name="s1") as consul:
        yield f"{consul.host}:{consul.port}"


@pytest.mark.slow
def test_a_debug_archive_contains_the_agents_reports(
    address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(debug, "DURATION_MIN", 0)
    monkeypatch.setattr(debug, "INTERVAL_MIN", 0)
    times = ["-duration=300ms", "-interval=100ms"]
    assert run(["debug", f"-http-addr={address}", *times, f"-output={tmp_path}/a"]) == 0

    with tarfile.open(tmp_path / "a.tar.gz") as archive:
        found = {name: archive.extractfile(name) for name in archive.getnames() if "." in name}
        read = {name: file.read() for name, file in found.items() if file is not None}
    names = {"agent.json", "consul.log", "host.json", "index.json", "members.json", "metrics.json"}
    assert read.keys() == {f"a/{name}" for name in names}
    assert json.loads(read["a/agent.json"])["Config"]["NodeName"] == "s1"
    assert len(read["a/metrics.json"].splitlines()) >= 2
    assert [*tmp_path.iterdir()] == [tmp_path / "a.tar.gz"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("option", "told"),
    [
        ("-duration=1s", "duration must be longer than 10s"),
        ("-capture=nonsense", "target not found: nonsense"),
        ("-output=.", "already exists"),
    ],
)
def test_an_invalid_option_is_reported_before_the_capture_starts(
    address: str, capsys: pytest.CaptureFixture[str], option: str, told: str
) -> None:
    assert run(["debug", f"-http-addr={address}", option]) == 1

    assert told in capsys.readouterr().err
