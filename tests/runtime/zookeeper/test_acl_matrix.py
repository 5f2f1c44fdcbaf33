"""Every operation under every set of permissions, compared with Apache ZooKeeper."""

from __future__ import annotations

from itertools import product

import pytest

import shoal.zookeeper
from shoal.runtime.servers.zookeeper.state.access import digest_of
from shoal.runtime.servers.zookeeper.wire.jute import Reader, pack_int, pack_text
from shoal.runtime.servers.zookeeper.wire.requests import Op, read_acl
from tests.interop.conftest import required
from tests.interop.servers import JAVA, ZooKeeper
from tests.runtime.zookeeper.raw import (
    ANY_VERSION,
    acl,
    connect,
    create,
    delete,
    multi,
    read,
    set_acl,
    set_data,
)

pytestmark = pytest.mark.interop

SUPER = {"DigestAuthenticationProvider.superDigest": digest_of(b"super:secret")}
USER = "digest", digest_of(b"user:password")
OTHERS = [
    ("world", "anyone"),
    ("digest", digest_of(b"user:wrong")),
    ("ip", "127.0.0.0/8"),
    ("ip", "10.0.0.0/8"),
]
ENTRIES = [(bits, *USER) for bits in range(32)] + [
    (bits, *identity) for bits, identity in product((1, 30), OTHERS)
]
READS = (Op.EXISTS, Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2)


def requests(node, access):
    """Return the requests for a node that has the children `a` and `b`, by name."""
    closed = acl((31, "ip", "10.0.0.1"))
    return {
        **{op.name: read(op, node) for op in READS},
        "getACL": (Op.GET_ACL, pack_text(node)),
        "getAllChildrenNumber": (Op.GET_ALL_CHILDREN_NUMBER, pack_text(node)),
        "sync": (Op.SYNC, pack_text(node)),
        "multiRead": multi(read(Op.GET_DATA, node), op=Op.MULTI_READ),
        "multiRead children": multi(read(Op.GET_CHILDREN, node), op=Op.MULTI_READ),
        "setData": set_data(node),
        "setData with a wrong version": (Op.SET_DATA, pack_text(node) + bytes(4) + pack_int(99)),
        "create": create(f"{node}/new"),
        "create existing": create(f"{node}/a"),
        "create with an invalid ACL": create(f"{node}/bad", access=acl((31, "none", ""))),
        "create with auth": create(f"{node}/auth", access=acl((31, "auth", ""))),
        "create2": create(f"{node}/n-", flags=2, op=Op.CREATE2),
        "createContainer": create(f"{node}/container", flags=4, op=Op.CREATE_CONTAINER),
        "delete": delete(f"{node}/a"),
        "delete missing": delete(f"{node}/missing"),
        "delete non-empty": delete(node),
        "multi check": multi((Op.CHECK, pack_text(node) + ANY_VERSION)),
        "multi setData": multi(set_data(node)),
        "multi create": multi(create(f"{node}/multi")),
        "multi container": multi(create(f"{node}/both", flags=4, op=Op.CREATE_CONTAINER)),
        "multi delete": multi(delete(f"{node}/b")),
        "multi below a new closed node": multi(
            create(f"{node}/closed", access=closed), create(f"{node}/closed/child")
        ),
        "multi with a sequential name": multi(create(node, flags=2), set_data(node)),
        "setACL invalid": set_acl(node, acl((31, "none", ""))),
        "setACL with a wrong version": (Op.SET_ACL, pack_text(node) + access + pack_int(99)),
        "setACL": set_acl(node, access),
    }


def outcome(client, request):
    """Return the parts of a response that do not depend on zxids and times."""
    code, body = client.call(request)
    if request[0] in {Op.MULTI, Op.MULTI_READ}:
        failed = body.startswith(pack_int(-1))
        return code, body if failed else body[:9]
    return code, read_acl(Reader(body)) if request[0] == Op.GET_ACL and not code else None


def events(port, admin, node, access):
    """Return the events that each kind of watch delivers, all set while the node was open."""
    watches = {
        **{op.name: read(op, node, watch=True) for op in READS},
        "missing child": read(Op.EXISTS, f"{node}/child", watch=True),
        "persistent": (Op.ADD_WATCH, pack_text(node) + pack_int(0)),
        "recursive": (Op.ADD_WATCH, pack_text(node) + pack_int(1)),
    }
    admin.do(create(node))
    clients = {name: user(port) for name in watches}
    for name, client in clients.items():
        client.call(watches[name])
    child = f"{node}/child"
    for request in (
        *(set_acl(node, access), set_data(node), create(child, access=access), set_data(child)),
        *(delete(child), create(child), delete(child), delete(node)),
    ):
        admin.do(request)
    for client in clients.values():
        with client:
            client.sync()
    return {name: client.events for name, client in clients.items()}


def user(port):
    client = connect(port)
    client.authenticate("user:password")
    return client


def matrix(port):
    found = {}
    with connect(port) as admin, user(port) as client:
        admin.authenticate("super:secret")
        for number, (entry, guarded) in enumerate(product(ENTRIES, ("node", "parent"))):
            parent, node, access = f"/m{number}", f"/m{number}/node", acl(entry)
            admin.do(multi(*map(create, (parent, node, f"{node}/a", f"{node}/b"))))
            admin.do(set_acl(node if guarded == "node" else parent, access))
            for name, request in requests(node, access).items():
                found[entry, guarded, name] = outcome(client, request)
        for number, entry in enumerate(ENTRIES):
            if entry[0] in {0, 1, 16, 30, 31}:
                for name, seen in events(port, admin, f"/w{number}", acl(entry)).items():
                    found[entry, "watch", name] = seen
        for (who, session), path in product(
            (("user", client), ("super", admin)),
            ("/zookeeper/config", "/zookeeper/quota", "/zookeeper"),
        ):
            for request in ((Op.GET_ACL, pack_text(path)), delete(path), multi(delete(path))):
                found[who, path, request[0]] = outcome(session, request)
            found[who, path, "setData"] = outcome(session, set_data(path))
        found["setACL config"] = outcome(client, set_acl("/zookeeper/config", acl()))
        found["create in config"] = outcome(client, create("/zookeeper/config/a"))
        reader = Reader(client.do((Op.WHO_AM_I, b"")))
        found["whoAmI"] = sorted(reader.vector(lambda: (reader.text(), reader.text())))
    return found


def test_every_operation_is_allowed_and_denied_as_by_zookeeper(tmp_path):
    required(JAVA, "zookeeper", "zookeeper")
    lines = [f"{key}={value}" for key, value in {**SUPER, "forceSync": "no"}.items()]
    original = ZooKeeper(tmp_path, more="\n".join(lines))
    try:
        expected = matrix(original.address[1])
    finally:
        original.kill()
    with shoal.zookeeper.server(**SUPER) as server:
        found = matrix(server.port)

    assert sum(cell == (-102, None) for cell in expected.values()) > 200
    assert {
        key: (cell, expected[key]) for key, cell in found.items() if cell != expected[key]
    } == {}
