"""Versions, digests and snapshots on request, in simulated clusters."""

from __future__ import annotations

from collections import Counter
from itertools import dropwhile, groupby
from math import inf
from operator import not_
from random import Random

import pytest
from attrs import evolve

from raft import AddLearner, Config, Entries, Entry, NotLeader, Persist, ProposalDropped
from raft.statemachine import (
    Applier,
    Apply,
    DigestMismatch,
    Halted,
    InlineStateMachine,
    Query,
    ReplicatedStateMachine,
    RequestCompleted,
    RequestFailed,
    Settings,
    TakeSnapshot,
    Task,
    VersionActivated,
    pump,
)
from raft.statemachine.replicated.control import ACTIVATE, CHECK, control_entry
from raft.statemachine.replicated.state import CannotApply, request_entry
from raft.testing import Cluster
from tests.raft.statemachine.support import Ledger

NAME = "application"


class Versioned(Ledger):
    """Records the version of each command, and each upgrade."""

    def __init__(self, low=1, high=1):
        super().__init__()
        self.supported_versions = low, high

    def apply(self, index, command, version):
        return super().apply(index, b"%s@%d" % (command, version))

    def upgrade(self, version):
        self.commands.append(b"upgrade %d" % version)


class Digested(Ledger):
    digests = 0

    def state_digest(self):
        self.digests += 1
        return self.snapshot()


class Deployment(Cluster):
    """A cluster in which each server starts with `releases[name]()`, or else with `default()`."""

    def __init__(self, default, *, count=3, witnesses=(), streaming=False, config=None, **settings):
        self.releases = {}

        def make(birth):
            return InlineStateMachine(
                self.releases.get(birth.name, default)(),
                birth.name,
                birth.config,
                rng=birth.rng,
                now=birth.now,
                stored=birth.stored,
                snapshots=birth.snapshots,
                settings=Settings(**settings),
            )

        super().__init__(
            make,
            seed=1,
            config=config,
            view=lambda server: server.raft,
            application=Unchecked,
            wire=True,
            streaming=streaming,
        )
        self.start(count, witnesses=witnesses)
        self.elect("n1")

    def server(self, name):
        return self.machines[name].machine

    def state(self, name):
        return self.server(name).applier.application

    def version(self, name):
        return self.server(name).control.version(NAME)

    def leading(self):
        assert self.run_until(lambda: self.server("n1").raft.leader is not None, 30)
        return self.server("n1").raft.leader

    def deploy(self, release, *names):
        for name in names:
            self.releases[name] = release
            self.crash(name)
            self.restart(name)
            self.run(5)

    def request(self, name, method, *args, **options):
        number, before = self.call(name, method, *args, **options), self.now

        def outcomes():
            events = (*self.events(RequestCompleted, at=name), *self.events(RequestFailed, at=name))
            return [event for event in events if event.request == number]

        assert self.run_until(lambda: bool(outcomes()), 30, every=0.05), before
        return outcomes()[-1]


class Unchecked:
    """The simulator's reference state, which these tests do not compare."""

    digest = None

    def apply(self, index, entry):
        pass

    def snapshot(self):
        return b""

    def restore(self, data):
        pass


def release(low, high):
    return lambda: Versioned(low, high)


def test_a_version_is_activated_once_every_member_supports_it():
    cluster = Deployment(Versioned)
    cluster.request("n1", "submit", b"a")

    cluster.deploy(release(1, 3), "n1", "n2")
    cluster.request("n2", "submit", b"b")
    cluster.deploy(release(1, 2), "n3")
    cluster.request("n3", "submit", b"c")
    cluster.deploy(release(1, 3), "n3")

    for name in ("n1", "n2", "n3"):
        assert cluster.state(name).commands == [b"a@1", b"b@1", b"upgrade 2", b"c@2", b"upgrade 3"]
        assert VersionActivated(NAME, 3) in cluster.events(VersionActivated, at=name)


@pytest.mark.parametrize("streaming", [False, True])
def test_the_snapshot_at_an_activation_lets_a_release_drop_the_old_version(streaming):
    cluster = Deployment(Versioned, streaming=streaming)
    cluster.request("n1", "submit", b"a")
    cluster.deploy(release(1, 2), "n1", "n2", "n3")

    cluster.deploy(release(2, 2), "n1", "n2", "n3")

    assert cluster.request("n1", "submit", b"b").result == b"3"
    assert cluster.state("n1").commands == [b"a@1", b"upgrade 2", b"b@2"]


@pytest.mark.parametrize("count", [1, 3])
def test_a_new_cluster_executes_nothing_below_its_range(count):
    cluster = Deployment(release(2, 3), count=count)

    cluster.request("n1", "submit", b"a")

    assert cluster.state("n1").commands == [b"upgrade 2", b"upgrade 3", b"a@3"]


def test_a_held_cluster_can_return_to_the_previous_release():
    cluster = Deployment(Ledger)
    assert isinstance(cluster.request("n1", "hold_versions", True), RequestCompleted)

    cluster.deploy(release(1, 2), "n1", "n2", "n3")
    cluster.request("n1", "take_snapshot")
    cluster.deploy(Ledger, "n1")
    cluster.request(cluster.leading(), "hold_versions", False)
    cluster.run(5)
    assert (cluster.version("n2"), cluster.server("n1").problem) == (1, "")

    cluster.deploy(release(1, 2), "n1")
    assert cluster.version("n2") == 2


def test_a_hold_that_is_not_applied_yet_prevents_the_activation():
    cluster = Deployment(release(1, 2), count=1)
    cluster.request("n1", "submit", b"a")
    server = cluster.server("n1")

    server.hold_versions(True, server.now)
    server.applier.supported[NAME] = (1, 3)
    cluster.call("n1", "update", server.applier.status())
    cluster.run(5)

    assert (cluster.version("n1"), server.control.is_held) == (2, True)


def test_only_the_leader_holds_versions():
    cluster = Deployment(Versioned)

    with pytest.raises(NotLeader):
        cluster.call("n2", "hold_versions", True)


def test_a_follower_forwards_holds_across_a_change_of_leader():
    cluster = Deployment(Versioned)
    cluster.request("n1", "submit", b"a")
    server = cluster.server("n2")
    cluster.crash("n1")

    for held in True, False, True:
        outcome = cluster.request("n2", "hold_versions", held, forward=True)
        assert (type(outcome), server.control.is_held) == (RequestCompleted, held)


def test_learners_count_and_witnesses_do_not():
    cluster = Deployment(release(1, 2), witnesses=["n3"])
    cluster.run(5)

    assert cluster.version("n2") == 2
    assert set(cluster.server("n1").control.ranges) == {"n1", "n2"}


def test_versions_are_published_without_forwarding_of_commands():
    cluster = Deployment(release(1, 2), forwarding=False)
    cluster.run(5)

    assert cluster.version("n3") == 2
    with pytest.raises(NotLeader):
        cluster.call("n2", "submit", b"a")


@pytest.mark.parametrize("streaming", [False, True])
def test_a_server_that_returns_to_an_older_release_halts_and_still_votes(streaming):
    cluster = Deployment(release(1, 2), streaming=streaming)
    cluster.run(5)

    cluster.deploy(Versioned, "n3")
    cluster.crash("n2")

    assert isinstance(cluster.request("n1", "submit", b"a"), RequestCompleted)
    (halted,) = cluster.events(Halted, at="n3")
    assert "needs application version 2, but this server supports versions 1 to 1" in halted.reason
    assert cluster.server("n3").problem == halted.reason
    assert cluster.state("n3").commands == []
    assert cluster.server("n1").control.ranges["n3"] == {NAME: (1, 1)}
    for method, *args in (("submit", b"b"), ("query", b""), ("take_snapshot",)):
        assert cluster.request("n3", method, *args).reason == halted.reason


def test_a_halted_leader_transfers_its_leadership():
    cluster = Deployment(release(1, 2))
    cluster.run(5)
    cluster.deploy(Versioned, "n3")

    cluster.call("n1", "transfer", "n3")
    cluster.run(10)

    assert cluster.server("n3").raft.stats.elections_won == 1
    assert cluster.leading() != "n3"


def test_a_release_without_the_old_version_does_not_replay_its_commands():
    cluster = Deployment(Versioned, count=1)
    cluster.request("n1", "submit", b"a")

    cluster.deploy(release(2, 2), "n1")

    assert "needs application version 1" in cluster.server("n1").problem
    assert cluster.state("n1").commands == []


def test_add_server_refuses_a_server_without_the_active_version():
    cluster = Deployment(release(1, 2))
    cluster.run(5)
    cluster.releases["n4"] = Ledger
    cluster.add("n4")
    cluster.add("n5")

    refused = cluster.request("n2", "add_server", "n4")
    added = cluster.request("n2", "add_server", "n5")

    assert refused.reason == "application version 2 is active, but n4 supports versions 1 to 1"
    assert isinstance(added, RequestCompleted)
    assert cluster.server("n1").raft.configuration.members == ("n1", "n2", "n3", "n5")
    assert "n4" not in cluster.server("n1").control.ranges


@pytest.mark.parametrize(
    "entry",
    [
        b"\x715",
        b"\x04",
        control_entry(99),
        control_entry(99, {1: 2}),
        control_entry(CHECK, "x", (), "appended"),
        control_entry(ACTIVATE, "x", 1 << 20),
    ],
)
def test_a_server_stops_at_an_entry_that_it_does_not_know(entry):
    cluster = Deployment(Ledger, count=1)
    cluster.request("n1", "submit", b"a")
    server = cluster.server("n1")

    before = server.submit(b"b", server.now)
    unknown = server.raft.propose(entry, server.now)
    after = cluster.request("n1", "submit", b"c")

    assert (server.applied_index, cluster.state("n1").commands) == (unknown.index - 1, [b"a", b"b"])
    assert RequestCompleted(before, b"2") in cluster.events(RequestCompleted, at="n1")
    assert (after.indeterminate, after.reason) == (True, server.problem)
    assert f"log entry {unknown.index} " in server.problem
    for method, argument in (("execute", b""), ("propose_internal", b""), ("hold_versions", True)):
        with pytest.raises(ProposalDropped, match="does not know"):
            cluster.call("n1", method, argument)


@pytest.mark.parametrize("declared", [2, (0, 1), (2, 1), [1, 2], (1, 2.0), (1, 1 << 20)])
def test_an_invalid_range_is_rejected(declared):
    application = Ledger()
    application.supported_versions = declared

    with pytest.raises(ValueError, match="supported_versions must be a tuple"):
        Applier(application)


def test_an_application_that_declares_nothing_adds_no_entries():
    cluster = Deployment(Ledger)
    cluster.run(1)
    last = cluster.server("n1").raft.last_index

    cluster.run(60)

    assert cluster.server("n1").raft.last_index == last


# --- digests


@pytest.mark.parametrize("odd", ["n1", "n3"])
def test_a_server_that_differs_from_the_majority_stops_serving_and_keeps_voting(odd):
    cluster = Deployment(Digested, digest_interval=1)
    cluster.request("n1", "submit", b"a")
    cluster.run(5)

    cluster.state(odd).commands[0] = b"corrupt"  # while idle
    cluster.run(5)

    (mismatch,) = cluster.events(DigestMismatch, at="n2")
    assert (mismatch.name, mismatch.server) == (NAME, odd)
    reason = cluster.request(odd, "query", b"").reason
    assert "differs from the majority's" in reason
    assert "after a deploy, roll back first" in reason
    assert cluster.request(odd, "submit", b"x").code == "diverged"
    assert cluster.leading() != odd
    cluster.crash("n2")
    healthy = "n3" if odd == "n1" else "n1"
    assert cluster.request(healthy, "submit", b"b").result == b"2"
    assert cluster.state(odd).commands[0] == b"corrupt"


def test_a_difference_survives_a_restart_until_the_digests_agree():
    cluster = Deployment(Digested, digest_interval=1)
    cluster.state("n3").commands.append(b"corrupt")
    cluster.run(5)
    cluster.request("n3", "take_snapshot")

    cluster.deploy(Digested, "n3")
    assert cluster.server("n3").problem

    cluster.state("n3").commands.clear()
    cluster.run(5)
    assert cluster.request("n3", "query", b"").result == 0


class Redigested(Digested):
    def state_digest(self):
        return b"another digest"


def restart_diverged(release, *, snapshot=True, others=Digested, down=(), **options):
    """Restart a diverged server, which is "n3", with `release`."""
    cluster = Deployment(Digested, digest_interval=20, **options)
    cluster.deploy(Redigested, "n3")
    cluster.run(21)
    assert "differs from" in cluster.server("n3").problem
    if snapshot:
        cluster.request("n3", "take_snapshot")
    cluster.crash("n3")
    if others is not Digested:
        cluster.deploy(others, "n1", "n2")
    for name in down:
        cluster.crash(name)
    cluster.releases["n3"] = release
    cluster.restart("n3")
    return cluster


def problems(cluster, seconds):
    """Return the successive problems of "n3", from the first one on."""
    found = []
    for _ in range(seconds * 50):
        cluster.run(0.02)
        found.append(cluster.server("n3").problem.partition(" at log index")[0])
    return [each for each, _ in groupby(dropwhile(not_, found))]


AWAITS = "this server had diverged before its restart, and awaits a new comparison"
DIFFERS = "this server's application differs from the majority's"


@pytest.mark.slow
@pytest.mark.parametrize("quiescence", [False, True])
@pytest.mark.parametrize(("release", "verdict"), [(Digested, ""), (Redigested, DIFFERS)])
def test_a_diverged_server_is_compared_again_at_its_restart(release, verdict, quiescence):
    cluster = restart_diverged(release, config=Config(quiescence=quiescence))

    assert problems(cluster, 3) == [AWAITS, verdict]


@pytest.mark.slow
def test_a_replayed_comparison_is_no_verdict_on_this_run():
    cluster = restart_diverged(Redigested, snapshot=False, others=Redigested)

    assert problems(cluster, 8) in ([], [AWAITS, ""])


@pytest.mark.slow
def test_a_diverged_server_stops_waiting_for_a_majority_of_digests():
    cluster = restart_diverged(Redigested, down=["n2"])

    assert problems(cluster, 70) == [AWAITS, DIFFERS]


@pytest.mark.slow
def test_a_diverged_server_without_a_digest_awaits_no_comparison():
    assert problems(restart_diverged(Ledger), 1) == [DIFFERS]


@pytest.mark.parametrize("is_down", [False, True])
def test_without_a_majority_servers_only_report(is_down):
    cluster = Deployment(Digested, digest_interval=1)
    cluster.state("n2").commands.append(b"two")
    cluster.state("n3").commands.append(b"three")
    if is_down:
        cluster.crash("n3")

    cluster.run(10)

    assert [event.server for event in cluster.events(DigestMismatch, at="n2")] == [None]
    assert cluster.request("n2", "query", b"").result == 1


def test_equal_servers_report_nothing_and_compare_less_often_while_idle():
    cluster = Deployment(Digested, digest_interval=1)

    cluster.run(30)
    idle = cluster.state("n2").digests
    for _ in range(60):
        cluster.call("n2", "submit", b"a")
        cluster.run(0.5)

    assert 8 <= idle <= 11
    assert 25 <= cluster.state("n2").digests - idle <= 31
    assert cluster.events(DigestMismatch) == []


def test_a_replay_does_not_repeat_old_comparisons():
    cluster = Deployment(Digested, digest_interval=0.5)
    cluster.run(30)

    cluster.crash("n3")
    cluster.restart("n3")
    cluster.run(1)

    assert cluster.state("n1").digests > 15
    assert cluster.state("n3").digests <= 3


# --- snapshots on request


def alone(application):
    server = InlineStateMachine(application, "n1", rng=Random(1), now=0.0, initial=["n1"])
    server.submit(b"a", 0.0)
    for now in (0.0, 2.0):
        pump(server, now, print, None)
    return server


def test_a_requested_snapshot_completes_once_it_is_durable():
    server = alone(Ledger())

    first = server.take_snapshot(2.0, context="c")
    (persist,) = iter(server.poll, None)
    server.persisted(persist.seq, 2.0)
    second = server.take_snapshot(2.0)

    index = server.applied_index
    assert persist.snapshot.index == index
    assert list(iter(server.poll, None)) == [
        RequestCompleted(first, index, "c"),
        RequestCompleted(second, index),
    ]


def tasks(server, applier):
    """Run every task except `TakeSnapshot`; return the other outputs."""
    outputs = []
    for output in iter(server.poll, None):
        if isinstance(output, Persist):
            server.persisted(output.seq, server.now)
        elif isinstance(output, Task) and not isinstance(output, TakeSnapshot):
            server.finished(output, applier.run(output), server.now)
        elif isinstance(output, TakeSnapshot | RequestCompleted | RequestFailed):
            outputs.append(output)
    return outputs


def threaded(application):
    applier = Applier(application)
    server = ReplicatedStateMachine(
        "n1", rng=Random(1), now=0.0, initial=["n1"], status=applier.status()
    )
    tasks(server, applier)
    server.handle_timeout(2.0)
    return server, applier


def test_a_request_during_a_snapshot_gets_a_later_snapshot():
    server, applier = threaded(Ledger())
    tasks(server, applier)
    first = server.take_snapshot(2.0)
    (running,) = tasks(server, applier)
    server.submit(b"a", 2.0)
    tasks(server, applier)
    second = server.take_snapshot(2.0)

    server.finished(running, None, 2.0)
    (later,) = tasks(server, applier)
    server.finished(later, applier.run(later), 2.0)

    assert later.index > running.index
    assert tasks(server, applier) == [RequestCompleted(it, later.index) for it in (first, second)]


def test_a_request_fails_if_the_application_skips_the_snapshot():
    server, applier = threaded(Ledger())
    tasks(server, applier)
    request = server.take_snapshot(2.0)

    server.finished(*tasks(server, applier), None, 2.0)

    reason = "the application did not take the snapshot"
    assert tasks(server, applier) == [RequestFailed(request, reason, False)]


def test_tasks_that_were_queued_before_a_halt_fail_their_requests():
    server, applier = threaded(Ledger())
    tasks(server, applier)
    server.raft.propose(b"\x71", 2.0)
    executed = server.execute(b"", 2.0)
    queued = []
    for step in (lambda: None, lambda: server.query(b"", 2.0), lambda: server.take_snapshot(2.0)):
        step()
        for output in iter(server.poll, None):
            if isinstance(output, Persist):
                server.persisted(output.seq, 2.0)
            queued += [output] * isinstance(output, Task)

    for task in queued:
        server.finished(task, applier.run(task), 2.0)

    failed = tasks(server, applier)
    assert [type(task) for task in queued] == [Apply, Query, TakeSnapshot]
    assert [each.reason for each in failed] == [server.problem] * 3
    assert (failed[0].request, server.raft.snapshot) == (executed, None)


def test_nothing_is_proposed_before_the_first_activation():
    server, applier = threaded(Versioned(2, 2))
    with pytest.raises(ProposalDropped, match="no supported version has been activated yet"):
        server.execute(b"", 2.0)

    applier.apply(1, request_entry(b"malformed", 0))  # not a command, so no reason to halt


def test_a_checkpoint_of_an_unsupported_version_halts_the_server():
    class Durable(Versioned):
        checkpoint = None

        def save_checkpoint(self, checkpoint):
            Durable.checkpoint = checkpoint

        def load_checkpoint(self):
            return self.checkpoint

    alone(Durable(1, 2))

    assert Applier(Durable(2, 3)).halted is None
    assert "needs application version 2" in Applier(Durable(3, 3)).halted.reason


def test_a_halted_server_bounds_its_log():
    config = Config(trailing_entries=0)
    cluster = Deployment(
        release(1, 2), config=config, snapshot_bytes=1000, unapplied_bytes_max=2000
    )
    cluster.run(5)
    cluster.deploy(Versioned, "n3")

    for _ in range(50):
        cluster.request("n1", "submit", b"x" * 200)
    cluster.run(5)

    assert cluster.server("n3").raft.log_size < 3000
    assert cluster.state("n3").commands == []


def test_many_digests_take_turns_and_changed_ones_go_first(monkeypatch):
    cluster, checks = Deployment(Digested, count=2, digest_interval=1), Counter()
    names = [f"part{number}" for number in range(100)]
    monkeypatch.setattr(Applier, "start_digest", lambda _, name, __: checks.update([name]) or b"")
    applier = cluster.server("n1").applier
    applier.digested.update(names)
    cluster.call("n1", "update", applier.status())

    cluster.run(15)
    assert [checks[name] for name in names] == [1] * 100  # five idle rounds
    for changed in names[-1:], names[-30:]:
        checks.clear()
        for _ in range(50):
            for name in changed:
                cluster.call("n1", "note_change", name)
            cluster.call("n1", "submit", b"a")
            cluster.run(0.2)
        assert checks[NAME] >= 2 * 7
        assert checks.total() - checks[NAME] <= 11 * 20
        assert min(checks[name] for name in changed) >= (7 if len(changed) == 1 else 3)
        assert len(checks) > 60


def test_a_background_digest_is_compared_and_its_cost_spaces_the_checks():
    cluster = Deployment(Digested, count=2)
    started = {}
    for name in ("n1", "n2"):
        applier = cluster.server(name).applier
        applier.__class__ = type(
            "Background",
            (Applier,),
            {"__slots__": (), "start_digest": lambda _, __, at: started.update({at: None})},
        )
    cluster.call("n1", "set_digest_interval", 1.0)
    assert cluster.run_until(lambda: bool(started), 5, every=0.05)
    cluster.run(2)

    for name in ("n1", "n2"):
        cluster.call(name, "report_digest", NAME, *started, name.encode())
    cluster.run(30)

    assert [event.server for event in cluster.events(DigestMismatch, at="n2")] == [None]
    assert len(started) == 1
    assert cluster.run_until(lambda: len(started) == 2, 20)


def test_a_replayed_activation_halts_a_release_that_lacks_the_version():
    applier = Applier(Versioned(1, 2))

    with pytest.raises(CannotApply, match="needs application version 3"):
        applier.apply(1, control_entry(ACTIVATE, NAME, 3))

    assert (applier.index, applier.application.commands) == (0, [])


def test_a_halted_replica_applies_no_later_task():
    applier = Applier(Ledger())
    applier.halt(1, CannotApply("unknown"))

    results = applier.apply_entries(Entries.of([Entry(1, 1, b"\x01a")]))

    assert (results.values, applier.application.commands) == ([], [])


def test_a_server_cannot_be_promoted_before_it_has_published():
    cluster = Deployment(release(1, 2))
    cluster.run(5)

    assert cluster.server("n1").may_promote("n2")
    assert not cluster.server("n1").may_promote("n4")


def test_a_removed_server_stops_reporting():
    cluster = Deployment(Digested, digest_interval=100)
    server = cluster.server("n3")
    leader = cluster.server("n1").raft
    leader.reload(evolve(leader.config, forwarding=False), cluster.server("n1").now)
    cluster.call("n3", "report_digest", NAME, 1, b"")
    assert server._monitor.due < inf

    cluster.request("n1", "remove_server", "n3")
    cluster.run(5)

    assert server._monitor.due == inf


def test_an_activation_waits_for_a_transfer_and_for_a_new_member():
    cluster = Deployment(release(1, 2), count=2)
    cluster.run(5)
    leader, follower = cluster.server("n1"), cluster.server("n2")

    def support(server, high):
        server.applier.supported[NAME] = (1, high)
        cluster.call(server.raft.id, "update", server.applier.status())

    support(follower, 4)
    cluster.run(1)
    cluster.crash("n2")
    cluster.call("n1", "transfer", "n2")
    support(leader, 3)
    assert leader.next_timeout() <= leader.now + leader.raft.config.heartbeat_interval
    cluster.releases["n2"] = release(1, 4)
    cluster.restart("n2")
    cluster.run(10)
    assert cluster.version("n1") == 3

    if cluster.leading() != "n1":
        cluster.call("n2", "transfer", "n1")
    cluster.run(2)
    leader.change([AddLearner("n3")], leader.now)
    support(leader, 4)
    cluster.run(5)
    assert cluster.version("n1") == 3
