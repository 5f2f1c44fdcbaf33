"""Data directories and snapshots from earlier releases are restored completely."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest

from shoal.consul import testing
from tests.runtime.consul.stored import SETTINGS, VECTORS, answers, ask

pytestmark = pytest.mark.real_time


@pytest.fixture(params=sorted(VECTORS.glob("*.tar.gz")), ids=lambda path: path.name)
def stored(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    with tarfile.open(request.param) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        archive.extractall(tmp_path)
    return tmp_path


@pytest.mark.slow
def test_a_server_resumes_from_its_data_directory(stored: Path) -> None:
    before = json.loads((stored / "answers.json").read_text())

    with testing.server(data_dir=stored / "data", **SETTINGS) as consul:
        assert answers(consul.url) == before


@pytest.mark.slow
def test_a_snapshot_is_restored(stored: Path) -> None:
    before = json.loads((stored / "answers.json").read_text())

    with testing.server(**SETTINGS) as consul:
        ask(f"{consul.url}/v1/snapshot", "PUT", (stored / "snapshot").read_bytes())
        assert answers(consul.url) == before
