"""Liveness checks: a run fails if a server never catches up or a group never sleeps."""

from __future__ import annotations

import pytest

import kvstore as kv
from raft import Config, Message, Raft
from raft.messages import AppendEntries, Propose
from raft.testing import Birth, Cluster, InvariantBroken
from raft.testing.progress import check_agreement, check_rest

SLEEPY = Config(quiescence=True)


def cluster(kind: type[Raft] = Raft, config: Config = SLEEPY) -> Cluster:
    """Return a cluster whose last server is of another kind."""

    def make(birth: Birth) -> Raft:
        made = kind if birth.name == "n3" or kind is Insomniac else Raft
        return made(birth.name, birth.config, rng=birth.rng, now=birth.now, stored=birth.stored)

    made = Cluster(make, seed=1, config=config)
    made.start(3)
    made.elect("n1")
    made.propose(b"x")
    return made


class Lagging(Raft):
    """Takes no entries."""

    def receive(self, message: Message, now: float) -> None:
        if not isinstance(message, AppendEntries) or not message.entries.payloads:
            super().receive(message, now)


class Insomniac(Raft):
    """Never goes to sleep."""

    def quiesce(self, now: float) -> bool:
        del now
        return False


def test_a_healthy_group_converges_and_sleeps() -> None:
    made = cluster()

    check_agreement(made)
    check_rest(made, 5.0)

    assert made.machine("n1").status().quiescent


def test_a_leader_that_will_hand_over_need_not_sleep() -> None:
    made = cluster()
    made.call("n2", "reload", Config(quiescence=True, priority=1))

    check_agreement(made)
    check_rest(made, 1.0)

    assert made.leader == "n1"


@pytest.mark.slow
@pytest.mark.parametrize("work", ["timer", "request"])
def test_a_group_with_pending_work_need_not_sleep(work) -> None:
    made = Cluster(kv.Replica, seed=1, config=SLEEPY)
    made.start(3)
    made.elect("n1")
    if work == "timer":
        made.call("n1", "submit", kv.encode_command(kv.Put("a", b"", ttl=kv.seconds(8))))
    else:  # The leader never receives the command, which waits for its timeout.
        route = made.route

        def lose_proposals(name, output):
            if not isinstance(getattr(output, "message", None), Propose):
                route(name, output)

        made.route = lose_proposals
        made.call("n2", "submit", kv.encode_command(kv.Noop()))
    made.run(1.0)

    check_rest(made, 5.0)

    assert not made.machine("n1").status().quiescent


def test_a_group_that_may_not_sleep_is_left_awake() -> None:
    made = cluster(config=Config())

    check_agreement(made)
    check_rest(made, 5.0)

    assert not made.machine("n1").status().quiescent


def test_a_group_without_a_leader_cannot_be_put_to_sleep() -> None:
    made = Cluster(seed=1)
    made.add("n1")

    check_rest(made, 5.0)


def test_a_follower_that_never_catches_up_is_found() -> None:
    with pytest.raises(
        InvariantBroken, match=r"liveness: .* not converge .*n3 is follower .* last index 1"
    ):
        check_agreement(cluster(Lagging))


def test_a_group_that_never_sleeps_is_found() -> None:
    made = cluster(Insomniac)
    check_agreement(made)

    with pytest.raises(InvariantBroken, match="liveness: the idle group did not become quiescent"):
        check_rest(made, 5.0)


def test_a_group_that_does_not_stay_asleep_is_found() -> None:
    made = cluster(Insomniac)
    made.machine("n1").quiesce = lambda now: True
    check_agreement(made)

    with pytest.raises(InvariantBroken, match="liveness: the quiescent group sent messages"):
        check_rest(made, 5.0)


def test_the_checks_use_the_reloaded_settings_until_the_server_stops() -> None:
    servers = cluster(config=Config())
    reloaded = Config(heartbeat_interval=0.005)

    servers.call("n1", "reload", reloaded)

    assert (servers.config_of("n1"), servers.config_of("n2")) == (reloaded, Config())
    check_rest(servers, 1.0)
    servers.crash("n1")
    assert servers.config_of("n1") == Config()
