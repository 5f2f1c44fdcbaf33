"""The simulator's stream connections."""

from typing import Any

import pytest

from memberlist.outputs import CloseStream, OpenStream, SendStream
from memberlist.testing import Cluster
from tests.memberlist.toy import toys


def streamed(cluster: Cluster, name: str) -> list[tuple[Any, ...]]:
    """Return what a member heard of its streams, without the times."""
    kinds = ("accepted", "opened", "received", "closed")
    return [entry[:-1] for entry in cluster.machine(name).heard if entry[0] in kinds]


def two(**options: Any) -> Cluster:
    return toys(2, idle=True, latency=(0.1, 0.1), **options)


def connect(
    cluster: Cluster, name: str = "n1", to: str = "n2", *, wait: float = 1.0, **options: Any
) -> Any:
    stream = cluster.call(name, "connect", cluster.address(to), **options)
    cluster.run(wait)
    return stream


def say(cluster: Cluster, name: str, output: Any, wait: float = 1.0) -> None:
    cluster.call(name, "say", output)
    cluster.run(wait)


def test_a_stream_opens_after_a_round_trip_and_carries_bytes_both_ways() -> None:
    cluster = two()

    stream = connect(cluster)
    say(cluster, "n1", SendStream(stream, b"hello"))
    say(cluster, "n1", CloseStream(stream))

    assert streamed(cluster, "n1") == [("opened", 2), ("received", 2, b"HELLO")]
    assert streamed(cluster, "n2") == [
        ("accepted", 3, "10.0.0.1"),
        ("received", 3, b"hello"),
        ("closed", 3),
    ]
    assert cluster.machine("n1").times("opened") == [0.2]
    assert (cluster.connections.opened, cluster.connections.bytes) == (1, 10)
    assert len(cluster.connections) == 0


def test_bytes_arrive_in_chunks_and_in_order_whatever_the_latency() -> None:
    cluster = toys(2, idle=True, latency=(0.01, 0.5), chunk=3)
    cluster.conditions(loss=0.3, reordering=0.5)
    stream = connect(cluster, wait=20.0)

    for word in (b"abcdefgh", b"ij", b"k" * 4):
        cluster.call("n1", "say", SendStream(stream, word))
    cluster.run(60.0)

    pieces = [entry[2] for entry in streamed(cluster, "n2") if entry[0] == "received"]
    assert b"".join(pieces) == b"abcdefghijkkkk"
    assert max(map(len, pieces)) == 3


def test_eof_closes_one_direction_only() -> None:
    cluster = two()
    stream = connect(cluster)
    toy = cluster.machine("n2")
    toy.stream_closed = lambda stream, now: toy.heard.append(("closed", stream, now))

    say(cluster, "n1", SendStream(stream, b"question", eof=True))
    say(cluster, "n1", SendStream(stream, b"too late"))
    say(cluster, "n2", SendStream(3, b"answer", eof=True))

    assert streamed(cluster, "n2")[1:] == [("received", 3, b"question"), ("closed", 3)]
    assert streamed(cluster, "n1")[1:] == [
        ("received", 2, b"QUESTION"),
        ("received", 2, b"answer"),
        ("closed", 2),
    ]


def test_nothing_is_read_from_a_closed_stream() -> None:
    cluster = two()
    stream = connect(cluster)
    cluster.call("n2", "say", SendStream(3, b"on its way"))

    say(cluster, "n1", CloseStream(stream))
    say(cluster, "n1", CloseStream(stream))
    say(cluster, "n2", SendStream(3, b"to nobody"))

    assert streamed(cluster, "n1") == [("opened", 2)]
    assert streamed(cluster, "n2") == [("accepted", 3, "10.0.0.1"), ("closed", 3)]


def test_a_stream_closed_while_opening_produces_no_further_input() -> None:
    cluster = two()
    stream = connect(cluster, wait=0.05)

    say(cluster, "n1", CloseStream(stream))

    assert streamed(cluster, "n1") == []


def test_data_written_before_a_stream_is_open_is_not_delivered() -> None:
    cluster = two()
    stream = connect(cluster, wait=0.05)

    say(cluster, "n1", SendStream(stream, b"early"))

    assert ("received", 3, b"early") not in streamed(cluster, "n2")


def test_a_peer_that_is_down_refuses_after_a_round_trip() -> None:
    cluster = two()
    cluster.crash("n2")

    connect(cluster)

    assert streamed(cluster, "n1") == [("closed", 2)]
    assert cluster.machine("n1").times("closed") == [0.2]
    assert len(cluster.connections) == 0


def test_an_unknown_address_refuses_too() -> None:
    cluster = two()

    cluster.call("n1", "say", OpenStream(2, ("10.9.9.9", 1), 5.0))
    cluster.run(1.0)

    assert streamed(cluster, "n1") == [("closed", 2)]


@pytest.mark.parametrize("way", [("n1", "n2"), ("n2", "n1")])
def test_a_cut_peer_is_given_up_after_the_timeout(way: tuple[str, str]) -> None:
    cluster = two()
    cluster.cut(*way)

    connect(cluster, timeout=3.0, wait=5.0)

    assert cluster.machine("n1").times("closed") == [3.0]
    assert streamed(cluster, "n2") == []


def test_a_cut_stalls_a_stream_permanently() -> None:
    cluster = two()
    stream = connect(cluster)
    cluster.cut("n2", "n1")

    say(cluster, "n1", SendStream(stream, b"lost"))
    cluster.heal()
    say(cluster, "n1", SendStream(stream, b"behind it"), wait=60.0)

    assert streamed(cluster, "n2") == [("accepted", 3, "10.0.0.1")]


def test_a_crash_resets_the_streams_of_the_process() -> None:
    cluster = two()
    connect(cluster)
    connect(cluster, "n2", "n1")

    cluster.restart("n2")
    cluster.run(1.0)

    assert ("closed", 2) in streamed(cluster, "n1")
    assert ("closed", 5) in streamed(cluster, "n1")
    assert streamed(cluster, "n2") == []
    assert len(cluster.connections) == 0


def test_a_crash_on_the_way_resets_it_too() -> None:
    cluster = two()
    connect(cluster, wait=0.15)

    cluster.restart("n1")
    cluster.run(1.0)

    assert streamed(cluster, "n1") == []
    assert streamed(cluster, "n2") == [("accepted", 3, "10.0.0.1"), ("closed", 3)]


def test_a_paused_process_accepts_connections_and_receives_the_data_later() -> None:
    cluster = two(buffer=1)
    cluster.pause("n2")

    stream = connect(cluster)
    for letter in (b"a", b"b", b"c"):
        say(cluster, "n1", SendStream(stream, letter))
    say(cluster, "n1", SendStream(stream, b"", eof=True))
    assert streamed(cluster, "n1") == [("opened", 2)]
    assert streamed(cluster, "n2") == []
    cluster.resume("n2")
    cluster.run(1.0)

    assert streamed(cluster, "n2") == [
        ("accepted", 3, "10.0.0.1"),
        ("received", 3, b"a"),
        ("received", 3, b"b"),
        ("received", 3, b"c"),
        ("closed", 3),
    ]


def test_a_process_that_dies_while_paused_receives_nothing() -> None:
    cluster = two()
    cluster.pause("n2")
    connect(cluster)

    cluster.restart("n2")
    cluster.run(1.0)

    assert streamed(cluster, "n2") == []


@pytest.mark.timeout(20)
def test_total_packet_loss_stalls_a_stream() -> None:
    cluster = two()
    stream = connect(cluster)
    cluster.conditions(loss=1.0)

    say(cluster, "n1", SendStream(stream, b"lost"), wait=1000.0)

    assert streamed(cluster, "n2") == [("accepted", 3, "10.0.0.1")]


@pytest.mark.timeout(20)
def test_members_declare_each_other_dead_under_total_packet_loss() -> None:
    cluster = Cluster(seed=1)
    cluster.start(3)
    cluster.conditions(loss=1.0)

    cluster.run(120.0)

    assert [len(cluster.machine(name).members) for name in cluster.names] == [1, 1, 1]


def received(cluster: Cluster, name: str, stream: int) -> list[tuple[Any, ...]]:
    return [entry for entry in cluster.machine(name).heard if entry[:2] == ("received", stream)]


def test_streams_share_a_throttled_link_and_end_after_their_data() -> None:
    cluster = two()
    streams = [connect(cluster), connect(cluster)]
    cluster.throttle("n2", 100_000, queue_size=20_000)
    began = cluster.now

    for stream in streams:
        cluster.call("n1", "say", SendStream(stream, b"a" * 50_000))
        cluster.call("n1", "say", SendStream(stream, b"b" * 50_000, eof=True))
    cluster.run(5.0)

    for stream in (3, 5):
        parts = received(cluster, "n2", stream)
        assert b"".join(part[2] for part in parts) == b"a" * 50_000 + b"b" * 50_000
        assert parts[-1][-1] - began == pytest.approx(2.05, abs=0.1)
    assert min(cluster.machine("n2").times("closed")) - began > 1.9


def test_a_handshake_waits_behind_queued_data() -> None:
    cluster = two()
    stream = connect(cluster)
    cluster.throttle("n2", 100_000, queue_size=200_000)
    say(cluster, "n1", SendStream(stream, bytes(300_000)), wait=1.0)
    began = cluster.now

    connect(cluster, wait=5.0)

    assert cluster.machine("n2").times("accepted")[-1] - began == pytest.approx(1.1, abs=0.03)


def test_data_for_a_closed_peer_takes_no_more_bandwidth() -> None:
    cluster = two()
    stream = connect(cluster)
    cluster.throttle("n2", 100_000, queue_size=20_000)

    say(cluster, "n1", SendStream(stream, bytes(1_000_000)))
    say(cluster, "n2", CloseStream(3), wait=20.0)

    assert 100_000 < cluster.links["n2"][1].bytes < 120_000
