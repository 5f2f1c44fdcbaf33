"""A snapshot of a release without objects never causes a silent divergence."""

import pytest

from kvstore import Put, encode_command
from raft.sessions import Command, Register, encode_request
from raft.statemachine.replicated.state import request_entry
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.definition import ServerDefinition
from shoal.runtime.node.objects.manifests import IN_USE
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.state.replica import Replica
from tests.runtime.objects.shop import Shop, request


def replay(replica):
    """Apply a log with one command of an object."""
    call = request(Shop.add, "pen")
    payloads = [
        encode_command(Put(IN_USE + "shop", b"")),
        messages.stamp(messages.decode(call), 1.0, 2),
    ]
    requests = [Register(), *(Command(1, n, 1, each) for n, each in enumerate(payloads, 1))]
    for index, each in enumerate(requests, 1):
        replica.apply(index, request_entry(encode_request(each), index))
    return replica


def test_the_store_and_the_sessions_do_not_depend_on_support_for_objects():
    assert replay(ObjectReplica()).digest == replay(Replica()).digest


@pytest.mark.parametrize(("writer", "expected"), [(ObjectReplica, b"\x01\x01"), (Replica, b"0.1")])
def test_a_snapshot_that_omits_an_object_is_detected(writer, expected):
    replica = ObjectReplica()
    replica.restore(replay(writer()).snapshot())
    replica.restore(replica.snapshot())
    replica.instance("shop").define(ServerDefinition(Shop))
    replica.instance("shop").load()
    query = request(Shop.stock, "pen")

    assert expected in replica.instance("shop").read(messages.decode(query))
