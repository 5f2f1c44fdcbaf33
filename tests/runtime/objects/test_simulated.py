"""Replicated objects under simulated faults. Set `OBJECT_SEEDS=200` for a longer search."""

import asyncio
import os
import random
import time
from contextlib import suppress
from dataclasses import dataclass, field
from uuid import uuid4

import pytest

import shoal
import shoal.sync
import shoal.testing
from raft.sessions import Duplicate, Execute, Sessions
from raft.sessions.requests import read_request
from shoal.runtime.node.objects import handle
from shoal.testing.runner.decorator import play

HOSTS = ("n1", "n2", "n3")
SEEDS = int(os.environ.get("OBJECT_SEEDS", "2"))

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@dataclass
class Journal:
    tickets: list[str] = field(default_factory=list)
    stamps: list[tuple[float, float]] = field(default_factory=list)
    seen: set[str] = field(default_factory=set)

    @shoal.writes
    def append(self, ticket: str) -> int:
        self.tickets.append(ticket)
        self.seen.add(ticket)
        self.stamps.append((shoal.command_time(), shoal.command_random().random()))
        return len(self.tickets)

    @shoal.writes
    def gamble(self) -> None:
        self.stamps.append((0.0, random.random()))

    @shoal.writes
    def dawdle(self) -> None:
        time.sleep(2)

    @shoal.reads
    def length(self) -> int:
        return len(self.tickets)

    @shoal.reads
    def is_sound(self) -> bool:
        times, numbers = [each[0] for each in self.stamps], {each[1] for each in self.stamps}
        return len(self.seen) == len(self.tickets) == len(numbers) and times == sorted(times)


def server(name, kind=shoal.Node):
    return kind(name, directory=name, join=HOSTS, expect=3, replicated={"journal": Journal})


async def journal(cluster):
    async def main(name):
        async with server(name) as node:
            shared = node.replicated("journal", Journal)
            while True:
                with suppress(shoal.ShoalError):
                    calls = [shared.call(Journal.append, uuid4().hex) for _ in range(2)]
                    for position in await asyncio.gather(*calls):
                        print(f"position {position}")
                    if await shared.call(Journal.length) < position:
                        print("wrong: stale read")
                    if not await shared.stale.call(Journal.is_sound):
                        print("wrong: executed twice")
                await asyncio.sleep(random.uniform(0.1, 1.0))

    await cluster.run(main, virtual_minutes=1.0)
    assert not [line for line in cluster.printed if line.startswith("wrong")][:1]
    cluster.check_once(r"position (\d+)")
    await cluster.check_progress("position", every_host=True)


def test_commands_run_exactly_once_and_reads_are_linearizable():
    shoal.testing.faults(seeds=SEEDS)(journal)()


def test_the_check_notices_a_command_that_runs_twice(monkeypatch):
    original = Sessions.apply

    def forgetful(self, index, data):
        outcome = original(self, index, data)
        if isinstance(outcome, Duplicate):
            payload = read_request(data)[-1]
            outcome = self._executing = Execute(outcome.session, outcome.serial, payload)
        return outcome

    monkeypatch.setattr(Sessions, "apply", forgetful)
    assert "executed twice" in first_failure(journal)


def test_the_check_notices_a_stale_read(monkeypatch):
    send = handle.Caller.send
    monkeypatch.setattr(handle.Caller, "send", lambda *args, stale: send(*args, stale=True))
    assert "stale read" in first_failure(journal)


def first_failure(check):
    for seed in range(1, 30):
        try:
            play(check, seed, HOSTS)
        except Exception as error:  # noqa: BLE001 - the runner wraps the assertion
            return f"{error} {error.__cause__}"
    return ""


def test_a_command_may_sleep():
    async def sleeping(cluster):
        async def main(name):
            async with server(name) as node:
                if name == "n1":
                    await node.replicated("journal", Journal).call(Journal.dawdle)
                    print("done")
                await asyncio.sleep(600)

        await cluster.run(main, virtual_minutes=0.3)
        assert cluster.printed == ["done"]

    play(sleeping, 1, HOSTS, kept=())


def test_divergence_fails_the_simulation():
    async def gambling(cluster):
        def main(name):
            with server(name, shoal.sync.Node) as node:
                node.replicated("journal", Journal).call(Journal.gamble)
                time.sleep(600)

        await cluster.run(main, virtual_minutes=0.3)

    assert "'journal' has diverged" in first_failure(gambling)
