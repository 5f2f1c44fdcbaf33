"""The runtime's servers and the toolkit's refuse each other's directories."""

import subprocess
import sys

import pytest

import shoal.sync
from shoal.disk import LogDirectory
from tests.support.environment import ENVIRONMENT
from tests.support.ports import free_place, free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

COMMANDS = {
    "serve": "--directory log --bind {}",
    "etcd": "--data-dir log --listen-client-urls http://{0} --advertise-client-urls http://{0}",
    "consul": "agent -server -bootstrap -data-dir log -bind 127.0.0.1",
    "zookeeper": "zoo.cfg",
}


@pytest.mark.parametrize("command", COMMANDS)
def test_a_server_of_the_runtime_starts_no_store_beside_a_toolkit_log(command, tmp_path):
    LogDirectory(tmp_path / "log").close()
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}/log\nclientPort={free_port()}\n")
    flags = COMMANDS[command].format(free_place()).split()
    if command == "consul":
        flags += [f"-{name}-port={free_port()}" for name in ("serf-lan", "serf-wan", "http", "dns")]

    done = subprocess.run(
        [sys.executable, "-m", "shoal", command, *flags],
        cwd=tmp_path,
        env=ENVIRONMENT,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert done.returncode == 1
    assert "has the log of another kind of server" in done.stderr
    assert not list(tmp_path.glob("log/**/store"))


def test_no_toolkit_log_starts_in_a_nodes_directory(tmp_path):
    with shoal.sync.Node("a", directory=tmp_path, bind=free_place()) as node:
        node.put("k", b"v")

    with pytest.raises(ValueError, match="belongs to a server of the runtime"):
        LogDirectory(tmp_path)
