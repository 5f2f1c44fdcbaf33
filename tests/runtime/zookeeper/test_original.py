"""Shoal imports a real ZooKeeper's data, and passes kazoo's test suite."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.security import make_digest_acl

from shoal.command.main import main
from tests.interop.servers import ZooKeeper
from tests.support.ports import free_port

pytestmark = pytest.mark.interop

#: What kazoo's tests ask of an ensemble that one of ours doesn't give: the manual has the reasons.
DIFFERENT = {
    "TestReconfig::test_add_remove_observer",
    "TestReconfig::test_bad_input",
    "TestReconfig::test_no_super_auth",
    "TestClient::test_update_host_list",
    "TestGeventClient::test_update_host_list",
    "TestSSLClient::test_create",
    "TestReadOnlyMode::test_read_only",
}

#: It drops its connection behind a request, and fails where the answer was quicker.
RACING = {"TestConnectionDrop::test_connection_dropped"}


def test_a_new_server_continues_with_the_nodes_of_a_real_zookeeper(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    owner = [make_digest_acl("u", "p", all=True)]
    (tmp_path / "original").mkdir()
    original = ZooKeeper(tmp_path / "original")
    with original.client() as client:
        client.add_auth("digest", "u:p")
        client.create("/queue")
        for _ in range(3):
            client.create("/queue/n-", sequence=True)
        client.delete("/queue/n-0000000002")
        client.create("/data", b"1")
        client.set("/data", b"2")
        client.create("/private", b"x", acl=owner)
        client.create("/session", ephemeral=True)
        transaction = client.transaction()
        transaction.create("/both", b"y")
        transaction.delete("/queue/n-0000000000")
        transaction.commit()
    original.kill()

    port = free_port()
    config = tmp_path / "zoo.cfg"
    config.write_text(f"dataDir={tmp_path / 'ours'}\nclientPort={port}\n")
    assert main(["zookeeper", "import", str(tmp_path / "original" / "data"), str(config)]) == 0
    assert "nodes, up to zxid" in capsys.readouterr().out

    server = subprocess.Popen([sys.executable, "-m", "shoal", "zookeeper", str(config)])
    client = KazooClient(f"127.0.0.1:{port}", auth_data=[("digest", "u:p")])
    client.start(60)
    assert client.get_children("/queue") == ["n-0000000001"]
    assert client.create("/queue/n-", sequence=True) == "/queue/n-0000000003"
    data, stat = client.get("/data")
    assert (data, stat.version) == (b"2", 1)
    assert client.get_acls("/private")[0] == owner
    assert client.get("/both")[0] == b"y"
    assert client.exists("/session") is None
    client.stop()
    client.close()
    server.terminate()
    assert server.wait() == 0


def test_kazoo_passes_its_own_tests_here() -> None:
    line = [sys.executable, "-m", "pytest", "-p", "tests.runtime.zookeeper.kazoo_harness"]
    line += ["-q", "-o", "addopts=", "-p", "no:cacheprovider", "--timeout=90", "--tb=line"]
    line += ["-n", "3", "-W", "ignore", "--pyargs", "kazoo.tests"]
    root = str(Path(__file__).resolve().parents[3])
    said = subprocess.run(line, check=False, capture_output=True, text=True, cwd=root).stdout
    failed = set(re.findall(r"^FAILED \S*?::(\S+)", said, re.MULTILINE))

    assert failed <= DIFFERENT | RACING, said[-3000:]
    assert int(re.findall(r"(\d+) passed", said)[-1]) > 350, said[-3000:]
