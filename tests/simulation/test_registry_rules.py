"""The registry's own test passes the example, and finds each broken rule and planted bug."""

import inspect
from math import inf
from textwrap import dedent

import pytest
from attrs import evolve
from hypothesis import Phase, given, seed
from registry import catalogue
from registry import test_registry as example
from registry.agent import Agent
from registry.messages import Done, decode
from registry.server import Server

import kvstore as kv
from memberlist import MemberFailed
from memberlist.testing.strategies import fast_settings
from serfevents import Status

pytestmark = pytest.mark.simulation

STALE, MISSING = "an instance that has ended is listed", "a live instance is missing"


def search(number, count, *, restarts):
    @seed(number)
    @fast_settings(max_examples=count, phases=[Phase.generate], database=None)
    @given(example.faults())
    def run(scenario):
        cluster = example.Observed()
        example.check_catalogue(cluster, scenario)
        if restarts:
            example.check_restart(cluster)

    run()


def act_only_on_member_failed(patch):
    class Broken(Server):
        def handle_timeout(self, now):
            super().handle_timeout(now)
            for event in self.outputs:
                if isinstance(event, MemberFailed) and self.is_leader:
                    session = catalogue.session_of(self.gossip.events.member(event.node.name))
                    self.machine.submit(kv.encode_command(kv.SessionClose(session)), now)

    class Reaper(catalogue.Reaper):
        def ended(self, store, members, now):
            members = [
                evolve(each, status=Status.ALIVE) if each.status is Status.FAILED else each
                for each in members
            ]
            return super().ended(store, members, now)

    patch(example, "Server", Broken)
    patch(catalogue, "Reaper", Reaper)


def share_a_session_between_starts(patch):
    patch(catalogue, "session_of", lambda member: member.name)


def keep_unknown_agents(patch):
    patch(catalogue, "GRACE", inf)


def drop_unknown_agents_at_once(patch):
    patch(catalogue, "GRACE", 0)


def register_once(patch):
    class Broken(Agent):
        confirmed = frozenset()

        def handle_message(self, data, source, now):
            if isinstance(reply := decode(data), Done):
                self.confirmed |= {reply.id}
            super().handle_message(data, source, now)

        def send(self, name, data):
            if not (data.startswith(b"{") and decode(data).id in self.confirmed):
                super().send(name, data)

    patch(example, "Agent", Broken)


def test_the_example_passes(seed):
    search(seed, 4, restarts=True)


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (act_only_on_member_failed, STALE),
        (share_a_session_between_starts, STALE),
        (keep_unknown_agents, STALE),
        (drop_unknown_agents_at_once, "a registration was interrupted"),
        (register_once, MISSING),
    ],
)
def test_generated_scenarios_find_a_broken_rule(monkeypatch, mistake, message):
    mistake(monkeypatch.setattr)
    cluster = example.Registry()
    cluster.crash("n4")
    cluster.run(10)
    assert sorted(cluster.listed("web")) == ["n5:80", "n6:80"], "even a plain crash shows it"

    with pytest.raises(AssertionError, match=message):
        search(0, 25, restarts=mistake is drop_unknown_agents_at_once)


def faults():
    search(0, 25, restarts=False)


def changes():
    test = example.test_a_waiting_look_up_ends_at_a_change_or_else_after_its_wait
    moves = [("web", "n4:81"), ("web2", "n4:80"), ("web2", "n4:80"), ("web", None)]
    test.hypothesis.inner_test([(example.Call("n4", "register", each), "n2") for each in moves])


delays = example.test_a_delayed_registration_undoes_no_later_one
links = example.test_a_broken_link_to_any_server_delays_no_change
pauses = example.test_long_pauses_limit_the_traffic_but_delay_no_change
restarts = example.test_a_quick_restart_unlists_only_what_has_ended

# For each bug: the function, its text, the wrong text, and the test that must fail.
BUGS = {
    "a new address is ignored": (
        (catalogue, "next_command", "kv.Put(key, address.encode(), owner=session)"),
        "kv.Put(key, entry.value if entry else address.encode(), owner=session)",
        changes,
    ),
    "a prefix matches another service": ((catalogue, "prefix", '}/"'), '}"', changes),
    "a look-up skips its query": (
        (Server, "_begin", "self.machine.query(catch_up, now, context=(self._look_up,"),
        "return self._look_up(request, source, now); ((",
        faults,
    ),
    "a wait never ends": ((Server, "_look_up", "timeout=messages.WAIT"), "timeout=None", faults),
    "a wait ends at once": ((Server, "_look_up", ", revision, now"), ", -1, now", changes),
    "a wait sees any service": (
        (Server, "_look_up", "kv.Count(prefix)"),
        "kv.Count(catalogue.ROOT)",
        changes,
    ),
    "a wait misses a change": ((Server, "_look_up", "revision, now"), "2**40, now", changes),
    "a ranking outlasts a change": (
        (Server, "_list", "listing.index != index"),
        "False",
        changes,
    ),
    "a registration is confirmed before its write": (
        (Server, "_register", "if isinstance(command, kv.Txn) else"),
        "if True else",
        changes,
    ),
    "a withdrawal deletes the whole service": (
        (catalogue, "next_command", "kv.Delete(key)"),
        "kv.DeleteRange(prefix(request.service))",
        changes,
    ),
    "versions do not rise": ((Agent, "_renew", "version=self._version"), "version=0", delays),
    "an agent keeps to one server": ((Agent, "_send_round", "_turn += 1"), "_turn += 0", links),
    "a change waits for a long pause": (
        (Agent, "tick", "if self._unconfirmed"),
        "if False",
        pauses,
    ),
    "idle agents never slow down": ((Agent, "tick", "if self._unconfirmed"), "if True", pauses),
    "a refuted death is not repaired": (
        (Agent, "tick", "self._renew(set(self.registrations), now)"),
        "pass",
        pauses,
    ),
    "a new start gets no time": (
        (catalogue.Reaper, "ended", "HANDOVER if"),
        "0 if",
        restarts,
    ),
}


@pytest.mark.parametrize("bug", BUGS)
def test_a_planted_bug_is_found(monkeypatch, bug):
    (owner, name, right), wrong, test = BUGS[bug]
    function, defined = getattr(owner, name), {}
    source = dedent(inspect.getsource(function))
    assert source.count(right) == 1
    exec(source.replace(right, wrong), function.__globals__, defined)
    monkeypatch.setattr(owner, name, defined[name])

    with pytest.raises(AssertionError):
        test()
