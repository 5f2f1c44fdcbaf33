"""Backups describe themselves, and a restored cluster mixes with no other."""

from collections import deque
from contextlib import nullcontext
from hashlib import blake2b
from random import Random

import msgpack
import pytest

from raft import AddLearner, Config, Configuration, Entries, Entry, ProposalDropped, Raft, Stored
from raft.codec import decode, encode
from raft.messages import AppendEntries, Heartbeat, TimeoutNow
from raft.sessions import ClientSession, Close, Command, Register, SessionExpired, encode_request
from raft.statemachine import (
    Applier,
    Extended,
    InlineStateMachine,
    MemoryStorage,
    ReplicatedStateMachine,
    Restore,
    Settings,
    Task,
    pump,
)
from raft.statemachine.replicated.backups import read_backup
from raft.statemachine.replicated.control import (
    ACTIVATE,
    CHECK,
    INITIAL_STATE,
    ORIGIN,
    control_entry,
)
from raft.statemachine.replicated.state import INTERNAL, CannotApply, SessionState, request_entry
from raft.statemachine.replicated.tail import LogTail
from raft.stored import HardState, Snapshot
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
        return ClientSession(self.ask("a", "execute", encode_request(Register())).result.session)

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
    backup = survivor(INTERNAL + b"x").applier.backup()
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


def test_a_backup_without_members_is_restored():
    header = msgpack.packb((1, 1, 5, "id"))
    digest = blake2b(header + b"x", digest_size=16).digest()
    backup = b"\x89raft backup\r\n\x1a\n" + len(header).to_bytes(2) + header + b"x" + digest

    assert Servers({"a": Ledger()}, initial_state=backup).commands("a") == [b"x"]


@pytest.mark.parametrize(
    "damage", [(b"\x91\xc4\x02", b"\x91\xd9\x02"), (b"\x93\xa1a", b"\x93\xcc\x01")]
)
def test_a_backup_with_a_command_or_a_member_of_another_type_is_refused(damage):
    backup = survivor(INTERNAL + b"x").applier.backup()

    with pytest.raises(ValueError, match="damaged"):
        read_backup(iter([backup.replace(*damage)]))


# --- commands that are not applied


def survivor(*payloads, application=None, commit=0):
    """Return a follower that holds `payloads` from index 2 on, and hears no more of its leader."""
    server = InlineStateMachine(
        application or Ledger(), "b", rng=Random(1), now=0.0, initial=list("abc")
    )
    entries = Entries.of(Entry(2, index, each) for index, each in enumerate(payloads, 2))
    server.receive(AppendEntries("b", "a", 2, 1, 1, entries, commit), 0.0)
    pump(server, 0.0, lambda *_: None, None)
    return server


def test_a_backup_includes_the_commands_that_are_not_known_to_be_committed():
    requests = [Register(), *(Command(2, serial, 1, b"%d" % serial) for serial in (1, 1, 2, 2))]
    requests.append(Command(9, 1, 1, b"expired"))
    entries = [request_entry(encode_request(each), 0) for each in requests]
    server = survivor(*entries, INTERNAL + b"tick", commit=3)

    servers = Servers({name: Ledger() for name in "abc"}, initial_state=server.applier.backup())

    assert server.applier.application.commands == [b"1"]
    assert [servers.commands(name) for name in "abc"] == [[b"1", b"2", b"tick"]] * 3
    assert servers.all["c"].control.origin


def test_a_backup_includes_the_activation_of_a_version_between_its_commands():
    activation = control_entry(ACTIVATE, "application", 2)
    server = survivor(INTERNAL + b"old", activation, INTERNAL + b"new", application=Versioned())

    servers = Servers({"a": Versioned()}, initial_state=server.applier.backup())

    assert servers.commands("a") == [b"old", b"migrated", b"new"]


def test_a_backup_omits_the_commands_that_a_later_leader_has_replaced():
    server = survivor(*(INTERNAL + each for each in (b"kept", b"lost", b"lost too")))
    entries = Entries.of([Entry(3, 3, INTERNAL + b"new")])
    server.receive(AppendEntries("b", "c", 3, 2, 2, entries, 0), 0.0)
    pump(server, 0.0, lambda *_: None, None)

    servers = Servers({"a": Ledger()}, initial_state=server.applier.backup())

    assert servers.commands("a") == [b"kept", b"new"]


def test_first_servers_whose_backups_differ_in_a_command_form_no_cluster():
    options = {"rng": Random(1), "now": 0.0, "initial": ["a", "b"]}
    backups = [survivor(INTERNAL + each).applier.backup() for each in (b"x", b"y")]

    a, b = (InlineStateMachine(Ledger(), "a", initial_state=each, **options) for each in backups)

    assert a.raft.cluster_id != b.raft.cluster_id


def restarted(*payloads):
    members = Configuration(voters=list("abc"), cluster_id="id")
    applier = Applier(Ledger())
    applier.index = 5
    entries = Entries.of(Entry(2, index, each) for index, each in enumerate(payloads, 6))
    snapshot = Snapshot(5, 2, members, 1, applier.snapshot())
    return Stored(hard_state=HardState(2, None, 5), snapshot=snapshot, entries=entries)


def test_an_applier_on_another_thread_backs_up_the_log_after_a_restart():
    stored, applier, tasks = restarted(INTERNAL + b"x"), Applier(Ledger()), []
    server = ReplicatedStateMachine("b", rng=Random(1), now=0.0, stored=stored)
    pump(server, 0.0, print, None, handle=tasks.append)
    applier.run(next(each for each in tasks if isinstance(each, Task)))

    assert Servers({"a": Ledger()}, initial_state=applier.backup()).commands("a") == [b"x"]


def test_a_durable_application_backs_up_the_log_before_its_first_task():
    class Saved(Ledger):
        checkpoint = None

        def save_checkpoint(self, checkpoint):
            self.checkpoint = checkpoint

        def load_checkpoint(self):
            return self.checkpoint

    options = {"rng": Random(1), "now": 0.0, "stored": restarted(INTERNAL + b"x")}
    pump(InlineStateMachine(application := Saved(), "b", **options), 0.0, print, None)

    backup = InlineStateMachine(application, "b", **options).applier.backup()

    header = read_backup(iter([backup]))[0]
    assert (header.cluster_id, header.commands) == ("id", (INTERNAL + b"x",))


def test_a_backup_is_refused_if_the_log_cannot_be_included():
    with pytest.raises(ValueError, match="this release does not know"):
        survivor(b"\x10later").applier.backup()

    applier = survivor(INTERNAL + b"x").applier
    applier._tail = LogTail(restarted(b"after a snapshot").entries)
    with pytest.raises(ValueError, match="not restored its latest snapshot"):
        applier.backup()


def test_the_backup_of_a_server_with_other_preloaded_data_has_none_of_the_commands():
    entries = control_entry(INITIAL_STATE, [b"digest"], None), INTERNAL + b"x"
    server = survivor(*entries, application=ledger(b"own"), commit=3)

    assert Servers({"a": Ledger()}, initial_state=server.applier.backup()).commands("a") == [b"own"]


def test_first_commands_need_a_state():
    server = Raft("a", Config(), rng=Random(1), now=0.0)

    with pytest.raises(ValueError, match="need a state"):
        server.bootstrap(Configuration(voters=["a"]), 0.0, commands=[b"x"])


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


def test_a_session_id_that_equals_the_origin_has_expired():
    servers = Servers({"a": Ledger()})
    request = encode_request(Command(servers.all["a"].control.origin, 1, 1, b"x"))

    assert type(servers.ask("a", "execute", request).result) is SessionExpired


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


def test_a_first_leader_whose_origin_was_replaced_helps_to_elect_a_later_one():
    options = {"now": 0.0, "initial": list("abc")}
    servers = {
        name: InlineStateMachine(
            Ledger(), name, rng=Random(name), storage=MemoryStorage(), **options
        )
        for name in "abc"
    }
    network, now = deque(), 0.0

    def run(names, until):
        nonlocal now
        for _ in range(2000):
            now += 0.01
            for to, data in [network.popleft() for _ in range(len(network))]:
                if to in names:
                    servers[to].receive(data, now)
            for name in names:
                servers[name].pump(now, lambda *message: network.append(message))
            if until():
                return True
        return False

    run("abc", lambda: True)
    servers["a"].campaign(now)
    assert run("abc", lambda: servers["a"].raft.leader == "a")
    network.clear()
    assert run("bc", lambda: servers["b"].control.origin and servers["c"].control.origin)
    run("a", lambda: False)
    run("b", lambda: False)

    assert run("ab", lambda: servers["a"].raft.leader == "b")


@pytest.mark.parametrize("message", [Heartbeat("b", "a", 3, 1), TimeoutNow("b", "a", 3)])
def test_the_codec_carries_the_origin(message):
    message.cluster_id, message.origin = "id", 1 << 52

    assert decode(encode(message)).origin == 1 << 52


def test_sessions_and_messages_wait_until_a_streamed_snapshot_has_revealed_the_origin():
    log, files = SimulatedDisk(Random(1)), SimulatedDisk(Random(1))
    storage = StreamingStorage(WalStorage(log, log_id=bytes(16)), files)
    options = {"rng": Random(1), "now": 0.0, "initial": ["a"]}
    server = InlineStateMachine(
        Ledger(), "a", stored=storage.load(), snapshots=storage.snapshots, **options
    )
    for now in (0.0, 2.0):
        pump(server, now, print, storage)
    server.execute(encode_request(Register()), 2.0)
    session = ClientSession(pump(server, 2.0, print, storage)[0].result.session)
    server.take_snapshot(2.0)
    pump(server, 2.0, print, storage)
    server, tasks = ReplicatedStateMachine("a", stored=storage.load(), **options), []
    for now in (0.0, 2.0):
        pump(server, now, print, storage, handle=tasks.append)

    with pytest.raises(ProposalDropped, match="still being restored"):
        server.execute(session.command(b"x")[1], 2.0)
    server.receive(Heartbeat("a", "b", 9, 1, origin=8), 2.0)
    assert server.raft.leader == "a"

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
    [(b"", b"row", Ledger), (b"a row", b"b rows", Durable), (LARGE, b"small", Ledger)],
    ids=["more data", "more durable data", "too large for the log"],
)
def test_a_first_server_that_cannot_adopt_the_data_halts_and_keeps_its_own(leader, own, kind):
    servers = Servers({"a": ledger(leader, kind=kind), "b": ledger(own, kind=kind)})

    assert "started with other data" in servers.ask("b", "query", b"").reason
    assert servers.commands("b") == [own]


def restart(servers, name, application):
    old = servers.all[name].raft
    stored = Stored(
        hard_state=HardState(old.term, None, old.commit_index), entries=old.entries(1, 99)
    )
    servers.all[name] = InlineStateMachine(
        application, name, rng=Random(2), now=servers.now, stored=stored, initial=["a", "b"]
    )
    servers.run(0.5)


@pytest.mark.parametrize("kind", [Ledger, Durable])
def test_a_server_that_replays_its_log_adopts_the_logged_state_unless_it_is_durable(kind):
    servers = Servers({name: ledger(b"old", kind=kind) for name in "ab"})
    servers.ask("b", "submit", b"x")
    with pytest.warns(RuntimeWarning, match="is replaced") if kind is Ledger else nullcontext():
        restart(servers, "b", ledger(b"a later release's", kind=kind))

    assert ("started with other data" in servers.all["b"].problem) == (kind is Durable)
    assert servers.commands("b") == ([b"old", b"x"] if kind is Ledger else [b"a later release's"])


@pytest.mark.parametrize(("logged", "own"), [(0, 3), (10, 14), (100, 150), (1000, 1065)])
def test_a_halted_first_server_warns_when_a_restart_replaces_its_data(logged, own):
    servers = Servers({"a": ledger(b"a" * logged), "b": ledger(b"b" * own)})
    assert "started with other data" in servers.ask("b", "query", b"").reason

    with pytest.warns(RuntimeWarning, match=f"of {own} bytes is replaced .* of {logged} bytes"):
        restart(servers, "b", ledger(b"b" * own))
    assert servers.all["b"].application.snapshot() == b"a" * logged


@pytest.mark.parametrize(("logged", "own"), [(10, 13), (1000, 1064)])
def test_slightly_larger_data_is_replaced_without_a_halt_or_a_warning(logged, own):
    servers = Servers({"a": ledger(b"a" * logged), "b": ledger(b"b" * own)})
    assert servers.ask("b", "query", b"").result == 1

    restart(servers, "b", ledger(b"b" * own))
    assert servers.all["b"].application.snapshot() == b"a" * logged


class Formats(Ledger):
    """Has another snapshot format in each version."""

    def __init__(self, low, high):
        super().__init__()
        self.supported_versions = low, high

    def apply(self, index, command, version):
        return super().apply(index, command)

    def snapshot(self, version):
        return bytes([version]) + super().snapshot()

    def restore(self, data, version):
        assert data[0] == version
        super().restore(data[1:])


def extended(low, high):
    return Extended(Ledger(), Formats(low, high), from_version=2)


@pytest.mark.parametrize(("make", "needed"), [(Formats, 2), (extended, 1)])
def test_a_server_that_cannot_read_the_logged_state_halts(make, needed):
    servers = Servers({name: make(2, 3) for name in "ab"})
    restart(servers, "b", make(3, 3))

    assert f"the log needs application version {needed}," in servers.all["b"].problem


def test_the_logged_state_is_restored_with_its_own_version():
    applier = Applier(Formats(1, 2))
    applier.apply(2, control_entry(INITIAL_STATE, [b"digest"], Formats(2, 2).snapshot(2), 2))

    assert applier.halted is None


def test_a_restore_without_a_version_reads_the_logged_state_of_any_version():
    applier = Applier(Versioned())
    applier.apply(2, control_entry(INITIAL_STATE, [b"digest"], b"old", 3))

    assert applier.application.commands == [b"old"]


@pytest.mark.parametrize(
    ("low", "logged", "error"),
    [(2, (), CannotApply), (1, (), AssertionError), (2, (2,), AssertionError)],
)
def test_an_unreadable_state_halts_only_a_server_that_may_lack_its_version(low, logged, error):
    with pytest.raises(error):
        Applier(Formats(low, 2)).apply(2, control_entry(INITIAL_STATE, [b"x"], b"\0", *logged))


def test_a_server_that_joins_by_the_log_adopts_the_logged_state():
    servers = Servers({name: Ledger() for name in "ab"}, settings=Settings(starts_empty=True))
    servers.ask("b", "submit", b"x")
    later = ledger(b"a later release's")
    servers.all["c"] = InlineStateMachine(later, "c", rng=Random(2), now=servers.now)
    with pytest.warns(RuntimeWarning, match="is replaced"):
        servers.ask("a", "add_server", "c")

    assert servers.all["c"].raft.snapshot is None
    assert servers.ask("c", "query", b"").result == 1


def test_a_state_from_a_snapshot_is_not_kept_as_preloaded_data():
    source, applier = Applier(ledger(b"a later release's")), Applier(Ledger())
    source.index = 1
    applier.run(Restore(Snapshot(1, 1, Configuration(voters=["a", "b"]), 1, source.snapshot())))

    with pytest.warns(RuntimeWarning, match="is replaced"):
        applier.apply(2, control_entry(INITIAL_STATE, [b"digest"], b"old"))
    assert applier.application.commands == [b"old"]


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
    assert "`snapshot` must keep the old format" in follower.problem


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
    request = ClientSession(7).command(b"x")[1]

    server.execute(request, 2.0)
    server.change([AddLearner("b")], 2.0)
    pump(server, 2.0, lambda _, data: sent.append(decode(data)), None, handle=tasks.append)

    [(_, entry)] = server.raft.entries(1, 9).commands()
    assert entry.endswith(request)
    assert {message.origin for message in sent} == {0}
