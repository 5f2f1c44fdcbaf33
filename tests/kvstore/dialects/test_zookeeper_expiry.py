"""The expiry of containers and TTL nodes."""

from __future__ import annotations

from random import Random

import pytest

from kvstore.commands import SessionClose
from kvstore.dialects.zookeeper import Zookeeper, ZookeeperSession
from kvstore.dialects.zookeeper.nodes import session_id
from kvstore.dialects.zookeeper.values import (
    Code,
    CreateMode,
    CreateRequest,
    DeleteRequest,
    SetDataRequest,
    ZookeeperError,
)
from tests.kvstore.driving import restored


@pytest.fixture
def zookeeper() -> Zookeeper:
    return Zookeeper(extended_types=True)


@pytest.fixture
def session(zookeeper: Zookeeper) -> ZookeeperSession:
    return zookeeper.open_session()


def test_a_container_is_deleted_after_its_last_child(
    zookeeper: Zookeeper, session: ZookeeperSession
) -> None:
    for path in ("/unused", "/used", "/full"):
        session.create(path, mode=CreateMode.CONTAINER)
    session.create("/used/a")
    session.delete("/used/a")
    session.create("/full/a")
    index = zookeeper.store.applied_index

    zookeeper.tick(1)

    assert session.get_children("/")[0] == ("full", "unused")
    assert zookeeper.store.applied_index == index + 1
    session.delete("/unused")
    session.delete("/full/a")
    zookeeper.tick(2)
    assert session.get_children("/")[0] == ()
    assert sorted(zookeeper.store.range("").keys) == ["/", "//"]


def test_a_ttl_node_expires_one_ttl_after_its_last_write(
    zookeeper: Zookeeper, session: ZookeeperSession
) -> None:
    session.create("/a", b"", CreateMode.PERSISTENT_WITH_TTL, 100, now=0)
    session.set("/a", b"", now=50)
    path = session.create("/s", None, CreateMode.PERSISTENT_SEQUENTIAL_WITH_TTL, 200, now=50).path
    session.create(f"{path}/child")

    zookeeper.tick(150)
    assert session.exists("/a") is not None
    zookeeper.tick(151)
    assert session.exists("/a") is None
    zookeeper.tick(1_000)
    session.delete(f"{path}/child")
    assert session.exists(path) is not None
    zookeeper.tick(1_000)
    assert session.exists(path) is None


@pytest.mark.parametrize("ttl", [100, 0, None])
def test_no_node_has_a_time_to_live_by_default(ttl: int | None) -> None:
    session = Zookeeper().open_session()

    with pytest.raises(ZookeeperError, match="Unimplemented") as refused:
        session.create("/a", b"", CreateMode.PERSISTENT_WITH_TTL, ttl)

    assert refused.value.code is Code.UNIMPLEMENTED
    session.create("/a", mode=CreateMode.CONTAINER)


@pytest.mark.parametrize("published", [True, False])
def test_a_container_emptied_by_another_server_is_deleted_too(
    zookeeper: Zookeeper, published: bool
) -> None:
    ours, theirs = zookeeper.open_session(now=0), zookeeper.open_session(now=0)
    for path in ("/a", "/b"):
        ours.create(path, mode=CreateMode.CONTAINER)
        theirs.create(f"{path}/e", mode=CreateMode.EPHEMERAL)
    zookeeper.tick(1)
    ours.delete("/a/e")

    applied = zookeeper.store.apply(SessionClose(session_id(theirs.id)))
    if published:
        zookeeper.publish(applied)
    zookeeper.tick(2)

    assert ours.get_children("/")[0] == ()


@pytest.mark.slow
def test_a_tick_deletes_what_a_new_server_of_the_same_store_would(seed: int) -> None:
    """What was noticed along the way is what there is to find."""
    rng = Random(seed)
    zookeeper, now = Zookeeper(extended_types=True), 0
    session = zookeeper.open_session(40_000, now=now)
    tops = ("/a", "/b", "/c")
    modes = ((CreateMode.CONTAINER, None), (CreateMode.PERSISTENT_WITH_TTL, 30))
    for _ in range(300):
        now += rng.randrange(10)
        top = rng.choice(tops)
        kind, ttl = rng.choice(modes)
        step = rng.choice(
            (
                CreateRequest(top, b"", kind, ttl),
                CreateRequest(f"{top}/x"),
                CreateRequest(f"{top}/e", b"", CreateMode.EPHEMERAL),
                DeleteRequest(f"{top}/{rng.choice('xe')}"),
                DeleteRequest(top),
                SetDataRequest(top, b""),
            )
        )
        session.multi((step,), now=now)
        if rng.random() < 0.1:
            session.close(now=now)
            session = zookeeper.open_session(40_000, now=now)
        if rng.random() < 0.3:
            anew = Zookeeper(restored(zookeeper.store))
            anew.tick(now)
            zookeeper.tick(now)
            assert zookeeper.store.digest() == anew.store.digest()


def test_expiry_reports_when_a_node_may_be_due(
    zookeeper: Zookeeper, session: ZookeeperSession
) -> None:
    assert not zookeeper.expiry.may_be_due(0)
    session.create("/a", mode=CreateMode.PERSISTENT_WITH_TTL, ttl=1000, now=0)
    assert not zookeeper.expiry.may_be_due(1000)
    assert zookeeper.expiry.may_be_due(5000)
    session.create("/b", now=0)
    session.delete("/b", now=0)
    assert zookeeper.expiry.may_be_due(0)


def test_a_container_whose_only_child_came_and_went_in_one_transaction_is_deleted() -> None:
    zookeeper = Zookeeper()
    session = zookeeper.open_session(now=0)
    session.create("/c", mode=CreateMode.CONTAINER)
    session.multi([CreateRequest("/c/a"), DeleteRequest("/c/a")])
    zookeeper.tick(1)
    assert session.exists("/c") is None


def test_nodes_beyond_the_limit_of_a_tick_wait_for_the_next() -> None:
    zookeeper = Zookeeper(extended_types=True)
    session = zookeeper.open_session(now=0)
    for name in "abc":
        session.create(f"/{name}", mode=CreateMode.PERSISTENT_WITH_TTL, ttl=1)
    for limit, left in ((0, "abc"), (2, "c"), (2, "")):
        zookeeper.tick(5, limit=limit)
        assert session.get_children("/")[0] == tuple(left)
