"""The cost of the hot paths, counted in calls of Python functions."""

from memberlist import Node
from memberlist.wire.codec import encode_ping
from memberlist.wire.streams import encode_push_pull
from tests.memberlist.vocabulary import address, machine
from tests.support.profiling import calls_of


def test_a_ping_from_a_known_prober_takes_twenty_calls():
    member = machine(knows="b")
    first, second = (encode_ping(number, "a", address("b"), "b") for number in (70_000, 70_001))
    member.receive_datagram(first, address("b"), 9.0)

    assert len(calls_of(member.receive_datagram, second, address("b"), 9.0)) <= 20


def test_an_unknown_member_in_a_push_pull_takes_at_most_eight_calls():
    member = machine()
    nodes = [
        Node(f"cost{number}", (f"10.9.9.{number}", 7946), b"", member.node.versions, 1)
        for number in range(250)
    ]
    state = encode_push_pull(False, nodes, b"")
    stream = member.stream_accepted(address("b"), 9.0)

    assert len(calls_of(member.stream_received, stream, state, 9.0)) <= 8 * len(nodes)
    assert len(member.members) == 251
