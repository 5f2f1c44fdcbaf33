"""Encoded messages fit `append_size_max`, and a snapshot above a follower's limit is reported."""

import pytest

from raft import AddLearner, Config, Configuration, MessageRejected
from raft.codec import encode
from tests.raft.vocabulary import Servers, led


def catch_up(servers, name):
    """Reconnect a server, and return the sizes of the messages that bring it up to date."""
    sizes = []
    servers.heal()
    servers.advance(0.1, deliver=False)
    servers.deliver(lambda message: sizes.append(len(encode(message))) or True)
    assert servers[name].applied_index == servers["a"].last_index
    return sizes


@pytest.mark.slow
@pytest.mark.parametrize("witnesses", [(), ("c" * 200,)], ids=["voter", "witness"])
@pytest.mark.parametrize("payload", [b"", bytes(10), bytes(1000)], ids=len)
def test_messages_with_entries_fit_the_limit(payload, witnesses):
    names = ("a", "b", "c" * 200)
    servers = Servers(
        *names,
        configuration=Configuration(voters=names, witnesses=witnesses),
        config=Config(append_size_max=4000),
    )
    servers.elect("a")
    servers.isolate(names[2])
    for number in range(4):
        servers["a"].propose_many([payload] * (20 if len(payload) > 10 else 500), servers.now)
        servers["a"].change([AddLearner(str(number) * 100)], servers.now)
        servers.deliver()

    sizes = catch_up(servers, names[2])

    assert max(sizes) <= 4000
    assert witnesses or max(sizes) > 3000


def behind_a_snapshot(**options):
    servers = led(**options)
    servers.isolate("c")
    servers["a"].propose(b"x", servers.now)
    servers.deliver()
    servers["a"].compact(3, bytes(5000), servers.now)
    return servers


def test_snapshot_chunks_fit_the_limit():
    servers = behind_a_snapshot(config=Config(append_size_max=1200, trailing_entries=0))

    assert 800 < max(catch_up(servers, "c")) <= 1200


def test_both_sides_report_a_snapshot_that_is_too_large_until_the_limit_is_raised():
    small = Config(snapshot_size_max=4096)
    servers = behind_a_snapshot(config=Config(trailing_entries=0), configs={"c": small})
    servers.heal()
    servers.advance(1.0)

    assert servers.event("c", MessageRejected).reason == "snapshot too large"
    assert "5000 bytes as too large" in servers["a"].status().peers[1].waiting_for
    assert [peer.snapshot_rejected for peer in servers["a"].status().peers] == [False, True]

    servers["c"].reload(Config(), servers.now)
    servers.advance(1.0)
    assert servers.applied["c"] == [(3, bytes(5000))]
    assert servers["a"].status().peers[1].waiting_for == ""
    assert not servers["a"].status().peers[1].snapshot_rejected
