"""A staged key rotation never locks a member out, and can be resumed."""

import random
from collections.abc import Callable

import pytest
from attrs import evolve

from serfevents import (
    Broadcast,
    ChangeKeyring,
    KeyChange,
    Rotation,
    RotationAdvanced,
    RotationRunning,
    RotationStopped,
    SendReply,
    SerfEvents,
    Stage,
)
from serfevents.keys import BATCH_MAX, RETRIES
from serfevents.keytext import encode_key
from serfevents.rotation import check_rotation
from serfevents.wire.codec import encode_key_response, encode_leave
from serfevents.wire.messages import FLAG_NO_BROADCAST, KeyResponse, LeaveIntent, PushPull, Query
from tests.serfevents.vocabulary import (
    Sent,
    Told,
    address,
    answer,
    drain,
    hears,
    joins,
    machine,
    merges,
    only,
    wait,
)

OLD, OLDER, NEW = (bytes([number]) * 16 for number in (1, 2, 3))


class Cluster:
    """Members with keyrings, and a medium that loses nothing."""

    def __init__(self, names: str = "abc", *, keys: tuple[bytes, ...] = (OLD, OLDER)) -> None:
        self.rings = {name: list(keys) for name in names}
        self.broken: dict[str, KeyChange] = {}
        self.skipped: KeyChange | None = None  # Reported as done, but not applied.
        self.members: dict[str, SerfEvents] = {}
        self.events: list[object] = []
        for name in names:
            self.members[name] = machine(
                name,
                options={"keys": self.supplier(name)},
                knows=[other for other in names if other != name],
            )

    def supplier(self, name: str) -> Callable[[], tuple[bytes, ...]]:
        return lambda: tuple(self.rings[name])

    def run(self, now: float = 0.0) -> None:
        """Carry everything until all are quiet."""
        busy = True
        while busy:
            busy = False
            for name, made in self.members.items():
                while (output := made.poll()) is not None:
                    busy = True
                    self.carry(name, made, output, now)

    def carry(self, name: str, made: SerfEvents, output: object, now: float) -> None:
        match output:
            case Broadcast(number, payload):
                made.broadcast_finished(number, now)
                for other, there in self.members.items():
                    if other != name:
                        there.receive(payload, address(name), now)
            case SendReply(_, to, payload):
                self.members[to].receive(payload, address(name), now)
            case ChangeKeyring(number, change, key):
                made.keyring_changed(number, now, error=self.apply(name, change, key))
            case RotationAdvanced() | RotationStopped():
                self.events.append(output)

    def apply(self, name: str, change: KeyChange, key: bytes) -> str:
        """Do to a keyring what memberlist's does; return why not."""
        ring = self.rings[name]
        if self.broken.get(name) is change:
            return "broken"
        match change:
            case self.skipped:
                pass
            case KeyChange.INSTALL if key not in ring:
                ring.append(key)
            case KeyChange.USE:
                if key not in ring:
                    return "requested key is not in the keyring"
                ring.remove(key)
                ring.insert(0, key)
            case KeyChange.REMOVE:
                if ring[0] == key:
                    return "removing the primary key is not allowed"
                if key in ring:
                    ring.remove(key)
            case _:
                pass
        return ""


def test_all_keys_are_replaced_stage_by_stage() -> None:
    cluster = Cluster()

    cluster.members["a"].rotate_keys(NEW, 0.0)
    cluster.run()

    start = Rotation(NEW)
    use = evolve(start, stage=Stage.USE, old_keys=(OLD, OLDER))
    assert cluster.events == [
        RotationAdvanced(evolve(start, stage=Stage.VERIFY_INSTALLED)),
        RotationAdvanced(use),
        RotationAdvanced(evolve(use, stage=Stage.VERIFY_USED)),
        RotationAdvanced(evolve(use, stage=Stage.REMOVE)),
        RotationAdvanced(evolve(use, stage=Stage.REMOVE, old_keys=(OLDER,))),
        RotationAdvanced(evolve(start, stage=Stage.VERIFY_REMOVED)),
        RotationAdvanced(evolve(start, stage=Stage.DONE)),
    ]
    assert cluster.rings == {name: [NEW] for name in "abc"}
    assert cluster.members["a"].rotation is None


def test_the_only_key_may_be_rotated_to_itself() -> None:
    cluster = Cluster(keys=(NEW,))

    cluster.members["a"].rotate_keys(NEW, 0.0)
    cluster.run()

    assert cluster.events[-1] == RotationAdvanced(Rotation(NEW, Stage.DONE))


@pytest.mark.parametrize(
    ("broken", "stage"),
    [
        (KeyChange.INSTALL, Stage.INSTALL),
        (KeyChange.USE, Stage.USE),
        (KeyChange.REMOVE, Stage.REMOVE),
    ],
)
def test_a_rotation_stops_at_the_failed_stage_and_another_member_can_resume_it(
    broken: KeyChange, stage: Stage
) -> None:
    cluster = Cluster()
    cluster.broken["b"] = broken
    cluster.members["a"].rotate_keys(NEW, 0.0)
    cluster.run()

    stopped = cluster.events[-1]
    assert isinstance(stopped, RotationStopped)
    assert (stopped.rotation.stage, stopped.reason) == (stage, "1/3 nodes reported failure")
    assert stopped.result is not None
    assert stopped.result.messages == (("b", "broken"),)
    assert all(OLD in ring or ring[0] == NEW for ring in cluster.rings.values())
    cluster.broken.clear()
    cluster.members["c"].rotate_keys(stopped.rotation, 1.0)
    cluster.run(1.0)
    assert cluster.rings == {name: [NEW] for name in "abc"}


def test_a_key_is_not_used_before_all_members_have_installed_it() -> None:
    cluster = Cluster()
    cluster.apply = lambda name, change, key: ""  # type: ignore[method-assign]

    cluster.members["a"].rotate_keys(NEW, 0.0)
    cluster.run()

    stopped = cluster.events[-1]
    assert isinstance(stopped, RotationStopped)
    assert stopped.rotation == Rotation(NEW, Stage.VERIFY_INSTALLED)
    assert stopped.reason == "only 0/3 members report the new key as installed"


def test_an_old_key_is_not_removed_while_any_member_uses_it() -> None:
    cluster = Cluster()
    cluster.skipped = KeyChange.USE

    cluster.members["a"].rotate_keys(NEW, 0.0)
    cluster.run()

    stopped = cluster.events[-1]
    assert isinstance(stopped, RotationStopped)
    assert stopped.reason == "only 0/3 members report the new key as primary"


def test_a_key_that_came_back_is_noticed() -> None:
    cluster = Cluster(keys=(NEW, OLD))
    cluster.skipped = KeyChange.REMOVE

    cluster.members["a"].rotate_keys(NEW, 0.0)
    cluster.run()

    stopped = cluster.events[-1]
    assert isinstance(stopped, RotationStopped)
    assert stopped.reason == "1 other keys are still installed"


def verifying() -> tuple[SerfEvents, Told]:
    """Return a member that has installed `NEW` everywhere, and its query that verifies this."""
    a = machine("a", knows="b", options={"keys": lambda: (OLD, NEW)})
    a.rotate_keys(NEW, 0.0)
    outputs = drain(a)
    a.keyring_changed(only(outputs, ChangeKeyring)[0].number, 0.0)
    done = encode_key_response(KeyResponse(result=True))
    hears(a, answer(only(outputs, Told)[0].message, "b", done))
    (told,) = only(drain(a), Told)
    return a, told


def test_a_member_that_joins_without_the_new_key_stops_the_rotation() -> None:
    a, told = verifying()
    joins(a, "c")

    keys = KeyResponse(result=True, keys=(encode_key(OLD), encode_key(NEW)))
    hears(a, answer(told.message, "b", encode_key_response(keys)))

    (sent,) = only(wait(a, 0.0), Sent, Told)
    hears(a, answer(sent.message, "c", encode_key_response(evolve(keys, keys=keys.keys[:1]))))

    (stopped,) = drain(a)
    assert stopped.reason == "only 2/3 members report the new key as installed"


DONE = KeyResponse(result=True)
USED = KeyResponse(
    result=True, keys=(encode_key(NEW), encode_key(OLD)), primary_key=encode_key(NEW)
)


def reaching(stage: Stage, knows="bc", keys=(NEW, OLD), **changes) -> tuple[SerfEvents, Query]:
    """Return a member whose rotation has reached `stage`, and that stage's query."""
    ring = list(keys)
    a = machine("a", knows=knows, options={"keys": lambda: ring}, **changes)
    a.rotate_keys(NEW, 0.0)
    while True:
        outputs = drain(a)
        for change in only(outputs, ChangeKeyring):
            if change.change is KeyChange.REMOVE:
                ring.remove(change.key)
            a.keyring_changed(change.number, 0.0)
        (told,) = only(outputs, Told)
        if a.rotation.stage is stage:
            return a, told.message
        respond(a, told.message, knows)


def respond(a: SerfEvents, asked: Query, names, now: float = 0.0) -> None:
    listed = (
        evolve(USED, keys=USED.keys[:1])
        if a.rotation and a.rotation.stage is Stage.VERIFY_REMOVED
        else USED
    )
    payload = encode_key_response(listed if asked.name == "_serf_list-keys" else DONE)
    hears(a, *(answer(asked, name, payload) for name in names), now=now)


def test_an_old_key_is_not_removed_if_a_member_has_failed_and_another_has_joined() -> None:
    a, asked = reaching(Stage.USE)
    respond(a, asked, "c")
    a.member_failed("c", 0.0)
    joins(a, "d")
    respond(a, asked, "db")

    respond(a, only(drain(a), Told)[0].message, "bd")

    (stopped,) = drain(a)
    assert stopped.rotation.stage is Stage.VERIFY_USED
    assert "locked out: c;" in stopped.reason


def test_a_failed_member_stops_the_rotation_until_it_is_removed() -> None:
    cluster = Cluster("abc")
    del cluster.members["c"]
    for member in cluster.members.values():
        member.member_failed("c", 0.0)

    cluster.members["a"].rotate_keys(NEW, 0.0)
    cluster.run()

    stopped = cluster.events[-1]
    assert isinstance(stopped, RotationStopped)
    assert "locked out: c;" in stopped.reason
    assert cluster.rings["a"][0] == cluster.rings["b"][0] == OLD
    cluster.members["a"].force_leave("c", 0.0)
    cluster.members["a"].rotate_keys(stopped.rotation, 0.0)
    cluster.run()
    assert cluster.rings["a"] == cluster.rings["b"] == [NEW]


@pytest.mark.parametrize("stage", [stage for stage in Stage if stage is not Stage.DONE])
def test_a_resumed_rotation_installs_the_key_on_members_that_joined_since(stage: Stage) -> None:
    cluster = Cluster("abc")
    for name in "ab":
        cluster.rings[name].append(NEW)

    cluster.members["a"].rotate_keys(Rotation(NEW, stage, (OLD,)), 0.0)
    cluster.run()

    assert cluster.rings == {name: [NEW] for name in "abc"}


def test_an_invalid_key_stops_the_rotation() -> None:
    a, told = verifying()

    odd = KeyResponse(result=True, keys=(encode_key(NEW), "?"))
    hears(a, answer(told.message, "b", encode_key_response(odd)))

    (stopped,) = only(drain(a), RotationStopped)
    assert stopped.reason == "a member reports a key that is not valid"


def test_a_rotation_with_nothing_to_remove_continues() -> None:
    cluster = Cluster(keys=(NEW,))

    cluster.members["a"].rotate_keys(Rotation(NEW, Stage.REMOVE), 0.0)
    cluster.run()

    assert cluster.events[-1] == RotationAdvanced(Rotation(NEW, Stage.DONE))


def test_one_rotation_runs_at_a_time() -> None:
    cluster = Cluster()
    a = cluster.members["a"]
    a.rotate_keys(NEW, 0.0)

    with pytest.raises(RotationRunning):
        a.rotate_keys(OLDER, 0.0)

    assert a.rotation == Rotation(NEW)


def test_a_rotation_stops_when_the_member_shuts_down() -> None:
    cluster = Cluster()
    a = cluster.members["a"]
    a.rotate_keys(NEW, 0.0)
    drain(a)

    a.shutdown(0.0)

    (stopped,) = only(drain(a), RotationStopped)
    assert stopped == RotationStopped(Rotation(NEW), "this member is stopping", None)


def test_a_rotation_that_finds_no_room_at_first_is_refused() -> None:
    a = machine("a", knows="b", options={"keys": lambda: (OLD,)}, open_queries_max=1)
    a.query("load", b"", 0.0)

    with pytest.raises(Exception, match="open queries"):
        a.rotate_keys(NEW, 0.0)

    assert a.rotation is None


def test_a_rotation_that_finds_no_room_later_stops() -> None:
    a = machine("a", options={"keys": lambda: (NEW,)}, queue_depth_max=1)

    a.rotate_keys(NEW, 0.0)
    a.keyring_changed(only(drain(a), ChangeKeyring)[0].number, 0.0)

    (stopped,) = only(drain(a), RotationStopped)
    assert stopped.rotation == Rotation(NEW, Stage.VERIFY_INSTALLED)
    assert stopped.result is None
    assert "queries" in stopped.reason


@pytest.mark.parametrize("wrong", [b"", bytes(15), Rotation(NEW, Stage.REMOVE, (b"x",))])
def test_only_aes_keys_are_rotated(wrong: bytes | Rotation) -> None:
    with pytest.raises(ValueError, match="a key must have 16, 24 or 32 bytes"):
        check_rotation(wrong)


def test_only_keys_and_rotations_are_rotated() -> None:
    with pytest.raises(TypeError, match=r"key \(bytes\) or a Rotation"):
        check_rotation("text")  # type: ignore[arg-type]
    with pytest.raises(ValueError, match="complete"):
        check_rotation(Rotation(NEW, Stage.DONE))
    with pytest.raises(TypeError, match="a key must be bytes"):
        check_rotation(Rotation("text"))  # type: ignore[arg-type]


def test_a_member_that_joins_meanwhile_is_found_out(seed: int) -> None:
    """It has the old keys only, and shows so when the new one is verified."""
    cluster = Cluster("abc")
    late = random.Random(seed).choice([Stage.INSTALL, Stage.VERIFY_INSTALLED])
    a = cluster.members["a"]
    for ring in cluster.rings.values():
        ring.append(NEW)
    cluster.rings["d"] = [OLD]
    cluster.broken["d"] = KeyChange.INSTALL
    cluster.members["d"] = machine("d", options={"keys": cluster.supplier("d")}, knows="abc")
    for each in "abc":
        joins(cluster.members[each], "d")

    a.rotate_keys(Rotation(NEW, late), 0.0)
    cluster.run()

    assert isinstance(cluster.events[-1], RotationStopped)
    assert cluster.rings["a"][0] == OLD


def test_a_member_that_responded_and_left_does_not_stand_in_for_one_that_joined() -> None:
    a, asked = reaching(Stage.VERIFY_USED)
    respond(a, asked, "c")
    a.member_left("c", 0.0)
    joins(a, "d")

    respond(a, asked, "b")

    *sent, stopped = only(wait(a, 100.0), Sent, RotationStopped, Told)
    assert {each.to for each in sent} == {"d"}
    assert stopped.reason == "3/4 nodes reported success"


def test_a_second_old_key_is_not_removed_after_a_member_has_joined() -> None:
    a, asked = reaching(Stage.REMOVE, keys=(NEW, OLD, OLDER))
    joins(a, "d")
    respond(a, asked, "d")  # It may use the second old key.
    a.member_left("c", 0.0)

    respond(a, asked, "b")

    (stopped,) = only(wait(a, 0.0), RotationStopped, Told)
    assert "a member joined" in stopped.reason


@pytest.mark.parametrize("stage", [stage for stage in Stage if stage is not Stage.DONE])
def test_a_stage_also_asks_the_members_that_join_meanwhile(stage: Stage) -> None:
    a, asked = reaching(stage)
    joins(a, "d")
    joins(a, "e")
    respond(a, asked, "dbc")  # Only `d` has received the broadcast.

    (sent,) = only(wait(a, 0.0), Sent, RotationAdvanced, RotationStopped)
    assert (sent.to, sent.message.name) == ("e", asked.name)
    respond(a, sent.message, "e")

    assert len(only(drain(a), RotationAdvanced)) == 1


@pytest.mark.parametrize("is_reaped", [False, True])
def test_a_stage_does_not_wait_for_a_member_that_has_left(is_reaped: bool) -> None:
    changes = {"reap_interval": 0.1, "tombstone_timeout": 0} if is_reaped else {}
    a, asked = reaching(Stage.VERIFY_USED, **changes)
    now = asked.timeout
    again = wait(a, now)[0].message

    a.member_left("b", now)
    respond(a, again, "c", now)

    (advanced,) = only(wait(a, now + 1.5), Sent, RotationStopped, RotationAdvanced)
    assert advanced.rotation.stage is Stage.REMOVE
    assert (a.member("b") is None) is is_reaped


# --- silent members --------------------------------------------------------------------------


@pytest.mark.parametrize("stage", [stage for stage in Stage if stage is not Stage.DONE])
def test_only_a_silent_member_is_asked_again_and_its_response_completes_the_stage(stage) -> None:
    a, asked = reaching(stage)
    respond(a, asked, "b")

    (sent,) = wait(a, asked.timeout)
    again = sent.message
    assert (sent.to, again.name, again.payload) == ("c", asked.name, asked.payload)
    assert again.flags == FLAG_NO_BROADCAST

    respond(a, again, "c", asked.timeout)
    assert len(only(drain(a), RotationAdvanced)) == 1


def test_a_response_counts_although_its_member_was_asked_again() -> None:
    a, asked = reaching(Stage.VERIFY_USED)
    sent = wait(a, asked.timeout + 2.5)
    first, second, third = (each.message for each in sent if each.to == "b")

    respond(a, first, "b")
    respond(a, second, "b")
    assert drain(a) == []

    respond(a, first, "c")
    respond(a, third, "bcd")
    outputs = wait(a, asked.timeout * 2)
    assert [it.rotation.stage for it in only(outputs, RotationAdvanced)] == [Stage.REMOVE]


def test_a_member_that_stays_silent_stops_the_rotation_and_keeps_its_old_key() -> None:
    a, asked = reaching(Stage.VERIFY_USED)
    respond(a, asked, "b")

    *sent, stopped = only(wait(a, 100.0), Sent, RotationStopped, ChangeKeyring)

    assert [(each.to, each.message.name) for each in sent] == [("c", asked.name)] * RETRIES
    assert stopped.rotation.stage is Stage.VERIFY_USED
    assert stopped.reason == "2/3 nodes reported success"
    a.check_invariants()


@pytest.mark.parametrize("end", ["failed", "shutdown"])
def test_the_retries_end_when_the_stage_cannot_succeed(end: str) -> None:
    a, asked = reaching(Stage.USE)
    now = asked.timeout
    again = wait(a, now)[0].message

    if end == "shutdown":
        a.shutdown(now)
    else:
        a.member_failed("b", now)
    respond(a, again, "c", now)

    (stopped,) = only(drain(a) + wait(a, 100.0), Sent, RotationStopped, RotationAdvanced)
    assert stopped.rotation.stage is Stage.USE


def test_two_responses_of_one_member_do_not_cover_for_another() -> None:
    a, asked = reaching(Stage.VERIFY_USED)
    first, second = (sent.message for sent in wait(a, asked.timeout + 1.5) if sent.to == "b")

    respond(a, first, "b")
    respond(a, second, "b")
    hears(a, answer(first, "c", encode_key_response(evolve(USED, primary_key=encode_key(OLD)))))

    (stopped,) = drain(a)
    assert stopped.reason == "only 2/3 members report the new key as primary"


def test_an_error_ends_the_retries_and_a_late_response_does_not_affect_the_next_rotation() -> None:
    a, asked = reaching(Stage.USE)
    again = wait(a, asked.timeout)[0].message

    hears(a, answer(again, "b", encode_key_response(KeyResponse(result=False))))
    (stopped,) = drain(a)
    assert stopped.reason == "1/3 nodes reported failure"

    a.rotate_keys(stopped.rotation, 0.0)
    respond(a, again, "c")
    assert a.rotation == Rotation(NEW)


@pytest.mark.parametrize("success", [True, False])
def test_a_member_that_stops_asks_nobody_again(success: bool) -> None:
    a, asked = reaching(Stage.USE)
    hears(a, answer(asked, "b", encode_key_response(KeyResponse(result=success))))

    a.shutdown(0.0)

    assert [type(each) for each in drain(a)] == [RotationStopped]
    a.check_invariants()


@pytest.mark.parametrize(("limit", "size"), [(1000, BATCH_MAX), (50, 50)])
def test_silent_members_are_asked_in_one_batch_for_each_gossip_interval(limit, size) -> None:
    names = [f"n{number}" for number in range(2 * size + 1)]
    a, asked = reaching(Stage.INSTALL, names, direct_query_max=limit)

    batches = [wait(a, asked.timeout + 0.01 + 0.2 * tick) for tick in range(4)]

    assert [len(batch) for batch in batches] == [size, size, 1, 0]
    assert {sent.to for batch in batches for sent in batch} == set(names)


def test_a_retry_does_not_ask_a_member_that_has_responded_meanwhile() -> None:
    a, asked = reaching(Stage.INSTALL, "bc", direct_query_max=1)
    to_c, to_b, _ = wait(a, asked.timeout + 1.3)
    assert (to_c.to, to_b.to) == ("c", "b")

    respond(a, to_b.message, "b")

    assert {sent.to for sent in only(wait(a, 100.0), Sent)} == {"c"}


def test_a_retry_waits_for_room_among_the_open_queries() -> None:
    a, asked = reaching(Stage.INSTALL, "b", open_queries_max=1)

    assert len(wait(a, asked.timeout * 2)) == 1
    assert len(wait(a, asked.timeout * 2 + 1)) == 1


def test_the_rotating_member_is_asked_again_if_its_own_keyring_is_slow() -> None:
    a = machine("a", options={"keys": lambda: (OLD,)})
    a.rotate_keys(NEW, 0.0)
    drain(a)

    (again,) = wait(a, a.default_query_timeout)
    a.keyring_changed(again.number, 0.0)

    assert len(only(drain(a), RotationAdvanced)) == 1


def newcomer(**changes: int) -> SerfEvents:
    """Return a member that was asked to rotate the key during its first join."""
    made = machine(options={"keys": lambda: (OLD,)}, **changes)
    made.join_begun(0.0, ignore_old=True)
    drain(made)
    made.rotate_keys(NEW, 0.0)
    assert made.poll() is None
    return made


@pytest.mark.parametrize(("contacted", "reason"), [(0, "not reached"), (1, "exceeds the limit")])
def test_a_waiting_rotation_stops_if_it_cannot_start_after_the_join(
    contacted: int, reason: str
) -> None:
    made = newcomer(query_size_limit=128)
    if contacted:
        made.member_joined("b", address("b"), b"", b"\x01\x05\x02\x02\x05\x05", 1.0)

    made.join_ended(contacted, 1.0)

    (stopped,) = (it for it in iter(made.poll, None) if isinstance(it, RotationStopped))
    assert reason in stopped.reason
    assert made.rotation is None


@pytest.mark.parametrize(("now", "departed"), [(0.0, ("gone",)), (4000.0, ())])
def test_a_leaver_that_was_never_known_is_named_in_the_first_hour(
    now: float, departed: tuple[str, ...]
) -> None:
    cluster = Cluster("a")
    made = cluster.members["a"]
    made.handle_timeout(now)
    made.receive(encode_leave(LeaveIntent(5, "gone")), address("b"), now)

    made.rotate_keys(NEW, now)
    cluster.run(now)

    assert cluster.events[-1] == RotationAdvanced(Rotation(NEW, Stage.DONE), departed)


@pytest.mark.parametrize(
    ("exchanges", "now", "departed"),
    [
        ([0.0], 0.0, ("failed",)),
        ([0.0, 290.0], 330.0, ("failed",)),
        ([4000.0], 4000.0, ("failed",)),
        ([0.0], 330.0, ()),
    ],
)
def test_a_failed_member_that_was_never_known_is_named_while_peers_list_it(
    exchanges: list[float], now: float, departed: tuple[str, ...]
) -> None:
    cluster = Cluster("a")
    made = cluster.members["a"]
    for at in exchanges:
        made.handle_timeout(at)
        merges(made, PushPull(ltime=6, status_ltimes={"failed": 5}), now=at)
    made.handle_timeout(now)

    made.rotate_keys(NEW, now)
    cluster.run(now)

    assert cluster.events[-1] == RotationAdvanced(Rotation(NEW, Stage.DONE), departed)
