"""The fast decoder of push/pull entries has the same results as the general decoder."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from memberlist.node import Node, NodeState
from memberlist.wire.codec import (
    NODE_STATE_PREFIX,
    _alive,
    _state_of,
    decode_canonical_node_states,
    decode_gossip,
    encode_node_state,
    known_node_states,
)
from memberlist.wire.dialect import decode_fields, encode_uint
from memberlist.wire.entries import read_canonical_entries
from memberlist.wire.memo import MEMO_KEY_SIZE_MAX, Memo
from tests.strategies import mangled

VERSIONS = bytes((1, 5, 2, 0, 0, 0))


def piece(node):
    rest = encode_node_state(node)[len(NODE_STATE_PREFIX) :]
    known_node_states.recent.pop(rest, None)
    return rest


def member(name="n", meta=b"", incarnation=1):
    return Node(name, ("10.1.2.3", 7946), meta, VERSIONS, incarnation)


PIECES = [
    piece(member()),
    piece(member("n" * 31, b"m" * 31, 128)),
    piece(member("n" * 32, b"m" * 32, 256)),
    piece(member("name", b"\xa4Name", 65536)),
]
CANONICAL = st.builds(
    Node,
    st.text("abc.é", min_size=1, max_size=256),
    st.tuples(st.ip_addresses(v=4).map(str), st.integers(256, 65535)),
    st.binary(max_size=512),
    st.just(VERSIONS),
    st.integers(0, 2**32 - 1) | st.sampled_from([127, 128, 255, 256, 65535, 65536]),
    st.sampled_from(NodeState),
)


def check_agreement(rest):
    node = read_canonical_entries([rest]).get(rest)
    if node is not None:
        expected = _state_of(decode_fields(NODE_STATE_PREFIX + rest, exact=True))
        assert (node, node.ip, node.wire) == (expected, expected.ip, _alive(expected)), rest
        assert piece(expected) == rest
    return node


@given(CANONICAL)
def test_a_canonical_entry_is_decoded(node):
    assert check_agreement(piece(node)) == node


@given(mangled(PIECES))
def test_a_damaged_entry_is_skipped_or_decoded_as_by_the_general_decoder(rest):
    check_agreement(rest)


@pytest.mark.parametrize("rest", PIECES)
def test_each_byte_of_an_entry_is_validated(rest):
    assert check_agreement(rest) is not None

    for at in range(len(rest)):
        check_agreement(rest[:at])
        check_agreement(rest[:at] + rest[at + 1 :])
        for value in (0, 4, 0x7F, 0xA0, 0xC0, 0xCC, 0xCF):
            check_agreement(rest[:at] + bytes([value]) + rest[at + 1 :])


@pytest.mark.parametrize(
    "rest",
    [
        piece(member("n" * 513)),
        piece(member(meta=bytes(MEMO_KEY_SIZE_MAX))),
        piece(member()).replace(b"Incarnation\x01", b"Incarnation" + encode_uint(2**32)),
    ],
    ids=["name", "meta", "incarnation"],
)
def test_an_entry_beyond_the_limits_is_left_to_the_general_decoder(rest):
    assert read_canonical_entries([rest]) == {}


def test_entries_share_their_records_with_gossip():
    gossiped, new = member("gossiped"), member("not gossiped")
    dead = member("gossiped").replaced(state=NodeState.DEAD, incarnation=1)
    shared = decode_gossip(_alive(gossiped))

    nodes = decode_canonical_node_states([piece(gossiped), b"other", piece(new), piece(dead)])

    assert nodes == [gossiped, None, new, dead]
    assert nodes[0] is shared
    assert nodes[2] is decode_gossip(_alive(new))


def test_a_received_entry_is_not_encoded_again():
    rest = piece(member("received"))

    (node,) = decode_canonical_node_states([rest])

    assert node.wire_state == NODE_STATE_PREFIX + rest


def test_a_memo_stays_bounded_when_it_is_filled_in_bulk():
    memo = Memo(2)

    memo.put_all({bytes(MEMO_KEY_SIZE_MAX + 1): 9})
    assert memo.recent == {}
    memo.put_all({b"a": 1, b"b": 2, b"c": 3, b"d": 4, b"e": 5})

    assert memo.recent == {b"e": 5}
    assert memo.get_all([b"a", b"e"]) == [None, 5]
    assert memo.get_all([b"a", b"c", b"e"]) == [None, 3, 5]
