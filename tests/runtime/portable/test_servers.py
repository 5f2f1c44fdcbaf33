"""Each server starts, serves a client, and keeps its data when it is killed."""

import base64
import json
import sys
from contextlib import contextmanager
from urllib.request import ProxyHandler, Request, build_opener

import pytest
from kazoo.client import KazooClient

import shoal.sync
from tests.runtime.portable.helpers import TIMEOUT, Background, python, run
from tests.support.ports import free_place, free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

#: Text-mode files on Windows translate newlines, and end at Ctrl-Z.
VALUE = b"a\nb\r\nc\x1ad"


def http(url, body=None, method=None):
    """Return the response's body, or None after an error."""
    try:
        opener = build_opener(ProxyHandler({}))
        with opener.open(Request(url, body, method=method), timeout=TIMEOUT) as response:
            return response.read()
    except OSError as error:
        getattr(error, "close", lambda: None)()
        return None


def test_a_backup_of_a_running_server_can_be_restored(tmp_path):
    at = free_place()
    serve = ("-m", "shoal", "serve", "--name", "n1", "--bind", at, "--directory", "dätä")
    with Background(tmp_path, *serve) as server:
        server.wait_for("the store is ready")
        with shoal.sync.Node("client", bind="127.0.0.1:0", join=[at]) as client:
            client.put("key", VALUE)
        (tmp_path / "backup").write_bytes(b"an older backup")
        python(tmp_path, "-m", "shoal", "store", "backup", "backup", "--at", at)
        same_directory = run([sys.executable, *serve, "--bind", "127.0.0.1:0"], tmp_path)
        same_port = run([sys.executable, *serve, "--directory", "other"], tmp_path)
    python(tmp_path, "-m", "shoal", "store", "restore", "backup", "restored", "--name", "n1")

    assert "dätä" in same_directory.stderr
    assert "in use by another process" in same_directory.stderr
    assert "Address already in use" in same_port.stderr
    for name in ("dätä", "restored"):
        with shoal.sync.Node("n1", directory=tmp_path / name, bind="127.0.0.1:0") as node:
            assert node.get("key").value == VALUE


def test_etcd(tmp_path):
    url, peer = f"http://{free_place()}", f"http://{free_place()}"
    command = (
        f"-m shoal etcd --data-dir data --listen-client-urls {url} --advertise-client-urls {url} "
        f"--listen-peer-urls {peer} --initial-advertise-peer-urls {peer} "
        f"--initial-cluster default={peer}"
    ).split()
    key, value = (base64.b64encode(each).decode() for each in (b"key", VALUE))

    def call(server, method, **fields):
        body = json.dumps(fields).encode()
        return json.loads(server.until(lambda: http(f"{url}/v3/kv/{method}", body)))

    with Background(tmp_path, *command) as server:
        call(server, "put", key=key, value=value)
        assert b"process_cpu_seconds_total" in http(f"{url}/metrics")
    with Background(tmp_path, *command) as server:
        assert call(server, "range", key=key)["kvs"][0]["value"] == value


def test_zookeeper(tmp_path):
    port = free_port()
    (tmp_path / "zoo.cfg").write_text(
        f"dataDir=data\nclientPort={port}\nclientPortAddress=127.0.0.1\n"
        "admin.enableServer=false\n4lw.commands.whitelist=*\n"
    )

    @contextmanager
    def connected():
        with Background(tmp_path, "-m", "shoal", "zookeeper", "zoo.cfg") as server:
            client = KazooClient(f"127.0.0.1:{port}", timeout=30)
            try:
                server.until(client.start_async().is_set)
                yield client
            finally:
                client.stop()
                client.close()

    with connected() as client:
        client.create("/key", VALUE)
        assert "zk_version" in client.command(b"mntr")
    with connected() as client:
        assert client.get("/key")[0] == VALUE


def test_consul(tmp_path):
    ports = {name: free_port() for name in ("http", "dns", "serf_lan", "serf_wan", "server")}
    check = {"id": "script", "name": "script", "interval": "1s"}
    settings = {
        "server": True,
        "bootstrap_expect": 1,
        "node_name": "n1",
        "bind_addr": "127.0.0.1",
        "data_dir": "data",
        "ports": ports,
        "enable_local_script_checks": True,
        "checks": [check | {"args": [sys.executable, "-c", "print('checked')"]}],
    }
    (tmp_path / "consul.json").write_text(json.dumps(settings))
    command = ("-m", "shoal", "consul", "agent", "-config-file", "consul.json")
    url = f"http://127.0.0.1:{ports['http']}"

    with Background(tmp_path, *command) as agent:
        agent.until(lambda: http(f"{url}/v1/kv/key", VALUE, "PUT"))
        agent.until(lambda: b"checked" in http(f"{url}/v1/agent/checks"))
        assert http(f"{url}/v1/agent/metrics")
        assert http(f"{url}/v1/agent/host")
    with Background(tmp_path, *command) as agent:
        assert agent.until(lambda: http(f"{url}/v1/kv/key?raw")) == VALUE
        assert "n1" in python(tmp_path, "-m", "shoal", "consul", "members", f"-http-addr={url}")
        python(tmp_path, "-m", "shoal", "consul", "leave", f"-http-addr={url}")
        assert agent.wait() == 0


def test_a_serf_agent_runs_its_handlers(tmp_path):
    flags = ("-node=a", f"-bind={free_place()}", f"-rpc-addr={free_place()}", "-snapshot=snapshot")
    handler = "-event-handler=member-join=echo joined> handled"

    with Background(tmp_path, "-m", "shoal", "agent", *flags, handler) as agent:
        agent.until((tmp_path / "handled").exists)


FIXTURES = """
import socket, pytest

@pytest.mark.parametrize("name", ["etcd", "consul", "zookeeper", "cluster"])
def test_restart(name, request):
    server = request.getfixturevalue(f"shoal_{name}")
    server.stop()
    server.start()
    server.reset()
    socket.create_connection((server.host, server.port)).close()
"""


def test_the_pytest_fixtures(tmp_path):
    (tmp_path / "test_fixtures.py").write_text(FIXTURES)

    assert "4 passed" in python(tmp_path, "-m", "pytest", "-p", "shoal.pytest_plugin")


def test_a_command_runs_under_a_lock(tmp_path):
    at = free_place()
    with Background(tmp_path, "-m", "shoal", "serve", "--bind", at, "--directory", "d") as server:
        server.wait_for("the store is ready")
        lock = ("-m", "shoal", "kv", "lock", "--at", at, "name", "--")

        assert python(tmp_path, *lock, sys.executable, "-c", "print('held')") == "held\n"


def test_the_readmes_demonstration(tmp_path):
    assert python(tmp_path, "-m", "shoal", "cluster", "--members", "3", "--duration", "2")
