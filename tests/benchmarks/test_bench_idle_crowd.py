"""`bench_idle_crowd` notices registrations that a restart has cost."""

import sys
from pathlib import Path

import pytest

pytest.importorskip("aiohttp")
if sys.platform != "linux":
    pytest.skip("the benchmarks need Linux", allow_module_level=True)

from tests.benchmarks import bench_idle_crowd, idle_clients


@pytest.mark.interop
def test_a_registration_that_is_written_again_counts_as_lost(monkeypatch, tmp_path):
    program = Path(idle_clients.__file__).read_text(encoding="utf-8")
    waiting = "await self.view.changed(after=revision)"
    rewriting = f"await self.member.update(self.view[KEY]); {waiting}"
    (copy := tmp_path / "idle_clients.py").write_text(program.replace(waiting, rewriting))
    monkeypatch.setattr(idle_clients, "__file__", str(copy))

    assert bench_idle_crowd.row("connect", 3, plan=bench_idle_crowd.QUICK)[-1] == "3"
