"""Cached responses to reads equal fresh ones, and cost no access to the tree."""

from __future__ import annotations

import random
from unittest.mock import Mock

import pytest

from kvstore.dialects.zookeeper import server
from kvstore.dialects.zookeeper.values import Code, ZookeeperError
from kvstore.store import Store
from shoal.runtime.servers.zookeeper.state import replica as kinds
from shoal.runtime.servers.zookeeper.state import response_cache
from shoal.runtime.servers.zookeeper.state.access import SUPER
from shoal.runtime.servers.zookeeper.state.reads import READS, Asker
from shoal.runtime.servers.zookeeper.state.response_cache import ResponseCache
from shoal.runtime.servers.zookeeper.wire.jute import Reader
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.runtime.zookeeper.raw import acl, create, read, set_acl, set_data
from tests.support.zookeeper.replica import run, upgraded, write
from tests.support.zookeeper.requests import PATHS, random_request

CACHED = Op.GET_DATA, Op.GET_CHILDREN, Op.GET_CHILDREN2


def ask(replica, session, op, path, *, watch=False, identities=()):
    asker = Asker(replica, replica.zookeeper.session(session), identities, Mock())
    try:
        return READS[op](asker, Reader(read(op, path, watch=watch)[1]))
    except ZookeeperError as error:
        return error.code


def replay(number):
    rng, history = random.Random(number), []
    replica, session, at = upgraded()
    for _ in range(60):
        write(replica, session, at, random_request(rng))
        history.append(list(replica.zookeeper.watches.poll_all(session)))
        for _ in range(12):
            op, path, watch = rng.choice(CACHED), rng.choice(PATHS), rng.random() < 0.3
            history.append(ask(replica, session, op, path, watch=watch))
    return history


@pytest.mark.slow
@pytest.mark.parametrize("number", range(3))
def test_the_cache_changes_no_response_and_no_event(number, monkeypatch):
    cached = replay(number)
    monkeypatch.setattr(response_cache, "COUNT_MAX", 0)
    assert cached == replay(number)


@pytest.mark.parametrize("op", CACHED)
def test_a_repeated_read_reads_no_node_but_checks_the_acl_and_sets_its_watch(op, monkeypatch):
    replica, session, at = upgraded()
    write(replica, session, at, create("/a", access=acl((31, "digest", "a:b"))))
    monkeypatch.setattr(server, "read_node", reads := Mock(wraps=server.read_node))
    owner = [("digest", "a:b")]
    response = ask(replica, session, op, "/a", identities=owner)
    assert ask(replica, session, op, "/a", watch=True) == Code.NO_AUTH
    assert replica.zookeeper.watches.count == 0
    assert ask(replica, session, op, "/a", watch=True, identities=owner) == response
    assert (reads.call_count, replica.zookeeper.watches.count) == (1, 1)


def test_an_ended_session_gets_no_cached_response():
    replica, session, _ = upgraded()
    _, (ended, _) = run(replica, kinds.OPEN, 10_000, b"")
    asker = Asker(replica, replica.zookeeper.session(ended), (), Mock())
    run(replica, kinds.CLOSE, ended)
    ask(replica, session, Op.GET_DATA, "/")
    with pytest.raises(ZookeeperError, match="Session expired"):
        READS[Op.GET_DATA](asker, Reader(read(Op.GET_DATA, "/")[1]))


def test_a_restored_snapshot_invalidates_the_cache():
    (replica, session, at), (other, _, _) = upgraded(), upgraded()
    write(replica, session, at, set_data("/", b"old"))
    write(other, session, at, set_data("/", b"new"))
    ask(replica, session, Op.GET_DATA, "/")
    replica.restore(other.snapshot())
    assert Reader(ask(replica, session, Op.GET_DATA, "/")).buffer() == b"new"


def test_resetting_the_acl_of_the_configuration_invalidates_the_cache():
    replica, session, at = upgraded()
    write(replica, session, at, set_acl(kinds.CONFIG_NODE, acl()), identities=[SUPER])
    before = ask(replica, session, Op.GET_DATA, kinds.CONFIG_NODE)
    run(replica, kinds.CONFIGURE, b"")
    assert ask(replica, session, Op.GET_DATA, kinds.CONFIG_NODE) != before


@pytest.mark.parametrize(("limit", "value"), [("COUNT_MAX", 2), ("SIZE_MAX", 25)])
def test_the_cache_is_bounded(limit, value, monkeypatch):
    monkeypatch.setattr(response_cache, limit, value)
    cache = ResponseCache(Store())
    for op in CACHED:
        cache.put((op, "/"), bytes(10))
    assert [cache.get((op, "/")) for op in CACHED] == [bytes(10), bytes(10), None]
