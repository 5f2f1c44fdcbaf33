"""Three Serf agents and two Shoal agents in one pool must be indistinguishable.

Each operation is initiated from both kinds of agent, with and without encryption.
"""

from __future__ import annotations

import base64
import json
import re
import subprocess
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

from tests.interop.agents import SERF, until
from tests.interop.conftest import required
from tests.interop.mixed import output
from tests.interop.pools import ENCRYPTION, EVERYBODY, KEY, OURS, STARTERS, THEIRS, Pool
from tests.interop.rpc_client import Listener, RpcClient

pytestmark = pytest.mark.interop

NEW_KEY = bytes(range(1, 33))


@pytest.fixture(scope="module", params=ENCRYPTION)
def pool(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Pool]:
    """A pool of all members, for tests that do not modify it."""
    required(SERF, "serf", "serf")
    pool = Pool(tmp_path_factory.mktemp(str(request.param)))
    settings = ENCRYPTION[request.param]
    try:
        pool.fill("-event-handler=query:load=echo $SERF_SELF_NAME $(cat)", **settings)
        yield pool
    finally:
        pool.close()


def heard(listener: Listener, expected: list[tuple[str, bytes]]) -> bool:
    """Return whether just these events were heard, in whatever order."""
    return sorted(listener.events()) == expected


def works(command: Callable[[], subprocess.CompletedProcess[str]]) -> bool:
    """Return whether a command exits without an error."""
    return command().returncode == 0


# --- members, tags, coordinates ---------------------------------------------------------------


def test_all_see_the_same_members(pool: Pool) -> None:
    views = [pool[name].members() for name in EVERYBODY]

    assert all(view == views[0] for view in views)
    assert {name: member["tags"]["side"] for name, member in views[0].items()} == {
        **dict.fromkeys(THEIRS, "them"),
        **dict.fromkeys(OURS, "us"),
    }


def test_tags_that_change_are_seen_by_all(pool: Pool) -> None:
    for name in STARTERS:
        output(pool[name].cli("tags", f"-set=by={name}"))

    def changed(observer: str) -> bool:
        members = pool[observer].members()
        return all(members[name]["tags"].get("by") == name for name in STARTERS)

    for observer in EVERYBODY:
        until(partial(changed, observer))
    for name in STARTERS:
        output(pool[name].cli("tags", "-delete=by"))


def test_round_trip_times_are_plausible_both_ways(pool: Pool) -> None:
    for ours in OURS:
        for theirs in THEIRS:
            for asked in (ours, theirs):
                ask = partial(pool[asked].cli, "rtt", ours, theirs)
                until(partial(works, ask))
                said = output(ask())
                estimate = re.search(r"rtt: ([\d.]+) ms", said)
                assert estimate is not None
                assert 0 < float(estimate[1]) < 200


# --- events -----------------------------------------------------------------------------------


def test_events_from_both_kinds_of_agent_reach_every_member_once(pool: Pool) -> None:
    listeners = pool.listen("user")
    clients = {name: RpcClient(pool[name].rpc) for name in STARTERS}

    for number in range(10):
        for name, client in clients.items():
            client.fire(f"{name}:{number}", b"payload")
    expected = sorted((f"{name}:{n}", b"payload") for name in STARTERS for n in range(10))

    for listener in listeners.values():
        until(partial(heard, listener, expected))
    for client in clients.values():
        client.close()


def test_events_are_coalesced_everywhere(pool: Pool) -> None:
    """Of events with one name that arrive within a second, only the newest is delivered."""
    listeners = pool.listen("user")

    for name in STARTERS:
        client = RpcClient(pool[name].rpc)
        for number in range(20):
            client.fire(f"by {name}", str(number).encode(), coalesce=True)
        client.close()

    newest = {(f"by {name}", b"19") for name in STARTERS}
    for listener in listeners.values():
        until(lambda listener=listener: newest <= set(listener.events()))  # type: ignore[misc]
        # On a busy host they span several seconds, and each second's newest is delivered.
        assert len(listener.events()) < 20


# --- queries ----------------------------------------------------------------------------------


@pytest.mark.parametrize("asker", STARTERS)
def test_queries_are_filtered_acknowledged_answered_and_relayed(pool: Pool, asker: str) -> None:
    def ask(*flags: str) -> dict[str, Any]:
        line = ("query", "-format=json", "-timeout=2s", *flags, "load", "p")
        answer: dict[str, Any] = json.loads(output(pool[asker].cli(*line)))
        return answer

    expected = {
        (): EVERYBODY,
        ("-relay-factor=2",): EVERYBODY,
        ("-tag=side=^t",): THEIRS,
        ("-tag=side=^us$", "-relay-factor=2"): OURS,
        ("-node=us-2", "-node=them-2"): ("us-2", "them-2"),
        ("-node=us-2", "-tag=side=them"): (),
    }

    def is_answered(flags: tuple[str, ...], names: tuple[str, ...]) -> bool:
        answer = ask(*flags)
        assert sorted(answer["Acks"] or ()) == sorted(names), flags
        return bool(answer["Responses"] == {name: f"{name} p\n" for name in names})

    # Gossip among five misses one of them in half a percent of all queries, whoever asks.
    for flags, names in expected.items():
        until(partial(is_answered, flags, names))


@pytest.mark.parametrize("asker", STARTERS)
def test_every_member_is_reachable(pool: Pool, asker: str) -> None:
    ask = partial(pool[asker].cli, "reachability")

    until(partial(works, ask))

    assert "Total members: 5, live members: 5" in ask().stdout


# --- keys -------------------------------------------------------------------------------------


@pytest.mark.parametrize("starter", STARTERS)
def test_keys_are_rotated_from_either_side(bare: Pool, starter: str) -> None:
    bare.fill(**ENCRYPTION["encrypted"])
    old, new = (base64.b64encode(key).decode() for key in (KEY, NEW_KEY))
    agent = bare[starter]

    # All of these may be repeated, and have to be when gossip misses somebody.
    until(partial(works, partial(agent.cli, "keys", f"-install={new}")))
    until(lambda: all(f"{key}  [5/5]" in agent.cli("keys", "-list").stdout for key in (old, new)))
    until(partial(works, partial(agent.cli, "keys", f"-use={new}")))
    until(partial(works, partial(agent.cli, "keys", f"-remove={old}")))

    until(lambda: f"{new}  [5/5]" in agent.cli("keys", "-list").stdout)
    assert old not in agent.cli("keys", "-list").stdout
    assert [bare[name].keys() for name in EVERYBODY] == [[NEW_KEY]] * 5
    output(agent.cli("event", "after", "rotation"))
    bare.agree()
