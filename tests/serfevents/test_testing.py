"""The simulated transport behaves as documented, and the simulator detects omissions."""

from __future__ import annotations

import math
from typing import Any, cast

import pytest

from serfevents import (
    Broadcast,
    Change,
    Config,
    KeysAnswered,
    Kind,
    Left,
    MembersChanged,
    QueryFinished,
    QueryReceived,
    RotationAdvanced,
    SerfEvents,
    Stage,
    UserEventReceived,
)
from serfevents.testing import (
    Birth,
    Cluster,
    GossipQueue,
    InvariantBroken,
    MessageType,
    Report,
    make_serfevents,
)

AT_ONCE = (0.0, 0.0)
KEY, OTHER = bytes(16), bytes([1] * 16)


def cluster(members: int = 3, seed: int = 1, **options: Any) -> Cluster:
    """Return members that know each other; membership updates arrive immediately."""
    options.setdefault("news", AT_ONCE)
    made = Cluster(seed=seed, **options)
    made.start(members)
    return made


def told(made: Cluster, name: str) -> list[str]:
    """Return the names of the events that a member received."""
    return [event.name for event in made.events(UserEventReceived, at=name)]


# --- the queue of gossip


def broadcast(number: int, payload: bytes, kind: Kind = Kind.EVENT, key: str | None = None) -> Any:
    return Broadcast(number, payload, kind, key)


def test_intents_go_before_queries_before_events() -> None:
    queue = GossipQueue(4)
    for number, kind in enumerate((Kind.EVENT, Kind.QUERY, Kind.INTENT), start=1):
        queue.add(broadcast(number, kind.value.encode(), kind))

    assert queue.take(9, 100) == ((b"intent", b"query", b"event"), [])


def test_the_least_sent_goes_first_and_of_these_the_newest() -> None:
    queue = GossipQueue(4)
    queue.add(broadcast(1, b"1"))
    queue.take(9, 100)
    queue.add(broadcast(2, b"2"))
    queue.add(broadcast(3, b"3"))

    assert queue.take(9, 100) == ((b"3", b"2", b"1"), [])


def test_each_is_sent_so_often_and_what_does_not_fit_waits() -> None:
    queue = GossipQueue(1)
    queue.add(broadcast(1, b"long one", key="k"))
    queue.add(broadcast(2, b"2"))

    assert queue.take(9, 7) == ((b"2",), [2])
    assert queue.take(99, 100) == ((b"long one",), [])
    assert queue.take(99, 100) == ((b"long one",), [1])
    assert len(queue) == 0


def test_a_newer_broadcast_replaces_an_older_one_with_the_same_key() -> None:
    queue = GossipQueue(4)

    assert queue.add(broadcast(1, b"old", key="k")) == 0
    assert queue.add(broadcast(2, b"new", key="k")) == 1
    assert queue.take(9, 100)[0] == (b"new",)
    assert queue.clear() == [2]
    assert queue.add(broadcast(3, b"new", key="k")) == 0


# --- gossip and messages


@pytest.mark.slow
def test_an_event_reaches_every_gossiping_member() -> None:
    made = cluster(20)

    made.fire("n1", "deploy", b"v1")
    assert not made.delivered()
    assert made.run_until(made.delivered, within=5.0)
    assert len(made.events(UserEventReceived)) == 20
    assert made.machine("n1").statistics()["event_queue"] == "0"


def test_gossip_ends_and_time_continues() -> None:
    made = cluster(5, push_pull_interval=0.0)
    made.fire("n1", "deploy", b"v1")
    made.run(5.0)
    sent = made.messages

    made.run(60.0)

    assert made.now == 65.0
    assert made.messages == sent > 0


def test_a_member_that_misses_gossip_catches_up_by_push_pull() -> None:
    made = cluster(3, push_pull_interval=10.0)
    made.drop("n3", MessageType.USER_EVENT)
    made.fire("n1", "deploy", b"v1")
    made.run(0.5)
    assert told(made, "n3") == []

    assert made.run_until(made.delivered, within=30.0)


def test_drop_rules_survive_a_restart_until_they_are_changed() -> None:
    made = cluster(3, push_pull_interval=0.0)
    made.drop("n3", MessageType.USER_EVENT, MessageType.PUSH_PULL)
    made.restart("n3")
    made.fire("n1", "deploy", b"v1")
    made.exchange("n1", "n3")
    made.run(5.0)
    with pytest.raises(InvariantBroken, match=r"delivery: .*n3 did not receive") as caught:
        made.check_delivery()
    assert caught.value.rule == "delivery"

    made.drop("n3")
    made.exchange("n1", "n3")

    made.check_delivery()


def test_queries_are_asked_and_answered_through_the_medium() -> None:
    made = cluster(3)

    def answer(name: str, event: Any) -> None:
        if type(event) is QueryReceived and name != "n3":
            made.call(name, "respond", event.query, b"ok")

    made.on_event = answer
    number = made.ask("n1", "load", b"", ack=True, relay_factor=1)
    made.ask("n1", "load", b"", timeout=2.0)
    made.run(10.0)

    first = next(each for each in made.events(QueryFinished) if each.query == number)
    assert (first.expected, first.acks, first.responses) == (3, 3, 2)


def test_a_response_to_an_absent_member_is_lost() -> None:
    made = cluster(2)
    made.machine("n1").query("load", b"", 0.0, ack=True)
    made.crash("n1")

    made.run(5.0)

    assert "n1" not in made.machines


def test_a_paused_member_gets_the_reports_that_fit_its_view_when_it_resumes() -> None:
    made = cluster(3, push_pull_interval=0.0)
    made.pause("n1")
    for report in Report.FAILED, Report.JOINED, Report.JOINED:
        made.notify(report, "n2", ["n1"])
        made.run(2.0)

    made.resume("n1")

    assert made.beliefs("n1")["n2"] == "alive"


def test_a_paused_member_gossips_when_it_resumes() -> None:
    made = cluster(3, push_pull_interval=0.0)
    made.fire("n1", "deploy", b"v1")
    made.pause("n1")
    made.run(5.0)
    assert told(made, "n2") == []
    assert not made.exchange("n2", "n1")

    made.resume("n1")
    made.run(5.0)

    made.check_delivery()


def test_a_gossip_that_was_scheduled_dies_with_its_member() -> None:
    made = cluster(2)
    made.fire("n1", "deploy", b"v1")
    made.restart("n1", remembered=False)

    made.run(60.0)

    assert told(made, "n2") == []
    assert made.missing() == ""  # No remaining member knows of it.


def test_the_same_seed_is_the_same_run_and_another_is_another() -> None:
    def run(seed: int) -> str:
        made = cluster(5, seed=seed)
        made.conditions(loss=0.2)
        made.fire("n1", "deploy", b"v1")
        made.run(10.0)
        return made.digest()

    assert run(1) == run(1) != run(2)


def test_a_factory_may_make_other_members_and_checks_may_be_off() -> None:
    births = []

    def make(birth: Birth) -> SerfEvents:
        births.append(birth)
        return make_serfevents(birth)

    made = Cluster(make, seed=1, check=False, config=Config(event_buffer=7))
    made.start(2)
    made.fire("n1", "deploy", b"")
    made.ask("n1", "load", b"")
    made.run(3.0)

    assert [birth.name for birth in births] == ["n1", "n2"]
    assert births[0].config.event_buffer == 7
    assert told(made, "n2") == ["deploy"]
    assert made.invariants is None


def test_a_state_that_is_dropped_is_not_merged_and_neither_is_a_report_about_oneself() -> None:
    made = cluster(2)
    made.drop("n2", MessageType.PUSH_PULL)
    made.fire("n1", "deploy", b"")

    assert made.exchange("n1", "n2")
    made.notify(Report.JOINED, "n2", ["n2"])
    made.run(0.0)

    assert told(made, "n2") == []
    assert list(made.machines["n2"].alive) == ["n1"]


# --- membership


def test_membership_reports_what_notify_specifies() -> None:
    made = Cluster(seed=1)
    made.start(3, warm=False)
    assert made.beliefs("n1") == {"n1": "alive"}
    assert not made.converged()

    made.notify(Report.JOINED, "n2")
    made.notify(Report.JOINED, "n3", ["n1"])
    made.run(2.0)

    assert made.beliefs("n1") == dict.fromkeys(["n1", "n2", "n3"], "alive")
    assert made.beliefs("n3") == {"n3": "alive", "n2": "alive"}
    with pytest.raises(InvariantBroken, match="n2 has an unexpected status for n1: unknown"):
        made.check_convergence(["n2", "n1"])

    made.settle()
    made.check_convergence()


def test_a_newer_report_is_not_undone_by_an_older_one_that_comes_late(seed: int) -> None:
    made = cluster(2, seed=seed, news=(0.0, 1.0))

    made.notify(Report.FAILED, "n2")
    made.notify(Report.JOINED, "n2")
    made.run(2.0)

    assert made.beliefs("n1")["n2"] == "alive"


def test_a_report_for_an_ended_run_is_dropped() -> None:
    made = cluster(3, news=(1.0, 1.0))
    made.notify(Report.FAILED, "n3", ["n1"])
    made.restart("n1", remembered=False)

    made.run(2.0)

    assert made.beliefs("n1") == {"n1": "alive"}


def test_tags_reach_every_member_through_membership() -> None:
    made = cluster(2)

    made.call("n1", "set_tags", {"role": "web"})
    made.run(0.1)

    assert made.machine("n2").member("n1").tags == {"role": "web"}


def test_new_members_learn_all_members_and_optionally_earlier_events() -> None:
    made = cluster(3)
    made.fire("n1", "deploy", b"v1")
    made.run(5.0)

    for name, replay in (("n4", False), ("n5", True)):
        made.add(name, tags={"role": "new"})
        assert made.join(name, "n9", "n2", replay=replay) == 1
    made.fire("n2", "restart", b"")
    made.run(5.0)

    assert told(made, "n4") == ["restart"]
    assert told(made, "n5") == ["deploy", "restart"]
    assert made.machine("n1").member("n4").tags == {"role": "new"}
    made.check_convergence()
    made.check_delivery()


def test_a_join_that_reaches_no_seed_fails() -> None:
    made = cluster(2)
    made.add("n3")
    made.partition(["n3"])

    assert made.join("n3", "n1") == 0
    assert made.beliefs("n3") == {"n3": "alive"}


def test_a_crash_is_known_once_membership_reports_it() -> None:
    made = cluster(3)
    made.crash("n3")
    assert made.disagreement() == "n1 has an unexpected status for n3: alive"

    made.settle()

    made.check_convergence()
    assert made.beliefs("n1")["n3"] == "failed"


def test_a_failed_member_that_is_back_is_found_again() -> None:
    made = cluster(2, config=Config(reconnect_interval=5.0))
    made.crash("n2")
    made.notify(Report.FAILED, "n2")
    made.run(60.0)
    made.restart("n2", remembered=False)

    made.run(60.0)

    made.check_convergence()


def test_a_member_that_moved_is_not_found_where_it_was() -> None:
    made = cluster(2, config=Config(reconnect_interval=5.0))
    made.crash("n2")
    made.notify(Report.FAILED, "n2")
    made.restart("n2", remembered=False, address=("10.9.9.9", 7946))
    made.run(60.0)
    assert made.beliefs("n1")["n2"] == "failed"

    made.join("n2", "n1")

    assert made.machine("n1").member("n2").address == made.address("n2") == ("10.9.9.9", 7946)


def test_a_leave_and_a_rejoin_are_reported_to_every_member() -> None:
    made = cluster(3)
    made.call("n3", "leave")
    made.run(10.0)
    assert made.events(Left, at="n3") == [Left()]
    made.settle()
    made.check_convergence()
    assert made.beliefs("n1")["n3"] == "left"
    made.notify(Report.FAILED, "n1", ["n3"])
    made.run(0.0)
    assert "n1" in made.machines["n3"].alive  # A member that has left gets no updates.

    made.call("n3", "rejoin")
    made.join("n3", "n1")
    made.run(5.0)

    made.check_convergence()
    changes = [event.change for event in made.events(MembersChanged, at="n1")
               if event.members[0].name == "n3"]  # fmt: skip
    assert changes == [Change.JOIN, Change.LEAVE, Change.JOIN]


def test_settle_reports_a_left_member_as_left() -> None:
    made = cluster(3, news=(5.0, 5.0))
    made.call("n3", "leave")
    made.run(7.0)
    made.restart("n2", remembered=False)
    made.settle()

    assert made.beliefs("n1")["n3"] == "left"


def test_a_leave_that_is_cut_short_by_a_crash_is_a_failure() -> None:
    made = cluster(2, news=(5.0, 5.0))
    made.call("n2", "leave")
    made.run(3.0)
    made.crash("n2")

    made.run(30.0)

    assert made.events(Left) == []


# --- what outlives a crash


def test_a_member_recovers_what_its_snapshot_has_and_rejoins() -> None:
    made = cluster(3)
    for number in range(5):
        made.fire("n1", f"event-{number}", b"")
    made.run(5.0)
    made.restart("n3")
    made.fire("n2", "restart", b"")
    made.run(5.0)

    assert sorted(told(made, "n3")) == [*(f"event-{number}" for number in range(5)), "restart"]
    made.check_convergence()
    made.check_delivery()


def test_a_torn_snapshot_is_recovered_up_to_its_last_line(seed: int) -> None:
    made = cluster(3, seed=seed)
    made.fire("n1", "deploy", b"")
    made.run(5.0)
    size = len(made.files["n3"])

    made.crash("n3", torn=1 + made.rng.randrange(size))
    made.restart("n3")

    made.run(5.0)
    made.settle()
    made.check_convergence()
    assert made.files["n3"].endswith(b"\n")


def test_a_member_whose_known_peers_are_gone_stays_alone() -> None:
    made = cluster(2)
    made.run(1.0)
    made.crash("n1")
    made.restart("n2")

    made.run(1.0)

    assert made.beliefs("n2") == {"n2": "alive"}


def test_a_member_that_crashes_right_after_a_restart_does_not_rejoin() -> None:
    made = cluster(2)
    made.run(1.0)
    made.restart("n2")
    made.crash("n2")

    made.run(1.0)

    assert list(made.machines) == ["n1"]


@pytest.mark.slow
def test_a_snapshot_that_grows_too_large_is_compacted() -> None:
    made = cluster(2, push_pull_interval=0.0)

    for number in range(9000):
        made.call("n1", "member_updated", "n2", (f"10.0.{number >> 8}.{number & 255}", 1), b"",
                  bytes((1, 5, 2, 2, 5, 5)))  # fmt: skip

    assert len(made.files["n1"]) < 160_000
    assert made.files["n1"].count(b"clock: 0") >= 1


# --- keys


def test_keys_are_installed_used_and_removed_by_every_member() -> None:
    made = cluster(3, keys=[KEY])

    for method, key in (("install_key", OTHER), ("install_key", OTHER), ("use_key", OTHER),
                        ("remove_key", KEY)):  # fmt: skip
        made.call("n1", method, key)
        made.run(5.0)

    assert [answer.error for answer in made.events(KeysAnswered)] == [""] * 4
    assert made.keyrings == {name: [OTHER] for name in made.machines}


@pytest.mark.parametrize("method", ["use_key", "remove_key"])
def test_a_key_that_is_not_in_the_keyring_is_an_error(method: str) -> None:
    made = cluster(2, keys=[KEY])

    made.call("n1", method, OTHER)
    made.run(5.0)

    assert made.events(KeysAnswered)[0].errors == 2


def test_the_primary_key_stays() -> None:
    made = cluster(2, keys=[KEY])

    made.call("n1", "remove_key", KEY)
    made.run(5.0)

    assert made.events(KeysAnswered)[0].errors == 2
    assert made.keyrings["n2"] == [KEY]


def test_a_rotation_runs_over_the_simulated_transport() -> None:
    made = cluster(3, keys=[KEY])

    made.call("n1", "rotate_keys", OTHER)
    made.run(60.0)

    assert made.events(RotationAdvanced)[-1].rotation.stage is Stage.DONE
    assert made.keyrings["n3"] == [OTHER]


# --- mistakes in a test


@pytest.mark.parametrize(
    "use",
    [
        lambda made: made.call("m1", "leave"),
        lambda made: made.fire("m1", "deploy", b""),
        lambda made: made.ask("m1", "load", b""),
        lambda made: made.crash("m1"),
        lambda made: made.restart("m1"),
        lambda made: made.notify(Report.FAILED, "m1"),
        lambda made: made.notify(Report.FAILED, "n1", ["m1"]),
        lambda made: made.exchange("n2", "m1"),
        lambda made: made.drop("m1", 1),
        lambda made: made.pause("m1"),
        lambda made: made.machine("m1"),
        lambda made: made.address("m1"),
    ],
)
def test_an_unknown_name_is_refused_with_the_nearest(use: Any) -> None:
    with pytest.raises(ValueError, match=r"no node is named 'm1'; did you mean 'n1'\?"):
        use(cluster())


def test_calls_to_a_crashed_member_or_an_unknown_input_are_rejected() -> None:
    made = cluster()
    made.crash("n2")

    with pytest.raises(ValueError, match="n2 has crashed: call `restart` first"):
        made.call("n2", "leave")
    with pytest.raises(AttributeError, match=r"has no input method 'leaf'; did you mean 'leave'\?"):
        made.call("n1", "leaf")
    with pytest.raises(ValueError, match="no node is named 'seed'; valid names: n1, n2, n3"):
        made.crash("seed")


@pytest.mark.parametrize(
    ("use", "named"),
    [
        (lambda made: made.run(math.nan), "seconds must be a number"),
        (lambda made: made.conditions(loss=50), "loss must be a probability"),
        (lambda made: made.conditions(latency=0.1), "latency must be .minimum, max"),
        (lambda made: made.events("UserEventReceived"), "kind must be an event class"),
        (lambda made: made.call("n1", "members"), "is an attribute"),
        (lambda made: Cluster(seed=cast("Any", None)), "seed must be a number"),
    ],
)
def test_a_call_that_would_silently_do_nothing_raises(use: Any, named: str) -> None:
    with pytest.raises((TypeError, ValueError, AttributeError), match=named):
        use(cluster())


def test_a_paused_member_fires_its_event_when_it_resumes() -> None:
    made = cluster()
    made.pause("n1")

    assert made.fire("n1", "deploy", b"v1") == 0
    made.run(1.0)
    assert made.fired == []
    made.resume("n1")
    made.run(2.0)

    assert made.fired == [(1.0, "n1", (1, "deploy", b"v1"))]
    assert told(made, "n2") == ["deploy"]


def test_a_paused_member_sends_its_query_when_it_resumes() -> None:
    made = cluster()
    made.pause("n1")

    assert made.ask("n1", "load", b"", timeout=1.0) == 0
    made.run(2.0)
    made.resume("n1")
    made.run(2.0)

    assert len(made.events(QueryFinished, at="n1")) == 1


def test_the_snapshot_records_members_again_after_a_rejoin() -> None:
    made = cluster()
    made.call("n1", "leave")
    assert made.run_until(lambda: made.events(Left, at="n1") != [], 30.0)
    made.call("n1", "rejoin")
    made.join("n1", "n2")
    made.run(2.0)

    made.restart("n1")
    made.run(2.0)

    assert made.beliefs("n1") == dict.fromkeys(("n1", "n2", "n3"), "alive")
