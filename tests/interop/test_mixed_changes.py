"""Joins, leaves and failures of both kinds of agent in a mixed pool of Serf and Shoal agents."""

from __future__ import annotations

import pytest

from tests.interop.agents import TIMEOUT, text, until
from tests.interop.mixed import KINDS, lines, output, recorder
from tests.interop.pools import EVERYBODY, Pool
from tests.interop.rpc_client import RpcClient

pytestmark = pytest.mark.interop


@pytest.mark.parametrize(("joiner", "host"), [("us-9", "them-1"), ("them-9", "us-1")])
def test_a_join_with_replay_receives_past_events(empty: Pool, joiner: str, host: str) -> None:
    empty.fill()
    client = RpcClient(empty[host].rpc)
    for number in range(5):
        client.fire(f"e{number}")
    client.close()
    script, out = recorder(empty.directory, joiner)
    handler = f"-event-handler=user={script}"

    seed = f"-join={text(empty[host].address)}"
    empty.start(joiner, seed, "-replay", handler)

    until(lambda: [line.split()[1] for line in lines(out)] == [f"e{n}" for n in range(5)])


@pytest.mark.parametrize(("joiner", "host"), [("us-9", "them-1"), ("them-9", "us-1")])
def test_a_join_without_replay_receives_later_events(empty: Pool, joiner: str, host: str) -> None:
    empty.fill()
    client = RpcClient(empty[host].rpc)
    client.fire("before")
    script, out = recorder(empty.directory, joiner)

    empty.start(joiner, f"-join={text(empty[host].address)}", f"-event-handler=user={script}")
    empty.agree()
    client.fire("after")
    client.close()

    until(lambda: [line.split()[1] for line in lines(out)] == ["after"])


@pytest.mark.parametrize(("leaver", "watcher"), [("us-2", "them-1"), ("them-2", "us-1")])
def test_a_leave_is_reported_as_a_leave(empty: Pool, leaver: str, watcher: str) -> None:
    empty.fill()
    output(empty[leaver].cli("leave"))
    empty[leaver].process.wait(TIMEOUT)

    empty.agree(leaver, status="left")
    assert empty[watcher].info("failed") == "0"


@pytest.mark.parametrize(("victim", "starter"), [("us-2", "them-1"), ("them-2", "us-1")])
def test_a_failed_member_is_forced_to_leave_and_pruned(
    empty: Pool, victim: str, starter: str
) -> None:
    empty.fill()
    empty[victim].kill()
    empty.agree(victim, status="failed")

    output(empty[starter].cli("force-leave", victim))
    empty.agree(victim, status="left")

    def pruned() -> bool:
        output(empty[starter].cli("force-leave", "-prune", victim))
        return all(name == victim or empty.seen_by(name, {victim: "unknown"}) for name in EVERYBODY)

    until(pruned)


@pytest.mark.parametrize("victim", ["us-2", "them-2"])
def test_a_crash_is_noticed_and_a_restart_heals_it(empty: Pool, victim: str) -> None:
    empty.fill()
    agent = empty[victim]
    agent.kill()
    empty.agree(victim, status="failed")

    helper = "us-1" if victim.startswith("them") else "them-1"
    empty.start(victim, f"-join={text(empty[helper].address)}", address=agent.address)

    empty.agree()


@pytest.mark.parametrize("name", ["them-2", "us-2"])
@pytest.mark.parametrize("twin", KINDS)
def test_a_member_with_a_duplicate_name_loses_the_conflict_vote_and_exits(
    bare: Pool, name: str, twin: str
) -> None:
    bare.fill()
    elsewhere = bare.directory / "elsewhere"
    elsewhere.mkdir()

    seed = f"-join={text(bare['them-1'].address)}"
    # The name conflict may be resolved, and the duplicate gone, before it can be queried.
    second = KINDS[twin](name, elsewhere, "-profile=lan", seed, stays=False)
    try:
        until(lambda: second.process.poll() is not None)
    finally:
        second.kill()

    assert "minority in name conflict resolution" in second.written()
    assert bare[name].process.poll() is None
    bare.agree(*EVERYBODY)
    assert bare["us-1"].members()[name]["addr"] == text(bare[name].address)
