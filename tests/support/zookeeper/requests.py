"""Random requests."""

from __future__ import annotations

from shoal.runtime.servers.zookeeper.wire.jute import pack_buffer, pack_int, pack_text
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.runtime.zookeeper.raw import acl, create, delete, multi, set_acl, set_data

PATHS = ("/", "/a", "/a", "/a/b", "/c", "/c/", "/a//", "", "/zookeeper/config")


def random_request(rng):
    path, data = rng.choice(PATHS), rng.choice([None, b"", b"1", b"22", bytes(9000)])
    access = acl((rng.choice([1, 17, 31, 31, 31]), "world", "anyone"))
    versioned = pack_text(path) + pack_buffer(data) + pack_int(rng.randrange(-1, 3))
    return rng.choice(
        [
            *[set_data(path, data)] * 4,
            (Op.SET_DATA, versioned),
            (Op.SET_DATA, versioned[:-1]),
            (Op.SET_DATA, pack_int(rng.randrange(-9, 4)) + versioned[4:]),
            *[create(path, data, access, rng.choice([0, 0, 1, 4]))] * 2,
            delete(path),
            multi(set_data(path, data), set_data(path, data)),
            set_acl(path or "/c", access) if rng.random() < 0.2 else delete(path),
        ]
    )
