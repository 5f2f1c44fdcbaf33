"""The manual's test of the cron example, run on the unmodified program."""

from __future__ import annotations

import runpy
import sys
from pathlib import Path

import cron
import pytest

import shoal.testing
from shoal.testing.runner.decorator import play


@pytest.mark.slow
@shoal.testing.faults(servers=3, seeds=3)
async def test_each_second_runs_once(cluster: shoal.testing.Cluster) -> None:
    await cluster.run(cron.main, virtual_minutes=3)

    await cluster.check_copies()
    runs = [line.split()[3] for line in cluster.printed]
    assert len(runs) == len(set(runs)) > 60


@pytest.mark.parametrize("name", ["live_settings", "seats", "work_queue"])
def test_an_example_without_arguments_prints_its_usage(name, monkeypatch, capsys):
    path = str(Path(cron.__file__).with_name(f"{name}.py"))
    monkeypatch.setattr(sys, "argv", [path])
    with pytest.raises(SystemExit, match="2"):
        runpy.run_path(path, run_name="__main__")
    usage = " ".join(capsys.readouterr().err.lower().split())
    assert usage.startswith("usage: ")
    assert " name address" in usage


@pytest.mark.slow
def test_errors_are_no_part_of_the_output() -> None:
    async def program() -> None:
        print("out")
        print("lost", file=sys.stderr)

    async def test(cluster: shoal.testing.Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)
        assert cluster.printed == ["out"]
        assert (0.0, "n1", "reports lost") in cluster.story

    play(test, 1, ("n1",))
