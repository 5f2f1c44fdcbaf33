"""Random releases, deployed under traffic, behave like one process or print a remedy that works."""

import asyncio
import signal
from collections import Counter
from contextlib import suppress
from functools import partial
from random import Random

import msgspec
import pytest

import shoal
from shoal.runtime.node.readiness import why_not_ready
from shoal.testing.runner.decorator import Failed, play
from tests.support.objects.hotel import EDITS, Reference, Release, load

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

DEPLOYS = 4

#: The edits during whose rolling deploy the calls of the old release never wait.
WITHOUT_PAUSE = {"attribute", "argument field", "field"}

#: Virtual seconds that a server gets to become ready.
READY_TIMEOUT = 6


async def serve(name, others, release, states):
    """Run a server until SIGTERM, and keep in `states` why it is not ready."""
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    options = {"join": others, "expect": len(others) + 1, "replicated": {"hotel": load(release)}}
    with suppress(asyncio.CancelledError):
        async with shoal.Node(name, directory="data", store_port=7947, **options) as node:
            states[name] = node._core
            await asyncio.Event().wait()


class Operator:
    def __init__(self, cluster, rng):
        self.cluster, self.rng, self.states = cluster, rng, {}
        self.release = self.previous = self.target = Release()
        self.reference = Reference(self.release)
        self.acknowledged, self.refused, self.steps = 0, [], Counter()

    def note(self, step, detail=""):
        self.steps[step] += 1
        print(f"{self.cluster.now:.1f}: {step} {detail}")

    def program(self, release):
        return partial(serve, release=release, states=self.states)

    def problem(self, host):
        return why_not_ready(self.states[host]) if host in self.states else "starting"

    async def call_forever(self, node):
        rng = Random(self.rng.random())
        while True:
            await asyncio.sleep(rng.choice([0.01, 0.1, 0.5]))
            release = rng.choice([self.release, self.release, self.target])
            (method, arguments), cls = release.draw_call(rng), load(release)
            try:
                result = await node.replicated("hotel", cls).call(getattr(cls, method), **arguments)
            except shoal.NotDeployed:
                self.refused.append(release)
            else:
                self.reference.observe(method, arguments, result)
                self.acknowledged += 1

    async def stop(self, host, *, is_clean):
        if not is_clean:
            self.cluster._supervisor.stop(self.cluster._host(host))
        await self.cluster.deploy(lambda: None, virtual_minutes=0, hosts=[host])
        self.states.pop(host, None)

    async def start(self, host, release):
        await self.cluster.deploy(self.program(release), virtual_minutes=0, hosts=[host])
        self.cluster._supervisor.start(self.cluster._host(host))  # after a crash

    async def wait_ready(self, hosts):
        """Return why the servers are not ready in time, or ""."""
        deadline = self.cluster.now + READY_TIMEOUT
        while (text := " ".join(filter(None, map(self.problem, hosts)))) and (  # noqa: ASYNC110
            self.cluster.now < deadline
        ):
            await asyncio.sleep(0.1)
        return text

    async def roll(self, release, hosts, crash_rate):
        for host in hosts:
            await self.stop(host, is_clean=self.rng.random() >= crash_rate)
            await asyncio.sleep(self.rng.choice([0, 0.3, 1.5]))
            await self.start(host, release)
            await self.wait_ready([host])
            await asyncio.sleep(self.rng.choice([0, 1]))

    async def restart_all(self, release, hosts, crash_rate):
        for host in hosts:
            await self.stop(host, is_clean=self.rng.random() >= crash_rate)
        for host in hosts:
            await self.start(host, release)

    def draw(self):
        if self.previous != self.release and self.rng.random() < 0.3:
            return ["revert"], self.previous
        edits, target = self.rng.sample(sorted(EDITS), self.rng.choice([1, 1, 2])), self.release
        for edit in edits:
            target = EDITS[edit](target)
        return edits, target

    async def deploy(self):
        rng, old = self.rng, self.release
        edits, self.target = self.draw()
        hosts = rng.sample(self.cluster.hosts, len(self.cluster.hosts))
        way = rng.choice(["rolling", "rolling", "at once", "canary"][: 4 if hosts[1:] else 3])
        crash_rate, self.refused = rng.choice([0, 0.5, 1]), []
        self.note(way, f"of {edits} to {hosts}, with a crash rate of {crash_rate}")
        if way == "canary":
            canaries = hosts[: rng.choice([1, 2])]
            await self.roll(self.target, canaries, crash_rate)
            self.target = old
            await self.roll(old, canaries, crash_rate)
        else:
            self.reference.target = self.target
            await (self.roll if way == "rolling" else self.restart_all)(
                self.target, hosts, crash_rate
            )
        if way != "at once" and hosts[1:] and WITHOUT_PAUSE.issuperset(edits):
            assert old not in self.refused
        is_safe = edits != ["revert"] and (not crash_rate or (way != "at once" and hosts[1:]))
        for _ in range(3):
            await asyncio.sleep(1)
            if not (problem := await self.wait_ready(hosts)):
                break
            if is_safe:
                raise AssertionError(problem)
            await self.follow(problem, hosts)
        else:
            raise AssertionError(f"the remedies have not helped: {problem}")
        if self.target != old:
            self.previous, self.release = old, self.target
        await self.check()

    async def follow(self, problem, hosts):
        if "deploy the newer class" in problem or "deploy the class that wrote it" in problem:
            self.note("refused revert", problem)
            assert self.reference.must_refuse(self.target)
            self.target, self.reference.target = self.release, None
            await self.restart_all(self.release, hosts, 0)
        else:
            assert "run the old code once and stop it cleanly" in problem
            self.note("old code", problem)
            await self.roll(self.release, hosts[:1], 0)
            await self.roll(self.target, hosts[:1], 0)

    async def check(self):
        """The object serves calls, and each copy equals the reference."""
        count, deadline = self.acknowledged + 3, self.cluster.now + 10
        while self.acknowledged < count:
            assert self.cluster.now < deadline, "no calls are acknowledged"
            await asyncio.sleep(0.1)
        self.reference.settle(self.release)
        while True:  # until no call is in flight
            replicas = [core.machine.store.replica for core in self.states.values()]
            copies = [it.instances["hotel"]._value for it in replicas]
            expected = [[model.state] * len(self.cluster.hosts) for model in self.reference.models]
            if msgspec.to_builtins(copies) in expected:
                return
            assert self.cluster.now < deadline + 10, f"{copies} instead of {expected}"
            await asyncio.sleep(0.05)


def run(seed):
    rng = Random(seed)

    async def test(cluster):
        operator = Operator(cluster, rng)
        await cluster.run(operator.program(operator.release), virtual_minutes=0.02)
        async with shoal.Node("client", join=cluster.hosts, timeout=600) as node:

            async def operate():
                await operator.check()
                for _ in range(DEPLOYS):
                    await operator.deploy()
                await asyncio.sleep(11)  # a comparison of the digests
                await operator.check()

            tasks = [asyncio.create_task(it) for it in (operator.call_forever(node), operate())]
            (done, *_), _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
            done.result()

    try:
        play(test, seed, ("n1",) if rng.random() < 0.2 else ("n1", "n2", "n3"), planned=())
    except Failed as failed:
        print(*failed.cluster.story[-150:], sep="\n")
        raise failed.__cause__ from None


@pytest.mark.simulation
def test_generated_deploys(seed):
    run(seed)
