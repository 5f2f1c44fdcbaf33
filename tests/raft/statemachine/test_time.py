"""The cluster's time, and deadlines that fire through the log."""

from math import inf, nan
from random import Random
from types import SimpleNamespace

import pytest

from raft import Config, Configuration
from raft.sessions import ClientSession, Register, encode_request
from raft.statemachine import Applier, InlineStateMachine, Settings
from raft.statemachine.replicated.clock import STAMP, Clock, stamp
from tests.raft.statemachine.timed import Deferred, Durable, Hosts, Leases, Untimed, Upgraded


def near(seconds):
    return pytest.approx(seconds, abs=1e-6)


def holders(hosts):
    return "".join(name for name in hosts.servers if hosts.application(name).deadlines)


def test_time_follows_the_leaders_clock_whichever_server_takes_the_command():
    hosts = Hosts()
    for name in "abcab":
        assert hosts.submit(name, b"x") == near(hosts.now)
        hosts.run(0.5)
    assert len({hosts.application(name).snapshot() for name in "abc"}) == 1
    assert hosts.servers["c"].applier.time == near(hosts.now - 0.5)


@pytest.mark.parametrize("kind", [InlineStateMachine, Deferred])
def test_a_deadline_costs_one_entry_and_idle_time_costs_none(kind):
    hosts = Hosts(kind=kind)
    hosts.submit("b", b"lock 2")
    last = hosts.servers["a"].raft.last_index
    hosts.run(1.9)
    assert holders(hosts) == "abc"
    hosts.run(0.3)
    assert not holders(hosts)
    hosts.run(3.0)
    assert hosts.servers["a"].raft.last_index == last + 1


def test_a_renewal_that_precedes_the_deadlines_entry_prevents_the_call():
    hosts = Hosts(kind=Deferred)
    hosts.submit("b", b"lock 1")
    hosts.run(0.2)
    leader = hosts.servers["a"]
    leader.is_stalled, last = True, leader.raft.last_index
    hosts.submit("b", b"lock 3")
    hosts.run(2.0)
    assert (leader.raft.last_index, holders(hosts)) == (last + 2, "abc")
    leader.is_stalled = False
    hosts.run(1.3)
    assert not holders(hosts)


def test_a_deadline_that_stays_due_fires_again_after_a_pause():
    hosts = Hosts(names="a")
    hosts.submit("a", b"x -1")
    hosts.submit("a", b"y -1")
    hosts.call("a", "submit", b"z -1")
    assert list(hosts.application("a").deadlines) == ["y", "z"]
    hosts.run(0.1)
    assert not holders(hosts)


def test_a_deadline_in_the_past_is_due_now():
    hosts = Hosts(names="a")
    hosts.submit("a", b"x -1")
    assert hosts.servers["a"].next_timeout() == hosts.clock("a")


def test_a_deadline_fires_after_a_failed_leadership_transfer():
    hosts = Hosts()
    hosts.submit("a", b"lock 0.2")
    del hosts.servers["c"]
    hosts.call("a", "transfer", "c")
    hosts.run(2.5)
    assert not holders(hosts)


@pytest.mark.parametrize("source", ["log", "snapshot", "file", "checkpoint"])
def test_time_stops_while_the_cluster_is_down(source):
    hosts = Hosts(Durable if source == "checkpoint" else Leases, streaming=source == "file")
    hosts.submit("b", b"lock 2")
    hosts.run(1.0)
    before = hosts.submit("b", b"x")
    for name in "abc" if source in ("snapshot", "file") else "":
        hosts.request(name, "take_snapshot")
    hosts.now += 1000.0
    for name in "abc":
        saved = getattr(hosts.application(name), "saved", None)
        hosts.start(name, Durable(saved) if saved else Leases())
    while not hosts.servers["a"].raft.leader:
        hosts.run(0.05)

    hosts.run(0.9)
    assert holders(hosts) == "abc"
    hosts.run(0.2)
    assert not holders(hosts)
    assert hosts.submit("c", b"x") == pytest.approx(before + 1.1, abs=0.06)


def test_a_complete_checkpoint_has_the_time():
    hosts = Hosts(Durable, "a")
    hosts.start("a", Durable(hosts.application("a").saved))
    hosts.run(3.0)
    time = hosts.submit("a", b"x")
    hosts.start("a", Durable(hosts.application("a").saved))
    hosts.run(3.0)  # The first checkpoint after a start is complete.

    assert Applier(Durable(hosts.application("a").saved)).time == time > 0


def test_only_one_entry_for_deadlines_is_in_flight():
    hosts = Hosts()
    hosts.submit("a", b"lock 0.1")
    leader, hosts.isolated = hosts.servers["a"], {"a"}
    last = leader.raft.last_index
    for _ in range(3):
        hosts.run(0.2)
        hosts.call("a", "update", leader.applier.status())

    assert leader.raft.last_index == last + 1


def test_a_restore_continues_from_the_last_entry_of_the_backup():
    old = Hosts(kind=Deferred)
    old.submit("a", b"short 1")
    old.run(0.2)
    old.servers["c"].is_stalled = True
    old.run(1.0)
    time = old.submit("b", b"long 2")
    old.run(0.2)
    for name in "ac":
        backup = old.servers[name].applier.backup()
        new = Hosts(initial_state=backup, seed=2)

        assert new.application("b").snapshot() == old.application("a").snapshot()
        assert new.submit("b", b"x") == near(time + new.now)
        new.run(1.8)
        assert not holders(new)
    with pytest.raises(ValueError, match="the backup's cluster keeps time"):
        Hosts(Untimed, initial_state=backup)


@pytest.mark.parametrize("base", [Leases, Untimed])
def test_restore_receives_the_time_if_it_has_that_parameter(base):
    class Restoring(base):
        def restore(self, data, now=None):
            self.restored_at = now

    hosts = Hosts(Restoring, "a")
    time = hosts.submit("a", b"x")
    hosts.request("a", "take_snapshot")
    hosts.start("a", Restoring())
    assert hosts.application("a").restored_at == time


def test_a_plain_snapshot_starts_at_time_zero():
    hosts = Hosts(initial_state=b'[{"lock": 1.0}, []]')
    hosts.run(0.6)
    assert holders(hosts) == "abc"
    hosts.run(0.2)
    assert not holders(hosts)


def test_client_sessions_and_internal_commands_get_the_time():
    hosts = Hosts()
    session = hosts.request("a", "execute", encode_request(Register())).result.session
    _, request = ClientSession(session).command(b"x")
    for _ in range(2):
        assert float(hosts.request("a", "execute", request).result) == near(0.3)
        hosts.run(0.5)
    hosts.call("a", "propose_internal", b"y")
    hosts.run(0.2)
    assert hosts.application("b").history == [["x", near(0.3)], ["y", near(1.3)]]


def test_a_witness_compacts_its_log_and_restarts():
    members = Configuration(voters=list("abc"), witnesses=["c"])
    hosts = Hosts(initial=members, settings=Settings(snapshot_entries=2))
    hosts.submit("b", b"lock 1")
    assert hosts.servers["c"].raft.snapshot is not None
    hosts.start("c", Leases())
    del hosts.servers["b"]
    hosts.run(1.2)
    assert (holders(hosts), hosts.servers["c"].problem) == ("", "")


def test_a_new_server_gets_the_time_from_a_snapshot():
    hosts = Hosts()
    hosts.submit("a", b"x")
    hosts.call("a", "transfer", "b")
    hosts.run(0.5)
    hosts.submit("a", b"x")
    hosts.start("d", Leases(), initial=())
    hosts.request("a", "add_server", "d")
    assert hosts.submit("d", b"x") == hosts.servers["b"].applier.time == near(hosts.now)


def test_a_quiescent_leader_wakes_at_the_deadline():
    hosts = Hosts(config=Config(quiescence=True))
    hosts.submit("b", b"lock 30")
    assert hosts.call("a", "quiesce")
    hosts.run(0.1)
    sent = hosts.messages
    hosts.run(29.8)
    assert hosts.messages == sent
    hosts.run(0.3)
    assert not holders(hosts)
    assert hosts.call("a", "quiesce")
    hosts.run(5.0)
    assert hosts.submit("b", b"x") == near(hosts.now)


def test_an_existing_cluster_gets_time_with_a_new_version():
    hosts = Hosts(Untimed)
    assert hosts.submit("b", b"x") is None
    for name in "bc":
        hosts.start(name, Upgraded())
        assert hosts.submit(name, b"x") == 0.0
    hosts.start("a", Upgraded())
    while not hosts.servers["a"].control.has_time:
        hosts.run(0.05)
    hosts.run(1.0)
    assert hosts.submit("c", b"x") == pytest.approx(1.0, abs=0.06)
    hosts.request("c", "take_snapshot")
    hosts.start("c", Upgraded())
    assert hosts.servers["c"].control.active == {"application": 2}


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize(
    ("right", "wrong", "reason"),
    [(Untimed, Leases, "add a version"), (Leases, Untimed, "does not ask for it")],
)
def test_a_server_that_disagrees_about_time_halts_alone(right, wrong, reason, has_snapshot):
    hosts = Hosts(right)
    hosts.submit("a", b"x")
    if has_snapshot:
        hosts.request("c", "take_snapshot")
    hosts.start("c", wrong(), kind=Deferred)
    hosts.servers["c"].is_stalled = True
    hosts.call("a", "transfer", "c")
    hosts.run(0.5)
    assert hosts.servers["a"].raft.leader == "c"
    hosts.servers["c"].is_stalled = False
    hosts.run(0.5)

    assert reason in hosts.servers["c"].problem
    hosts.submit("a", b"x")
    hosts.start("c", right())
    hosts.submit("c", b"x")
    assert hosts.application("c").history == hosts.application("a").history


def test_methods_alone_do_not_ask_for_time():
    hosts = Hosts(Untimed, initial_state=b'[{"lock": 0.0}, []]')
    assert hosts.submit("b", b"x") is None
    hosts.run(1.0)
    assert holders(hosts) == "abc"
    assert all(each < STAMP for each in hosts.servers["a"].raft.entries(1, 99).payloads)


def test_expire_receives_the_version_if_it_has_that_parameter():
    class Versioned(Upgraded):
        supported_versions = (2, 3)

        def expire(self, index, now, version):
            self.deadlines = {version: inf}

    hosts = Hosts(Versioned)
    hosts.submit("b", b"lock 0.1")
    hosts.run(0.3)
    assert hosts.application("c").deadlines == {3: inf}


@pytest.mark.parametrize(
    ("attributes", "error", "message"),
    [
        ({"time_from_version": 2}, ValueError, "highest supported version, 1, not 2"),
        ({"time_from_version": True}, ValueError, "not True"),
        ({"expire": None}, TypeError, "a method `expire`"),
        ({"expire": lambda self, now: None}, TypeError, r"expire\(index, now\)"),
        ({"apply": lambda self, index, command: b""}, TypeError, r"apply\(index, command, now\)"),
    ],
)
def test_a_wrong_declaration_is_refused(attributes, error, message):
    with pytest.raises(error, match=message):
        Applier(type("Wrong", (Leases,), attributes)())


@pytest.mark.parametrize("deadline", ["noon", nan])
def test_a_deadline_must_be_a_number(deadline):
    with pytest.raises(TypeError, match="must return seconds or None"):
        Hosts(type("Wrong", (Leases,), {"next_deadline": lambda self: deadline}))


@pytest.mark.parametrize("entry", [STAMP, stamp(1, nan), stamp(1, inf), stamp(1, -1.0)])
def test_an_invalid_timestamp_leaves_the_time_unchanged(entry):
    clock = Clock(5.0)
    assert (clock.advance(entry), clock.now) == (b"", 5.0)


@pytest.mark.slow
def test_no_lease_ends_early_under_random_faults(seed):
    rng, submitted, first_applied = Random(seed), {}, {}

    class Observed(Leases):
        def apply(self, index, command, now):
            first_applied.setdefault(command.decode().split()[0], hosts.now)
            return super().apply(index, command, now=now)

        def expire(self, index, now):
            super().expire(index, now)
            at, ttl = submitted[self.history[-1][0][1:]]
            assert hosts.now >= at + ttl

    class ObservedDurable(Observed, Durable):
        pass

    kind, is_durable = rng.choice([InlineStateMachine, Deferred]), rng.random() < 0.5
    options = {"settings": Settings(snapshot_bytes=400), "config": Config(trailing_entries=2)}
    hosts = Hosts(ObservedDurable if is_durable else Observed, seed=seed, kind=kind, **options)
    for step in range(80):
        name, roll = rng.choice("abc"), rng.random()
        if roll < 0.12:
            old = hosts.application(name)
            hosts.start(name, ObservedDurable(old.saved) if is_durable else Observed())
        elif roll < 0.3:
            hosts.isolated = set(rng.sample("abc", rng.choice([0, 0, 1, 1, 2])))
        elif roll < 0.4:
            hosts.servers[name].is_stalled = rng.random() < 0.4
        else:
            submitted[f"k{step}"] = hosts.now, (ttl := rng.uniform(0, 4))
            hosts.call(name, "submit", f"k{step} {ttl}".encode())
        hosts.run(rng.choice([0, 0.1, 0.5, 1.5]))
    hosts.isolated = set()
    for server in hosts.servers.values():
        server.is_stalled = False
    hosts.run(20.0)

    history = hosts.application("a").history
    assert history == hosts.application("b").history == hosts.application("c").history != []
    assert history == sorted(history, key=lambda event: event[1])
    assert not holders(hosts)
    grants = [(name, time) for name, time in history if name in submitted]
    for position, (first, start) in enumerate(grants):
        for second, end in grants[position:]:
            assert end - start <= first_applied[second] - submitted[first][0] + 1e-6


def test_an_application_that_needs_the_time_must_ask_for_it():
    def make(apply):
        return Applier(SimpleNamespace(apply=apply, snapshot=bytes, restore=len))

    with pytest.raises(TypeError, match="set `time_from_version`"):
        make(lambda index, command, *, now: None)
    with pytest.raises(TypeError, match="set `time_from_version`"):
        make(lambda index, command, now: None)
    assert make(lambda now, command: None).time == 0


@pytest.mark.parametrize("apply", [lambda i, c, now: None, lambda i, c, now=0.0: None])
def test_now_in_place_of_the_version_is_refused(apply):
    others = {"snapshot": bytes, "restore": len, "supported_versions": (1, 2)}
    with pytest.raises(TypeError, match="would receive the version as `now`"):
        Applier(SimpleNamespace(apply=apply, **others))


@pytest.mark.parametrize(
    ("apply", "versions"),
    [
        (lambda index, command, now=0.0: None, {}),
        (lambda index, command, *, now=None: None, {}),
        (lambda index, command, version, now=0.0: None, {"supported_versions": (1, 2)}),
    ],
)
def test_now_that_always_has_its_default_is_refused(apply, versions):
    members = {"apply": apply, "snapshot": bytes, "restore": len, **versions}
    with pytest.raises(TypeError, match=r"never passes `now` to `SimpleNamespace\.apply`"):
        Applier(SimpleNamespace(**members))
    assert Applier(SimpleNamespace(**members, time_from_version=None)).time == 0


def test_deadlines_without_a_declaration_are_refused():
    methods = dict.fromkeys(("apply", "snapshot", "restore", "next_deadline", "expire"), print)
    with pytest.raises(TypeError, match=r"never calls `SimpleNamespace\.expire`"):
        Applier(SimpleNamespace(**methods))
