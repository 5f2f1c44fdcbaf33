"""Operator commands on a running cluster: status, removal and leadership transfer."""

from __future__ import annotations

import asyncio
import json
import threading
from contextlib import AsyncExitStack
from dataclasses import dataclass

import pytest

import shoal
from shoal.runtime.command import serve
from shoal.runtime.node.admin import membership, messages
from shoal.runtime.node.admin.errors import TryAgain
from shoal.runtime.node.admin.service import REMOVED
from shoal.runtime.node.cluster.removals import record_removal
from shoal.runtime.node.wire.messages import RequestKind
from tests.support.admin import (
    _no_signal_handlers,  # noqa: F401
    cluster,
    is_ready,
    store,
)
from tests.support.nodes import node, play, where
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


async def voters(each):
    return set((await each.status()).voters)


async def record(leader, removed):
    command = record_removal(leader.machine.cluster, removed.machine.store.raft.id)
    leader.machine.store.propose(command, asyncio.get_running_loop().time())
    await leader.put("key", b"")


def test_a_new_leader_reports_no_lag_for_a_server_that_never_responded(tmp_path, capsys):
    async def story():
        async with AsyncExitStack() as stack:
            first, second, _ = await cluster(stack, tmp_path, 3)
            await until(lambda: not first.machine.store.raft.configuration.learners)
            await first.close()
            await second.put("key", b"")
            await store(second, "status", "--json")
            servers = json.loads(capsys.readouterr().out)["servers"]
            (silent,) = [each for each in servers if each["name"] == first.name]
            assert (silent["lag"], silent["last_contact"]) == (None, None)

    play(story)


def test_status_lists_the_servers_and_the_failure_tolerance(tmp_path, capsys):
    async def status(at, condition):
        while True:
            code = await store(at, "status", "--json")
            if condition(found := json.loads(capsys.readouterr().out)):
                return code, found, {each["name"]: each for each in found["servers"]}

    async def story():
        async with AsyncExitStack() as stack:
            first, second, third = await cluster(stack, tmp_path, 3)
            code, found, servers = await status(second, lambda it: it["failure_tolerance"] == 1)
            assert (code, servers[found["leader"]]["role"]) == (0, "leader")
            assert [each["release"] for each in servers.values()] == [shoal.__version__] * 3

            await first.put("large", bytes(100_000))
            sizes = (await status(second, bool))[2][first.name]["sizes"]
            assert 100_000 < sizes["data"] < sizes["quota"]

            await third.close()
            for number in range(5):
                await first.put("key", bytes(number))
            code, found, servers = await status(second, lambda it: it["has_quorum"])
            assert (code, found["failure_tolerance"]) == (0, 0)
            assert servers[third.name]["lag"] >= 5
            assert servers[third.name]["problem"] == "does not respond"
            await until(lambda: "shoal_store_voters_down 1" in first.metrics() + second.metrics())

            await first.close()
            assert await store(second, "status") == 1
            assert "the cluster has no quorum" in capsys.readouterr().out

    play(story)


def test_remove_shrinks_five_servers_to_three(tmp_path, capsys):
    async def story():
        async with AsyncExitStack() as stack:
            *kept, fourth, fifth = await cluster(stack, tmp_path, 5)
            await asyncio.gather(fourth.close(), fifth.close())

            for name in (fourth.name, fifth.name, fourth.name):
                assert await store(kept[1], "remove", name) == 0
            assert await store(kept[1], "remove", "n9") == 1

            assert "no server is named 'n9'" in capsys.readouterr().err
            assert await voters(kept[1]) == {each.name for each in kept}
            await kept[0].close()
            await kept[1].put("key", b"two of three")

    play(story)


def test_remove_refuses_to_lose_the_quorum_right_after_a_failure(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            first, second, third = await cluster(stack, tmp_path, 3)
            await third.close()

            for name in (second.name, first.name):
                with pytest.raises(shoal.Refused, match=f"lose the quorum.* {third.name}"):
                    await first.remove_server(name)

            assert len(await voters(first)) == 3
            await first.remove_server(third.name)
            await first.remove_server(second.name)
            with pytest.raises(shoal.Refused, match="the only voter"):
                await first.remove_server(first.name)

    play(story)


def test_remove_does_not_count_a_voter_whose_removal_is_under_way(tmp_path, monkeypatch):
    monkeypatch.setattr("shoal.runtime.node.cluster.reconciler.is_removed", lambda *_: False)

    async def story():
        async with AsyncExitStack() as stack:
            leader, other = await cluster(stack, tmp_path, 2)
            await record(leader, other)

            with pytest.raises(shoal.Refused, match="the only voter"):
                await leader.remove_server(leader.name)

    play(story)


def test_a_recorded_removal_is_never_refused(tmp_path, monkeypatch):
    monkeypatch.setattr(membership, "STEP_TIMEOUTS", 1)

    async def story():
        async with AsyncExitStack() as stack:
            leader, second, third = await cluster(stack, tmp_path, 3)
            await third.close()
            monkeypatch.setattr(
                "shoal.runtime.node.cluster.reconciler.is_removed", lambda *_: False
            )
            await record(leader, second)

            with pytest.raises(TryAgain, match="not committed yet"):
                await leader._run(leader._core.server.admin._leader.remove(second.name))

    play(story)


def test_a_refused_retry_of_a_removal_has_an_unknown_outcome(tmp_path, monkeypatch):
    outcomes = [shoal.Refused("it would lose the quorum"), TryAgain("the leader has changed")]

    async def remove(self, name):
        raise outcomes.pop()

    monkeypatch.setattr(membership.LeaderCommands, "remove", remove)

    async def story():
        async with node("n1", tmp_path) as one:
            await one.put("key", b"")
            with pytest.raises(shoal.OutcomeUnknown, match="lose the quorum; the command may"):
                await one.remove_server("n2")

    play(story)


def test_a_removed_leader_stays_out_until_its_directory_is_empty(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            first, second, third = await cluster(stack, tmp_path, 3)

            await third.remove_server(first.name)

            await until(lambda: serve.state_of(first) == REMOVED)
            await second.put("key", b"new")
            assert (await first.get("key")).value == b"new"
            await first.close()
            async with node(first.name, tmp_path, join=[where(second)]) as again:
                await until(lambda: serve.state_of(again) == REMOVED)
                status = await second.status()
                assert {*status.voters, *status.learners} == {second.name, third.name}
            async with node(first.name, tmp_path / "new", join=[where(second)]) as again:
                await until(lambda: is_ready(again))

    play(story)


def test_transfer_moves_the_leadership(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            first, second, third = await cluster(stack, tmp_path, 3)
            client = await stack.enter_async_context(node("client", join=[where(first)]))

            assert await client.transfer_leadership(third.name) == third.name
            assert await store(first, "transfer", second.name) == 0
            assert await first.transfer_leadership() != second.name

            await second.close()
            with pytest.raises(shoal.Refused, match="does not respond"):
                await client.transfer_leadership(second.name)

    play(story)


def test_a_restarted_server_is_ready_only_once_it_has_caught_up(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            first, _, third = await cluster(stack, tmp_path, 3)
            await third.close()
            for number in range(40):
                last = await first.put(f"key/{number}", bytes(400_000))

            async with node(third.name, tmp_path, join=[where(first)]) as again:
                await until(lambda: is_ready(again), pause=0.001)
                assert again.machine.store.replica.store.revision >= last.mod_revision

    play(story)


OPEN = threading.Event()


@dataclass
class Gate:
    """A replicated object whose command waits for `OPEN`."""

    entered: int = 0

    @shoal.writes
    def enter(self) -> None:
        OPEN.wait()
        self.entered += 1


def test_a_restarted_server_is_ready_only_once_its_objects_have_caught_up(tmp_path):
    objects = {"replicated": {"gate": Gate}}

    async def story():
        async with AsyncExitStack() as stack:
            OPEN.set()
            stack.callback(OPEN.set)
            first, second, third = await cluster(stack, tmp_path, 3, **objects)
            await first.replicated("gate", Gate).call(Gate.enter)
            await third.close()
            await first.replicated("gate", Gate).call(Gate.enter)
            OPEN.clear()

            async with node(third.name, tmp_path, join=[where(second)], **objects) as again:
                try:
                    for number in range(50):  # time enough for several checks of readiness
                        await again.put("key", bytes(number))
                        await asyncio.sleep(0.01)
                        assert not is_ready(again)
                finally:
                    OPEN.set()
                await until(lambda: is_ready(again))

    play(story)


@pytest.mark.parametrize(
    "body", [b"", b"\x92\xa0\x80", b"\x91" * 100_000, b"\x92\xa0\xc1"], ids=len
)
def test_a_malformed_command_is_refused(tmp_path, body):
    async def story():
        async with node("n1", tmp_path) as one:

            def send(admin):
                return admin._client.read(messages.PREFIX + body, kind=RequestKind.STALE)

            with pytest.raises(shoal.Refused, match="lacks this"):
                await one._backend.administer(send)

    play(story)
