"""Details of the protocol and of the settings that need a client without retries."""

from __future__ import annotations

import logging
import re
import socket
import time
from contextlib import ExitStack

import pytest

import shoal.zookeeper
from shoal.errors import CannotStart
from shoal.runtime.servers.zookeeper.state.access import digest_of
from shoal.runtime.servers.zookeeper.wire.jute import pack_int, pack_text
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.runtime.zookeeper.raw import (
    Client,
    acl,
    create,
    delete,
    mode,
    multi,
    read,
    set_acl,
    set_data,
    wait_for,
    word,
)
from tests.support.in_process import in_process

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

NO_NODE, NO_AUTH = -101, -102
CLOSED = acl((31, "ip", "10.0.0.1"))


@pytest.fixture(scope="module")
def server():
    keys = {
        "jute.maxbuffer": 6 << 20,
        "4lw.commands.whitelist": "ruok, cons, crst, srst, dirs",
        "DigestAuthenticationProvider.superDigest": digest_of(b"super:secret"),
        "ensembleAuthName": "blue, green",
        "audit.enable": "true",
        "globalOutstandingLimit": 5,
        "minSessionTimeout": -1,
        "maxSessionTimeout": -1,
    }
    with in_process("zookeeper", **keys) as running:
        yield running


@pytest.fixture
def client(server):
    with Client(server.port) as connected:
        yield connected


def test_srvr_is_always_allowed_and_has_the_version_line_that_clients_parse(server):
    pattern = r"Zookeeper version: \d+\.\d+\.\d+-[\w.-]+, built on \d\d/\d\d/\d{4} \d\d:\d\d UTC\n"
    assert re.match(pattern, word(server.port, "srvr"))
    assert "not in the whitelist" in word(server.port, "mntr")


def test_cons_has_every_field_that_clients_parse_and_can_be_reset(server, client):
    client.call(read(Op.GET_DATA, "/"), xid=26)
    line = (
        rf"recved=2,sent=2,sid={client.session:#x},lop=GETD,est=\d{{13}},to=30000,lcxid=0x1a,"
        rf"lzxid={client.zxid:#x},lresp=\d{{13}},llat=\d+,minlat=\d+,avglat=\d+,maxlat=\d+\)"
    )
    assert re.search(line, word(server.port, "cons"))
    word(server.port, "crst")
    assert f"recved=0,sent=0,sid={client.session:#x}," in word(server.port, "cons")
    assert "Received: 0\n" not in word(server.port, "srvr")
    word(server.port, "srst")
    assert "Received: 0\n" in word(server.port, "srvr")
    assert re.fullmatch(r"datadir_size: [1-9]\d*\nlogdir_size: \d+\n", word(server.port, "dirs"))


def test_session_limits_of_minus_one_select_the_defaults(server):
    for asked, granted in ((1, 4000), (10**6, 40_000)):
        with Client(server.port, timeout=asked) as client:
            assert client.timeout == granted


def test_a_raised_maxbuffer_allows_large_nodes_also_after_a_restart(server):
    data = bytes(5 << 20)
    with Client(server.port) as client:
        client.do(create("/large", data))
    server.stop()
    server.start()
    with Client(server.port) as client:
        assert client.get("/large") == data


def test_a_container_in_a_multi_is_reported_as_create2(client):
    response = client.do(multi(create("/container", flags=4, op=Op.CREATE_CONTAINER)))
    assert response[:4] == pack_int(Op.CREATE2)


def test_the_response_to_set_data_has_the_acl_version(client):
    client.do(create("/aversion"))
    client.do(set_acl("/aversion", acl()))
    assert client.do(set_data("/aversion")) == client.do(read(Op.EXISTS, "/aversion"))


def test_a_client_without_read_learns_nothing_about_a_node(server, client):
    client.do((Op.ADD_WATCH, pack_text("/closed") + pack_int(1)))
    with Client(server.port) as admin:
        admin.authenticate("super:secret")
        admin.do(create("/closed", access=CLOSED))
        admin.do(create("/closed/secret", access=CLOSED, flags=1))
        admin.do(
            multi(create("/closed/a", access=CLOSED), delete("/closed/a"), create("/closed/a"))
        )
        admin.do((Op.CLOSE_SESSION, b""))
    assert client.call((Op.GET_ALL_CHILDREN_NUMBER, pack_text("/closed")))[0] == NO_AUTH
    assert client.events == [(1, "/closed/a")]


def test_the_name_of_a_sequential_node_does_not_open_the_node_of_that_name(client):
    client.do(create("/guarded", b"kept", acl((1, "world", "anyone"))))
    client.do(multi(create("/guarded", flags=2), set_data("/guarded", b"changed")))
    assert client.get("/guarded") == b"kept"


def test_the_system_nodes_are_protected(client):
    assert client.call(set_data("/zookeeper/config"))[0] == NO_AUTH
    paths = "/zookeeper/config", "/zookeeper/quota", "/zookeeper"
    assert [client.call(delete(path))[0] for path in paths] == [-8] * 3


def test_a_client_that_names_another_ensemble_is_closed(client):
    assert client.authenticate("green", "ensemble") == 0
    assert client.authenticate("red", "ensemble") == -115


def test_the_audit_log_has_each_change_with_its_user_and_result(client, caplog):
    caplog.set_level(logging.INFO, "shoal.zookeeper.audit")
    client.authenticate("ann:password")
    client.do(create("/audited"))
    client.do(multi(delete("/audited/missing")))
    prefix = f"session={client.session:#x}\tuser=ann\tip=127.0.0.1\toperation="
    assert caplog.messages == [
        f"{prefix}create\tznode=/audited\tresult=success",
        f"{prefix}delete\tznode=/audited/missing\tresult=failure",
    ]


def test_a_throttled_client_gets_all_responses_in_order(client):
    client.do(create("/throttled"))
    for number in range(300):
        client.send(set_data("/throttled", b"%d" % number))
    assert {client.receive()[0] for _ in range(300)} == {0}
    assert client.get("/throttled") == b"299"


@pytest.mark.parametrize("limit", ["maxClientCnxns", "maxCnxns"])
def test_the_log_gives_the_reason_for_each_closed_connection(limit, caplog):
    with in_process("zookeeper", **{limit: 3}) as server, ExitStack() as stack:
        with pytest.raises(ConnectionError):
            Client(server.port, seen=1 << 40)
        with pytest.raises(ConnectionError), Client(server.port) as client:
            client.call(create("/a", bytes(2_000_000)))
        with pytest.raises(ConnectionError):
            _ = [stack.enter_context(Client(server.port)) for _ in range(4)]
    for reason in ("is behind the client", "jute.maxbuffer=1048575", f"{limit}=3"):
        assert reason in caplog.text


def test_sessions_are_renewed_several_times_within_the_shortest_timeout():
    with shoal.zookeeper.server(tickTime=20) as server, Client(server.port) as client:
        client.do(read(Op.EXISTS, "/"))
        first, began = client.zxid, time.monotonic()
        while client.zxid < first + 20:  # each renewal takes a zxid
            client.call((Op.PING, b""), -2)
            time.sleep(0.002)
        assert time.monotonic() - began < 8


def test_an_emptied_container_stays_until_the_next_check():
    def empty_container(client):
        client.do(create("/locks", flags=4, op=Op.CREATE_CONTAINER))
        client.do(multi(create("/locks/a"), delete("/locks/a")))

    keys = {"znode.container.checkIntervalMs": 10**7, "tickTime": 20, "maxSessionTimeout": 60_000}
    with shoal.zookeeper.server(**keys) as slow, Client(slow.port) as client:
        empty_container(client)
        with Client(slow.port, timeout=1000) as expiring:
            expiring.do(create("/ephemeral", flags=1))
        wait_for(lambda: client.get("/ephemeral") == NO_NODE)
        assert client.get("/locks") == b""
    keys["znode.container.checkIntervalMs"] = 50
    with shoal.zookeeper.server(**keys) as quick, Client(quick.port) as client:
        empty_container(client)
        wait_for(lambda: client.get("/locks") == NO_NODE)


def test_enforced_authentication_holds_from_the_first_request():
    keys = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest", "skipACL": "yes"}
    with shoal.zookeeper.server(**keys, extendedTypesEnabled="false") as server:
        for request in (read(Op.GET_DATA, "/"), create("/a")):
            with Client(server.port) as client:
                assert client.call(request)[0] == -124
        with Client(server.port) as client:
            client.authenticate("ann:password")
            client.do(create("/a", b"skipped", CLOSED))
            assert client.get("/a") == b"skipped"
            op, body = create("/ttl", flags=5, op=Op.CREATE_TTL)
            assert client.call((op, body + bytes(7) + b"\1"))[0] == -6


@pytest.mark.skipif(not socket.has_dualstack_ipv6(), reason="the host has no IPv6")
def test_the_default_address_takes_ipv6_and_keeps_ipv4_identities():
    with shoal.zookeeper.server(clientPortAddress="") as server, Client(server.port) as client:
        client.do(create("/a", b"mine", acl((31, "ip", "127.0.0.1"))))
        assert client.get("/a") == b"mine"
        with Client(server.port, host="::1") as other:
            assert other.get("/a") == NO_AUTH


def test_a_single_server_line_is_standalone_unless_that_is_disabled(tmp_path):
    (tmp_path / "myid").write_text("1")
    keys = {"dataDir": tmp_path, "server.1": "127.0.0.1:0:0"}
    for enabled, expected in (("true", "standalone"), ("false", "leader")):
        with shoal.zookeeper.server(**keys, standaloneEnabled=enabled) as server:
            assert mode(server.port) == expected


def test_without_db_autocreate_an_empty_server_needs_the_initialize_file(tmp_path):
    keys = {"dataDir": tmp_path, "db.autocreate": "false"}
    with pytest.raises(CannotStart, match="initialize"), shoal.zookeeper.server(**keys):
        pass
    (tmp_path / "initialize").touch()
    with shoal.zookeeper.server(**keys) as server:
        wait_for(lambda: not (tmp_path / "initialize").exists())
        server.stop()
        server.start()
