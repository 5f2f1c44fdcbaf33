"""The exceptions and records of the gossip packages can cross a process boundary."""

import pickle
from random import Random

import pytest

import memberlist
import serfevents
import vivaldi


@pytest.mark.parametrize(
    "error",
    [
        memberlist.DecodeError("truncated", "a packet"),
        memberlist.PayloadTooLarge(2, 1),
        memberlist.QueueFull("pings", 1),
        memberlist.UnknownMember("a"),
        serfevents.PayloadTooLarge("query", 2, 1),
        serfevents.QueueFull("queries", 1),
        serfevents.UnknownQuery(1, "expired"),
        serfevents.UnsupportedVersion("a query", 4),
        vivaldi.InvalidRtt(vivaldi.Rejection.RTT_RANGE),
        vivaldi.DecodeError("not a map"),
    ],
    ids=repr,
)
def test_an_exception_survives_pickling(error):
    copy = pickle.loads(pickle.dumps(error))

    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))


def test_a_member_record_survives_pickling():
    own = serfevents.SerfEvents("a", None, rng=Random(1), now=0.0, tags={"role": "web"}).own

    assert pickle.loads(pickle.dumps(own)) == own
