"""Ensembles of server processes: voting membership, and sessions during server failures."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from urllib.request import urlopen

import pytest

from shoal.command.main import main
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.runtime.zookeeper.raw import (
    Client,
    connect,
    create,
    mode,
    read,
    set_data,
    wait_for,
    word,
)
from tests.support.ports import free_port
from tests.support.zookeeper.snapshots import write_snapshot

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

PROVIDER = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"


class Ensemble:
    """Servers 1 to 5, each of which can be started with any list of `server.N` lines."""

    def __init__(self, directory):
        self._directory = directory
        self._peers = {n: f"{free_port()}:{free_port()}" for n in range(1, 6)}
        self.ports = {n: free_port() for n in self._peers}
        self.processes = {}

    def start(self, numbers, voters, observers=(), *, own_host="127.0.0.1", more=""):
        for n in numbers:
            folder = self._directory / str(n)
            folder.mkdir(exist_ok=True)
            (folder / "myid").write_text(str(n))
            lines = [f"dataDir={folder}", f"clientPort={self.ports[n]}", more]
            lines += ["clientPortAddress=127.0.0.1", "4lw.commands.whitelist=*"]
            for m in (*voters, *observers):
                host, role = own_host if m == n else "127.0.0.1", ":observer" * (m in observers)
                lines.append(f"server.{m}={host}:{self._peers[m]}{role}")
            (folder / "zoo.cfg").write_text("\n".join(lines))
            command = [sys.executable, "-m", "shoal", "zookeeper", folder / "zoo.cfg"]
            with (folder / "log").open("a") as log:
                self.processes[n] = subprocess.Popen(command, stdout=log, stderr=log)

    def log(self, number):
        return (self._directory / str(number) / "log").read_text()

    def kill(self, *numbers):
        for n in numbers:
            process = self.processes.pop(n)
            process.kill()
            process.wait()

    def leader(self):
        return wait_for(lambda: [n for n in self.processes if mode(self.ports[n]) == "leader"])[0]

    def wait_for_sizes(self, voters, observers=0):
        wanted = {f"zk_quorum_size\t{voters}", f"zk_synced_observers\t{observers}"}
        wait_for(lambda: wanted <= set(word(self.ports[self.leader()], "mntr").splitlines()))


@pytest.fixture
def ensemble(tmp_path):
    servers = Ensemble(tmp_path)
    yield servers
    servers.kill(*servers.processes)


def test_store_show_takes_the_data_directory_of_zoo_cfg(ensemble, tmp_path, capsys):
    ensemble.start([1], [1])
    with connect(ensemble.ports[1]) as client:
        client.do(create("/kept"))
    ensemble.kill(1)

    assert main(["store", "show", str(tmp_path / "1")]) == 0
    assert "server server.1" in capsys.readouterr().out


def test_a_majority_bootstraps_and_an_observer_never_votes(ensemble):
    options = {"own_host": "127.0.1.1", "more": "quorumListenOnAllIPs=true"}
    ensemble.start([1, 2, 4], voters=[1, 2, 3], observers=[4], **options)
    with connect(ensemble.ports[4]) as client:
        client.do(create("/a"))
        published = client.get("/zookeeper/config").decode()
    ensemble.wait_for_sizes(2, observers=1)

    assert mode(ensemble.ports[4]) == "observer"
    assert [line.rpartition(":")[2] for line in published.splitlines()] == [
        *["participant"] * 3,
        *("observer", "version=0"),
    ]
    assert "server.3=127.0.0.1:" in word(ensemble.ports[1], "conf")


def test_a_server_stops_serving_if_the_majority_has_bootstrapped_without_it(ensemble):
    ensemble.start([1], voters=[1], more="standaloneEnabled=false")
    ensemble.start([2, 3], voters=[2, 3])
    for port in (ensemble.ports[1], ensemble.ports[2], ensemble.ports[3]):
        connect(port).close()
    ensemble.kill(1)
    ensemble.start([1], voters=[1, 2, 3])
    wait_for(lambda: "server.1: stops serving" in ensemble.log(1))
    with pytest.raises(ConnectionError):
        Client(ensemble.ports[1])


def test_a_recovered_server_keeps_serving_when_the_lost_majority_returns(ensemble, tmp_path):
    metrics = free_port()
    settings = [f"metricsProvider.{each}" for each in ("httpHost=127.0.0.1", f"httpPort={metrics}")]
    settings.append(f"metricsProvider.className={PROVIDER}")
    ensemble.start([1, 2, 3], voters=[1, 2, 3])
    with connect(ensemble.ports[1]) as client:
        client.do(create("/kept"))
    ensemble.kill(1, 2, 3)
    assert main(["store", "recover", str(tmp_path / "1")]) == 0
    ensemble.start([1], voters=[1, 2, 3], more="\n".join(settings))
    connect(ensemble.ports[1]).close()

    ensemble.start([2, 3], voters=[1, 2, 3])

    wait_for(lambda: "zk_foreign_servers\tserver.2,server.3" in word(ensemble.ports[1], "mntr"))
    wait_for(lambda: "zk_foreign_servers\tserver.1" in word(ensemble.ports[2], "mntr"))
    with urlopen(f"http://127.0.0.1:{metrics}/metrics") as page:
        assert b"shoal_store_foreign_servers 2" in page.read()
    time.sleep(1)  # the server checks at each tick
    with connect(ensemble.ports[1]) as client:
        client.do(create("/kept/later"))
    assert "stops serving" not in ensemble.log(1)


def test_servers_that_are_removed_from_the_configuration_lose_their_votes(ensemble):
    ensemble.start(range(1, 6), voters=range(1, 6))
    ensemble.wait_for_sizes(5)
    for n in (1, 2, 3):
        with connect(ensemble.ports[n]) as client:
            client.do(create(f"/{n}", b"kept"))
    ensemble.kill(1, 2, 3, 4, 5)
    ensemble.start([1, 2, 3], voters=[1, 2, 3])
    ensemble.wait_for_sizes(3)
    with connect(ensemble.ports[1]) as client:
        wait_for(lambda: b"server.4" not in client.get("/zookeeper/config"))
        client.do(create("/later"))
    ensemble.kill(3)
    with connect(ensemble.ports[1]) as client:
        assert client.get("/3") == b"kept"


def test_empty_servers_copy_an_imported_tree(ensemble, tmp_path):
    write_snapshot(tmp_path / "old", 9, ("/a", bytes(3 << 20), 5, 7, 1))
    (tmp_path / "import.cfg").write_text(f"dataDir={tmp_path / '1'}\nclientPort=0")
    assert main(["zookeeper", "import", str(tmp_path / "old"), str(tmp_path / "import.cfg")]) == 0
    ensemble.start([1], voters=[1, 2, 3])
    connect(ensemble.ports[1]).close()
    ensemble.start([2, 3], voters=[1, 2, 3])
    ensemble.wait_for_sizes(3)
    for n in (2, 3):
        connect(ensemble.ports[n]).close()
    ensemble.kill(1)
    with connect(ensemble.ports[3], seen=9) as client:
        assert client.get("/a") == bytes(3 << 20)
        assert client.zxid > 1 << 32


def test_a_slow_follower_applies_a_received_write_before_it_serves_a_read_of_that_node(ensemble):
    ensemble.start([1, 2, 3], voters=[1, 2, 3])
    ensemble.wait_for_sizes(3)
    leader = ensemble.leader()
    follower = leader % 3 + 1
    found = []
    with connect(ensemble.ports[leader]) as writer, connect(ensemble.ports[follower]) as reader:
        for number in range(10):
            reader.sync()
            time.sleep(0.02)  # the follower must be idle, so that it reads its sockets in order
            ensemble.processes[follower].send_signal(signal.SIGSTOP)
            writer.do(create(f"/{number}"))
            reader.send(read(Op.EXISTS, f"/{number}"))
            ensemble.processes[follower].send_signal(signal.SIGCONT)
            found.append(reader.receive()[0] == 0)

    assert sum(found) >= 5  # the delay is limited, so a busy host may cause a stale read


def test_a_stalled_server_neither_overwrites_a_later_write_nor_holds_handshakes(ensemble):
    ensemble.start([1, 2, 3], voters=[1, 2, 3])
    ensemble.wait_for_sizes(3)
    leader = ensemble.leader()
    follower, other = {1, 2, 3} - {leader}
    with connect(ensemble.ports[follower]) as old:
        old.do(create("/value"))
        ensemble.processes[follower].send_signal(signal.SIGSTOP)
        old.send(set_data("/value", b"first"))
        with connect(ensemble.ports[leader]) as busy:  # so the follower learns of the move late
            busy.do(create("/other"))
            for _ in range(5):
                busy.do(set_data("/other", bytes(500_000)))
        with connect(ensemble.ports[leader], resume=old) as new:
            new.do(set_data("/value", b"second"))
            ensemble.processes[follower].send_signal(signal.SIGCONT)
            with connect(ensemble.ports[follower]) as later:
                later.do(set_data("/other"))
                assert later.get("/value") == b"second"

    ensemble.kill(leader, other)
    began = time.monotonic()
    with pytest.raises(ConnectionError):
        Client(ensemble.ports[follower], timeout=4000)
    assert time.monotonic() - began < 6  # the timeout of a request is 7 seconds
