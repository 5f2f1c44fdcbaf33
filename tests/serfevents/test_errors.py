"""The exception hierarchy and its attributes."""

import pytest

from serfevents import (
    DecodeError,
    NotRunning,
    PayloadTooLarge,
    QueueFull,
    RotationRunning,
    SerfEventsError,
    UnknownQuery,
    UnsupportedVersion,
)


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (DecodeError("malformed"), "malformed"),
        (DecodeError("malformed", "cut off"), "malformed: cut off"),
        (
            PayloadTooLarge("query", 9, 8),
            "the size of the query is 9 bytes, which exceeds the limit of 8",
        ),
        (QueueFull("intents", 8), "the queue of intents is full: its limit is 8"),
        (UnknownQuery(7, "expired"), "cannot respond to query 7: expired"),
        (UnsupportedVersion("a query", 4), "a query needs Serf protocol version 4 or later"),
        (RotationRunning("one runs"), "one runs"),
        (NotRunning("it is over"), "it is over"),
    ],
)
def test_a_refusal_says_why(error: SerfEventsError, text: str) -> None:
    assert isinstance(error, SerfEventsError)
    assert str(error) == text


def test_a_refusal_carries_its_facts() -> None:
    too_large, full = PayloadTooLarge("query", 9, 8), QueueFull("intents", 8)
    unknown, unsupported = UnknownQuery(7, "expired"), UnsupportedVersion("a query", 4)

    assert (too_large.what, too_large.size, too_large.limit) == ("query", 9, 8)
    assert (full.queue, full.limit) == ("intents", 8)
    assert (unknown.query, unknown.reason) == (7, "expired")
    assert (unsupported.what, unsupported.needed) == ("a query", 4)
    assert DecodeError("malformed").reason == "malformed"
