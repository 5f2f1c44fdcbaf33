"""A copy of a busy state machine is independent of the original, or copying raises TypeError.

`tests.contract` checks this for every machine with a `Battery`. These tests cover the others.
"""

import copy
from contextlib import closing
from random import Random

import pytest

import kvstore as kv
import memberlist
import raft
import serfevents
import vivaldi
from kvstore.dialects.consul.server import Consul
from kvstore.dialects.etcd.messages import PutRequest, WatchCreateRequest
from kvstore.dialects.etcd.server import Etcd
from kvstore.dialects.zookeeper.server import Zookeeper
from raft.discovery import Announce, Discovery, server_id
from raft.groups import Groups
from raft.sessions import RemoteClient, Sessions
from raft.statemachine import InlineStateMachine, MemoryStorage, RequestCompleted
from raft.testing import GroupCluster
from shoal import SerfAgent
from shoal.disk.log_directory import LogDirectory
from tests.contract import COPIERS, copies


def put(key):
    return kv.encode_command(kv.Put(key, b"1"))


# Each case returns a state machine with what belongs to it, and a function that uses them.


def store():
    def use(store, key):
        return (
            store.apply(kv.Put(key, b"1", ttl=kv.Milliseconds(5)), now=1).result,
            store.range(""),
            store.digest(),
        )

    return (kv.Store(),), use


def watches():
    def use(hub, store, key):
        hub.publish(store.apply(kv.Put(f"a/{key}/x", b"1")))
        return [each.key for each in hub.poll(first).events]

    hub = kv.Watches(data := kv.Store())
    data.apply(kv.Put("a/second/y", b"1"))  # a directory whose watches are not cached
    first, _ = (hub.watch(kv.WatchSpec(prefix=each), 0.0) for each in ("a/", "b/"))
    return (hub, data), use


def replica():
    def use(replica, key):
        return replica.apply(replica.store.applied_index + 1, put(key), 1.0), replica.snapshot()

    return (kv.Replica(),), use


def etcd():
    def use(etcd, stream, key):
        etcd.put(PutRequest(key.encode(), b"1"))
        assert etcd.watched() == (stream,)
        return list(iter(stream.poll, None))

    stream = (etcd := Etcd()).watch()
    stream.create(WatchCreateRequest(b"a", b"z"))
    return (etcd, stream), use


def consul():
    def use(consul, key):
        consul.kv_put(key, b"1")
        return consul.kv_get(key)

    return (Consul(),), use


def zookeeper():
    def use(_, session, key):
        session.exists(f"/{key}", watch=True)
        return session.create(f"/{key}"), session.poll()

    return ((server := Zookeeper()), server.open_session()), use


def coordinates():
    def use(client, key):
        return client.update(key, vivaldi.Coordinate((0.0, 0.0), error=0.2, height=0.001), 0.08)

    return (vivaldi.Client(vivaldi.Config(dimensions=2), rng=Random(1)),), use


def remote_client():
    def use(client, key):
        return client.submit(put(key), 1.0), [each.data for each in iter(client.poll, None)]

    return (RemoteClient(["a"], rng=Random(1)),), use


def discovery():
    def use(discovery, server, _, alive, key):
        outputs = []
        server.submit(put(key), server.now)
        for _ in range(50):
            now = server.now + 0.1
            found = discovery.update(alive, now)
            alive[:] = [each.text for each in found if type(each) is Announce] or alive
            outputs += server.pump(now, send=None)
        assert RequestCompleted in map(type, outputs)
        return outputs, server.application.store.range("").keys

    storage, rng = MemoryStorage(), Random(1)
    id_ = server_id("a", storage, rng)
    server = InlineStateMachine(kv.Replica(), id_, rng=rng, now=0.0, storage=storage)
    return (Discovery(server, expect=1), server, server.applier, []), use


@pytest.mark.parametrize(
    "case",
    [store, watches, replica, etcd, consul, zookeeper, coordinates, remote_client, discovery],
)
def test_a_deep_copy_and_its_original_both_behave_like_a_machine_that_was_not_copied(case):
    def prepared():
        parts, use = case()
        use(*parts, "first")
        return parts, use

    reference, use = prepared()
    expected = use(*reference, "second")
    parts, _ = prepared()

    for each in COPIERS["copy.deepcopy"](parts), COPIERS["pickle"](parts), parts:
        assert use(*each, "second") == expected
    for part in parts:
        if not isinstance(part, list):
            assert len(copies(part)) == 2


@pytest.mark.parametrize(
    "make",
    [
        lambda: raft.Raft("a", rng=Random(1), now=0.0),
        lambda: serfevents.SerfEvents("a", None, rng=Random(1), now=0.0),
        Groups,
        Sessions,
    ],
)
def test_only_a_shallow_copy_is_refused(make):
    assert len(copies(make())) == 2
    with pytest.raises(TypeError, match="would share its state"):
        copy.copy(make())


@pytest.mark.parametrize("copier", COPIERS.values(), ids=COPIERS)
@pytest.mark.parametrize(
    "make",
    [
        lambda: memberlist.Memberlist("a", None, rng=Random(1), now=0.0),
        lambda: SerfAgent("a", None, rng=Random(1), now=0.0),
        lambda: GroupCluster(seed=1, hosts="a").machines["a"],
    ],
)
def test_a_machine_that_cannot_be_copied_says_so(make, copier):
    with pytest.raises(TypeError, match=r"cannot be copied|would share its state"):
        copier(make())


def test_a_server_with_files_is_not_copied(tmp_path):
    with closing(LogDirectory(tmp_path)) as storage:
        server = InlineStateMachine(kv.Replica(), "a", rng=Random(1), now=0.0, storage=storage)

        assert copies(server) == []
