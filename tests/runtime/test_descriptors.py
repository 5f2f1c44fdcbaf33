"""Each server raises its file limit, keeps descriptors for its files, and warns once."""

import json
import socket
import subprocess
import sys
from base64 import b64encode
from contextlib import ExitStack, closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from types import SimpleNamespace

import pytest

from shoal.runtime.node.wire.messages import Hello, encode_hello
from shoal.runtime.serf.rpc import CLIENTS_MAX
from tests.support.ports import free_port
from tests.support.waiting import wait_until

resource = pytest.importorskip("resource")
pytestmark = [
    pytest.mark.slow,
    pytest.mark.real_time,
    pytest.mark.skipif(sys.platform != "linux", reason="needs /proc and prlimit"),
]

LIMIT = 256
WARNING = f"the limit of {LIMIT} open files"


def etcd(port, _):
    urls = [f"--{each}-client-urls=http://127.0.0.1:{port}" for each in ("listen", "advertise")]
    peer = f"--listen-peer-urls=http://127.0.0.1:{free_port()}"
    return "etcd", "--data-dir=data", "--snapshot-count=5", peer, *urls


def zookeeper(port, folder):
    lines = "dataDir=data", f"clientPort={port}", "clientPortAddress=127.0.0.1", "maxClientCnxns=0"
    (folder / "zoo.cfg").write_text("\n".join(lines))
    return "zookeeper", "zoo.cfg"


def consul(port, _, kind):
    ports = {name: free_port() for name in ("http", "dns", "server", "serf-lan", "serf-wan")}
    flags = [f"-{name}-port={number}" for name, number in (ports | {kind: port}).items()]
    return "consul", "agent", "-dev", "-log-level=info", *flags


def consul_http(port, folder):
    return consul(port, folder, "http")


def consul_dns(port, folder):
    return consul(port, folder, "dns")


def agent(port, _):
    return "agent", f"-bind=127.0.0.1:{free_port()}", f"-rpc-addr=127.0.0.1:{port}"


def serve(port, _):
    return "serve", "--directory=data", "--bind=127.0.0.1:0", f"--store-port={port}"


@contextmanager
def limited(command, folder):
    """Start a server with a low soft limit, and set that limit again once it listens."""
    port, log = free_port(), folder / "log"
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    line = ["sh", "-c", f'ulimit -Sn {LIMIT}; exec "$@"', "-", sys.executable, "-m", "shoal"]
    with ExitStack() as stack:
        output = stack.enter_context(log.open("w"))
        line += command(port, folder)
        process = subprocess.Popen(line, cwd=folder, stdout=output, stderr=output)
        stack.enter_context(process)
        stack.callback(process.kill)

        def connect():
            return stack.enter_context(socket.create_connection(("127.0.0.1", port), 30))

        wait_until(connect, log.read_text, ignore=ConnectionRefusedError).close()
        before = resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (LIMIT, hard))
        assert before == (hard, hard)
        yield SimpleNamespace(port=port, log=log.read_text, connect=connect, pid=process.pid)


def crowd(server, greeting=b""):
    for _ in range(LIMIT + 50):
        with suppress(ConnectionError):  # already evicted
            server.connect().sendall(greeting)
    wait_until(lambda: WARNING in server.log(), server.log, timeout=30)


@pytest.mark.parametrize("command", [etcd, zookeeper, consul_http, consul_dns, agent, serve])
def test_a_crowd_leaves_descriptors_free_and_causes_few_warnings(command, tmp_path):
    with limited(command, tmp_path) as server:
        crowd(server, encode_hello(Hello("client", "guest")) if command is serve else b"")

        assert len([*Path(f"/proc/{server.pid}/fd").iterdir()]) < LIMIT - 10
        assert server.log().count(WARNING) <= 2  # one for waiting, and one for closing
        assert "Traceback" not in server.log()


def test_etcd_writes_snapshots_for_a_connected_client_while_a_crowd_waits(tmp_path):
    body = json.dumps({"key": "YQ==", "value": b64encode(bytes(1_000_000)).decode()})

    def put():
        client.request("POST", "/v3/kv/put", body)
        with client.getresponse() as response:
            assert response.status == 200, response.read()

    with (
        limited(etcd, tmp_path) as server,
        closing(HTTPConnection("127.0.0.1", server.port, timeout=60)) as client,
    ):
        put()
        crowd(server, b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n")
        for _ in range(25):
            put()


@pytest.mark.parametrize("command", [consul_http, consul_dns])
def test_consul_closes_idle_connections_for_a_new_client(command, tmp_path):
    query = b"GET /v1/status/leader HTTP/1.1\r\nHost: a\r\n\r\n"
    if command is consul_dns:
        query = b"\0\x20\0\1\0\0\0\1" + bytes(6) + b"\1a\4node\6consul\0\0\1\0\1\0"
    with limited(command, tmp_path) as server:
        crowd(server)
        client = server.connect()
        client.settimeout(8)  # less than the time after which idle connections end anyway
        client.sendall(query)
        assert client.recv(1)


def test_the_agent_warns_once_of_too_many_clients(tmp_path):
    with limited(agent, tmp_path) as server:
        resource.prlimit(server.pid, resource.RLIMIT_NOFILE, (1024, 1024))
        clients = [server.connect() for _ in range(CLIENTS_MAX + 20)]

        assert clients[-1].recv(1) == b""
        wait_until(lambda: "Too many clients" in server.log())
        assert server.log().count("Too many clients") == 1
