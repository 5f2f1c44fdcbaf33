"""During a rolling restart, an agent's own news goes first, and forwarded news still moves."""

from random import Random

import pytest

from memberlist import MemberlistLeft, Node, SendDatagram
from memberlist.wire.codec import encode_alive, encode_dead, encode_user
from memberlist.wire.packet import encode_compound
from serfevents import encode_tags
from serfevents.wire.codec import encode_join, encode_leave, encode_query, encode_user_event
from serfevents.wire.messages import JoinIntent, LeaveIntent, Query, UserEvent
from shoal.serf.agent import NotSent, SerfAgent

# Packets are readable, and nobody is probed, so the other members need not run.
CONFIG = SerfAgent.CONFIG.changed(compression=False, probe_interval=1e6)
PEER, META = ("10.0.0.1", 7946), encode_tags({"build": "x" * 100}, 5)
SIZES = [300, pytest.param(10_000, marks=pytest.mark.simulation)]


def name(number):
    return f"worker-7d9f8b6c54-{number:05}"


class Pool:
    """One real agent, which hears the messages of a pool of `size` members."""

    def __init__(self, size, config=CONFIG):
        known = [Node(name(n), PEER, META, CONFIG.versions, 1) for n in range(size)]
        self.agent = SerfAgent("me", ("10.0.0.2", 7946), config, rng=Random(1), now=0, known=known)
        self.now, self.events = 0.0, []

    def hear(self, *messages):
        self.agent.receive_datagram(encode_compound(list(messages)), PEER, self.now)

    def restart(self, count):
        for n in range(count):
            self.hear(
                encode_user(encode_leave(LeaveIntent(2 * n + 2, name(n)))),
                encode_dead(1, name(n), name(n)),
                encode_alive(Node(name(n), PEER, META, CONFIG.versions, 2)),
                encode_user(encode_join(JoinIntent(2 * n + 3, name(n)))),
            )

    def sent(self, seconds):
        """Let time pass, and return all bytes that the agent has sent."""
        end, data = self.now + seconds, b""
        while (due := self.agent.next_timeout()) is not None and due <= end:
            self.agent.handle_timeout(due)
        for output in iter(self.agent.poll, None):
            if isinstance(output, SendDatagram):
                data += output.data
            else:
                self.events.append(output)
        self.now = end
        return data

    def reported(self, kind):
        return [event for event in self.events if isinstance(event, kind)]


def event(ltime, text, size=0):
    return encode_user(encode_user_event(UserEvent(ltime, text, bytes(size), False)))


def query(ltime, text):
    return encode_user(encode_query(Query(ltime, 1, PEER, name(0), (), 0, 0, 5.0, text, b"")))


ACTIONS = {
    "tags": lambda pool: pool.agent.set_tags({"state": "the-news"}, 0.0),
    "event": lambda pool: pool.agent.fire("the-news", bytes(400), 0.0),
    "query": lambda pool: pool.agent.query("the-news", bytes(900), 0.0),
    "force_leave": lambda pool: pool.agent.force_leave("the-news", 0.0),
    "forwarded event": lambda pool: pool.hear(event(1, "the-news", 400)),
    "forwarded query": lambda pool: pool.hear(query(1, "the-news")),
}


@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("action", ACTIONS)
def test_news_does_not_wait_behind_the_restarts_of_a_third(size, action):
    pool = Pool(size)
    pool.restart(size // 3)

    ACTIONS[action](pool)

    assert b"the-news" in pool.sent(0.4)


@pytest.mark.parametrize("size", SIZES)
def test_a_leave_is_sent_in_full_during_restarts(size):
    pool = Pool(size)
    pool.restart(size // 2)

    pool.agent.leave(0.0)

    assert encode_leave(LeaveIntent(size + 2, "me")) in pool.sent(0.4)
    pool.sent(7.0)
    assert pool.agent.is_over
    assert pool.reported(MemberlistLeft) == [MemberlistLeft(told=True)]


def test_an_own_event_does_not_wait_behind_forwarded_events():
    pool = Pool(3)
    for ltime in range(1, 50):
        pool.hear(event(ltime, "theirs", 400))

    pool.agent.fire("the-news", bytes(400), 0.0)

    assert b"the-news" in pool.sent(0.4)


def test_forwarded_intents_do_not_use_up_the_room_of_other_broadcasts():
    pool = Pool(30, CONFIG.changed(user_broadcasts_max=10))
    pool.restart(20)
    pool.sent(0.0)
    pool.events.clear()

    for action in ACTIONS.values():
        action(pool)
    pool.agent.leave(0.0)
    pool.sent(1.0)

    assert pool.reported(NotSent) == []


@pytest.mark.parametrize(
    "message",
    [
        encode_dead(1, name(1), name(1)),
        encode_alive(Node(name(1), PEER, META, CONFIG.versions, 2)),
        encode_user(encode_join(JoinIntent(5, name(1)))),
        event(1, "theirs", 400),
        query(1, "theirs"),
    ],
    ids=["left", "refutation", "intent", "event", "query"],
)
def test_a_busy_application_does_not_starve_what_is_forwarded(message):
    pool = Pool(3, CONFIG.changed(datagram_size=512))
    pool.sent(2.0)
    for _ in range(100):
        pool.agent.fire("mine", bytes(460), 2.0)  # Each fills a packet.

    pool.hear(message)

    assert message in pool.sent(2.0)
