"""Listeners, gRPC keepalive, and details of HTTP/2 that clients depend on."""

import socket
from contextlib import contextmanager

import h2.connection
import pytest
from h2 import events
from h2.settings import SettingCodes

import shoal.etcd
from shoal.base.net.sockets import unix_listener
from shoal.runtime.servers.common.server import bind
from shoal.runtime.servers.etcd.services.backend import VERSION
from tests.runtime.etcd.client import Client
from tests.support.etcd.gateway import get, post
from tests.support.ports import free_port

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

PUT = {
    ":method": "POST",
    ":path": "/etcdserverpb.KV/Put",
    ":scheme": "http",
    ":authority": "a",
    "content-type": "application/grpc",
}


@contextmanager
def connected(etcd):
    client = h2.connection.H2Connection()
    client.initiate_connection()
    with socket.create_connection((etcd.host, etcd.port), timeout=20) as sock:
        yield client, sock


def until(kind, client, sock):
    """Return the events up to one of a kind."""
    found = []
    while not any(isinstance(event, kind) for event in found):
        sock.sendall(client.data_to_send())
        data = sock.recv(4096)
        assert data, "the server closed the connection"
        found += client.receive_data(data)
    return found


def test_an_error_is_one_header_block_and_respects_the_clients_table_size():
    with shoal.etcd.server(max_concurrent_streams=7) as etcd, connected(etcd) as (client, sock):
        client.update_settings({SettingCodes.HEADER_TABLE_SIZE: 0})
        client.send_headers(1, list(PUT.items()))
        client.send_data(1, bytes(5), end_stream=True)
        found = until(events.StreamEnded, client, sock)

    (response,) = (event for event in found if hasattr(event, "headers"))
    assert dict(response.headers)[b"grpc-status"] == b"3"
    assert client.remote_settings.max_concurrent_streams == 7


def test_a_client_stays_connected_only_while_it_acknowledges_pings():
    flags = {"grpc_keepalive_interval": "50ms", "grpc_keepalive_timeout": "1s"}
    with shoal.etcd.server(**flags) as etcd, connected(etcd) as (client, sock):
        until(events.PingReceived, client, sock)
        until(events.PingReceived, client, sock)

        assert sock.recv(4096) == b""


def test_a_client_that_pings_too_often_is_disconnected():
    with shoal.etcd.server(grpc_keepalive_min_time="1m") as etcd, connected(etcd) as (client, sock):
        for _ in range(3):
            client.ping(bytes(8))
            until(events.PingAckReceived, client, sock)
        client.ping(bytes(8))

        ended = until(events.ConnectionTerminated, client, sock)[-1]

    assert ended.additional_data == b"too_many_pings"


def test_a_unix_socket_replaces_a_stale_file_but_not_a_listener(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with unix_listener("etcd:2379", backlog=1), pytest.raises(OSError, match="in use"):
        unix_listener("etcd:2379", backlog=1)
    urls = "http://127.0.0.1:0,unix://etcd:2379"

    with shoal.etcd.server(listen_client_urls=urls, advertise_client_urls="unix://etcd:2379"):
        listed = Client("unix:etcd:2379")("Cluster/MemberList")

    assert listed.members[0].clientURLs == ["unix://etcd:2379"]
    assert not (tmp_path / "etcd:2379").exists()


def test_the_gateway_can_be_disabled_or_moved_to_its_own_port():
    with shoal.etcd.server(enable_grpc_gateway=False) as etcd:
        assert post(etcd, "/v3/maintenance/status")[0] == 404
        assert get(etcd, "/health")[0] == 200
    other = type("Address", (), {"host": "127.0.0.1", "port": free_port()})
    with shoal.etcd.server(listen_client_http_urls=f"http://127.0.0.1:{other.port}") as etcd:
        assert post(etcd, "/v3/maintenance/status")[0] == 404
        assert post(other, "/v3/maintenance/status")[0] == 200


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="no IPv6")
def test_the_wildcard_address_accepts_ipv6():
    with bind(("0.0.0.0", 0), "a test") as listener:
        assert not listener.getsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY)


def test_the_version_is_one_that_kubeadm_accepts():
    assert tuple(map(int, VERSION.split("."))) >= (3, 5, 24)
