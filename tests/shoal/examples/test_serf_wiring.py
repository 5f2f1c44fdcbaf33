"""The example that runs `serfevents` on a membership layer."""

import runpy
from contextlib import suppress
from random import Random

import pytest
import serf_wiring
from serf_wiring import Member, run

import memberlist as ml
import serfevents as se

pytestmark = pytest.mark.slow


OLD, NEW = bytes(16), bytes(range(32))


def cluster(seed=0, key=None):
    members = {name: Member(name, Random(f"{name}{seed}"), 0.0, {}, key) for name in "abc"}
    for name in "bc":
        members[name].join(["a"], 0.0)
    list(run(members, 0, 2))
    return members


def restart(members, name, now, key=None, seed=0):
    members[name] = Member(name, Random(seed), now, members[name].disk, key)
    return members[name]


def receivers(events, kind):
    return sorted(name for name, event in events if isinstance(event, kind))


def test_the_program_delivers_an_event_and_leaves(monkeypatch, capsys):
    monkeypatch.setattr("sys.argv", ["serf_wiring.py"])
    runpy.run_path(serf_wiring.__file__, run_name="__main__")
    assert {"db UserEventReceived", "web Left"} <= set(capsys.readouterr().out.splitlines())


@pytest.mark.parametrize("number", range(10))
def test_a_member_leaves_while_it_answers_queries(number):
    members, events, latest = cluster(number), [], []
    members["c"].serf.leave(2.0)
    for now in (half / 2 for half in range(4, 18)):
        for name, event in latest:
            if isinstance(event, se.QueryReceived):
                with suppress(se.SerfEventsError):
                    members[name].serf.respond(event, b"0.3", now)
        members["a"].serf.query("load", b"", now)
        events += (latest := list(run(members, now, now + 0.5)))
    assert receivers(events, se.Left) == ["c"]
    assert {each.source for _, each in events if isinstance(each, se.QueryAnswered)} >= {"a", "b"}
    assert members["a"].serf.member("c").status is se.Status.LEFT


def test_a_response_after_the_layer_has_stopped_is_dropped():
    members = cluster()
    members["a"].serf.query("load", b"", 2.0, nodes=["c"], timeout=60.0)
    (query,) = (each for _, each in run(members, 2, 3) if isinstance(each, se.QueryReceived))
    leaving, now = members["c"], 3.0
    leaving.serf.leave(now)
    while leaving.layer.next_timeout() is not None:
        list(run(members, now, now := now + 0.02))
    leaving.serf.respond(query, b"0.3", now)
    assert receivers(run(members, now, now + 3), se.Left | se.QueryAnswered) == ["c"]


def test_a_join_and_rejected_messages_are_reported():
    members = cluster()
    members["a"].join(["absent"], 2.0)
    members["b"].layer.receive_message(b"encrypted with another key", 2.0)
    events = list(run(members, 2, 15))
    assert [each.contacted for _, each in events if isinstance(each, ml.JoinFinished)] == [0]
    assert "b" in receivers(events, ml.PacketRejected)


def test_a_new_member_gets_no_old_event():
    members = cluster()
    members["a"].serf.fire("reboot", b"", 2.0)
    assert receivers(run(members, 2, 10), se.UserEventReceived) == ["a", "b", "c"]
    members["d"] = Member("d", Random(4), 10.0, {})
    members["d"].join(["a"], 10.0)
    assert receivers(run(members, 10, 12), se.UserEventReceived) == []
    assert len(members["d"].serf.members) == 4


def test_tags_and_failures_reach_serf_and_a_partition_heals():
    members = cluster()
    members["b"].serf.set_tags({"role": "db"}, 2.0)
    absent, serf = members.pop("c"), members["a"].serf
    list(run(members, 2, 20))
    assert (serf.member("b").tags, serf.member("c").status) == ({"role": "db"}, se.Status.FAILED)
    list(run({**members, "c": absent}, 20, 60))
    assert serf.member("c").status is se.Status.ALIVE


def test_a_rotated_key_survives_a_restart():
    members = cluster(key=OLD)
    members["a"].serf.rotate_keys(NEW, 2.0)
    assert receivers(run(members, 2, 12), se.RotationStopped) == []
    assert {each.keyring.keys for each in members.values()} == {(NEW,)}
    restarted = restart(members, "c", 12.0, OLD)
    list(run(members, 12, 14))
    assert (restarted.keyring.keys, len(restarted.serf.members)) == ((NEW,), 3)


def test_a_refused_change_of_the_keys_is_reported_without_the_key():
    members = cluster(key=OLD)
    members["a"].serf.use_key(NEW, 2.0)
    (answer,) = (each for _, each in run(members, 2, 6) if isinstance(each, se.KeysAnswered))
    assert "3/3" in answer.error
    assert {each.keyring.keys for each in members.values()} == {(OLD,)}


@pytest.mark.parametrize("dead", "ab")
def test_a_restarted_member_rejoins_through_any_that_it_has_known(dead):
    members = cluster()
    del members[dead]
    restarted = restart(members, "c", 2.0)
    joins = [each for _, each in run(members, 2, 20) if isinstance(each, ml.JoinFinished)]
    assert [each.contacted for each in joins] == ([0, 1] if dead == "a" else [1])
    assert restarted.serf.member("b" if dead == "a" else "a").status is se.Status.ALIVE


def test_a_restart_repeats_no_event_and_survives_half_a_line():
    members = cluster()
    members["a"].serf.fire("before", b"", 2.0)
    list(run(members, 2, 5))
    members["c"].disk["snapshot"] += b"alive-by"
    restart(members, "c", 5.0)
    members["a"].serf.fire("after", b"", 5.0)
    events = [each for name, each in run(members, 5, 8) if name == "c"]
    assert [each.name for each in events if isinstance(each, se.UserEventReceived)] == ["after"]
    (reader := se.SnapshotReader()).receive(members["c"].disk["snapshot"])
    assert reader.restored().damages == ()


def test_a_member_that_has_left_stays_away_after_a_restart():
    members = cluster()
    members["c"].serf.leave(2.0)
    list(run(members, 2, 10))
    restart(members, "c", 10.0)
    assert receivers(run(members, 10, 12), ml.JoinFinished) == []


def test_a_member_that_has_come_back_rejoins_after_a_restart():
    members = cluster()
    members["c"].serf.leave(2.0)
    list(run(members, 2, 10))
    members["c"].come_back(["a"], 10.0)
    list(run(members, 10, 12))
    restarted = restart(members, "c", 12.0)
    assert receivers(run(members, 12, 13), ml.JoinFinished) == ["c"]
    assert len(restarted.serf.members) == 3


def test_a_large_snapshot_is_compacted():
    disk = {"snapshot": b"clock: 1\n" * 20_000}
    members = cluster() | {"d": Member("d", Random(4), 2.0, disk)}
    members["d"].join(["a"], 2.0)
    list(run(members, 2, 4))
    assert len(disk["snapshot"]) < 200
    restarted = restart(members, "d", 4.0)
    list(run(members, 4, 6))
    assert len(restarted.serf.members) == 4
