"""`Zookeeper.try_set`, the fast path for one `SetDataRequest`."""

from __future__ import annotations

import pytest

from kvstore.dialects.zookeeper import CONFIG, Zookeeper
from kvstore.dialects.zookeeper.values import Code, ZookeeperError


def test_try_set_changes_only_a_node_with_the_given_version():
    zookeeper = Zookeeper()
    session = zookeeper.open_session()
    czxid = session.create("/a").stat.czxid
    assert zookeeper.try_set("/missing", b"1", -1, None, 7) is None
    assert zookeeper.try_set("/a", b"1", 1, None, 7) is None
    stat = zookeeper.try_set("/a", b"1", 0, None, 7)
    assert session.get("/a") == (b"1", stat)
    assert (stat.mzxid, stat.mtime, stat.version) == (czxid + 1, 7, 1)


def test_try_set_fires_a_data_watch():
    zookeeper = Zookeeper()
    session = zookeeper.open_session()
    session.create("/a")
    session.get("/a", watch=True)
    zookeeper.try_set("/a", b"1", -1, None, 7)
    assert session.poll().path == "/a"


def test_try_set_raises_for_data_above_the_limit_of_the_store():
    with pytest.raises(ZookeeperError) as raised:
        Zookeeper().try_set("/", bytes(CONFIG.value_size_max + 1), -1, None, 0)
    assert raised.value.code is Code.CONNECTION_LOSS
