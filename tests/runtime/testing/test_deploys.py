"""Replacing the program host by host, and adding and retiring hosts."""

import asyncio
import json
import signal
from contextlib import suppress
from functools import partial

import pytest

import shoal
from shoal.testing.runner.decorator import Failed, play
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import failure, simulate, story

pytestmark = pytest.mark.slow

HOSTS = ["n1", "n2", "n3"]


async def announce(name, version, stop_after=0.0):
    stopping = asyncio.Event()
    if stop_after:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stopping.set)
    print(f"{name} runs {version}")
    await stopping.wait()
    await asyncio.sleep(stop_after)


def deploy(version, **options):
    return lambda cluster: cluster.deploy(partial(announce, version=version), **options)


@pytest.mark.parametrize(
    ("stop_after", "ending", "delay"),
    [(0, "is killed", 0), (2, "has ended", 2), (60, "is killed", 10)],
)
def test_each_host_is_stopped_and_replaced_in_turn(stop_after, ending, delay):
    old = partial(announce, version=1, stop_after=stop_after)
    cluster = simulate(old, hosts=3, seconds=1, then=deploy(2))

    assert cluster.printed[3:] == ["n1 runs 2", "n2 runs 2", "n3 runs 2"]
    events = {text: at for at, host, text in cluster.story if host == "n2"}
    assert events["receives SIGTERM"] == pytest.approx(46)
    assert events[ending] == pytest.approx(46 + delay, abs=0.01)


def test_a_restarted_host_keeps_its_version_during_a_partial_deploy():
    kills = [Fault(80.0, "process", name, 1.0) for name in HOSTS]
    then = deploy(2, hosts=["n2"])
    cluster = simulate(partial(announce, version=1), *kills, hosts=3, seconds=1, then=then)

    assert sorted(cluster.printed[3:]) == ["n1 runs 1", "n2 runs 2", "n2 runs 2", "n3 runs 1"]


def test_a_host_that_is_down_gets_the_new_program_when_it_returns():
    outage = Fault(40.0, "power", "n1", 20.0)
    cluster = simulate(partial(announce, version=1), outage, seconds=1, then=deploy(2))

    assert cluster.story[-1] == (pytest.approx(61), "n1", "prints n1 runs 2")


def test_hosts_are_added_and_retired():
    async def then(cluster):
        assert cluster.add_host() == "n3"
        await cluster.retire_host("n1")
        assert cluster.hosts == ("n2", "n3")
        assert cluster.directory("n1") != cluster.directory("n3")
        await deploy(2)(cluster)

    faults = Fault(5.0, "all", "n1", 1.0), Fault(9.0, "disk", "n1", 1.0)
    cluster = simulate(partial(announce, version=1), *faults, hosts=2, seconds=1, then=then)

    assert [line for line in story(cluster) if line.startswith("n1")][-1] == "n1 is killed"
    assert cluster.printed[-2:] == ["n2 runs 2", "n3 runs 2"]


@pytest.mark.parametrize(
    ("then", "message"),
    [
        (deploy(2, hosts=["n7"]), "there is no host 'n7'"),
        (deploy(2, virtual_minutes=-1), "must be finite"),
        (lambda cluster: cluster.retire_host("n1"), "the last host"),
    ],
)
def test_misuse_is_rejected(then, message):
    assert message in str(failure(partial(announce, version=1), seconds=1, then=then))


def test_a_deploy_needs_a_running_program():
    with pytest.raises(Failed) as failed:
        play(deploy(2), 1, HOSTS)
    assert "after `await cluster.run(main)`" in str(failed.value.__cause__)


async def prices(name, others, write=str, read=int):
    async with shoal.Node(name, directory="data", join=others, expect=3) as node:
        while True:
            with suppress(shoal.ShoalError):
                if (entry := await node.get("price")) is not None:
                    print(f"{name} reads {read(entry.value)}")
                await node.put("price", write(5).encode())
            await asyncio.sleep(2)


def write_json(cents):
    return json.dumps({"cents": cents})


def read_either(data):
    value = json.loads(data)
    return value["cents"] if isinstance(value, dict) else value


async def change_format(cluster, *, in_two_steps):
    await cluster.run(prices, virtual_minutes=0.1)
    if in_two_steps:
        await cluster.deploy(partial(prices, read=read_either), virtual_minutes=1)
    await cluster.deploy(partial(prices, write=write_json, read=read_either), virtual_minutes=1)
    await cluster.check_progress("reads 5", every_host=True)


def test_a_value_that_the_old_version_cannot_read_is_found():
    with pytest.raises(Failed) as failed:
        play(lambda cluster: change_format(cluster, in_two_steps=False), 1, HOSTS)
    assert "invalid literal for int()" in str(failed.value.__cause__)

    cluster = play(lambda cluster: change_format(cluster, in_two_steps=True), 1, HOSTS)
    assert cluster.faults


def test_an_added_server_joins_and_catches_up():
    async def test(cluster):
        await cluster.run(prices, virtual_minutes=0.1)
        cluster.add_host()
        await cluster.run(prices, virtual_minutes=0.5)
        await cluster.retire_host("n1")
        await cluster.check_progress("reads 5", every_host=True)
        await cluster.check_copies()

    assert "n4 reads 5" in play(test, 1, HOSTS).printed
