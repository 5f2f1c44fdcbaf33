"""`examples/service` behind HAProxy, and beside the clients and servers of Shoal 1.1."""

import shutil
import subprocess
from itertools import count

import pytest

from tests.benchmarks import bench_balancer
from tests.interop.conftest import required
from tests.support.releases import unpack
from tests.support.service import CLIENT, ENVIRONMENT, Servers

pytestmark = [pytest.mark.interop, pytest.mark.real_time]


def test_faults_behind_a_balancer_lose_and_repeat_no_command(tmp_path):
    required(shutil.which("haproxy"), "haproxy", "haproxy")

    rates = bench_balancer.run(tmp_path, callers=48, seconds=6, mode="http")

    assert rates["restarted"] > 0


def test_old_clients_leaders_and_relays_work_beside_new_servers(tmp_path):
    def increment_through_each_server():
        servers.wait_for_voters(*"abc")
        for port in servers.ports.values():
            for environment in ENVIRONMENT, ENVIRONMENT | {"PYTHONPATH": str(old)}:
                command = [*CLIENT, "n", f"https://127.0.0.1:{port + 2}"]
                output = subprocess.check_output(command, cwd=tmp_path, env=environment)
                assert int(output) == next(values)

    old, values = unpack(tmp_path / "release", "1.1.0", more=["examples"]), count(1)
    with Servers(tmp_path) as servers:
        servers.start("a", "--expect=1", code=old)
        servers.wait_for_voters("a")
        for name in "bc":
            servers.start(name, "--expect=0")
        increment_through_each_server()  # New followers forward to an old leader.
        assert servers.leader() == "a"

        servers.start("a", "--expect=0", code=old, port=servers.stop("a"))
        increment_through_each_server()  # An old follower relays to a new leader.
        assert servers.leader() != "a"
