"""`examples/service` behind HAProxy."""

import shutil

import pytest

from tests.benchmarks import bench_balancer
from tests.interop.conftest import required

pytestmark = [pytest.mark.interop, pytest.mark.real_time]


def test_faults_behind_a_balancer_lose_and_repeat_no_command(tmp_path):
    required(shutil.which("haproxy"), "haproxy", "haproxy")

    rates = bench_balancer.run(tmp_path, callers=48, seconds=6, mode="http")

    assert rates["restarted"] > 0
