"""A count of calls does not depend on what earlier tests have left in the process."""

import gc

import pytest

from memberlist import Node
from memberlist.wire import codec
from memberlist.wire.streams import encode_push_pull
from tests.memberlist.vocabulary import address, machine
from tests.support.profiling import calls_of, profiled

CACHES = "_gossip", "known_node_states"


def in_a_block(work, *arguments):
    names = []
    with profiled(lambda frame, event, _: event == "call" and names.append(frame.f_code.co_name)):
        work(*arguments)
    return names


@pytest.fixture(params=[calls_of, in_a_block])
def count(request):
    return request.param


@pytest.mark.parametrize("cache", CACHES)
def test_a_full_cache_adds_no_calls(count, cache, monkeypatch):
    def calls(*full):
        member = machine()
        nodes = [
            Node(f"full{number}", (f"10.9.8.{number}", 7946), b"", member.node.versions, 1)
            for number in range(50)
        ]
        state = encode_push_pull(False, nodes, b"")
        for name in CACHES:
            memo = getattr(codec, name)
            size = memo._size - 1 if name in full else 0
            monkeypatch.setattr(memo, "recent", dict.fromkeys(range(size)))
            monkeypatch.setattr(memo, "_older", {})
        return count(member.stream_received, member.stream_accepted(address("b"), 9.0), state, 9.0)

    calls()  # Only the first message computes the layout of its entries.

    assert calls(cache) == calls()


def test_earlier_garbage_adds_no_calls(count):
    class Cycle:
        def __init__(self):
            self.itself = self

        def __del__(self):
            pass

    def allocate():
        return [[] for _ in range(10 * gc.get_threshold()[0])]

    gc.collect(0)
    Cycle()
    names = count(allocate)

    assert "allocate" in names
    assert "__del__" not in names
    assert gc.isenabled()
