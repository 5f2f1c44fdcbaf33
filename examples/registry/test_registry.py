"""Test the registry under faults: `python -m pytest examples/registry/test_registry.py`."""

from collections import defaultdict
from itertools import count
from random import Random
from types import SimpleNamespace
from unittest.mock import patch

from attrs import frozen
from hypothesis import example, given
from hypothesis import strategies as st
from registry import agent, member
from registry.agent import Agent
from registry.catalogue import GRACE, HANDOVER
from registry.client import Client
from registry.messages import WAIT, Deploy, Listing, Lookup, decode, encode
from registry.server import Server

from memberlist import MemberFailed, SendMessage
from memberlist.testing import Cluster
from memberlist.testing.strategies import Call, Crash, Restart, fast_settings, play, scenarios
from raft.testing import SimulatedDisk
from raft.wal import WalStorage

SERVERS, AGENTS = ["n1", "n2", "n3"], ["n4", "n5", "n6"]
SERVICES = ["web", "web2"]  # One name begins with the other.


def make(birth):
    if birth.name in SERVERS:
        storage = WalStorage(birth.disk, log_id=birth.rng.randbytes(16))
        return Server(birth.name, storage, rng=birth.rng, now=birth.now)
    return Agent(birth.name, rng=birth.rng, now=birth.now)


def long_pauses():
    """Make the agents of six members pause for as long as in a pool of 5,000."""
    return patch.object(agent, "REPEAT_RATE", agent.REPEAT_RATE * 6 / 5000)


class Registry(Cluster):
    """Three servers, three agents that have registered `web`, and a client."""

    def __init__(self, seed=1):
        super().__init__(
            make,
            seed=seed,
            by_name=True,
            disk=SimulatedDisk,
            view=lambda member: member.gossip.membership,
            check=False,  # of the gossip protocol's own invariants, which is slow
        )
        self.client = Client(SERVERS, rng=Random(seed))
        self.start(6, clocks=[days * 86_400.0 for days in (3, 0, 10, 1, 30, 5)])
        self.introduce()
        for name in AGENTS:
            self.call(name, "register", "web", f"{name}:80")
        self.run(8)

    def route(self, name, output):
        """Deliver each message together with its source, as UDP does."""
        if isinstance(output, SendMessage) and output.name == "client" and not self.loses():
            self.client.receive(output.data, name, self.now)
        super().route(name, output)

    def send(self, source, to, _method, args):
        super().send(source, to, "receive", (*args, source))

    def end_faults(self):
        """End the faults, as `Recover` does, but restart no agent: that hides a stale session."""
        self.run(0)  # A crash may be under way.
        self.heal()
        self.conditions(loss=0.0, duplication=0.0, reordering=0.0)
        for name in self.names:
            self.throttle(name, None)
            if name in self.machines:
                self.crash_on_write(name, None)
                self.crash_after(name, 0)
                self.resume(name)
            elif name in SERVERS:
                self.restart(name)

    def ask(self, request):
        self.client.ask(request, self.now)
        while self.client.reply is None:
            for message in iter(self.client.poll, None):
                self.send("client", message.name, "receive", (message.data,))
            self.run(0.01)
            self.client.handle_timeout(self.now)
        return self.client.reply

    def listed(self, service, near=None):
        return [each.address for each in self.ask(Lookup(service, near)).instances]

    def offered(self, service):
        live = [name for name in AGENTS if name in self.machines and not self.has_left(name)]
        requests = [self.machine(name).registrations.get(service) for name in live]
        return [each.address for each in requests if each and each.address]


class Observed(Registry):
    """Checks the replies to look-ups, which reach every server, even across a partition.

    They are sent every second, and whenever an agent reports that a server has confirmed a change.
    """

    def __init__(self, seed=1):
        self.offers = defaultdict(lambda: [None])  # all addresses, by agent and service
        self.confirmed = defaultdict(int)  # the position in `offers` of the last confirmed one
        self.doubtful = set()  # the agents whose sessions may have ended
        self.newest = dict.fromkeys(SERVICES, 0)  # the highest index in any reply
        self.listings, self.pending, self.ids = {}, {}, count()
        super().__init__(seed)
        self.observe()

    def call(self, name, method, *args):
        if method == "register":
            self.offers[name, args[0]].append(args[1])
        elif method == "leave":
            self.doubtful.add(name)
        return super().call(name, method, *args)

    def crash(self, name):
        self.doubtful.update(AGENTS if name in SERVERS else [name])
        super().crash(name)

    def route(self, name, output):
        if isinstance(output, SendMessage) and output.name == "observer":
            self.check_reply(decode(output.data))
        elif isinstance(output, MemberFailed):
            self.doubtful.add(output.node.name)
        elif isinstance(output, str) and output.endswith(("not listed", ":80", ":81")):
            key = name, output.partition(":")[0]
            self.confirmed[key] = len(self.offers[key]) - 1
            self.at(self.now, self.look_up_everywhere, "observer", key[1], False)
        super().route(name, output)

    def observe(self, *_):
        self.look_up_everywhere("observer", self.rng.choice(SERVICES), self.rng.random() < 0.5)
        self.at(self.now + 1, self.observe, "observer")

    def look_up_everywhere(self, _, service, waits):
        for name in SERVERS:
            if name in self.machines and not self.is_paused(name):
                self.begin(name, service, waits=waits)

    def begin(self, name, service, *, waits):
        """Send a look-up, and return its record, which gets a `reply` and the time it `ended`."""
        request = Lookup(service, index=self.newest[service] if waits else None, id=next(self.ids))
        self.pending[request.id] = record = SimpleNamespace(
            request=request,
            server=self.machine(name),
            began=self.now,
            newest=self.newest[service],
            confirmed=self.confirmed.copy(),
        )
        self.give(name, "receive", (encode(request), "observer"))
        return record

    def check_reply(self, reply):
        record = self.pending.pop(reply.id)
        record.reply, record.ended = reply, self.now
        if not isinstance(reply, Listing):
            return
        service, listed = record.request.service, sorted(each.address for each in reply.instances)
        assert reply.index >= record.newest, "a listing is older than an earlier one"
        assert self.listings.setdefault((service, reply.index), listed) == listed, "same index"
        self.newest[service] = max(self.newest[service], reply.index)
        by_agent = {address.partition(":")[0]: address for address in listed}
        assert len(by_agent) == len(listed) == reply.total, "a listing has the wrong length"
        for name in AGENTS:
            since = 0 if name in self.doubtful else record.confirmed[name, service]
            offers = self.offers[name, service][since:]
            assert by_agent.get(name) in offers, (
                f"a listing contradicts the registrations of {name}"
            )

    def check_look_ups_end(self):
        for record in self.pending.values():
            if record.server in self.machines.values():
                assert self.now - record.began < 2 * WAIT + 1, "a look-up never ended"


@st.composite
def registrations(draw):
    name, service = draw(st.sampled_from(AGENTS)), draw(st.sampled_from(SERVICES))
    address = draw(st.sampled_from([f"{name}:80", f"{name}:81", None]))
    return Call(name, "register", (service, address))


STOPS = st.sampled_from(
    [step for name in AGENTS for step in (Crash(name), Restart(name), Call(name, "leave", ()))]
)


@frozen
class Outage:
    """A step in which the network fails. One agent dies, one restarts, and one returns late."""

    servers_restart: bool
    crashed: str
    restarted: str
    isolated: str

    def happen(self, cluster):
        cluster.end_faults()
        cluster.run(3)
        cluster.partition(*([name] for name in cluster.names))
        Crash(self.crashed).happen(cluster)
        for name in self.restarted, *(SERVERS if self.servers_restart else []):
            cluster.restart(name)
        cluster.fast_forward(45)  # Even a member that is alone declares the others dead.
        cluster.partition([self.isolated])
        cluster.fast_forward(10)


@st.composite
def faults(draw):
    """A scenario. Most end with an outage, so that no later fault can repair what it has left."""
    steps = draw(scenarios(registrations(), STOPS, members=6, steps_max=10, duration_max=45))
    agents = draw(st.permutations(AGENTS))
    steps += draw(st.sampled_from([[Outage(False, *agents)], [Outage(True, *agents)], []]))
    return steps


def check_catalogue(cluster, scenario, seconds=GRACE + 30):
    """Once the faults end, exactly the live agents' services are listed."""
    play(scenario, cluster, heals=False)
    cluster.end_faults()
    cluster.fast_forward(seconds)
    for service in SERVICES:
        listed, offered = set(cluster.listed(service)), set(cluster.offered(service))
        assert listed <= offered, "an instance that has ended is listed"
        assert listed >= offered, "a live instance is missing"
    cluster.check_look_ups_end()


def check_restart(cluster):
    """Live agents stay listed while all servers restart, and cannot reach them at first."""
    before = cluster.ask(Lookup("web")).index
    cluster.partition(SERVERS)
    for name in SERVERS:
        cluster.restart(name)
    cluster.run(5)
    cluster.heal()
    cluster.fast_forward(GRACE + 5)
    assert cluster.ask(Lookup("web")).index == before, "a registration was interrupted"


@fast_settings(max_examples=8)
@given(faults())
@example([Outage(False, *AGENTS)])
@example([Outage(True, *AGENTS)])
def test_the_catalogue_lists_exactly_the_live_agents_services(scenario):
    cluster = Observed()
    check_catalogue(cluster, scenario)
    check_restart(cluster)


@fast_settings(max_examples=3)
@given(faults())
@example([Call("n4", "leave", ())])
def test_the_catalogue_also_recovers_with_long_pauses(scenario):
    with long_pauses():
        check_catalogue(Observed(), scenario, seconds=180)


@fast_settings(max_examples=10)
@given(st.lists(st.tuples(registrations(), st.sampled_from(SERVERS)), min_size=1, max_size=6))
@example([(Call("n4", "register", ("web", "n4:81")), "n1")])
@example([(Call("n4", "register", ("web2", each)), "n2") for each in ("n4:80", None)])
def test_a_waiting_look_up_ends_at_a_change_or_else_after_its_wait(changes):
    cluster = Observed()
    for change, server in changes:
        service = change.args[0]
        before = cluster.begin(server, service, waits=False)
        cluster.run(0.1)
        waiting = cluster.begin(server, service, waits=True)
        change.happen(cluster)
        cluster.run(WAIT + 0.1)

        assert waiting.request.id not in cluster.pending, "a look-up never ended"
        old, new = ({it.address for it in each.reply.instances} for each in (before, waiting))
        assert new == set(cluster.offered(service)), "a waiting look-up missed a change"
        assert (waiting.ended - waiting.began < WAIT) == (new != old), "it ended at the wrong time"


def test_a_delayed_registration_undoes_no_later_one():
    cluster = Observed()
    delayed = []
    for address in "n4:81", "n4:80", None:
        delayed.append(encode(cluster.machine("n4").registrations["web"]))
        cluster.call("n4", "register", "web", address)
        cluster.run(2)
        for server in SERVERS:
            for data in delayed:
                cluster.call(server, "receive", data, "n4")
            cluster.run(0.02)
            cluster.begin(server, "web", waits=False)

    cluster.restart("n4")
    cluster.run(2)
    cluster.call("n1", "receive", delayed[0], "n4")
    cluster.run(0.1)
    assert "n4:80" not in cluster.listed("web"), "an earlier start's registration is listed"


def test_a_quick_restart_unlists_only_what_has_ended():
    cluster = Registry()
    cluster.call("n4", "register", "web2", "n4:80")
    cluster.run(2)
    cluster.restart("n4")
    cluster.run(2)  # The leader sees the new start before its registration.
    cluster.call("n4", "register", "web", "n4:80")
    end = cluster.now + HANDOVER + 1

    while cluster.now < end:
        assert "n4:80" in cluster.listed("web"), "a registration was interrupted"
        cluster.run(0.1)
    assert cluster.listed("web2") == [], "an instance that has ended is listed"


def test_long_pauses_limit_the_traffic_but_delay_no_change():
    with long_pauses():
        cluster, sent = Registry(), []
        cluster.fast_forward(60)
        for name in SERVERS:
            cluster.crash(name)
        cluster.call("n4", "register", "web", "n4:81")
        idle = cluster.machine("n5")
        idle.send = lambda to, data: (sent.append(data), Agent.send(idle, to, data))
        cluster.fast_forward(150)
        assert 2 <= sum(b"Register" in data for data in sent) <= 7, "an idle agent's rate is wrong"

        changed, repeats = cluster.machine("n4"), []
        changed.send = lambda to, data: (repeats.append(data), Agent.send(changed, to, data))
        while not any(b"Register" in data for data in repeats):  # A long pause would begin now.
            cluster.fast_forward(1)
        for name in SERVERS:
            cluster.restart(name)
        cluster.run(10)
        assert "n4:81" in cluster.listed("web"), "a change is late"

        for seconds in 12, 100:
            sent.clear()
            while not any(b"Register" in data for data in sent):  # It then waits 25 s or more.
                cluster.fast_forward(1)
            cluster.pause("n5")
            cluster.fast_forward(seconds)
            assert "n5:80" not in cluster.listed("web"), "an instance that has ended is listed"
            cluster.resume("n5")
            cluster.run(10)
            assert "n5:80" in cluster.listed("web"), "a live instance is missing"


def test_a_broken_link_to_any_server_delays_no_change():
    cluster = Registry()
    for server, address in zip(SERVERS, ["n4:81", None, "n4:80"], strict=True):
        cluster.heal()
        cluster.cut("n4", server)
        cluster.call("n4", "register", "web", address)
        cluster.run(3)
        assert set(cluster.listed("web")) == set(cluster.offered("web")), "a change is late"


def test_rebuilt_servers_find_the_agents_and_repeat_no_index():
    with patch.object(member, "CONFIG", member.CONFIG.changed(push_pull_interval=3600)):
        cluster = Registry()
        before = cluster.ask(Lookup("web"))
        for name in SERVERS:
            cluster.crash(name)
            del cluster.disks[name]
            cluster.add(name)  # `restart` would also join the agents.
        for name in SERVERS:
            cluster.join(name, *SERVERS)
        cluster.run(10)

    after = cluster.ask(Lookup("web"))
    assert after.total == before.total, "a live instance is missing"
    assert after.index != before.index, "a watch would miss a change"


def test_an_agent_with_other_servers_is_not_listed():
    cluster = Registry()
    cluster.add("n7")
    cluster.join("n7", "n1", "n2", "n4")
    cluster.call("n7", "register", "web", "n7:80")
    cluster.run(5)

    assert "n7" not in {each.name for each in cluster.machine("n1").gossip.members}


def test_a_client_tries_another_server_and_ignores_an_earlier_reply():
    cluster = Registry()
    cluster.crash("n1")
    earlier = [cluster.ask(Deploy(version)) for version in ("v1", "v2")]
    cluster.run(2)
    assert {"deploy v1", "deploy v2"} <= set(cluster.events(str, at="n4"))

    cluster.client.ask(Lookup("web"), cluster.now)
    cluster.client.receive(encode(earlier[-1]), "n2", cluster.now)
    assert cluster.client.reply is None


def test_a_look_up_lists_the_nearest_instance_first():
    cluster = Registry()
    cluster.slow("n4", 0.040)
    cluster.slow("n6", 0.015)
    cluster.run(40)

    assert cluster.listed("web") == ["n5:80", "n6:80", "n4:80"]
    assert cluster.listed("web", near="n4") == ["n4:80", "n5:80", "n6:80"]
