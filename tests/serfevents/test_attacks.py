"""Hostile members must not cause unbounded cost."""

from __future__ import annotations

import math
import tracemalloc

import pytest

from serfevents import InvalidExpression, KeysAnswered, PayloadRejected
from serfevents.filters import INSTRUCTIONS_MAX, encode_filters
from serfevents.keys import KEYS_MAX
from serfevents.wire.codec import encode_filter, encode_key_response
from serfevents.wire.messages import KeyResponse, PushPull, TagFilter
from tests.serfevents.vocabulary import (
    Sent,
    Told,
    ack,
    answer,
    drain,
    hears,
    joins,
    machine,
    merges,
    only,
    query,
    wait,
)


def test_the_expressions_of_a_query_share_one_cost_limit() -> None:
    """A query has room for a hundred filters; each of these takes some 20 ms to compile."""
    costly = [
        encode_filter(TagFilter("role", "(.{0,30}){0,30}" + "x" * count)) for count in range(100)
    ]
    a = machine("a", knows="b")
    hears(a, query(filters=tuple(costly)), source="b")

    rejected = [each for each in drain(a) if isinstance(each, PayloadRejected)]
    assert [each.reason for each in rejected] == ["bad-filter"]
    assert str(INSTRUCTIONS_MAX) in rejected[0].detail


COSTLY = "b(?:.(?:c?d?){900})*!"
LONGEST = "b" + "a" * 489


def test_a_query_that_is_too_costly_to_match_is_refused() -> None:
    """Each of the filters alone would take as long as one query may."""
    a = machine("a", knows="b", tags={"role": LONGEST})
    hears(a, query(filters=(encode_filter(TagFilter("role", COSTLY)),)), source="b")

    rejected = [each for each in drain(a) if isinstance(each, PayloadRejected)]
    assert [(each.reason, each.detail[:10]) for each in rejected] == [("bad-filter", "too-costly")]


def test_the_filters_of_one_query_share_their_steps() -> None:
    filters = [encode_filter(TagFilter("role", "^.*" + "a" * count)) for count in range(20)]
    a = machine("a", knows="b", tags={"role": LONGEST})
    hears(a, query(filters=tuple(filters)), source="b")

    rejected = [each for each in drain(a) if isinstance(each, PayloadRejected)]
    assert [(each.reason, each.detail[:10]) for each in rejected] == [("bad-filter", "too-costly")]


def test_a_members_tags_cannot_block_a_local_query() -> None:
    a = machine("a")
    joins(a, "b", role=LONGEST)
    joins(a, "c", role="b!")
    drain(a)

    a.query("q", b"", 1.0, tags={"role": COSTLY}, broadcast=False)

    assert [sent.to for sent in only(drain(a), Sent)] == ["c"]


def test_a_query_that_every_member_would_reject_is_not_sent() -> None:
    half = "a{0,999}b{0,999}"

    assert encode_filters((), {"role": half})
    with pytest.raises(InvalidExpression, match="instructions"):
        encode_filters((), {"role": half, "dc": "c{0,999}"})


def test_responses_to_a_non_member_address_are_not_relayed() -> None:
    """One query would bring its victim eleven answers of each member."""
    a = machine("a", knows=["b", *(f"n{number}" for number in range(20))])
    forged = query(source="b", at=("192.0.2.1", 53), flags=1, relay_factor=10)
    hears(a, forged, source="b")

    assert only(drain(a), Sent) == [Sent("b", ack(forged, "a"))]


def test_a_query_that_waits_for_its_answer_costs_little() -> None:
    """It may be large, and wait for centuries."""
    a = machine("a", knows="b", queue_depth_max=1)
    tracemalloc.start()
    for number in range(100):
        asked = query(ltime=number, id=number, timeout=1e9, payload=bytes(100_000))
        hears(a, asked, source="b")
        drain(a)
    kept, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert kept < 1_000_000


def test_the_originator_name_of_a_query_is_bounded() -> None:
    a = machine("a", knows="b")
    hears(a, query(source="b" * 513, at=("10.0.0.2", 7946)), source="b")

    assert [each.reason for each in drain(a)] == ["bad-name"]


def test_a_state_full_of_absurd_times_is_one_rejection() -> None:
    a = machine("a", knows="b")
    for told in (
        PushPull(ltime=1, status_ltimes={f"n{number}": 1 << 63 for number in range(1000)}),
        PushPull(
            ltime=1,
            left=tuple(f"n{number}" for number in range(1000)),
            status_ltimes={f"n{number}": 1 << 63 for number in range(1000)},
        ),
        PushPull(
            ltime=1,
            leaving=tuple(f"n{number}" for number in range(1000)),
            status_ltimes={f"n{number}": 1 << 63 for number in range(1000)},
        ),
    ):
        merges(a, told)

        assert [each.reason for each in drain(a)] == ["ltime-too-far"]


def test_a_full_table_keeps_the_local_member_while_it_leaves() -> None:
    a = machine("a", knows="b", members_max=2)
    a.leave(0.0)
    wait(a, 5.0)
    a.membership_left(5.0)
    joins(a, "c", now=5.1)

    assert a.own.name == "a"
    assert a.stats.rejected["table-full"] == 1


def test_one_text_is_not_taken_for_several_names() -> None:
    a = machine("a", knows="b")

    with pytest.raises(TypeError, match="nodes must be a list of names"):
        a.query("load", b"", 0.0, nodes="web")


def test_an_invalid_time_is_rejected() -> None:
    a = machine("a", knows="b")

    with pytest.raises(ValueError, match="finite"):
        a.handle_timeout(math.nan)
    with pytest.raises(ValueError, match="finite"):
        a.receive(b"", None, math.nan)


def test_members_that_make_up_keys_cost_little() -> None:
    a = machine("a", knows="bcdef")
    a.list_keys(0.0)
    asked = only(drain(a), Told)[0].message
    for name in "bcdef":
        keys = tuple(f"{name}{number}" for number in range(1000))
        told = KeyResponse(result=True, keys=keys, primary_key=name)
        hears(a, answer(asked, name, encode_key_response(told)), source=name)

    answered = only(wait(a, 60.0), KeysAnswered)[0]
    assert len(answered.keys) == KEYS_MAX
