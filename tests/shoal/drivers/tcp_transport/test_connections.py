"""How a transport finds, keeps and leaves its peers, and what it logs."""

import asyncio
import errno
import logging
import time

import pytest

from raft import Config
from raft.codec import encode
from raft.messages import ReadIndex
from shoal.base.net import sockets
from shoal.drivers import resolver
from shoal.drivers.tcp_transport.frames import Greeting
from tests.support.call_transports import noise
from tests.support.raft_drivers import virtual
from tests.support.tcp_transports import (
    HOST,
    A,
    B,
    C,
    Proxies,
    attempt,
    deliver,
    impostor,
    keyed,
    running,
    until,
    warnings,
)

pytestmark = pytest.mark.slow
NAMED = {"a": A, "b": ("b.test", 7002)}
TO_B = "cannot send to 'b' at 127.0.0.1:7002: "


@pytest.fixture
def dns(monkeypatch):
    """The addresses of each name, or a function that returns them."""

    def look_up(address, on_error):
        found = names[address[0]]
        return found() if callable(found) else found

    names = {}
    monkeypatch.setattr(resolver, "look_up", look_up)
    return names


def after(seconds, found):
    return lambda: time.sleep(seconds) or found


@virtual
async def test_messages_of_all_sizes_arrive_in_order_from_the_first(cluster):
    messages = [noise(size) for size in (1, 0, 300, 5000, 10, 3 << 20, 7, 1 << 20)] + [b"\xc1"]
    async with running("a", **keyed()) as a, running("b", **keyed()) as b:
        for _ in range(2):
            for message in messages:
                a.send("b", message)
            await until(lambda: len(b.received) == len(messages))
            assert b.received == messages
            b.received.clear()
        a.send("b", b"\xc1 begins a body")
        await until(lambda: b.received == [b"\xc1 begins a body"])


@virtual
async def test_two_peers_can_send_equal_blocks_at_once(cluster):
    async with running("a") as a, running("c", listen=C) as c, running("b") as b:
        a.send("b", b"a" + bytes(100_000))
        c.send("b", b"c" + bytes(100_000))
        await asyncio.sleep(1)

        assert sorted(b.received) == [b"a" + bytes(100_000), b"c" + bytes(100_000)]


@pytest.mark.parametrize("before", [1e9, 250e3], ids=["slows-down", "always-slow"])
@virtual
async def test_an_urgent_message_overtakes_a_stream_of_large_ones(cluster, before):
    async def stream():
        while True:
            a.send("b", noise(100_000))
            await asyncio.sleep(0.2)

    async with Proxies(rate=before) as link, running("b") as b:  # noqa: SIM117
        async with running("a", {"a": A, "b": await link.relay("a", "b", B)}) as a:
            task = asyncio.create_task(stream())
            await asyncio.sleep(2)
            link.rate = 250e3
            await asyncio.sleep(3)
            for request in range(10):
                a.send("b", urgent := encode(ReadIndex("a", "b", 7, request)))
                assert await until(lambda: urgent in b.received) < 0.4
            task.cancel()


@virtual
async def test_a_message_above_the_receivers_limit_is_reported_on_both_sides(cluster, caplog):
    async with running("a", config=Config(payload_size_max=60 << 20)) as a, running("b") as b:
        a.send("b", bytes(60 << 20))
        await asyncio.sleep(1)
        await deliver(a, b)

    for name in "ab":
        (warning,) = warnings(caplog, name)
        assert "exceeds the limit of 53686784: give every server the same `payload_" in warning


@virtual
async def test_the_queue_of_a_silent_peer_holds_32_mib(cluster):
    async with Proxies() as link, running("b") as b:  # noqa: SIM117
        async with running("a", {"a": A, "b": await link.relay("a", "b", B)}) as a:
            await deliver(a, b)
            link.frozen.add("b")
            for _ in range(40):
                a.send("b", bytes(1 << 20))
            await asyncio.sleep(2)
            link.frozen.clear()
            await asyncio.sleep(2)

            assert sum(map(len, b.received)) >> 20 == 32


@virtual
async def test_a_slow_look_up_does_not_count_against_the_timeouts(cluster, dns, caplog):
    dns["b.test"] = after(2.5, [B])
    async with running("a", NAMED) as a, running("b") as b:
        a.send("b", b"a vote")

        assert 2.5 <= await until(lambda: b.received) < 2.6
        assert not caplog.messages


@virtual
async def test_a_look_up_that_hangs_is_reported_and_runs_once(cluster, dns, caplog):
    calls = []
    dns["b.test"] = lambda: calls.append(1) or after(20, [B])()
    async with running("a", NAMED | {"c": C}) as a, running("b") as b, running("c", listen=C) as c:
        a.send("b", b"stale")
        assert await deliver(a, c, to="c") < 0.2
        await deliver(a, b)

    assert b"stale" not in b.received
    assert calls == [1]
    assert warnings(caplog, "a") == [
        (
            "cannot send to 'b' at b.test:7002: the look-up of its host name takes over 5 election"
            " timeouts"
        )
    ]


@virtual
async def test_a_name_is_resolved_for_each_attempt(cluster, dns, caplog):
    caplog.set_level(logging.INFO)
    async with running("a", NAMED) as a, running("b") as b:
        for dns["b.test"] in [], [C]:
            await attempt(a)
        dns["b.test"] = [C, B]

        assert await deliver(a, b) < 0.25

    assert caplog.messages == [
        "a: cannot send to 'b' at b.test:7002: its host name does not resolve",
        "a: cannot send to 'b' at b.test:7002: Connection refused",
        "a: connected to 'b' at b.test:7002",
    ]


@virtual
async def test_each_address_of_a_name_gets_its_turn(cluster, dns):
    dns["b.test"] = [A, B]
    async with running("a", NAMED) as a, running("b") as b:
        assert await deliver(a, b) < 0.5


@virtual
async def test_a_connection_attempt_without_a_response_ends(cluster, caplog, monkeypatch):
    async with running("a") as a, running("b") as b:
        with monkeypatch.context() as patch:
            patch.setattr(
                asyncio.get_running_loop(), "create_connection", lambda *_: asyncio.sleep(99)
            )
            await attempt(a)

        assert await deliver(a, b) < 2
        assert warnings(caplog, "a") == [TO_B + "no response within 2 election timeouts"]


@virtual
async def test_attempts_are_spaced_and_a_warning_repeats_once_a_minute(cluster, caplog):
    async with running("a") as a, impostor(b"SSH-2.0") as connections:
        for _ in range(100):
            a.send("b", b"x")
            await asyncio.sleep(0.01)
        assert 10 <= len(connections) <= 20
        await attempt(a, 70)

    assert warnings(caplog, "a") == [TO_B + "it is not a TcpTransport: it sent b'SSH-2.0'"] * 2


@virtual
async def test_a_dead_connection_that_stays_open_is_replaced(cluster, caplog):
    async with Proxies() as link, running("b") as b:  # noqa: SIM117
        async with running("a", {"a": A, "b": await link.relay("a", "b", B)}) as a:
            await deliver(a, b)
            link.forget_connections()

            assert 4 < await deliver(a, b, b"again") < 6.3

    for name in "ab":
        (warning,) = warnings(caplog, name)
        assert warning.endswith("it was silent for more than 5 election timeouts")


@virtual
async def test_neither_an_idle_minute_nor_a_blocked_loop_closes_a_connection(cluster, caplog):
    async with running("a") as a, running("b") as b:
        await deliver(a, b)
        await asyncio.sleep(60)
        time.sleep(20)  # noqa: ASYNC251
        await asyncio.sleep(2)

        assert repr(a).endswith("connected to ['b']>")
        assert not caplog.messages


@pytest.mark.parametrize(
    ("closes", "cause"),
    [
        (True, "the connection closed during the handshake"),
        (False, "the handshake took more than 5 election timeouts"),
    ],
)
@virtual
async def test_a_peer_that_does_not_greet_is_reported(cluster, caplog, closes, cause):
    async with running("a") as a, impostor(b"") as connections:
        a.send("b", b"x")
        await asyncio.sleep(0.5)
        assert connections[0].data == Greeting("a", "b").encode()
        if closes:
            connections[0].stream.close()
        await asyncio.sleep(6)

    assert warnings(caplog, "a") == [TO_B + cause]


@virtual
async def test_swapped_addresses_name_the_server_that_answered(cluster, caplog):
    async with running("a") as a, running("c", listen=B) as c:
        await attempt(a)

    assert not c.received
    assert warnings(caplog, "a") == [TO_B + "another server has that address: 'c'"]
    (warning,) = warnings(caplog, "c")
    assert warning.startswith("closed a connection from 'a' at 127.0.0.1:")
    assert warning.endswith("it expects another server here: 'b'")


@virtual
async def test_the_addresses_may_change_in_place(cluster, caplog):
    addresses = {"a": A}
    async with running("a", addresses) as a, running("b") as old, running("b", listen=C) as new:
        await attempt(a)
        assert warnings(caplog, "a") == ["cannot send to 'b': it is not in `addresses`"]
        addresses["b"] = [HOST, 7002]
        assert await deliver(a, old) < 0.2
        addresses["b"][1] = 7003
        assert await deliver(a, new) < 0.2
        addresses["b"] = "127.0.0.1:7002"
        with pytest.raises(ValueError, match=r"the address of 'b' must be \(host, port\)"):
            a.send("b", b"x")


@virtual
async def test_names_from_the_network_cannot_flood_the_log(cluster, caplog):
    async with running("a") as a:
        for number in range(1000):
            a.send(f"stranger {number}", b"x")
        await attempt(a)

    assert len(caplog.messages) == 64 + 1 + 1
    assert warnings(caplog, "a")[-1] == TO_B + "Connection refused"


@virtual
async def test_an_exception_from_receive_keeps_the_connection(cluster, caplog):
    async with running("a") as a, running("b") as b:
        b.server.receive = lambda data: b.received.append(1 / int(data))
        for data in b"0", b"0", b"1":
            a.send("b", data)
        await until(lambda: b.received)

    (warning,) = caplog.messages
    assert warning.startswith("b: dropped a message from 'a' at 127.0.0.1:")
    assert warning.endswith("`receive` raised ZeroDivisionError('division by zero')")


@pytest.mark.parametrize("is_connected", [False, True])
@virtual
async def test_the_exit_waits_until_the_last_messages_have_arrived(cluster, is_connected):
    last = [noise(50_000), b"last"]
    async with Proxies(rate=250e3, delay=0.01) as link, running("b") as b:
        async with running("a", {"a": A, "b": await link.relay("a", "b", B)}) as a:
            if is_connected:
                await deliver(a, b)
            for message in last:
                a.send("b", message)
            start = time.monotonic()

        assert b.received[-2:] == last
        assert time.monotonic() - start < 0.4


@pytest.mark.parametrize(("silent_for", "wait"), [(0, 1), (3, 0)])
@virtual
async def test_the_exit_waits_at_most_an_election_timeout(cluster, silent_for, wait):
    async with impostor(Greeting("b", "").encode()), running("a") as a:
        a.send("b", b"x")
        await asyncio.sleep(silent_for + 0.1)
        start = time.monotonic()

    assert time.monotonic() - start == pytest.approx(wait, abs=0.05)


@virtual
async def test_the_exit_does_not_wait_for_a_peer_that_is_down(cluster):
    async with running("a") as a:
        await attempt(a)
        a.send("b", b"x")
        start = time.monotonic()

    assert time.monotonic() - start < 0.01


@virtual
async def test_the_listener_skips_an_address_that_the_machine_lacks(cluster, dns, monkeypatch):
    def tcp_listener(address, family):
        if address == C:
            raise OSError(errno.EADDRNOTAVAIL, "not available")
        return original(address, family)

    original = sockets.tcp_listener
    monkeypatch.setattr(sockets, "tcp_listener", tcp_listener)
    dns["b.test"] = [C, B, B]
    async with running("a") as a, running("b", NAMED) as b:
        await deliver(a, b)

    for dns["b.test"], cause in ([], "the host name does not resolve"), ([C], "not available"):
        with pytest.raises(OSError, match=f"cannot listen on b.test:7002: {cause}.*pass `listen="):
            await running("b", NAMED).__aenter__()


@virtual
async def test_a_connection_that_completes_after_its_link_has_closed_is_dropped(cluster):
    async with running("a") as a, impostor(b"") as connections:
        a.send("b", b"x")
        (link := a._links["b"]).close()
        await asyncio.get_running_loop().create_connection(lambda: link, *B)
        await until(lambda: connections and connections[0].is_closed, 1)

        assert connections[0].data == b""


@virtual
async def test_slow_attempts_at_many_addresses_are_not_cut_short(cluster, dns, monkeypatch):
    async def create_connection(protocol, *address):
        return await (original(protocol, *address) if address == B else asyncio.sleep(99))

    loop = asyncio.get_running_loop()
    original, dns["b.test"] = loop.create_connection, [C, C, C, C, B]
    monkeypatch.setattr(loop, "create_connection", create_connection)
    async with running("a", NAMED) as a, running("b") as b:
        a.send("b", b"x")

        assert 8 <= await until(lambda: b.received) < 8.1


@virtual
async def test_a_window_that_shrinks_below_the_bytes_in_flight_does_not_block(cluster):
    async with running("a") as a, running("b") as b:
        a.send("b", bytes(1 << 20))
        await until(lambda: b.received)
        for pause in 0.3, 0:  # The second pong follows an idle horizon.
            a._links["b"].tick()
            await asyncio.sleep(pause)
        a.send("b", bytes(10_000))
        await asyncio.sleep(0.05)
        a.send("b", b"next")

        assert await until(lambda: b"next" in b.received) < 0.05


@virtual
async def test_the_connection_to_a_removed_peer_is_closed(cluster, caplog):
    addresses = {"a": A, "b": B}
    async with impostor(Greeting("b", "").encode()) as connections, running("a", addresses) as a:
        a.send("b", b"x")
        await asyncio.sleep(0.5)
        del addresses["b"]

        await until(lambda: connections[0].is_closed, 1)
        assert not caplog.messages


@virtual
async def test_the_exit_during_a_handshake_logs_nothing(cluster, caplog):
    async with impostor(b""), running("a") as a:
        a.send("b", b"x")

    assert not caplog.messages
