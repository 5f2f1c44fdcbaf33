"""ZooKeeper's watches over the store, without a server."""

from __future__ import annotations

import pytest

from kvstore.commands import Delete, Put, Txn
from kvstore.dialects.zookeeper import Zookeeper, ZookeeperSession
from kvstore.dialects.zookeeper.values import (
    AddWatchMode,
    CreateMode,
    CreateRequest,
    DeleteRequest,
    EventType,
    SetDataRequest,
    WatcherType,
    ZookeeperError,
)

PERSISTENT = AddWatchMode.PERSISTENT
RECURSIVE = AddWatchMode.PERSISTENT_RECURSIVE

Told = list[tuple[str, str]]


@pytest.fixture
def zookeeper() -> Zookeeper:
    return Zookeeper()


@pytest.fixture
def session(zookeeper: Zookeeper) -> ZookeeperSession:
    return zookeeper.open_session()


@pytest.fixture
def writer(zookeeper: Zookeeper) -> ZookeeperSession:
    return zookeeper.open_session()


def told(session: ZookeeperSession) -> Told:
    """Consume and return a session's notifications."""
    short = {
        EventType.CREATED: "created",
        EventType.DELETED: "deleted",
        EventType.DATA_CHANGED: "data",
        EventType.CHILDREN_CHANGED: "children",
    }
    return [(short[event.type], event.path) for event in iter(session.poll, None)]


def test_a_data_watch_fires_once(session: ZookeeperSession, writer: ZookeeperSession) -> None:
    writer.create("/a")
    session.get("/a", watch=True)
    writer.create("/a/b")
    writer.set("/a", b"1")
    writer.set("/a", b"2")

    assert told(session) == [("data", "/a")]


def test_a_watch_may_wait_for_a_node_to_be_created(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    session.exists("/a", watch=True)
    writer.create("/a")
    writer.delete("/a")

    assert told(session) == [("created", "/a")]
    assert told(writer) == []


def test_a_child_watch_fires_when_a_child_is_added_or_removed(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    writer.create("/a")
    session.get_children("/a", watch=True)
    session.get_children("/", watch=True)
    writer.set("/a", b"")
    writer.create("/a/b")
    writer.delete("/a/b")
    writer.delete("/a")

    assert told(session) == [("children", "/a"), ("children", "/")]


def test_a_session_is_notified_of_a_deletion_once(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    writer.create("/a")
    session.get("/a", watch=True)
    session.get_children("/a", watch=True)
    writer.get_children("/a", watch=True)
    writer.delete("/a")

    assert told(session) == told(writer) == [("deleted", "/a")]
    writer.create("/a")
    writer.delete("/a")
    assert told(session) == []


def test_reading_a_missing_node_sets_no_watch(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    for read in (session.get, session.get_children):
        with pytest.raises(ZookeeperError, match="NoNode"):
            read("/a", watch=True)
    writer.create("/a")

    assert told(session) == []


def test_a_persistent_watch_keeps_firing_for_a_node_and_its_children(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    session.add_watch("/a", PERSISTENT)
    for _ in range(2):
        writer.create("/a")
        writer.set("/a", b"")
        writer.create("/a/b")
        writer.set("/a/b", b"")
        writer.delete("/a/b")
        writer.delete("/a")

        assert told(session) == [
            ("created", "/a"),
            ("data", "/a"),
            ("children", "/a"),
            ("children", "/a"),
            ("deleted", "/a"),
        ]


def test_a_recursive_watch_covers_all_descendants_but_not_child_lists(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    session.add_watch("/a", RECURSIVE)
    writer.create("/a")
    writer.create("/ab")
    writer.create("/a/b")
    writer.create("/a/b/c", mode=CreateMode.EPHEMERAL)
    writer.set("/a/b", b"")
    writer.close()

    assert told(session) == [
        ("created", "/a"),
        ("created", "/a/b"),
        ("created", "/a/b/c"),
        ("data", "/a/b"),
        ("deleted", "/a/b/c"),
    ]


@pytest.mark.parametrize("others", [0, 20])
def test_a_recursive_watch_is_found_however_many_there_are(
    session: ZookeeperSession, writer: ZookeeperSession, others: int
) -> None:
    for path in ("/a", "/a/b", *(f"/other-{number}" for number in range(others))):
        writer.create(path)
        session.add_watch(path, AddWatchMode.PERSISTENT_RECURSIVE)
    assert told(session) == [("created", "/a/b")]

    writer.create("/a/b/c")
    writer.create("/ab")
    writer.set("/a", b"1")
    session.remove_watches("/a")
    writer.delete("/a/b/c")
    writer.set("/a", b"2")

    assert told(session) == [("created", "/a/b/c"), ("data", "/a"), ("deleted", "/a/b/c")]


def test_a_later_watch_of_a_path_replaces_the_mode(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    writer.create("/a")
    session.add_watch("/a", PERSISTENT)
    session.get("/a", watch=True)
    writer.set("/a", b"1")
    writer.set("/a", b"2")
    writer.create("/a/b")
    writer.create("/a/c")

    assert told(session) == [("data", "/a"), ("children", "/a"), ("children", "/a")]


def test_a_recursive_watch_ends_the_child_watch_of_its_path(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    session.get_children("/", watch=True)
    session.add_watch("/", RECURSIVE)
    writer.create("/a")

    assert told(session) == [("created", "/a")]


@pytest.mark.parametrize(
    ("kind", "left"),
    [
        (WatcherType.DATA, [("children", "/a"), ("deleted", "/a")]),
        (WatcherType.CHILDREN, [("data", "/a"), ("deleted", "/a")]),
        (WatcherType.ANY, []),
    ],
)
def test_watches_are_removed_by_kind(
    session: ZookeeperSession, writer: ZookeeperSession, kind: WatcherType, left: Told
) -> None:
    writer.create("/a")
    session.add_watch("/a", PERSISTENT)
    writer.add_watch("/a", PERSISTENT)

    session.remove_watches("/a", kind)

    writer.set("/a", b"")
    writer.create("/a/b")
    writer.delete("/a/b")
    writer.delete("/a")
    assert told(session) == [one for one in left for _ in range(1 + (one[0] == "children"))]
    assert len(told(writer)) == 4
    with pytest.raises(ZookeeperError, match="No such watcher for /b") as refused:
        session.remove_watches("/b", kind)
    assert refused.value.code == -121


def test_every_request_of_a_transaction_is_reported_in_order(
    session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    session.add_watch("/", RECURSIVE)
    session.get_children("/", watch=True)
    writer.multi(
        (
            CreateRequest("/a"),
            SetDataRequest("/a", b"1"),
            DeleteRequest("/a"),
            CreateRequest("/a"),
        )
    )
    writer.multi((DeleteRequest("/a"), DeleteRequest("/a")))

    assert told(session) == [
        ("created", "/a"),
        ("children", "/"),
        ("data", "/a"),
        ("deleted", "/a"),
        ("created", "/a"),
    ]


def test_a_watch_fires_when_another_session_ends(
    zookeeper: Zookeeper, session: ZookeeperSession
) -> None:
    ending = zookeeper.open_session(4_000, now=0)
    for name in ("b", "a"):
        ending.create(f"/{name}", mode=CreateMode.EPHEMERAL)
    session.add_watch("/", PERSISTENT)
    session.exists("/a", watch=True)
    ending.add_watch("/", PERSISTENT)
    ending.set("/a", b"")
    session.exists("/a", watch=True)

    zookeeper.tick(4_000)

    expected = [("data", "/a"), ("deleted", "/a"), ("children", "/"), ("children", "/")]
    assert told(session) == expected
    assert told(ending) == []


def test_external_changes_are_reported_by_their_net_effect(
    zookeeper: Zookeeper, session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    writer.create("/a")
    writer.create("/b")
    session.add_watch("/", RECURSIVE)
    store = zookeeper.store
    birth = store.get("//a")
    assert birth is not None

    for command in (
        Put("/a", b"changed"),
        Put("//a", birth.value, force=True),
        Put("other", b"no node"),
        Put("other", b"still none"),
        Txn(then=(Delete("/a"), Delete("//a"), Put("/a"), Put("//a", birth.value))),
        Txn(then=(Delete("/b"), Delete("//b"))),
    ):
        zookeeper.publish(store.apply(command))

    assert told(session) == [
        ("data", "/a"),
        ("deleted", "/a"),
        ("created", "/a"),
        ("deleted", "/b"),
    ]


def test_watches_and_pending_events_can_be_listed_by_session(
    zookeeper: Zookeeper, session: ZookeeperSession, writer: ZookeeperSession
) -> None:
    writer.create("/a")
    session.get("/a", watch=True)
    session.get_children("/", watch=True)
    watches = zookeeper.watches

    assert watches.count == 2
    assert watches.by_session() == {session.id: ("/a", "/")}
    assert watches.has(session.id, "/a", WatcherType.DATA)
    assert watches.has(session.id, "/", WatcherType.CHILDREN)
    assert not watches.has(session.id, "/a", WatcherType.CHILDREN)
    assert not watches.has(writer.id, "/a", WatcherType.ANY)

    assert not watches.waiting
    writer.set("/a", b"1")
    assert list(watches.waiting) == [session.id]
    assert told(session) == [("data", "/a")]
    assert not watches.waiting


def test_an_event_reaches_only_its_audience() -> None:
    zookeeper = Zookeeper()
    allowed, denied = zookeeper.open_session(now=0), zookeeper.open_session(now=0)
    zookeeper.watches.audience = lambda _: lambda session: session == allowed.id
    for session in (allowed, denied):
        session.exists("/a", watch=True)
    allowed.create("/a")
    assert (allowed.poll().path, denied.poll(), zookeeper.watches.count) == ("/a", None, 0)


def test_poll_all_removes_the_pending_events_of_one_session(zookeeper: Zookeeper) -> None:
    first, second = zookeeper.open_session(), zookeeper.open_session()
    for session in (first, second):
        session.add_watch("/", RECURSIVE)
    first.create("/a")
    first.create("/b")
    assert [event.path for event in zookeeper.watches.poll_all(first.id)] == ["/a", "/b"]
    assert not list(zookeeper.watches.poll_all(first.id))
    assert zookeeper.watches.waiting == (second.id,)
