"""Adding, promoting and removing members, as seen by every server."""

from __future__ import annotations

from typing import Any

import grpc
import pytest

import shoal.etcd
from kvstore.dialects.etcd.messages import EtcdError
from shoal.runtime.servers.etcd.state.replica import CHANGES, EtcdReplica
from shoal.runtime.servers.etcd.state.requests import decode_answer, encode_request
from tests.runtime.etcd.client import Client

pytestmark = pytest.mark.real_time

URL = "http://10.0.0.4:2380"


def change(replica: EtcdReplica, method: str, **fields: Any) -> None:
    kind, _, _ = CHANGES[method]
    message = kind(**fields).SerializeToString()
    decode_answer(replica.run(encode_request(method, "", message)[1:], 0))


def with_learner() -> EtcdReplica:
    replica = EtcdReplica()
    change(replica, "Await", ID=4, peerURLs=[URL], isLearner=True, learnersMax=1)
    return replica


def test_a_learner_votes_only_after_its_promotion() -> None:
    replica = with_learner()
    assert not replica.may_vote("n4.1", replaces=False)  # it may be the learner

    change(replica, "Enter", raftID="n4.1", peerURLs=[URL])
    assert not replica.may_vote("n4.1", replaces=False)
    change(replica, "MemberPromote", ID=4)

    assert replica.may_vote("n4.1", replaces=False)
    assert replica.state.numbers == {"n4.1": 4}


def test_a_premature_promotion_is_reverted() -> None:
    replica = with_learner()
    change(replica, "Enter", raftID="n4.1", peerURLs=[URL])

    change(replica, "MemberPromote", ID=4)
    change(replica, "Hold", ID=4)

    assert not replica.may_vote("n4.1", replaces=False)


def test_a_learner_remains_a_learner_with_a_new_disk() -> None:
    replica = with_learner()
    for raft_id in ("n4.1", "n4.2"):
        change(replica, "Enter", raftID=raft_id, peerURLs=[URL])

    assert replica.state.numbers == {"n4.2": 4}
    assert not replica.may_vote("n4.2", replaces=False)


def test_other_servers_become_voters_while_there_is_a_learner() -> None:
    replica = with_learner()
    change(replica, "Await", ID=5, peerURLs=["http://10.0.0.5:2380"])
    change(replica, "Enter", raftID="n5.1", peerURLs=["http://10.0.0.5:2380"])

    assert replica.may_vote("n5.1", replaces=False)
    assert replica.may_vote("n1.2", replaces=True)  # a new disk


@pytest.mark.parametrize(
    ("method", "fields", "words"),
    [
        ("Await", {"ID": 5, "isLearner": True, "learnersMax": 1}, "too many learner members in"),
        ("MemberPromote", {"ID": 1}, "can only promote a learner member$"),
    ],
)
def test_a_refusal_changes_nothing(method: str, fields: Any, words: str) -> None:
    replica = with_learner()
    before = replica.state.export()

    with pytest.raises(EtcdError, match=words):
        change(replica, method, **fields)

    assert replica.state.export() == before


def test_a_downgrade_is_noted_once_until_it_is_cancelled() -> None:
    replica = EtcdReplica()
    for version, words in (("x", "wrong downgrade target version format"), ("3.3", "invalid")):
        with pytest.raises(EtcdError, match=words):
            change(replica, "Downgrade", action="ENABLE", version=version)

    change(replica, "Downgrade", action="VALIDATE", version="3.4")
    change(replica, "Downgrade", action="ENABLE", version="3.4.1")
    with pytest.raises(EtcdError, match="has a downgrade job in progress"):
        change(replica, "Downgrade", action="VALIDATE", version="3.4")

    change(replica, "Downgrade", action="CANCEL")
    with pytest.raises(EtcdError, match="no inflight downgrade job"):
        change(replica, "Downgrade", action="CANCEL")


def test_learners_outlive_a_snapshot_and_end_with_their_removal() -> None:
    replica, copy = with_learner(), EtcdReplica()
    change(replica, "Enter", raftID="n4.1", peerURLs=[URL])

    copy.restore(replica.snapshot())
    assert not copy.may_vote("n4.1", replaces=False)
    change(copy, "MemberRemove", ID=4)

    assert (copy.state.learners, copy.state.removed) == (set(), {4})


@pytest.mark.slow
def test_the_only_server_cannot_be_removed() -> None:
    with shoal.etcd.server() as server:
        client = Client(server)
        (member,) = client("Cluster/MemberList").members
        with pytest.raises(grpc.RpcError, match="not enough started members"):
            client("Cluster/MemberRemove", ID=member.ID)
        client("KV/Put", key=b"a")
