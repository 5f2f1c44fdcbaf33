"""Hosts under load, each on a core of its own in virtual time."""

import asyncio
import logging

import pytest

from raft.groups.monitoring.heartbeats import HEARTBEAT_PREFIX
from raft.statemachine import FailureCode
from shoal.drivers import RequestError
from shoal.drivers.groups_driver.runner import Runner
from tests.support.groups_drivers import Hosts
from tests.support.groups_model import HOSTS, Model, goodput, spend
from tests.support.raft_drivers import failure, value, virtual

pytestmark = pytest.mark.slow


def model(count=6, **options):
    return Model([f"g{number}" for number in range(count)], **options)


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.ERROR, "shoal.raft")


@pytest.mark.parametrize(("groups", "sync"), [(6, 0.002), (6, 0.1), (1, 0.002)])
def test_twice_the_capacity_keeps_the_goodput_and_the_leaders(groups, sync):
    with model(groups) as hosts:
        hosts.sync, calls = sync, hosts.arrivals(100, 10, 0.02)

        assert goodput(calls, hosts.offer(calls, patience=2), 5, 10) > 0.8
        assert hosts.leader_changes == 0


def test_a_wave_within_the_capacity_completes():
    with model() as hosts:
        hosts.offer([(0, "a", "g0", 0.02)])
        wave = [(0, HOSTS[number % 3], f"g{number % 5}", 0.02) for number in range(350)]

        assert None not in hosts.offer(wave)
        assert hosts.leader_changes == 0


@pytest.mark.parametrize("method", ["submit", "query"])
@pytest.mark.parametrize(("groups", "cheap"), [(1, 0), (1, 2), (20, 0)])
def test_a_first_burst_of_slow_requests_keeps_the_leaders(method, groups, cheap):
    with model(groups) as hosts:
        hosts.offer([(0, "a", "g0", 0, method)] * cheap)
        burst = [(0, "a", f"g{number % groups}", 0.03, method) for number in range(150)]

        assert None not in hosts.offer([*burst, (0.3, "b", "g0", 0)])  # b stays awake.
        hosts.run(1)
        assert hosts.leader_changes == 0


@pytest.mark.parametrize("method", ["submit", "query"])
def test_a_first_burst_of_cheap_requests_does_not_wait(method):
    with model() as hosts:
        hosts.latency = 0.05
        burst = [(0, "a", f"g{number % 6}", 0, method) for number in range(500)]
        first, _, third = (max(hosts.offer(burst)) for _ in range(3))

        assert first < third + (0.25 if method == "submit" else 0.01)  # It opens a session.


@pytest.mark.parametrize(("groups", "sync"), [(1, 0.002), (12, 0.01)])
def test_the_excess_of_a_first_burst_is_refused_and_does_not_time_out(groups, sync):
    with model(groups) as hosts:
        hosts.offer([(0, name, "g0", 0, "query") for name in HOSTS])
        hosts.sync = sync
        burst = [(0, name, f"g{number % groups}", 0.02) for name in HOSTS for number in range(500)]

        failures = hosts.offer(burst).count(None)

        assert 900 < failures == sum(hosts[name].status().refusals for name in HOSTS)


def test_a_burst_after_a_slow_command_does_not_wait():
    with model(1) as hosts:
        hosts.latency = 0.05
        hosts.offer([(0, "a", "g0", 0)] * 50 + [(1, "a", "g0", 0.7)])

        assert max(hosts.offer([(2, "a", "g0", 0)] * 300)) < 0.25


def test_slow_syncs_do_not_lower_the_rate():
    with model(2) as hosts:
        hosts.offer([(0, "a", "g0", 0.02)])
        hosts.sync = 0.6

        assert None not in hosts.offer(hosts.arrivals(35, 8, 0.02, hosts="a"), patience=3)


def flood(hosts, times, seconds, cost):
    calls = hosts.arrivals(times / cost, seconds, cost)
    return goodput(calls, hosts.offer(calls, patience=2), 0, seconds)


def test_a_flood_of_unused_groups_keeps_the_goodput():
    with model(60) as hosts:
        assert flood(hosts, 5, 6, 0.06) > 0.7


def test_a_flood_after_slow_syncs_keeps_the_goodput():
    with model(3) as hosts:
        hosts.offer([(0, "a", "g0", 0.05)] * 20)
        hosts.sync = 0.8
        hosts.offer([(0, name, "g0", 0.05) for name in HOSTS * 18])
        hosts.sync = 0.002
        hosts.run(2)

        assert flood(hosts, 5, 6, 0.05) > 0.85


def test_a_flood_of_distant_reads_keeps_the_goodput():
    with model(1) as hosts:
        hosts.latency, calls = 0.05, hosts.arrivals(100, 15, 0.02, hosts="a")
        latencies = hosts.offer([(*call, "query") for call in calls], patience=2)

        assert goodput(calls, latencies, 5, 15) > 0.7


def test_a_group_without_a_quorum_leaves_the_window_to_the_others():
    with model(1, hosts=(*HOSTS, "d")) as hosts:
        hosts.create("a", lost := ["x", "y", "z"], ["a", "d"])
        hosts.offer([(0, "a", group, 0.02) for group in lost])
        hosts.kill("d")
        calls = [(2 + number / 10, "a", "g0", 0.02) for number in range(20)]
        latencies = hosts.offer(calls + [(0, "a", group, 0.02) for group in lost * 50])

        assert max(latencies[: len(calls)]) < 0.1


@pytest.mark.parametrize(("leaving", "delay"), [(2, 0.1), (9, 0.15)], ids=["few", "not first"])
def test_a_wave_completes_although_callers_leave(leaving, delay):
    async def leave(host, at):
        await asyncio.sleep(at - asyncio.get_running_loop().time())
        await asyncio.wait_for(host.submit("g1", b"0.1"), 0.6)

    with model(12) as hosts:
        hosts.offer([(0, "a", group, 0.1) for group in hosts.groups * 2])
        wave = [(0, "a", group, 0.1) for group in ["g1", *hosts.groups[2:] * 5]]
        at = hosts.now + delay
        callers = [hosts.spawn("a", leave(hosts["a"], at)) for _ in range(leaving)]

        assert None not in hosts.offer(wave + [(0.12, "a", "g1", 0.1)] * 5)
        assert {type(each.exception()) for each in callers} == {TimeoutError}


def test_one_slow_step_does_not_lower_the_rate_for_long():
    with model() as hosts:
        calls = hosts.arrivals(60, 7, 0.01)
        latencies = hosts.offer([*calls, (1, "a", "g0", 0.6)])

        assert None not in latencies
        assert max(each for call, each in zip(calls, latencies) if call[0] > 6) < 0.5  # noqa: B905
        assert hosts.leader_changes == 0


@pytest.mark.parametrize("cause", ["command", "pause"])
def test_the_rate_returns_after_a_step_that_outlasts_the_election_timeout(cause):
    with model(1) as hosts:
        calls = hosts.arrivals(35, 9, 0.02)
        if cause == "pause":
            hosts.cores["a"].call_at(hosts.now + 1, spend, 2.5)
        slow = [(1, "a", "g0", 2.5)] if cause == "command" else []

        assert None not in hosts.offer(calls + slow, patience=5)


@pytest.mark.parametrize("turns", [0, 10])
def test_a_single_group_uses_the_capacity(monkeypatch, turns):
    def later(runner, to, data, turns=turns):
        if turns:
            asyncio.get_running_loop().call_soon(later, runner, to, data, turns - 1)
        else:
            transmit(runner, to, data)

    transmit = Runner._transmit
    monkeypatch.setattr(Runner, "_transmit", later)
    with model(1) as hosts:
        assert None not in hosts.offer(hosts.arrivals(35, 5, 0.02), patience=0.5)


@pytest.mark.parametrize(("host", "method"), [("a", "submit"), ("b", "submit"), ("a", "query")])
def test_a_hot_group_leaves_room(host, method):
    with model(2, pending_max=64) as hosts:
        cold = hosts.arrivals(5, 4, 0.02, hosts="a", groups=["g1"])
        hot = hosts.arrivals(200, 4, 0.02, hosts=host, groups=["g0"])
        latencies = hosts.offer(cold + [(*call, method) for call in hot], patience=2)

        assert None not in latencies[: len(cold)]
        assert hosts[host].status().refusals > 100
        assert hosts.leader_changes == 0


@pytest.mark.parametrize(("restarted", "groups"), [("abc", 150), ("a", 60)])
def test_slow_hosts_become_ready_after_a_restart(restarted, groups):
    with model(groups) as hosts:
        hosts.byte_cost.update(dict.fromkeys(restarted, 5e-5))
        hosts.restart(restarted)

        assert hosts.until_ready(15) < 15


def sends_only_the_hosts_heartbeats(hosts):
    frames = []
    hosts.on_frame = frames.append
    hosts.run(5)
    return all(frame.startswith(HEARTBEAT_PREFIX) for frame in frames)


@pytest.mark.parametrize("round_trip", [0.23, 0.3, 0.45, 0.7])
@pytest.mark.parametrize("method", ["submit", "query"])
def test_a_group_with_a_distant_follower_becomes_idle_again(method, round_trip):
    with model(1) as hosts:
        hosts.extra_latency["c"] = round_trip / 2
        hosts.offer([(0, "a", "g0", 0, method), (3, "c", "g0", 0, method)])
        hosts.run(3)

        assert sends_only_the_hosts_heartbeats(hosts)
        assert hosts.leader_changes == 0


@pytest.mark.parametrize("slow", ["c", "abc"])
@pytest.mark.parametrize(("method", "byte_cost"), [("submit", 8e-5), ("query", 1.5e-4)])
def test_slow_hosts_become_idle_after_a_request_to_each_group(method, byte_cost, slow):
    with model(30) as hosts:
        hosts.offer(burst := [(0, "a", group, 0, method) for group in hosts.groups])
        hosts.run(2)
        hosts.byte_cost.update(dict.fromkeys(slow, byte_cost))

        assert None not in hosts.offer(burst)
        hosts.run(10)
        assert sends_only_the_hosts_heartbeats(hosts)
        assert hosts.leader_changes == 0


async def fall_behind(hosts):
    """Let ten commands complete that b has yet to apply."""
    hosts.applications["b", "g"].delay = 0.02
    await hosts["b"].submit("g", b"1")
    await asyncio.gather(*(hosts["a"].submit("g", b"1") for _ in range(10)))
    assert await hosts["b"].read("g", value, stale=True) < 11


@virtual
async def test_a_read_follows_the_deferred_commands(cluster):
    async with Hosts() as hosts:
        await fall_behind(hosts)

        assert await hosts["b"].read("g", value) == 11


@virtual
async def test_the_last_snapshot_follows_the_deferred_commands(cluster):
    async with Hosts() as hosts:
        await fall_behind(hosts)
        await hosts.stop("b")
        assert hosts.applications["b", "g"].value == 11
        hosts.cut = {"b"}
        status = (await hosts.start("b")).status().groups["g"]

        assert status.snapshot_index == status.applied_index
        assert await hosts["b"].read("g", value, stale=True) == 11


@virtual
async def test_a_deferred_command_that_raises_fails_its_replica_and_the_reads(cluster):
    async with Hosts() as hosts:
        await fall_behind(hosts)
        read = asyncio.create_task(hosts["b"].read("g", value))
        await asyncio.sleep(0.1)
        hosts.applications["b", "g"].is_broken = True

        assert await failure(read) == (FailureCode.STOPPED, False)
        assert hosts["b"].status().pending == 0
        assert await hosts.values(names="ac") == [11, 11]


@virtual
async def test_a_replica_that_fails_without_a_read_discards_its_deferred_commands(cluster):
    async with Hosts() as hosts:
        await fall_behind(hosts)
        runner = hosts["b"]._runner
        await asyncio.sleep(0.05)  # b learns of the commit.
        (machine,) = runner.deferring
        hosts.applications["b", "g"].is_broken = True
        await asyncio.sleep(1)

        assert list(hosts["b"].status().failed) == ["g"]
        assert not runner.defer("g", machine)
        assert not runner.deferring


async def queue_behind_slow_commands(hosts):
    """Return the calls at b, of which most wait, because no frame leaves it."""
    hosts.applications["b", "g"].delay = 0.2
    for _ in range(4):
        await hosts["b"].submit("g", b"1")
    hosts.cut = {"b"}
    calls = []
    for command in [b"1"] * 38 + [b"1000"] * 2:
        calls.append(asyncio.create_task(hosts["b"].submit("g", command)))
        await asyncio.sleep(0.001)  # Tasks that start together run in a random order.
    assert hosts["b"].status().pending == 40
    return calls


@virtual
async def test_a_waiting_command_that_is_cancelled_or_refused_has_no_effect(cluster):
    async with Hosts() as hosts:
        calls = await queue_behind_slow_commands(hosts)
        calls[-1].cancel()
        with pytest.raises(RequestError, match="'g' makes no progress") as caught:
            await calls[-2]
        hosts.cut = set()
        await asyncio.gather(*calls, return_exceptions=True)

        assert (caught.value.code, caught.value.indeterminate) == (FailureCode.BUSY, False)
        assert max(await hosts.values()) < 1000
        assert hosts["b"].status().pending == 0


@virtual
async def test_a_waiting_command_ends_with_its_host(cluster):
    async with Hosts() as hosts:
        calls = await queue_behind_slow_commands(hosts)
        await hosts.stop("b")
        await asyncio.gather(*calls, return_exceptions=True)

        assert await failure(calls[0]) == (FailureCode.STOPPED, True)
        assert await failure(calls[-1]) == (FailureCode.STOPPED, False)


@virtual
async def test_a_waiting_command_ends_with_its_replica(cluster):
    async with Hosts() as hosts:
        calls = await queue_behind_slow_commands(hosts)
        drop = asyncio.create_task(hosts["b"].drop("g", generation=1))
        await asyncio.wait(calls, timeout=1)
        hosts.cut = set()
        await asyncio.gather(drop, *calls, return_exceptions=True)

        assert await failure(calls[-1]) == (FailureCode.REMOVED, False)


def test_a_caller_can_leave_just_before_its_host_stops_waiting_requests():
    async def leave_and_stop(host):
        calls = [asyncio.create_task(host.submit("g0", b"0.02")) for _ in range(50)]
        await asyncio.sleep(0)
        calls[-2].cancel()  # It has not resumed when the runner stops.
        host._runner.stop()
        return await asyncio.gather(*calls, return_exceptions=True)

    with model() as hosts:
        hosts.offer([(0, "a", "g0", 0.02)])
        task = hosts.spawn("a", leave_and_stop(hosts["a"]))
        hosts.wait([task])
        *_, left, refused = task.result()

        assert type(left) is asyncio.CancelledError
        assert (refused.code, refused.indeterminate) == ("stopped", False)
