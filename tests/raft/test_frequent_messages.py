"""The codec's fast path has the same results as its field table."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft import Entries
from raft.codec import DecodeError, _pack_fields, _unpack_fields, decode, encode
from raft.frequent_messages import unpack_frequent
from raft.messages import AppendEntries, AppendEntriesResponse, Heartbeat, HeartbeatResponse
from tests.support.raft.elements import ELEMENTS
from tests.support.raft.packing import SAMPLE

HEAD = ("n2", "n1", 7)
ONE_ENTRY = Entries(9, ((9, 6),), (b"x",))
FREQUENT = [
    AppendEntries(*HEAD, 8, 5, ONE_ENTRY, 4),
    AppendEntries(*HEAD, 8, 5, Entries(9, ((9, 5), (10, 6)), (b"x", b"")), 4),
    AppendEntries(*HEAD, 8, 5),
    AppendEntriesResponse(*HEAD, True, 9, 3, 2, False),
    Heartbeat(*HEAD, 2, 3, 4, True),
    HeartbeatResponse(*HEAD, 5, True),
]
ODD_ELEMENTS = (None, True, False, -1, 0, 1, 2**31 + 1, 2**63 - 1, 2**63, 1.0, "", "a", b"", [])

COUNTS, FLAGS = st.integers(0, 2**63 - 1), st.booleans()
IDS = st.text(min_size=1, max_size=40)
HEADS = (IDS, IDS, COUNTS)
ENTRIES = st.sampled_from([Entries(1, (), ()), ONE_ENTRY, SAMPLE])
MESSAGES = st.one_of(
    st.builds(AppendEntries, *HEADS, COUNTS, COUNTS, ENTRIES, COUNTS),
    st.builds(AppendEntriesResponse, *HEADS, FLAGS, COUNTS, COUNTS, COUNTS, FLAGS),
    st.builds(Heartbeat, *HEADS, COUNTS, COUNTS, COUNTS, FLAGS),
    st.builds(HeartbeatResponse, *HEADS, COUNTS, FLAGS, st.integers(-2, 2)),
)


def outcome(function, *arguments):
    try:
        message = function(*arguments)
    except DecodeError as error:
        return str(error)
    return message, repr(message), message.cluster_id


def check_decoding(elements):
    expected = outcome(_unpack_fields, elements[1], list(elements))

    assert outcome(decode, msgpack.packb(elements)) == expected, elements


@given(MESSAGES, st.sampled_from(["", "cluster"]))
def test_a_message_is_encoded_and_decoded_as_the_field_table_defines(message, cluster_id):
    message.cluster_id = cluster_id

    assert encode(message) == msgpack.packb(_pack_fields(message))
    check_decoding(msgpack.unpackb(encode(message)))


@pytest.mark.parametrize("trailer", [[], ["cluster"], ["cluster", 7]])
@pytest.mark.parametrize("message", FREQUENT)
def test_each_element_is_validated_as_the_field_table_defines(message, trailer):
    elements = msgpack.unpackb(encode(message)) + trailer
    assert unpack_frequent(elements[1], elements) == message

    for at in range(2, len(elements) + 1):
        check_decoding(elements[:at])
        for value in ODD_ELEMENTS:
            check_decoding([*elements[:at], value, *elements[at + 1 :]])


@given(st.sampled_from(FREQUENT), st.data())
def test_several_wrong_elements_cause_the_error_of_the_field_table(message, data):
    elements = [*msgpack.unpackb(encode(message)), "cluster"]
    for at in data.draw(st.lists(st.integers(2, len(elements) - 1), max_size=3)):
        elements[at] = data.draw(ELEMENTS.filter(lambda value: len(str(value)) < 128))

    check_decoding(elements)
