"""Debian's `etcdctl` with three `shoal etcd` servers."""

from __future__ import annotations

import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.interop.conftest import required
from tests.runtime.etcd.processes import Cluster

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    required(shutil.which("etcdctl"), "etcdctl", "etcd-client")
    cluster = Cluster(tmp_path_factory.mktemp("etcd"))
    cluster.ctl("put", "ready", "yes")
    yield cluster
    cluster.close()


@pytest.mark.essential
def test_no_write_is_lost_or_duplicated_when_the_leader_is_killed(
    cluster: Cluster, tmp_path: Path
) -> None:
    report = tmp_path / "watch"
    with report.open("w") as output:
        watch = subprocess.Popen(
            ["etcdctl", "--endpoints", cluster.endpoints, "watch", "--prefix", "k", "--rev=1"],
            env={"ETCDCTL_API": "3", "PATH": "/usr/bin:/bin"},
            stdout=output,
        )
    lease = cluster.ctl("lease", "grant", "600").split()[1]

    killed = cluster.leader()
    for number in range(10):
        if number == 5:
            cluster.processes[killed].kill()
            cluster.processes[killed].wait()
        cluster.ctl("put", f"k{number}", str(number), f"--lease={lease}")
    cluster.processes[killed] = cluster.launch(killed)

    wanted = [f"k{number}" for number in range(10)]
    assert cluster.ctl("get", "--prefix", "k", "--keys-only").split() == wanted
    assert cluster.ctl("lease", "timetolive", lease, "--keys").count("k") >= len(wanted)
    deadline = time.monotonic() + 30
    while report.read_text().count("PUT") < len(wanted):
        assert time.monotonic() < deadline
        time.sleep(0.05)
    watch.kill()
    watch.wait()
    assert report.read_text().split()[1::3] == wanted


def test_all_servers_have_the_same_keys(cluster: Cluster) -> None:
    cluster.ctl("put", "last", "one")
    deadline = time.monotonic() + 60
    while True:
        hashes = cluster.run("endpoint", "hashkv").stdout.splitlines()
        if len(hashes) == 3 and len({line.split(", ")[1] for line in hashes}) == 1:
            return
        assert time.monotonic() < deadline, hashes
        time.sleep(0.1)


def test_a_server_is_replaced_by_another(cluster: Cluster) -> None:
    dead = (cluster.leader() + 1) % 3
    cluster.processes[dead].kill()
    cluster.processes[dead].wait()
    listed = cluster.ctl("member", "list").splitlines()
    (line,) = [line for line in listed if f", n{dead}, " in line]

    healthy = next(each for each in listed if each != line).split(",")[0]
    assert "unhealthy cluster" in cluster.run("member", "remove", healthy).stderr

    cluster.ctl("member", "remove", line.split(",")[0])
    cluster.add()
    peers = f"http://127.0.0.1:{cluster.peers[3]}"
    cluster.ctl("member", "add", "n3", f"--peer-urls={peers}")
    cluster.processes.append(cluster.launch(3, "--initial-cluster-state=existing"))

    deadline = time.monotonic() + 60
    while ", started, n3, " not in cluster.ctl("member", "list"):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    names = [line.split(", ")[2] for line in cluster.ctl("member", "list").splitlines()]
    assert sorted(names) == [f"n{number}" for number in range(4) if number != dead]


def test_a_learner_becomes_a_voter_by_promotion(cluster: Cluster) -> None:
    cluster.add()
    number = len(cluster.peers) - 1
    peers = f"--peer-urls=http://127.0.0.1:{cluster.peers[number]}"
    id_ = cluster.ctl("member", "add", f"n{number}", "--learner", peers).split()[1]
    voter = cluster.ctl("member", "list", at=cluster.leader()).split("\n")[-2].split(",")[0]
    refusals = {
        ("add", "other", "--learner", "--peer-urls=http://127.0.0.1:1"): "too many learner members",
        ("promote", id_): "which is in sync with leader",
        ("promote", voter): "can only promote a learner member\n",
    }
    for words, expected in refusals.items():
        assert expected in cluster.run("member", *words, at=cluster.leader()).stderr

    cluster.processes.append(cluster.launch(number, "--initial-cluster-state=existing"))
    deadline = time.monotonic() + 60
    while f"{id_}, started, n{number}, " not in cluster.ctl("member", "list"):
        assert time.monotonic() < deadline
        time.sleep(0.1)
    (line,) = [each for each in cluster.ctl("member", "list").splitlines() if id_ in each]
    assert line.endswith(", true")
    cluster.ctl("get", "a", "--consistency=s", at=number)
    assert "not supported for learner" in cluster.run("put", "a", "b", at=number).stderr
    cluster.ctl("member", "promote", id_)

    assert ", true" not in cluster.ctl("member", "list")
