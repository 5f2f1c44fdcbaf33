"""State exchanges with a long member list or a large user state: their work and their size."""

from random import Random

import pytest
from attrs import asdict

import memberlist
from memberlist import (
    Config,
    JoinFinished,
    Keyring,
    Node,
    SendStream,
    StreamRejected,
    UserStateReceived,
)
from memberlist.testing import Cluster
from memberlist.wire import lzw
from memberlist.wire.codec import encode_compressed
from memberlist.wire.streams import encode_push_pull
from tests.memberlist.stream_vocabulary import KEY, Wire, accepts, push_pull, read_stream, tells
from tests.memberlist.vocabulary import address, drain, machine, of
from tests.support.released_packages import released

TAGS = b"role=node dc=dc1 segment= ap=default acls=1 vsn=2 vsn_min=2 vsn_max=3 build=1.20.1 id="


def other(number, random_size=18, kind=Node):
    meta = TAGS + Random(number).randbytes(random_size).hex().encode()
    host = f"10.9.{number // 250}.{number % 250}"
    return kind(f"ip-{host}.ec2.internal", (host, 7946), meta, Config().versions, 1)


def response(seed, *nodes, join=True):
    tells(seed, accepts(seed, now=1.0), push_pull(*nodes, join=join), now=1.0)
    (sent,) = of(SendStream, drain(seed))
    return sent.data


@pytest.fixture
def work(monkeypatch):
    """The sizes of the texts that were compressed."""
    sizes, blocks = [], lzw._blocks
    monkeypatch.setattr(lzw, "_blocks", lambda text: sizes.append(len(text)) or blocks(text))
    return sizes


@pytest.mark.parametrize("join", [True, False])
def test_a_seed_compresses_its_list_and_state_once_for_many_peers(join, work):
    def state(_):
        return b"%d" % len(seed.members) + b"".join(node.name.encode() for node in seed.members)

    seed = machine(knows=map(other, range(700)), compression=True, options={"user_state": state})
    response(seed, join=join)
    first = sum(work)

    for number in range(700, 705):
        expected = push_pull(*seed.nodes, join=join, state=state(join))
        data = response(seed, other(number), join=join)

    assert read_stream(data) == expected
    assert sum(work) - first < first / 2
    assert len(data) < first / 2


def test_a_reliable_message_does_not_displace_the_compressed_list(work):
    seed = machine(knows=["b", *map(other, range(700))], compression=True)
    response(seed)
    seed.stream_opened(seed.message("b", bytes(200_000), 1.0, reliable=True), 1.0)
    drain(seed)
    work.clear()

    response(seed)

    assert sum(work) == 0


def test_a_list_that_fits_a_frame_only_if_compressed_in_one_pass_is_sent_that_way():
    known = [other(number) for number in range(700)]
    whole = encode_compressed(encode_push_pull(True, machine(knows=known).nodes, b""))

    assert len(response(machine(knows=known, compression=True))) > len(whole)
    assert response(machine(knows=known, compression=True, frame_size_max=len(whole))) == whole


def test_a_large_state_that_does_not_shrink_is_sent_uncompressed():
    state = Random(1).randbytes(140_000)
    seed = machine(compression=True, options={"user_state": lambda _: state})

    assert response(seed) == encode_push_pull(True, [seed.node], state)


@pytest.mark.slow
@pytest.mark.parametrize("keys", [[], [KEY]], ids=["plain", "encrypted"])
def test_a_user_state_of_20_mib_arrives_and_is_compressed_once(keys, work):
    rng = Random(1)
    events = (rng.randbytes(8) + b"deploy the next version " * 40 for _ in range(22_000))
    state = b"".join(events)[: 20 << 20]
    options = {"keyring": Keyring(keys), "user_state": lambda _: state}
    seed = machine("a", compression=True, fresh=True, options=options)
    wire = Wire(
        seed, *(machine(name, fresh=True, options={"keyring": Keyring(keys)}) for name in "bc")
    )

    for name in "bc":
        wire.call(name, "join", [address("a")])
        assert [each.state for each in wire.heard(name, UserStateReceived)] == [state]

    assert len(state) == 20 << 20
    assert sum(work) < 1.02 * len(state)


def test_a_peers_user_state_above_the_limit_fails_the_join_with_both_sizes():
    seed = machine("a", options={"user_state": lambda _: bytes(9)})
    wire = Wire(seed, machine("b", user_state_size_max=8))

    wire.call("b", "join", [address("a")])

    rejected, finished = wire.heard("b", (StreamRejected, JoinFinished))
    assert "the user state has 9 bytes; the limit is 8" in rejected.detail
    assert finished.contacted == 0


class Member:
    """A member of the package `package`, with its outputs in the classes of this release."""

    def __init__(self, package, birth, preset, keys, known):
        config = getattr(package.Config, preset)(
            probe_interval=1000.0, gossip_interval=0.0, push_pull_interval=0.0
        )
        self._member = package.Memberlist(
            birth.name,
            birth.address,
            config,
            rng=birth.rng,
            now=birth.now,
            keyring=package.Keyring(keys),
            known=known,
        )

    def __getattr__(self, name):
        return getattr(self._member, name)

    def poll(self):
        output = self._member.poll()
        kind = output and getattr(memberlist, type(output).__name__)
        return output and kind(**asdict(output, recurse=False))


def slow_join(seed, joiner, rate, *, preset, keys, random_size):
    """Return how long a join at `rate` takes after 20 others; None if it fails."""

    def make(birth):
        package = joiner if birth.name == "slow" else seed
        count = 800 if birth.name == "seed" else 0
        known = [other(number, random_size, package.Node) for number in range(count)]
        return Member(package, birth, preset, keys, known)

    def on_event(name, event):
        if name == "slow" and isinstance(event, JoinFinished):
            finished.append(cluster.now - began if event.contacted else None)

    finished = []
    cluster = Cluster(make, seed=1, trace=False, check=False, on_event=on_event)
    cluster.add("seed")
    for number in range(20 if seed is memberlist else 0):
        cluster.join(cluster.add(f"new{number}"), "seed")
        cluster.run(0.1)
    cluster.throttle(cluster.add("slow"), rate)
    began = cluster.now
    cluster.join("slow", "seed")
    assert cluster.run_until(lambda: finished, 60.0)
    return finished[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("preset", "keys", "random_size"), [("lan", [], 18), ("wan", [KEY], 18), ("wan", [], 200)]
)
def test_a_join_that_just_completes_with_the_last_release_completes(preset, keys, random_size):
    old, options = released("memberlist"), {"preset": preset, "keys": keys}
    options["random_size"] = random_size
    size = 50_000 * slow_join(old, old, 50_000, **options)
    rate = size / (0.97 * getattr(Config, preset)().stream_timeout)

    assert slow_join(old, old, 0.9 * rate, **options) is None
    assert slow_join(memberlist, old, rate, **options)
    assert slow_join(memberlist, memberlist, rate, **options)
