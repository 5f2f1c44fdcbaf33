"""`RemoteClient`s send to any server of a simulated cluster, under random faults.

The clients cancel some commands. Each server also has callers of its own, which share its window
and its link to the leader with the clients, and cancel some requests too.
"""

from contextlib import suppress
from functools import partial
from random import Random

import pytest

from raft import Config, ProposalDropped, RaftError
from raft.sessions import (
    Attempt,
    Close,
    RemoteClient,
    SessionRegistered,
    encode_reply,
    encode_request,
)
from raft.sessions.replies import SLOW_SERVER
from raft.statemachine import Applier, RequestCompleted, RequestFailed
from raft.testing import Cluster
from tests.raft.planted.planting import Bug, Edit
from tests.raft.statemachine.clients import Clients
from tests.raft.statemachine.support import Lagging, Ledger, inline
from tests.support.raft import callers

pytestmark = pytest.mark.simulation
TICK = 0.05


class World:
    """Half of the clients know all servers, and the others a balancer that picks any."""

    def __init__(self, seed):
        self.rng = rng = Random(seed)
        self.local = Clients()
        timeout = rng.choice((1.0, 5.0))
        settings = {"snapshot_entries": 4, "request_timeout": timeout, "membership_timeout": 2.0}
        self.cluster = cluster = Cluster(
            partial(rng.choice((inline, Lagging)), **settings),
            seed=seed,
            config=Config(trailing_entries=0, trailing_size_max=0),
            view=lambda server: server.raft,
            application=lambda: Applier(Ledger()),
            on_output=self.on_output,
            wire=True,
            trace=False,
        )
        cluster.start(3)
        cluster.conditions(loss=0.02, duplication=0.1, reordering=0.1)
        self.clients = [
            RemoteClient(
                names, rng=Random(rng.random()), request_timeout=limit, retry_timeout=retry
            )
            for names in (cluster.names, ["balancer"])
            for limit, retry in ((1.2, 1.2), (6, 6), (6, 0.3))
        ]
        self.loss = 0.03
        self.calls = {client: [] for client in self.clients}  # those whose reply is awaited
        self.redirects = 0
        self.impatient = callers.IMPATIENT
        self.in_transit, self.sessions, self.outcomes, self.served_by = [], [], {}, set()

    def carry(self, call, *arguments):
        if self.rng.random() >= self.loss:
            delay = self.rng.uniform(0, 3) * (self.rng.random() < self.loss)
            self.in_transit.append((self.cluster.now + delay, partial(call, *arguments)))

    def execute(self, client, attempt):
        cluster = self.cluster
        name = self.rng.choice(cluster.names) if attempt.server == "balancer" else attempt.server
        if name not in cluster.machines:
            client.receive(attempt, ConnectionRefusedError(), cluster.now)
            return
        options = {"context": (client, attempt), "forward": True}
        try:
            request = cluster.call(name, "execute", attempt.data, **options)
        except ProposalDropped as error:
            self.reply(name, client, attempt, error)
        else:
            if self.rng.random() < self.impatient / 2:  # The server sees the connection close.
                self.later(
                    lambda: name in cluster.machines and cluster.call(name, "cancel", request)
                )

    def later(self, action):
        callers.later(self.cluster, self.rng, action)

    def submit(self, client):
        self.outcomes[command := b"%d" % len(self.outcomes)] = None
        request = client.submit(command, self.cluster.now, context=command)
        if self.rng.random() < self.impatient:
            self.later(lambda: client.cancel(request, self.cluster.now))
        return command

    def on_output(self, name, event):
        self.local.on_output(name, event)
        if isinstance(event, RequestCompleted | RequestFailed) and type(event.context) is tuple:
            if isinstance(result := getattr(event, "result", None), SessionRegistered):
                assert result.session not in self.sessions, "a session is shared"
                self.sessions.append(result.session)
            elif type(result) is bytes:
                self.served_by.add("leader" if name == self.cluster.leader else "follower")
            self.reply(name, *event.context, event)

    def reply(self, name, client, attempt, outcome):
        data = encode_reply(attempt.data, outcome, self.cluster.machine(name).leader)
        self.redirects += SLOW_SERVER.encode() in data
        self.carry(self.deliver, client, attempt, data)

    def deliver(self, client, attempt, reply):
        if attempt in self.calls[client]:
            self.calls[client].remove(attempt)
            client.receive(attempt, reply, self.cluster.now)

    def abandon_calls(self, client):
        """An abandoned call may still reach its server, but its reply is lost."""
        self.calls[client] = [each for each in self.calls[client] if not client.abandon([each])]

    def disturb(self):
        cluster, rng = self.cluster, self.rng
        name, leader = rng.choice(cluster.names), cluster.leader
        self.repair()
        match rng.randrange(8):
            case 0:
                cluster.crash(name)
            case 1:
                cluster.partition([name], [each for each in cluster.names if each != name])
            case 2 | 3:
                cluster.set_sync(name, (0.3, 0.6))
            case 4 if leader not in (None, name):  # It hears the leader, but is not heard.
                cluster.cut(name, leader)
            case _ if leader not in (None, name):  # It forwards, but misses the results.
                cluster.cut(leader, name)

    def repair(self):
        self.cluster.heal()
        for name in self.cluster.names:
            self.cluster.set_sync(name, None)
            if name not in self.cluster.machines:
                self.cluster.restart(name)

    def expire_sessions(self):
        for session in self.sessions[-8:] if self.cluster.leader else ():
            self.cluster.call(self.cluster.leader, "execute", encode_request(Close(session)))

    def run(self, seconds, load):
        cluster = self.cluster
        for _ in range(round(seconds / TICK)):
            cluster.run(TICK)
            due = [call for at, call in self.in_transit if at <= cluster.now]
            self.in_transit = [each for each in self.in_transit if each[0] > cluster.now]
            for call in due:
                call()
            if self.rng.random() < load:
                with suppress(RaftError):
                    self.local.use(cluster, self.rng.choice(list(cluster.machines)), self.rng)
            for client in self.clients:
                if self.rng.random() < load:
                    self.submit(client)
                client.handle_timeout(cluster.now)
                self.abandon_calls(client)
                for output in iter(client.poll, None):
                    if isinstance(output, Attempt):
                        self.calls[client].append(output)
                        self.carry(self.execute, client, output)
                    else:
                        assert self.outcomes[output.context] is None, "a second outcome"
                        self.outcomes[output.context] = output.outcome

    def check_clients(self, within):
        """Let each client send commands without a pause, until each has a result for one."""
        commands, deadline = {client: [] for client in self.clients}, self.cluster.now + within
        while not all(
            any(isinstance(self.outcomes[command], bytes) for command in each)
            for each in commands.values()
        ):
            assert self.cluster.now < deadline, f"a client {callers.STUCK} in {within} s"
            for client, each in commands.items():
                each.append(self.submit(client))
            self.run(4 * TICK, load=0)


def play(seed):
    world = World(seed)
    for _ in range(16):
        world.run(world.rng.uniform(0.2, 1.5), load=0.1)
        if world.rng.random() < 0.4:
            world.expire_sessions()
        world.run(0.3, load=0.1)
        world.disturb()
    world.repair()
    world.cluster.conditions(loss=0)
    world.loss = world.impatient = 0
    world.check_clients(within=20.0)
    world.run(13, load=0)
    world.local.check_recovery(world.cluster, world.rng, within=10.0)
    calm = len(world.outcomes)
    world.clients = [each for number, each in enumerate(world.clients) if number % 3]
    world.run(1, load=0.2)
    world.run(6, load=0)

    ledger = world.cluster.machines[world.cluster.leader].machine.applier.application.commands
    assert len(set(ledger)) == len(ledger), "a false denial repeated a command"
    for command, outcome in world.outcomes.items():
        if isinstance(outcome, bytes):
            assert ledger[int(outcome) - 1] == command
        else:
            assert outcome.indeterminate or command not in ledger, "a false denial"
            assert int(command) < calm or outcome.code == "session_expired"
    world.local.check(world.cluster)
    for host in world.cluster.machines.values():
        assert host.machine._is_idle()
        assert host.machine._admission.count == 0
    assert world.served_by == {"leader", "follower"}
    return world


def test_each_command_takes_effect_at_most_once_and_is_never_falsely_denied(seed):
    play(seed)


def test_the_simulation_has_slow_servers_that_redirect():
    assert any(play(seed).redirects for seed in range(5))


def test_the_simulation_cancels_commands_before_and_after_they_are_sent():
    failures = [each for each in play(1).outcomes.values() if not isinstance(each, bytes)]

    assert {each.indeterminate for each in failures if each.code == "cancelled"} == {False, True}


def test_the_simulation_finds_a_server_that_misses_its_registration(monkeypatch):
    callers.miss_registrations(monkeypatch)

    with pytest.raises(AssertionError, match=callers.STUCK):
        list(map(play, range(20)))


@pytest.mark.parametrize(
    ("where", "before", "after", "finding"),
    [
        ("forwarded:_is_conclusive", " and not request.maybe_skipped", "", "a false denial"),
        (
            "proposals:Proposals._fail",
            "was_sent and",
            "type(request.key) is tuple and",
            "a false denial",
        ),
        (
            "forwarded:Forwarded._append",
            "self._rng.getrandbits(63)",
            "len(self._sent)",
            "a session is shared",
        ),
    ],
    ids=["skipped entry", "timeout", "no nonce"],
)
def test_the_simulation_finds_a_planted_bug(where, before, after, finding):
    edit = Edit(f"raft.statemachine.requests.{where}", before, after)
    with Bug(where, finding, (edit,), ()).planted(), pytest.raises(AssertionError, match=finding):
        list(map(play, range(20)))
