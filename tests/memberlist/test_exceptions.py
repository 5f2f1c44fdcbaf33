"""A member keeps working after an exception from a callback."""

from contextlib import suppress
from random import Random
from unittest.mock import Mock

import pytest

from memberlist import JoinFinished, MemberJoined, Memberlist, MessageDelivered, SendMessage


def run(members, start, end):
    events = {name: [] for name in members}
    for now in (tick / 10 for tick in range(start * 10, end * 10)):
        for name, member in members.items():
            member.handle_timeout(now)
            for output in iter(member.poll, None):
                if isinstance(output, SendMessage):
                    with suppress(ZeroDivisionError):
                        members[output.name].receive_message(output.data, now)
                else:
                    events[name].append(output)
            member.check_invariants()
    return events


@pytest.mark.parametrize("side", "ab")
@pytest.mark.parametrize(
    ("callback", "result"), [("accept", True), ("accept_merge", True), ("user_state", b"")]
)
def test_a_join_ends_and_can_be_repeated(side, callback, result):
    options = {"a": {}, "b": {}}
    options[side][callback] = Mock(side_effect=[ZeroDivisionError, *[result] * 50])
    members = {name: Memberlist(name, None, rng=Random(1), now=0, **options[name]) for name in "ab"}
    with suppress(ZeroDivisionError):
        members["a"].join(["b"], 0)
    events = run(members, 0, 11)["a"]
    members["a"].join(["b"], 11)
    events += run(members, 11, 12)["a"]

    _, second = (each for each in events if isinstance(each, JoinFinished))
    assert second.contacted == 1
    assert "b" in [each.node.name for each in events if isinstance(each, MemberJoined)]


def test_an_interrupted_response_is_not_sent_to_the_next_peer():
    def accept_merge(nodes):
        return 1 / all(node.name != "c" for node in nodes)

    members = {name: Memberlist(name, None, rng=Random(1), now=0) for name in "ca"}
    members["b"] = Memberlist("b", None, rng=Random(1), now=0, accept_merge=accept_merge)
    members["a"].join(["b"], 0)
    run(members, 0, 1)
    members["c"].join(["b"], 1)
    members["a"].message("b", b"hello", 1, reliable=True)

    assert MessageDelivered in map(type, run(members, 1, 2)["a"])


def test_an_interrupted_merge_reports_each_member_once():
    accept = Mock(side_effect=[True, ZeroDivisionError, *[True] * 50])
    members = {name: Memberlist(name, None, rng=Random(1), now=0) for name in "bc"}
    members["a"] = Memberlist("a", None, rng=Random(1), now=0, accept=accept)
    events = []
    for now, name in enumerate("caa"):
        members[name].join(["b"], now)
        events += run(members, now, now + 1)["a"]

    joined = [each.node.name for each in events if isinstance(each, MemberJoined)]
    assert joined.count("b") == joined.count("c") == 1
