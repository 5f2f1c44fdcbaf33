"""Requests, snapshots and membership of a replicated state machine, in simulated clusters."""

from __future__ import annotations

from random import Random
from types import SimpleNamespace

import pytest

from raft import (
    AddLearner,
    Config,
    Drop,
    Entries,
    NotLeader,
    Persist,
    ProposalDropped,
    ReadRefused,
    Snapshot,
    SnapshotInstalled,
)
from raft.messages import Heartbeat
from raft.sessions import (
    OUTSTANDING_MAX,
    ClientSession,
    Close,
    Command,
    Register,
    SessionRegistered,
    encode_request,
)
from raft.statemachine import (
    Apply,
    InlineStateMachine,
    ReplicatedStateMachine,
    RequestCompleted,
    RequestFailed,
    Restore,
    Settings,
    TakeSnapshot,
    pump,
)
from raft.statemachine.machine import ENTRY_OVERHEAD
from raft.statemachine.replicated.state import request_entry
from raft.testing import Disk
from tests.raft.statemachine.support import Lagging, Ledger, Service, inline
from tests.raft.vocabulary import voters

SHORT_LOG = Config(trailing_entries=0, trailing_size_max=0)


def fill(service, count, name="n1"):
    for number in range(count):
        service.request(name, "submit", b"filler %d" % number)


def close_session(service, name):
    session = service.server(name)._commands._session.id ^ service.server(name).control.origin
    service.request("n1", "execute", encode_request(Close(session)))


# --- commands


@pytest.mark.parametrize("make", [inline, Lagging])
@pytest.mark.parametrize("name", ["n1", "n2"])
def test_any_server_executes_commands_and_queries(make, name):
    service = Service(make)

    request = service.call(name, "submit", b"a", context="mine")

    assert service.outcome(name, request) == RequestCompleted(request, b"1", "mine")
    assert service.request("n3", "query", b"", context=7).result == 1


def test_a_command_is_executed_once_if_the_network_duplicates_it():
    service = Service()
    service.conditions(duplication=1.0)

    results = [service.request("n2", "submit", command).result for command in (b"a", b"b")]

    assert results == [b"1", b"2"]
    assert service.machine("n1").stats.proposed > 3
    assert service.ledger("n2") == [b"a", b"b"]


def test_a_lost_command_is_forwarded_again():
    service = Service(config=Config(check_quorum=False))
    fill(service, 1, "n2")
    service.cut("n2", "n1")
    request = service.call("n2", "submit", b"a")
    service.run(0.3)
    service.heal()

    assert service.outcome("n2", request).result == b"2"


def test_a_command_survives_the_loss_of_the_leader():
    service = Service()
    fill(service, 1, "n2")
    service.crash("n1")

    assert service.request("n2", "submit", b"a").result == b"2"


def test_a_result_that_a_snapshot_skipped_comes_from_the_session():
    service = Service(config=SHORT_LOG, snapshot_entries=2)
    fill(service, 1, "n2")
    service.cut("n1", "n2")
    request = service.call("n2", "submit", b"a")
    service.run(0.1)
    fill(service, 20)
    service.heal()

    assert service.outcome("n2", request).result == b"2"
    assert service.events(SnapshotInstalled, at="n2")
    assert service.ledger("n2").count(b"a") == 1


def test_a_command_moves_to_a_new_session_if_it_was_certainly_not_executed():
    service = Service()
    fill(service, 1, "n2")
    close_session(service, "n2")

    requests = [service.call("n2", "submit", command) for command in (b"a", b"b")]

    assert {service.outcome("n2", request).result for request in requests} == {b"2", b"3"}


def test_a_command_is_not_repeated_in_a_new_session_if_it_may_have_been_executed():
    service = Service(config=SHORT_LOG, snapshot_entries=2)
    fill(service, 1, "n2")
    service.cut("n1", "n2")
    request = service.call("n2", "submit", b"a")
    service.run(0.1)
    close_session(service, "n2")
    fill(service, 20)
    service.heal()

    assert service.outcome("n2", request).indeterminate
    assert service.ledger("n1").count(b"a") == 1


def test_commands_beyond_the_window_of_the_session_wait_for_their_turn():
    service = Service(count=1)
    count = OUTSTANDING_MAX + 10

    requests = [service.call("n1", "submit", b"%d" % number) for number in range(count)]

    assert service.outcome("n1", requests[-1]).result == b"%d" % count


def test_a_command_that_a_full_leader_drops_is_proposed_again():
    service = Service(config=Config(uncommitted_entries_max=1))

    requests = [service.call("n1", "submit", b"%d" % number) for number in range(3)]

    assert {service.outcome("n1", request).result for request in requests} == {b"1", b"2", b"3"}


def test_a_timeout_reports_whether_the_command_may_have_been_executed():
    service = Service(request_timeout=2.0)
    fill(service, 1, "n2")
    service.partition(["n1"], ["n2"], ["n3"])

    sent, unsent = (service.request(name, "submit", b"a") for name in ("n2", "n3"))

    assert (sent.reason, sent.indeterminate) == ("the command timed out", True)
    assert (unsent.reason, unsent.indeterminate) == ("the command timed out", False)


def test_a_timeout_names_a_large_backlog():
    service = Service(request_timeout=0.5)
    fill(service, 1, "n1")
    for name in "n2", "n3":
        service.throttle(name, 100_000)

    requests = [service.call("n1", "submit", b"%600000d" % number) for number in range(2)]

    assert "has yet to commit" in service.outcome("n1", requests[0]).reason


def test_a_restarted_server_with_the_same_seed_does_not_adopt_its_old_session():
    disk = Disk()
    results = []
    for _ in range(3):
        server = InlineStateMachine(
            Ledger(), "a", rng=Random(1), now=0.0, stored=disk.stored(), initial=voters("a")
        )
        server.submit(b"same", 0.0)
        for now in (0.0, 2.0):
            server.handle_timeout(now)
            for output in iter(server.poll, None):
                if isinstance(output, Persist):
                    disk.write(output)
                    server.persisted(disk.sync(1), now)
                elif isinstance(output, RequestCompleted):
                    results.append(output.result)

    assert results == [b"1", b"2", b"3"]


def test_the_overhead_of_an_entry_is_within_its_bound():
    largest = (1 << 63) - 1
    request = encode_request(Command(largest, largest, largest, bytes(1 << 16)))

    assert len(request_entry(request, largest)) == (1 << 16) + ENTRY_OVERHEAD


def test_requests_over_a_limit_raise():
    service = Service(config=Config(payload_size_max=100), requests_max=1)
    with pytest.raises(ProposalDropped) as dropped:
        service.call("n2", "submit", bytes(100))
    assert dropped.value.reason is Drop.TOO_LARGE

    for method, argument, error in [
        ("submit", b"a", ProposalDropped),
        ("query", b"", ReadRefused),
        ("add_server", "n4", ProposalDropped),
    ]:
        service.call("n2", method, argument)
        with pytest.raises(error, match="requests_max"):
            service.call("n2", method, argument)


def test_without_forwarding_only_the_leader_accepts_commands():
    service = Service(forwarding=False)

    with pytest.raises(NotLeader):
        service.call("n2", "submit", b"a")
    assert service.request("n1", "submit", b"a").result == b"1"
    assert not service.machine("n1").config.forwarding


def test_a_witness_rejects_requests_and_installs_snapshots():
    service = Service(config=SHORT_LOG, witnesses=["n3"], snapshot_entries=2)
    service.crash("n3")
    fill(service, 10)
    service.restart("n3")
    assert service.run_until(service.agreed, 10.0)

    for method, argument in [("submit", b"a"), ("query", b""), ("add_server", "n4")]:
        assert "witness" in service.request("n3", method, argument).reason


def test_an_exception_of_a_query_fails_only_that_request():
    service = Service(count=1)
    service.server("n1").applier.application.query = {b"known": 1}.__getitem__

    assert "KeyError(b'unknown')" in service.request("n1", "query", b"unknown").reason
    assert service.request("n1", "query", b"known").result == 1


def test_an_isolated_leader_does_not_answer_a_query():
    service = Service()
    service.partition(["n1"])

    assert isinstance(service.request("n1", "query", b""), RequestFailed)


# --- clients with their own sessions


def test_a_client_repeats_its_command_at_the_next_leader():
    service = Service()
    registered = service.request("n1", "execute", encode_request(Register())).result
    assert isinstance(registered, SessionRegistered)
    _, request = ClientSession(registered.session).command(b"a")
    first = service.request("n1", "execute", request)
    with pytest.raises(NotLeader):
        service.call("n2", "execute", request)
    service.elect("n2")

    assert first.result == service.request("n2", "execute", request).result == b"1"
    assert service.ledger("n2") == [b"a"]


@pytest.mark.parametrize(("entries", "indeterminate"), [(1, False), (20, True)])
def test_a_proposal_of_a_deposed_leader_fails(entries, indeterminate):
    service = Service(config=SHORT_LOG, snapshot_entries=10)
    service.partition(["n1"])
    service.call("n1", "propose_internal", b"lost")
    request = service.call("n1", "execute", encode_request(Register()))
    service.run(4.0)
    fill(service, entries, "n2")
    service.heal()

    assert service.outcome("n1", request).indeterminate is indeterminate


def test_an_internal_command_is_applied_everywhere():
    service = Service()
    service.call("n1", "propose_internal", b"tick")
    service.run(0.5)

    assert service.ledger("n3") == [b"tick"]


# --- snapshots and slow applications


def test_a_restarted_server_restores_its_snapshot():
    service = Service(config=SHORT_LOG, snapshot_entries=5)
    fill(service, 12)
    for name in service.names:
        service.restart(name)

    assert service.request("n2", "query", b"").result == 12
    assert service.machine("n2").first_index > 5


@pytest.mark.parametrize(
    ("entries", "size", "snapshot_size", "is_due"),
    [
        (9, 99, 0, False),
        (10, 1, 0, True),
        (10, 49, 50, False),
        (10, 50, 50, True),
        (1, 100, 9999, True),
    ],
)
def test_the_snapshot_policy(entries, size, snapshot_size, is_due):
    settings = Settings(snapshot_entries=10, snapshot_bytes=100)

    assert settings.is_snapshot_due(entries, size, snapshot_size) is is_due


def test_a_snapshot_that_the_leader_overtook_is_dropped():
    service = Service(Lagging, config=SHORT_LOG, snapshot_entries=4)
    slow, held = service.server("n3"), []
    finished = slow.finished
    slow.finished = lambda task, *rest: (
        held.append((task, rest[0])) if isinstance(task, TakeSnapshot) else finished(task, *rest)
    )
    fill(service, 5)
    service.run(1.0)
    service.partition(["n3"])
    fill(service, 20)
    service.heal()
    assert service.run_until(lambda: len(service.ledger("n3")) == 25, 10.0)
    installed = slow.raft.snapshot

    ((task, data),) = held
    finished(task, data, service.now)

    assert slow.raft.snapshot is installed
    assert installed.index > task.index


def test_a_stalled_application_causes_no_election_and_bounds_the_log():
    service = Service(Lagging, unapplied_max=5)
    term = service.machine("n1").term
    service.server("n3").is_stalled = True
    fill(service, 20)
    service.run(5.0)
    assert service.machine("n3").last_index < 12

    service.server("n1").is_stalled = True
    with pytest.raises(ProposalDropped, match="unapplied_max"):  # noqa: PT012
        for _ in range(10):
            service.call("n1", "propose_internal", b"tick")
            service.run(0.5)
    with pytest.raises(ProposalDropped, match="unapplied_max"):
        service.call("n1", "execute", encode_request(Register()))
    with pytest.raises(ProposalDropped, match="unapplied_max"):
        service.call("n1", "submit", b"too many")
    service.server("n1").is_stalled = service.server("n3").is_stalled = False

    assert service.request("n3", "submit", b"last").result == b"27"
    assert service.server("n3").applied_index == service.machine("n1").last_index
    assert service.machine("n1").term == term


# --- membership


@pytest.mark.parametrize("name", ["n1", "n2"])
def test_a_server_is_added_from_a_snapshot_and_another_is_removed(name):
    service = Service(config=SHORT_LOG, snapshot_entries=5)
    fill(service, 10)
    service.add("n4")

    assert isinstance(service.request(name, "add_server", "n4"), RequestCompleted)
    assert isinstance(service.request("n4", "remove_server", "n1"), RequestCompleted)
    assert service.machine("n4").configuration.voters == ("n2", "n3", "n4")
    assert service.request("n4", "submit", b"a").result == b"11"


@pytest.mark.slow
def test_addresses_and_metadata_are_added_updated_and_kept_in_snapshots():
    service = Service(config=SHORT_LOG, snapshot_entries=2)
    service.add("n4")

    service.request("n2", "add_server", "n4", address="old:1", metadata=b"zone a")
    service.request("n3", "add_server", "n4", address="new:1")
    service.request("n3", "add_server", "n1", metadata=b"zone b")
    fill(service, 10)
    service.restart("n4")

    configuration = service.machine("n4").snapshot.configuration
    assert dict(configuration.addresses) == {"n4": "new:1"}
    assert dict(configuration.metadata) == {"n1": b"zone b", "n4": b"zone a"}
    with pytest.raises(TypeError, match="address"):
        service.call("n2", "add_server", "n5", address=5)


def test_initial_servers_may_have_addresses():
    server = InlineStateMachine(Ledger(), "a", rng=Random(1), now=0.0, initial={"a": "host:1"})

    pump(server, 0.0, print, None)

    assert server.raft.configuration.addresses["a"] == "host:1"


def test_the_id_of_a_removed_server_cannot_be_added_again():
    service = Service()
    service.request("n2", "remove_server", "n3")

    assert "removed server" in service.request("n2", "add_server", "n3").reason


def test_a_learner_is_promoted_only_after_catching_up_even_under_another_leader():
    service = Service()
    service.add("n4")
    service.partition(["n4"])
    request = service.call("n2", "add_server", "n4")
    service.run(3.0)
    assert service.machine("n2").configuration.learners == ("n4",)

    service.crash("n1")
    service.heal()

    assert isinstance(service.outcome("n2", request), RequestCompleted)
    assert "n4" in service.machine("n2").configuration.voters


def test_a_learner_that_was_added_by_change_is_not_promoted():
    service = Service()
    service.add("n4")
    service.call("n1", "change", [AddLearner("n4")])
    service.run(3.0)

    assert service.machine("n1").configuration.learners == ("n4",)


def test_adding_an_unreachable_server_times_out():
    service = Service(membership_timeout=2.0)

    assert service.request("n2", "add_server", "n4").reason == "the membership change timed out"
    service.run(3.0)
    assert service.machine("n1").configuration.voters == ("n1", "n2", "n3")


@pytest.mark.parametrize("name", ["n1", "n2"])
@pytest.mark.parametrize("count", [2, 3])
def test_a_server_removes_itself(name, count):
    service = Service(count=count)

    assert isinstance(service.request(name, "remove_server", name), RequestCompleted)


def test_a_lagging_server_does_not_report_a_removal_from_its_old_configuration():
    service = Service()
    service.add("n4")
    service.partition(["n3"])
    service.request("n1", "add_server", "n4")
    request = service.call("n3", "remove_server", "n4")
    service.run(1.0)
    service.heal()

    assert isinstance(service.outcome("n3", request), RequestCompleted)
    assert "n4" not in service.machine(service.leader).configuration.members


def test_the_last_voter_cannot_be_removed():
    service = Service(count=1)

    assert "voter" in service.request("n1", "remove_server", "n1").reason


def test_a_malformed_membership_entry_is_ignored():
    service = Service()
    for entry in (b"\x02", b"\x02" + bytes(8) + b"\x92\x01\xc3"):
        service.machine("n1").propose(entry, service.now)

    assert service.request("n1", "submit", b"a").result == b"1"
    assert len(service.machine("n1").configuration.members) == 3


def test_operators_move_the_leadership_and_reload_the_config():
    service = Service()
    service.call("n1", "reload", Config(heartbeat_interval=0.05))
    service.call("n1", "unreachable", "n3")
    service.call("n1", "step_down")
    service.call("n1", "campaign")

    assert service.request("n1", "submit", b"a").result == b"1"
    assert service.machine("n1").config == Config(heartbeat_interval=0.05, forwarding=True)


def test_a_sleeping_group_wakes_for_a_server_that_is_reachable_again():
    service = Service(config=Config(quiescence=True))
    service.crash("n3")
    fill(service, 1)
    service.run(0.5)
    service.call("n1", "unreachable", "n3")
    assert service.call("n1", "quiesce")

    service.call("n1", "reachable", "n3")

    assert not service.machine("n1").status().quiescent


# --- misuse


def test_tasks_must_be_reported_once_in_order_and_with_their_results():
    server = ReplicatedStateMachine("a", rng=Random(1), now=0.0, initial=voters("a"))
    server.persisted(next(o for o in iter(server.poll, None) if isinstance(o, Persist)).seq, 0.0)
    (task,) = [output for output in iter(server.poll, None) if isinstance(output, Apply)]

    with pytest.raises(TypeError, match="one element per command"):
        server.finished(task, None, 0.0)
    server.finished(task, (), 0.0)
    server.check_invariants()
    snapshot = Snapshot(9, 1, voters("a"), 1, b"")
    for wrong in (task, Apply(Entries(2, ((2, 1),), (b"x",))), Restore(snapshot)):
        with pytest.raises(ValueError, match="once, in order"):
            server.finished(wrong, (), 0.0)


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"snapshot_entries": 0}, ValueError),
        ({"snapshot_entries": 1.5}, TypeError),
        ({"request_timeout": float("nan")}, ValueError),
        ({"request_timeout": "1"}, TypeError),
        ({"forwarding": 1}, TypeError),
    ],
)
def test_invalid_settings_are_rejected(options, error):
    with pytest.raises(error, match=next(iter(options))):
        Settings(**options)


def test_initial_must_name_the_server_itself():
    with pytest.raises(TypeError):
        ReplicatedStateMachine("n1", rng=Random(), now=0.0, initial="n1")
    with pytest.raises(ValueError, match="n1"):
        ReplicatedStateMachine("n1", rng=Random(), now=0.0, initial=["n2"])


def test_large_commands_on_a_slow_link_are_forwarded_once():
    service = Service()
    service.request("n2", "submit", b"opens the session")
    service.throttle("n2", 64_000)
    before = service.machine("n1").last_index

    numbers = [service.call("n2", "submit", bytes(8000)) for _ in range(12)]

    assert {type(service.outcome("n2", number)) for number in numbers} == {RequestCompleted}
    service.run(3.0)
    assert service.machine("n1").last_index - before <= 14


@pytest.mark.parametrize(
    ("method", "argument"), [("submit", b"1"), ("query", b""), ("add_server", "b")]
)
def test_a_timeout_says_that_the_server_is_not_a_member(method, argument):
    application = SimpleNamespace(apply=print, snapshot=bytes, restore=print)
    server = InlineStateMachine(application, "a", rng=Random(1), now=0.0)
    getattr(server, method)(argument, 0.0)

    (failure,) = pump(server, 3600.0, print, None)

    assert "'a' has not joined a Raft cluster" in failure.reason
    assert ("a server joins through `initial`" in failure.reason) == (method != "query")


def test_a_query_that_times_out_at_a_follower_says_that_it_may_be_behind():
    config, initial = Config(read_timeout=0.5), voters("a", "b")
    server = InlineStateMachine(Ledger(), "a", config, rng=Random(1), now=0.0, initial=initial)
    server.receive(Heartbeat("a", "b", 2, 0), 0.0)
    server.query(b"", 0.0)

    *_, failure = pump(server, 0.6, print, None)

    assert failure.reason.endswith("or this server has not caught up with the leader")


@pytest.mark.parametrize("is_founder", [True, False])
def test_a_server_that_has_yet_to_apply_its_configuration_is_not_called_a_non_member(is_founder):
    options = {"initial": voters("a", "b")} if is_founder else {}
    config = Config(read_timeout=0.5)
    server = InlineStateMachine(Ledger(), "a", config, rng=Random(1), now=0.0, **options)
    if not is_founder:
        server.receive(Heartbeat("a", "b", 2, 0), 0.0)
    server.query(b"", 0.0)

    (failure,) = pump(server, 0.6, print, None)

    assert "has not joined" not in failure.reason
