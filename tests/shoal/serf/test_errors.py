"""One `except` clause catches an error of `SerfAgent`, whichever package detected it."""

import pickle
from random import Random

import pytest

import memberlist
import serfevents
import shoal

CONFIG = memberlist.Config.lan(app_versions=(2, 5, 5))
SEED = ("10.0.0.2", 7946)


def agent(**changes):
    return shoal.SerfAgent("a", ("10.0.0.1", 7946), CONFIG.changed(**changes), rng=Random(1), now=0)


def raised(kind, call):
    """Return the error of `call`, which must be both packages' `kind`."""
    with pytest.raises(getattr(memberlist, kind)) as caught:
        call()
    assert isinstance(caught.value, getattr(serfevents, kind))
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (type(copy), str(copy)) == (type(caught.value), str(caught.value))
    return caught.value


@pytest.mark.parametrize(
    "call",
    [
        lambda a: a.join([SEED], 20.0),
        lambda a: a.leave(20.0),
        lambda a: a.fire("x", b"", 20.0),
        lambda a: a.query("x", b"", 20.0),
        lambda a: a.set_tags({}, 20.0),
        lambda a: a.set_state("key", b"", 20.0),
        lambda a: a.list_keys(20.0),
    ],
)
def test_a_stopped_agent_raises_one_class(call):
    a = agent()
    a.leave(0.0)
    for now in range(20):
        a.handle_timeout(now)

    assert isinstance(raised("NotRunning", lambda: call(a)), shoal.NotRunning)


def test_a_size_error_keeps_its_attributes():
    event = raised("PayloadTooLarge", lambda: agent().fire("x", bytes(600), 0.0))

    assert (event.what, event.size, event.limit) == ("user event", 601, 512)


@pytest.mark.parametrize("changes", [{"datagram_size": 512}, {"meta_size_max": 100}])
def test_tags_that_memberlist_rejects_change_nothing(changes):
    a = agent(**changes)

    error = raised("PayloadTooLarge", lambda: a.set_tags({"role": "x" * 480}, 0.0))

    assert error.size > error.limit
    assert a.events.own.tags == {}
    assert a.events.meta == a.membership.node.meta


def test_a_full_queue_raises_one_class():
    a = agent(outbound_streams_max=1)
    a.join([SEED], 0.0)

    assert raised("QueueFull", lambda: a.join([SEED], 0.0)).limit == 1


def test_other_errors_keep_their_class():
    with pytest.raises(serfevents.UnknownQuery):
        agent().respond(7, b"", 0.0)
