"""Tests `examples/runtime/cron.py` with a few rounds of `cron_rounds`. CI runs sixty rounds."""

from __future__ import annotations

import subprocess
import sys

import pytest

pytestmark = pytest.mark.real_time


@pytest.mark.slow
def test_no_run_is_lost_or_done_twice_when_processes_are_killed() -> None:
    command = [
        sys.executable,
        "-m",
        "tests.runtime.examples.cron_rounds",
        "--rounds",
        "4",
        "--seed",
        "3",
    ]
    played = subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)

    assert played.returncode == 0, played.stderr
    assert "none lost or done twice" in played.stdout
