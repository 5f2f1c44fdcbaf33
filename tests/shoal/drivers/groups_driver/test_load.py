"""Hosts under load, each on a core of its own in virtual time."""

import asyncio
import logging

import pytest

from raft.statemachine import FailureCode
from shoal.drivers import RequestError
from tests.support.groups_drivers import Hosts
from tests.support.groups_model import HOSTS, Model, goodput
from tests.support.raft_drivers import failure, virtual

pytestmark = pytest.mark.slow


def model(count=6, **options):
    return Model([f"g{number}" for number in range(count)], **options)


@pytest.fixture(autouse=True)
def _quiet(caplog):
    caplog.set_level(logging.ERROR, "shoal.raft")


@pytest.mark.parametrize("sync", [0.002, 0.1])
def test_twice_the_capacity_keeps_the_goodput_and_the_leaders(sync):
    with model() as hosts:
        hosts.sync, calls = sync, hosts.arrivals(100, 10, 0.02)

        assert goodput(calls, hosts.offer(calls, patience=2), 5, 10) > 0.6
        assert hosts.leader_changes == 0


def test_a_wave_within_the_capacity_completes():
    with model() as hosts:
        wave = [(0, HOSTS[number % 3], f"g{number % 5}", 0.02) for number in range(120)]

        assert None not in hosts.offer(wave)
        assert hosts.leader_changes == 0


def test_one_slow_step_does_not_lower_the_rate_for_long():
    with model() as hosts:
        calls = hosts.arrivals(60, 7, 0.01)
        latencies = hosts.offer([*calls, (1, "a", "g0", 0.6)])

        assert None not in latencies
        assert max(each for call, each in zip(calls, latencies) if call[0] > 6) < 0.5  # noqa: B905


@pytest.mark.parametrize(("host", "method"), [("a", "submit"), ("b", "submit"), ("a", "query")])
def test_a_hot_group_leaves_room(host, method):
    with model(2, pending_max=64) as hosts:
        cold = hosts.arrivals(5, 4, 0.02, hosts="a", groups=["g1"])
        hot = hosts.arrivals(200, 4, 0.02, hosts=host, groups=["g0"])
        latencies = hosts.offer(cold + [(*call, method) for call in hot], patience=2)

        assert None not in latencies[: len(cold)]
        assert hosts[host].status().refusals > 100
        assert hosts.leader_changes == 0


@pytest.mark.parametrize("restarted", ["abc", "a"])
def test_slow_hosts_become_ready_after_a_restart(restarted):
    with model(30) as hosts:
        hosts.byte_cost.update(dict.fromkeys(restarted, 1e-4))
        hosts.restart(restarted)

        assert hosts.until_ready(20) < 20


async def queue_behind_slow_commands(hosts):
    """Return the calls at b, of which most wait, because no frame leaves it."""
    hosts.applications["b", "g"].delay = 0.1
    await hosts["b"].submit("g", b"1")
    hosts.cut = {"b"}
    calls = [asyncio.create_task(hosts["b"].submit("g", b"1")) for _ in range(20)]
    await asyncio.sleep(0.01)
    assert hosts["b"].status().pending == 20
    return calls


@virtual
async def test_a_waiting_command_that_is_cancelled_or_refused_has_no_effect(cluster):
    async with Hosts() as hosts:
        calls = await queue_behind_slow_commands(hosts)
        calls[-1].cancel()
        with pytest.raises(RequestError, match="'g' makes no progress") as caught:
            await calls[-2]
        hosts.cut = set()
        results = await asyncio.gather(*calls, return_exceptions=True)

        assert (caught.value.code, caught.value.indeterminate) == (FailureCode.BUSY, False)
        assert await hosts.values() == [1 + sum(type(each) is bytes for each in results)] * 3
        assert hosts["b"].status().pending == 0


@virtual
async def test_a_waiting_command_ends_with_its_host(cluster):
    async with Hosts() as hosts:
        calls = await queue_behind_slow_commands(hosts)
        await hosts.stop("b")
        await asyncio.gather(*calls, return_exceptions=True)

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
