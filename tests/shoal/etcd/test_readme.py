"""The manual's etcd examples work as shown."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

MANUAL = (Path(__file__).parents[3] / "docs/servers/etcd.md").read_text()


def test_the_fixture_works_with_third_party_clients(tmp_path: Path) -> None:
    found = re.search(r"```python\n(.*?)```", MANUAL, re.DOTALL)
    assert found is not None
    (tmp_path / "test_manual.py").write_text(found[1])
    (variable,) = re.findall(r"`(PROTOCOL_\w+=\w+)`", MANUAL)
    environment = os.environ | dict([variable.split("=")])

    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "test_manual.py"]
    done = subprocess.run(
        command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )

    assert "1 passed" in done.stdout, done.stdout + done.stderr
