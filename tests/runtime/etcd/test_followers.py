"""What clients see at a follower, and while other servers are down."""

import queue
import time
from contextlib import closing
from urllib.request import urlopen

import grpc
import pytest

from shoal.runtime.servers.etcd.messages import pb
from tests.runtime.etcd.client import Client
from tests.runtime.etcd.processes import Cluster
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    started = Cluster(tmp_path_factory.mktemp("etcd"), flags=["--election-timeout=500"])
    with closing(started):
        for number in range(3):  # gRPC would wait ever longer between its attempts to connect
            wait_for(started, number)
        yield started


def wait_for(cluster, number):
    url = f"http://127.0.0.1:{cluster.clients[number]}/version"
    wait_until(lambda: urlopen(url, timeout=5), ignore=OSError).close()


def connect(cluster, number, **metadata):
    return Client(f"127.0.0.1:{cluster.clients[number]}", waits=True, timeout=60, **metadata)


def follower(cluster):
    statuses = [connect(cluster, number)("Maintenance/Status") for number in range(3)]
    return next(n for n, each in enumerate(statuses) if each.leader != each.header.member_id)


def test_watches_and_serializable_reads_include_what_the_follower_acknowledged(cluster):
    client, requests = connect(cluster, follower(cluster)), queue.Queue()
    responses = client.stream("Watch/Watch", iter(requests.get, None))
    for number in range(100):
        key = b"key%d" % number
        revision = client("KV/Put", key=key).header.revision
        if number % 2:
            assert client("KV/Range", key=key, serializable=True).count == 1
        else:
            requests.put(pb.WatchRequest(create_request={"key": key}))
            assert next(responses).header.revision == revision
    requests.put(None)


def test_the_metrics_of_etcds_dashboard_are_present(cluster):
    number = follower(cluster)
    member = connect(cluster, number)("KV/Put", key=b"a").header.member_id
    with urlopen(f"http://127.0.0.1:{cluster.clients[number]}/metrics") as page:
        text = page.read().decode()

    assert 'grpc_type="unary",grpc_service="etcdserverpb.KV",grpc_method="Put"' in text
    assert "etcd_network_peer_sent_bytes_total{To=" in text
    assert "etcd_network_peer_received_bytes_total{From=" in text
    assert f'etcd_server_id{{server_id="{member:x}"}} 1' in text


def test_a_dead_member_is_listed_and_calls_that_require_a_leader_fail(cluster):
    listed = connect(cluster, 0)("Cluster/MemberList", linearizable=True).members
    cluster.close()
    cluster.processes = [cluster.launch(0), cluster.launch(1)]
    wait_for(cluster, 0)
    plain, strict = connect(cluster, 0), connect(cluster, 0, hasleader="true")
    assert plain("Cluster/MemberList").members == listed
    assert all(member.clientURLs for member in listed)
    requests = queue.Queue()
    renewals = strict.stream("Lease/LeaseKeepAlive", iter(requests.get, None))
    requests.put(pb.LeaseKeepAliveRequest(ID=1))
    next(renewals)

    cluster.processes[1].kill()

    with pytest.raises(grpc.RpcError, match="no leader"):
        next(renewals)
    requests.put(None)
    began = time.monotonic()
    with pytest.raises(grpc.RpcError, match="no leader"):
        strict("KV/Put", key=b"a")
    assert time.monotonic() - began < 5
    with pytest.raises(grpc.RpcError, match="no leader"):
        strict("KV/Range", key=b"a", serializable=True)
    plain("KV/Range", key=b"a", serializable=True)
    assert (
        "has no known leader"
        in (cluster.directory / "n0.log").read_text().rpartition("serves clients")[2]
    )
