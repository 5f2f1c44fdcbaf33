"""Backups describe themselves, and a restored cluster mixes with no other."""

from collections import deque
from random import Random

import pytest

from raft import AddLearner, Config, Entries, Entry, ProposalDropped
from raft.codec import decode, encode
from raft.messages import AppendEntries, Heartbeat, TimeoutNow
from raft.sessions import Close, Register, Session, SessionExpired, encode_request
from raft.statemachine import (
    Applier,
    InlineStateMachine,
    ReplicatedStateMachine,
    Task,
    pump,
)
from raft.statemachine.control import CHECK, INITIAL_STATE, ORIGIN, control_entry
from raft.statemachine.state import SessionState
from raft.testing import SimulatedDisk
from raft.wal import StreamingStorage, WalStorage
from tests.raft.statemachine.support import Ledger


def ledger(*commands, kind=Ledger):
    application = kind()
    application.commands = list(commands)
    return application


class Servers:
    """Servers on a perfect network, of which "a" is elected first."""

    def __init__(self, applications, *, seed=1, config=None, **options):
        self.now, self.network, self.outcomes = 0.0, deque(), []
        options = {"now": 0.0, "initial": list(applications), **options}
        self.all = {
            name: InlineStateMachine(each, name, config or Config(), rng=Random(seed), **options)
            for name, each in applications.items()
        }
        self.run(0.1)
        self.all["a"].campaign(self.now)
        self.run(0.5)

    def run(self, seconds):
        for _ in range(int(seconds * 10)):
            self.now += 0.1
            self.network.append(("", b""))
            while self.network:
                to, data = self.network.popleft()
                if to in self.all:
                    self.all[to].receive(data, self.now)
                for server in [self.all[to]] if to in self.all else self.all.values():
                    send = lambda *sent: self.network.append(sent)  # noqa: E731
                    self.outcomes += pump(server, self.now, send, None)

    def ask(self, name, method, argument):
        context = object()
        getattr(self.all[name], method)(argument, self.now, context=context)
        self.run(0.3)
        return next((each for each in self.outcomes if each.context is context), None)

    def session(self):
        return Session(self.ask("a", "execute", encode_request(Register())).result.session)

    def commands(self, name):
        return self.all[name].applier.application.commands


# --- backups


class Versioned(Ledger):
    supported_versions = (1, 2)

    def apply(self, index, command, _version):
        return super().apply(index, command)

    def upgrade(self, _version):
        self.commands.append(b"migrated")


def backup_of(application):
    servers = Servers({"a": application})
    servers.ask("a", "submit", b"x")
    return servers.all["a"].applier.backup()


@pytest.mark.parametrize("size", [1, 7, 1000])
def test_a_backup_restores_its_state_and_version_from_chunks_of_any_size(size):
    backup = backup_of(Versioned())
    chunks = (backup[at : at + size] for at in range(0, len(backup), size))

    servers = Servers({"a": Versioned()}, initial_state=chunks)

    assert servers.commands("a") == [b"migrated", b"x"]
    assert servers.all["a"].applied_index > 1 << 32


def test_every_truncation_and_changed_byte_of_a_backup_is_refused():
    backup = backup_of(Ledger())
    for at in range(16, len(backup)):
        for damaged in (backup[:at], backup[:at] + bytes([backup[at] ^ 1]) + backup[at + 1 :]):
            with pytest.raises(ValueError, match=r"truncated or damaged|backup's version"):
                Servers({"a": Ledger()}, initial_state=damaged)


def test_a_backup_of_another_version_is_refused():
    backup = backup_of(Versioned())

    with pytest.raises(ValueError, match=r"the backup's version must be .* from 1 to 1, not 2"):
        Servers({"a": Ledger()}, initial_state=backup)
    with pytest.raises(ValueError, match="the backup has version 2, not 1"):
        Servers({"a": Versioned()}, initial_state=backup, initial_version=1)


def test_a_server_without_state_has_no_backup():
    with pytest.raises(ValueError, match="no state to back up"):
        Applier(Ledger()).backup()


# --- origins


@pytest.mark.parametrize("options", [{}, {"initial_state": b""}])
def test_a_session_of_an_earlier_cluster_has_expired(options):
    alice = Servers({"a": Ledger()}, **options).session()
    servers = Servers({"a": Ledger()}, seed=2, **options)
    bob = servers.session()
    assert servers.ask("a", "execute", bob.command(b"bob")[1]).result == b"1"

    for request in (alice.command(b"alice")[1], encode_request(Close(alice.id))):
        outcome = servers.ask("a", "execute", request).result
        assert (type(outcome), outcome.session) == (SessionExpired, alice.id)
    assert servers.ask("a", "execute", bob.again(1)).result == b"1"


def test_a_session_outlives_its_leader():
    servers = Servers({name: Ledger() for name in "abc"})
    session = servers.session()
    servers.ask("a", "execute", session.command(b"x")[1])
    servers.all["a"].transfer("b", servers.now)
    servers.run(0.5)

    assert servers.ask("b", "execute", session.again(1)).result == b"1"


def test_a_server_of_an_earlier_restore_is_rejected():
    first, second = (
        Servers({name: Ledger() for name in "abc"}, seed=seed, initial_state=b"backup")
        for seed in (1, 2)
    )
    first.ask("a", "submit", b"first")
    second.ask("a", "submit", b"second")

    second.all["c"] = first.all["c"]
    second.run(1.0)

    assert not hasattr(second.ask("c", "query", b""), "result")
    assert second.all["c"].raft.stats.rejected["another cluster"]
    assert second.ask("b", "submit", b"more").result == b"3"


def append(origin, prev, *entries):
    message = AppendEntries("b", "a", 3, *prev, Entries.of(entries), 0)
    message.origin = origin
    return message


@pytest.mark.parametrize(
    ("message", "is_foreign"),
    [
        (append(8, (2, 2)), True),
        (append(8, (1, 1), Entry(2, 2, b"")), True),
        (Heartbeat("b", "a", 3, 2, origin=8), True),
        (append(7, (2, 2)), False),
        (append(8, (2, 3)), False),
        (append(8, (1, 1)), False),
        (append(8, (1, 1), Entry(3, 2, b"")), False),
        (Heartbeat("b", "a", 3, 1, origin=8), False),
    ],
)
def test_an_uncommitted_origin_may_be_replaced_but_not_continued(message, is_foreign):
    server = InlineStateMachine(Ledger(), "b", rng=Random(1), now=0.0, initial=list("abc"))
    server.receive(append(7, (1, 1), Entry(2, 2, control_entry(CHECK, ORIGIN, ["7"]))), 0.0)

    server.receive(message, 0.0)

    assert bool(server.raft.stats.rejected.get("another cluster")) == is_foreign


@pytest.mark.parametrize("message", [Heartbeat("b", "a", 3, 1), TimeoutNow("b", "a", 3)])
def test_the_codec_carries_the_origin(message):
    message.cluster_id, message.origin = "id", 1 << 52

    assert decode(encode(message)).origin == 1 << 52


def test_sessions_wait_until_a_streamed_snapshot_has_revealed_the_origin():
    log, files = SimulatedDisk(Random(1)), SimulatedDisk(Random(1))
    storage = StreamingStorage(WalStorage(log, log_id=bytes(16)), files)
    options = {"rng": Random(1), "now": 0.0, "initial": ["a"]}
    server = InlineStateMachine(
        Ledger(), "a", stored=storage.load(), snapshots=storage.snapshots, **options
    )
    for now in (0.0, 2.0):
        pump(server, now, print, storage)
    server.execute(encode_request(Register()), 2.0)
    session = Session(pump(server, 2.0, print, storage)[0].result.session)
    server.take_snapshot(2.0)
    pump(server, 2.0, print, storage)
    server, tasks = ReplicatedStateMachine("a", stored=storage.load(), **options), []
    for now in (0.0, 2.0):
        pump(server, now, print, storage, handle=tasks.append)

    with pytest.raises(ProposalDropped, match="still being restored"):
        server.execute(session.command(b"x")[1], 2.0)

    applier = Applier(Ledger(), storage.snapshots)

    def run(output):
        if isinstance(output, Task):
            server.finished(output, applier.run(output), 2.0)

    for task in tasks:
        run(task)
    server.execute(session.again(1), 2.0)
    assert pump(server, 2.0, print, storage, handle=run)[0].result == b"1"


# --- preloaded data

LARGE = bytes(1 << 20) + b"x"


class Digested(Ledger):
    def state_digest(self):
        return b"equal"


class Durable(Ledger):
    def save_checkpoint(self, checkpoint):
        pass

    def load_checkpoint(self):
        return None


class WithoutSnapshots(Ledger):
    def snapshot(self):
        raise NotImplementedError


@pytest.mark.parametrize("own", [(), (b"other",)])
def test_a_first_server_adopts_the_preloaded_data_of_the_leader(own):
    servers = Servers({"a": ledger(b"data"), "b": ledger(*own)})

    assert servers.ask("b", "submit", b"x").result == b"2"
    assert servers.commands("b") == [b"data", b"x"]


@pytest.mark.parametrize(
    ("leader", "own", "kind"),
    [(b"", bytes(100), Ledger), (b"", b"row", Durable), (LARGE, b"small", Ledger)],
    ids=["more data", "more durable data", "too large for the log"],
)
def test_a_first_server_that_cannot_adopt_the_data_halts_and_keeps_its_own(leader, own, kind):
    servers = Servers({"a": ledger(leader, kind=kind), "b": ledger(own, kind=kind)})

    assert "started with other data" in servers.ask("b", "query", b"").reason
    assert servers.commands("b") == [own]


@pytest.mark.parametrize(
    ("kind", "own"), [(Ledger, b""), (Digested, b"y"), (WithoutSnapshots, b"y")]
)
def test_large_preloaded_data_is_accepted_unless_it_is_known_to_differ(kind, own):
    servers = Servers({"a": ledger(LARGE, kind=kind), "b": ledger(LARGE + own, kind=kind)})

    assert servers.ask("b", "query", b"").result == 1


def test_a_leader_with_a_slow_application_compares_the_data_after_its_election():
    options = {"rng": Random(1), "now": 0.0, "initial": ["a", "b"]}
    leader, applier = ReplicatedStateMachine("a", **options), Applier(ledger(b"data"))
    follower, tasks = InlineStateMachine(Ledger(), "b", **options), deque()

    def exchange(now=0.0):
        for _ in range(10):
            pump(
                leader, now, lambda _, data: follower.receive(data, now), None, handle=tasks.append
            )
            pump(follower, now, lambda _, data: leader.receive(data, now), None)

    exchange()
    leader.campaign(0.0)
    exchange()
    assert (leader.raft.leader, follower.problem) == ("a", "")
    for task in [each for each in tasks if isinstance(each, Task)]:
        leader.finished(task, applier.run(task), 0.0)
    exchange()

    assert "started with other data" in follower.problem


def test_a_server_that_has_not_seen_the_bootstrap_compares_only_before_any_command():
    applier = Applier(ledger(b"own"))

    applier.apply(5, control_entry(INITIAL_STATE, [b"digest"], False))
    assert applier.application.commands == [b"own"]
    applier.apply(6, control_entry(INITIAL_STATE, [b"digest"], b"leader's"))
    assert applier.application.commands == [b"leader's"]


def test_a_replica_that_needs_no_origin_gets_none():
    status, sent, tasks = SessionState().status(), [], []
    server = ReplicatedStateMachine("a", rng=Random(1), now=0.0, initial=["a"], status=status)
    for now in (0.0, 2.0):
        pump(server, now, print, None, handle=tasks.append)
    request = Session(7).command(b"x")[1]

    server.execute(request, 2.0)
    server.change([AddLearner("b")], 2.0)
    pump(server, 2.0, lambda _, data: sent.append(decode(data)), None, handle=tasks.append)

    [(_, entry)] = server.raft.entries(1, 9).commands()
    assert entry.endswith(request)
    assert {message.origin for message in sent} == {0}
