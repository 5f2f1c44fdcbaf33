"""The requests and limits of `examples/registry`, in virtual time."""

from functools import partial
from random import Random

import pytest
from attrs import evolve
from registry import catalogue, client, member, messages, server
from registry import test_registry as example
from registry.agent import Agent
from registry.messages import Deploy, Done, Error, Forward, Lookup, Register, decode, encode
from registry.test_registry import AGENTS, SERVERS

import kvstore as kv
from memberlist import Keyring, SendMessage
from raft.testing import SimulatedDisk
from raft.wal import WalStorage
from shoal import SerfAgent

pytestmark = pytest.mark.slow

ALL = ["n4:80", "n5:80", "n6:80"]


class Registry(example.Registry):
    """Also checks the size of each datagram, and records the replies to `tell_server`."""

    def __init__(self):
        self.replies = []
        super().__init__()

    def route(self, name, output):
        if isinstance(output, SendMessage):
            assert len(output.data) <= 9216  # the limit on macOS
            if output.name == "user":
                self.replies.append(decode(output.data))
        super().route(name, output)

    def tell_server(self, name, *datagrams):
        self.replies.clear()
        for data in datagrams:
            self.call(name, "receive", data, "user")
        self.run(0.2)
        return self.replies

    def leader(self):
        return next(name for name in SERVERS if self.machine(name).is_leader)

    def writes_in(self, seconds):
        store = self.machine(self.leader()).replica.store
        before = store.applied_index
        self.run(seconds)
        return store.applied_index - before


@pytest.fixture
def cluster():
    return Registry()


@pytest.mark.smoke
def test_a_waiting_look_up_reports_a_dead_agent_although_its_server_dies(cluster):
    leader = cluster.leader()
    cluster.client = example.Client(sorted(SERVERS, key=leader.__ne__), rng=Random(1))
    first = cluster.ask(Lookup("web"))
    for name in leader, "n4":
        cluster.at(cluster.now + 0.5, lambda name, *_: cluster.crash(name), name)

    replies = (cluster.ask(Lookup("web", index=first.index)) for _ in range(8))
    changed = next(each for each in replies if each.index != first.index)

    assert first.total == 3
    assert sorted(each.address for each in changed.instances) == ALL[1:]


def test_the_order_follows_the_latencies():
    example.test_a_look_up_lists_the_nearest_instance_first()


def test_idle_agents_write_nothing(monkeypatch):
    monkeypatch.setattr(server, "SETTINGS", evolve(server.SETTINGS, digest_interval=3600))
    cluster = Registry()
    machine = cluster.machine(cluster.leader()).machine
    cluster.call("n4", "register", "web", None)

    assert cluster.writes_in(2) > 0
    before = machine.applied_index  # also counts the entries that are not the store's
    cluster.run(40)
    assert machine.applied_index == before


def test_a_leave_ends_a_waiting_look_up_early(cluster):
    index, start = cluster.ask(Lookup("web")).index, cluster.now
    cluster.call("n4", "leave")

    assert cluster.ask(Lookup("web", index=index)).total == 2
    assert cluster.now - start < messages.WAIT


def test_a_bad_request_gets_its_reason(cluster):
    for data, reason in {
        b"": "truncated",
        b"GET / HTTP/1.1": "malformed",
        b'{"type":"Lookup"}': "missing required field `service`",
        b'{"type":"Lookup","service":"a/b"}': "letters, digits and '._+-', not 'a/b'",
        b'{"type":"Deploy","version":"v 2"}': "a version must",
        b'{"type":"Register","start_id":"1","service":"","address":null}': "a service must",
        b'{"type":"Register","start_id":"1","service":"a","address":"80"}': "such as web1:80",
        b'{"type":"Register","start_id":"1","service":"a","address":"a:65536"}': "not 'a:65536'",
        b'{"type":"Lookup","service":"web\\n"}': "a service must",
        b'{"type":"Lookup","service":"\xff"}': "bad request",
        b'{"type":"Lookup","service":"web","index":-5}': "$.index",
        b'{"type":"Lookup","service":"web","near":"n9"}': "'n9' is not a known member",
        b'{"type":"' + b"x" * 60_000 + b'"}': "Invalid value",
        b'{"a":' * 10_000: "bad request",
    }.items():
        [reply] = cluster.tell_server("n1", data)
        assert reason in reply.reason
    [label] = cluster.machine("n1").labels()
    noise = [kind + label + Random(1).randbytes(99) for kind in (member.GOSSIP, member.RAFT)]

    assert cluster.tell_server("n1", encode(Error("a reply")), *noise) == []
    assert cluster.tell_server("n4", b"?", encode(Lookup("web"))) == []
    assert sorted(cluster.listed("web")) == ALL


def test_a_late_registration_of_an_earlier_start_is_ignored(cluster):
    cluster.call(cluster.leader(), "receive", encode(Register("old", "db", "n4:1")), "n4")

    assert cluster.writes_in(2) == 0


def test_a_full_catalogue_refuses_without_writing_and_fits_in_datagrams(monkeypatch):
    monkeypatch.setattr(catalogue, "INSTANCES_MAX", 150)
    monkeypatch.setattr(server, "SETTINGS", evolve(server.SETTINGS, snapshot_entries=20))
    monkeypatch.setattr(server, "CONFIG", evolve(server.CONFIG, trailing_entries=0))
    cluster = Registry()
    for number in range(150):
        cluster.call("n4", "register", f"s{number}", f"{Random(number).randbytes(60).hex()}:80")
    cluster.run(3)
    assert cluster.writes_in(2) == 0
    assert sum("catalogue is full" in line for line in cluster.events(str, at="n4")) == 3

    cluster.restart("n1", lose_disk=True)
    cluster.run(10)

    replica = cluster.machine("n1").replica
    assert replica.store.count(catalogue.ROOT) == 150
    assert len(replica.snapshot()) > messages.DATAGRAM_SIZE


def test_a_long_listing_is_cut_to_fit_in_a_datagram(cluster, monkeypatch):
    longest = [messages.Instance("x" * 128, 1e-5 / 3)] * messages.LISTED_MAX
    monkeypatch.setattr(messages, "LISTED_MAX", 1)

    assert len(encode(messages.Listing(longest, 1000, 2**53))) < messages.DATAGRAM_SIZE
    assert str(cluster.ask(Lookup("web", "n5"))) == "n5:80 (0.0 ms) and 2 more"


def test_waiters_are_limited_and_expire(cluster, monkeypatch):
    monkeypatch.setattr(server, "WAITERS_MAX", 5)
    wait = encode(Lookup("none", index=cluster.ask(Lookup("none")).index))
    for _ in range(2):
        assert cluster.tell_server("n1", *[wait] * 6) == [Error("too many look-ups are waiting")]
        assert cluster.tell_server("n1", encode(Lookup("web")))[0].total == 3
        cluster.run(messages.WAIT)
        assert len(cluster.replies) == 6


def test_each_deploy_arrives_once_despite_retries(cluster):
    for name, number in ("n1", 1), ("n2", 1), ("n2", 2):
        assert cluster.tell_server(name, encode(Deploy("v2", id=number))) == [Done(id=number)]
    cluster.run(2)

    assert [cluster.events(str, at=name).count("deploy v2") for name in AGENTS] == [2, 2, 2]


def test_requests_survive_lost_datagrams(cluster):
    cluster.conditions(loss=0.2, duplication=0.2, reordering=0.2)
    cluster.call("n4", "register", "db", "n4:1")
    cluster.run(8)

    assert [cluster.listed("db") for _ in range(20)] == [["n4:1"]] * 20


def test_a_minority_gives_an_error_and_no_stale_listing(cluster):
    cluster.crash("n2")
    cluster.crash("n3")

    assert cluster.ask(Lookup("web")).reason.startswith("n1: ")
    assert cluster.events(str, at="n4")[-1] == "web: no leader is known"


def test_agents_rejoin_servers_that_restarted_unnoticed(monkeypatch):
    monkeypatch.setattr(member, "CONFIG", evolve(member.CONFIG, push_pull_interval=3600))
    cluster = Registry()
    before = cluster.ask(Lookup("web")).index
    for name in SERVERS:
        cluster.crash(name)
    for name in SERVERS:
        cluster.add(name)  # unlike `restart`, without the agents as seeds
        cluster.join(name, *SERVERS)

    cluster.run(catalogue.GRACE + 5)

    assert cluster.ask(Lookup("web")).index == before


def test_the_quota_of_an_older_data_directory_is_raised(cluster):
    leader = cluster.machine(cluster.leader())
    quota = kv.SetQuota(catalogue.ROOT, max_keys=3)
    leader.machine.submit(kv.encode_command(quota), cluster.clock(cluster.leader()))
    cluster.run(1)
    assert leader.replica.store.quota(catalogue.ROOT) == (3, None)

    cluster.call("n4", "register", "db", "n4:1")
    cluster.run(2)

    assert cluster.listed("db") == ["n4:1"]


def test_a_write_that_a_later_version_overtakes_has_no_effect(cluster):
    leader = cluster.machine(cluster.leader())
    agent, store = leader.gossip.events.member("n4"), leader.replica.store
    request = Register(agent.tags["start"], "web", "n4:1", version=2**52)
    slow = catalogue.next_command(store, agent, request)
    later = Register(agent.tags["start"], "web", None, version=2**52 + 1)
    for command in catalogue.next_command(store, agent, later), slow:
        leader.machine.submit(kv.encode_command(command), cluster.clock(cluster.leader()))
        cluster.run(0.5)

    assert sorted(cluster.listed("web")) == ALL[1:]


def test_servers_without_a_leader_exchange_no_more_member_lists(cluster):
    cluster.crash("n2")
    cluster.crash("n3")
    membership = cluster.machine("n1").gossip.membership
    before = membership.stats.push_pulls

    cluster.run(30)

    assert membership.stats.push_pulls - before <= 4  # the periodic ones


def test_a_datagram_walks_no_members(cluster, monkeypatch):
    monkeypatch.setattr(SerfAgent, "members", property(lambda _: pytest.fail("it is O(n)")))
    for data in encode(Lookup("web")), encode(cluster.machine("n4").registrations["web"]):
        cluster.machine("n1").receive(data, "n4", cluster.clock("n1"))


def test_watchers_share_a_ranking_until_their_service_changes(cluster, monkeypatch):
    ranked, rank = [], server.Server._rank
    monkeypatch.setattr(server.Server, "_rank", lambda *args: ranked.append(args) or rank(*args))
    index = cluster.tell_server("n1", encode(Lookup("web")))[0].index
    waits = [encode(Lookup("web", near, index)) for near in (None, "n4")] * 10
    for _ in range(3):
        cluster.tell_server("n1", *waits)
        cluster.run(messages.WAIT)
        assert (len(cluster.replies), len(ranked)) == (20, 2)

    cluster.tell_server("n1", *waits)
    cluster.call("n4", "register", "web", None)
    cluster.run(1.5)

    assert ([each.total for each in cluster.replies], len(ranked)) == ([2] * 20, 4)


def test_the_rankings_are_limited(cluster, monkeypatch):
    monkeypatch.setattr(server, "WAITERS_MAX", 5)

    cluster.tell_server("n1", *(encode(Lookup(f"s{number}")) for number in range(30)))

    assert len(cluster.machine("n1")._rankings) == 10


def test_rebuilt_servers_do_not_repeat_an_index(cluster):
    def revision():
        return cluster.machine("n1").replica.store.index_below(catalogue.prefix("web"))

    before, old_revision = cluster.ask(Lookup("web")), revision()
    for name in SERVERS:
        cluster.crash(name)
    for name in SERVERS:
        cluster.restart(name, lose_disk=True)
    cluster.run(15)
    start = cluster.now

    after = cluster.ask(Lookup("web", index=before.index))

    assert after.total == 3
    assert after.index - revision() != before.index - old_revision  # even at the same revision
    assert cluster.now - start < messages.WAIT


@pytest.mark.parametrize("address", ["n4:81", None])
@pytest.mark.parametrize("pause", [0, 5])
def test_a_follower_with_an_old_member_list_restores_no_instance(cluster, address, pause):
    leader = cluster.leader()
    follower = next(name for name in SERVERS if name != leader)
    delayed = encode(cluster.machine("n4").registrations["web"])
    gossip = cluster.machine(follower).gossip
    gossip.receive_message = gossip.handle_timeout = lambda *_: None
    gossip.next_timeout = lambda: None
    if address:
        cluster.restart("n4")
        cluster.call("n4", "register", "web", address)
    else:
        cluster.call("n4", "leave")
    cluster.run(3)
    before = cluster.tell_server(leader, encode(Lookup("web")))[0]
    assert "n4:80" not in str(before)
    cluster.pause(follower)
    cluster.run(pause)
    cluster.resume(follower)
    cluster.run(0.2)

    cluster.call(follower, "receive", delayed, "n4")
    cluster.run(0.5)

    assert cluster.tell_server(leader, encode(Lookup("web")))[0].index == before.index


def test_only_a_server_can_forward_a_registration(cluster):
    forward = Forward("n4", Register(cluster.machine("n4").start_id, "db", "n4:1", 2**52))

    [reply] = cluster.tell_server(cluster.leader(), encode(forward))

    assert (reply, cluster.listed("db")) == (Error("this server does not handle Forward"), [])


@pytest.mark.parametrize("addresses", [["n4:9000"], ["n4:9000", None]])
def test_one_change_is_one_write_however_many_services_its_agent_has_or_had(monkeypatch, addresses):
    monkeypatch.setattr(server, "SETTINGS", evolve(server.SETTINGS, digest_interval=3600))
    cluster = Registry()
    for address in addresses:
        for number in range(20):
            cluster.call("n4", "register", f"job{number}", address)
        cluster.run(3)
    cluster.call("n4", "register", "web", "n4:81")

    assert cluster.writes_in(5) == 1
    assert "n4:81" in cluster.listed("web")
    assert not any("later" in line for line in cluster.events(str, at="n4"))


def test_unchanged_registrations_return_after_their_session_has_ended(cluster):
    cluster.call("n4", "register", "db", "n4:1")
    cluster.run(3)
    leader = cluster.machine(cluster.leader())
    close = kv.SessionClose(catalogue.session_of(leader.gossip.events.member("n4")))
    leader.machine.submit(kv.encode_command(close), cluster.clock(cluster.leader()))
    cluster.call("n4", "register", "db", "n4:2")
    cluster.run(5)

    assert (sorted(cluster.listed("web")), cluster.listed("db")) == (ALL, ["n4:2"])


@pytest.fixture
def shop(monkeypatch):
    """A registry with the name `shop`. Members whose names begin with `s` are servers too."""

    def make(birth):
        options = {"rng": birth.rng, "now": birth.now, "registry": names.get(birth.name, "shop")}
        if birth.name in SERVERS or birth.name.startswith("s"):
            storage = WalStorage(birth.disk, log_id=birth.rng.randbytes(16))
            return server.Server(birth.name, storage, **options)
        return Agent(birth.name, **options)

    names = {"other": "test", "unnamed": None}
    monkeypatch.setattr(example, "make", make)
    monkeypatch.setattr(example, "Client", partial(example.Client, registry="shop"))
    return Registry()


@pytest.mark.parametrize("stops_first", [True, False])
def test_a_named_registry_moves_to_new_addresses_without_an_outage(shop, stops_first):
    servers, index = [*SERVERS], shop.ask(Lookup("web")).index

    def look_up_for(seconds):
        shop.client = example.Client(servers, rng=Random(1))
        for _ in range(seconds):
            assert shop.ask(Lookup("web")).index == index
            shop.run(1)

    for old, new in zip(SERVERS, ["s1", "s2", "s3"], strict=True):
        if stops_first:
            shop.crash(old)
            look_up_for(5)
        shop.add(new)
        shop.join(new, servers[-1])
        servers.append(new)
        if not stops_first:
            look_up_for(2)
            shop.crash(old)
        servers.remove(old)
        look_up_for(15)

    shop.call("n4", "register", "web", "n4:81")
    shop.run(1.5)
    assert sorted(shop.listed("web")) == ["n4:81", *ALL[1:]]
    assert shop.machine("n4")._known_servers == set(servers)


def test_one_seed_suffices_but_only_with_the_same_name(shop):
    for name, seeds in {"n7": ["n4"], "other": SERVERS, "unnamed": SERVERS}.items():
        shop.add(name)
        shop.join(name, *seeds)
        shop.call(name, "register", "db", f"{name}:1")
    shop.run(10)

    assert shop.listed("db") == ["n7:1"]
    assert shop.events(str, at="other") == [f"db: {messages.SILENCE}"]
    for registry in "test", None:
        shop.client = example.Client(SERVERS, rng=Random(1), registry=registry)
        assert shop.ask(Lookup("db")).reason.startswith(messages.SILENCE)


def labels_after(*joins):
    agent = Agent("a", rng=Random(1), now=0.0)
    for seeds in joins:
        agent.join(seeds, 0.0)
    return agent.labels()


def test_the_label_depends_on_the_first_joins_servers_but_not_on_their_order(cluster):
    label = cluster.machine("n1").labels()

    assert label == labels_after(SERVERS[::-1]) == labels_after([*SERVERS, "n4"], AGENTS)
    assert label != labels_after(["n1", "n2", "n4"])
    assert labels_after(["n1"]) == labels_after(member.DEFAULT_SERVERS)


def use_keys(monkeypatch, *keys):
    """Give each member that starts from here on a keyring, whose primary key is the first."""

    def make(*args, **options):
        keyring = Keyring([each * 16 for each in keys]) if keys else None
        return SerfAgent(*args, keyring=keyring, **options)

    monkeypatch.setattr(member, "SerfAgent", make)


@pytest.mark.parametrize(
    ("servers", "keys", "pool_keys"),
    [
        (["n1", "n2", "n4"], [], []),
        (SERVERS, [b"a"], [b"b"]),
        (SERVERS, [b"a"], []),
        (SERVERS, [], [b"b"]),
    ],
)
@pytest.mark.parametrize("service", ["web", None])
def test_an_agent_with_other_servers_or_another_key_gets_no_answer_and_says_so(
    monkeypatch, servers, keys, pool_keys, service
):
    use_keys(monkeypatch, *pool_keys)
    cluster = Registry()
    use_keys(monkeypatch, *keys)
    cluster.add("n7")
    monkeypatch.setattr(cluster.machine("n7"), "receive", lambda *_: pytest.fail("an answer"))
    cluster.join("n7", *servers)
    if service:
        cluster.call("n7", "register", service, "n7:80")

    cluster.run(10)

    assert cluster.events(str, at="n7") == [f"{service or 'agent'}: {messages.SILENCE}"]
    assert sorted(cluster.listed("web")) == ALL


def test_members_with_different_primary_keys_work_together_during_a_rotation(monkeypatch):
    use_keys(monkeypatch, b"a", b"b")
    cluster = Registry()
    use_keys(monkeypatch, b"b", b"a")
    cluster.restart("n4")
    cluster.call("n4", "register", "db", "n4:1")

    cluster.run(3)

    assert cluster.listed("db") == ["n4:1"]


def test_requests_and_raft_messages_for_another_registry_are_ignored(cluster, monkeypatch):
    other = {"servers": ("n1", "n8", "n9")}
    requests = [Lookup("web", **other), Deploy("v2", **other), Register("1", "a", None, **other)]
    unknown = encode({"type": "New", **other})
    assert cluster.tell_server("n1", unknown, *map(encode, requests)) == []
    assert cluster.tell_server("n1", encode(Lookup("web", servers=("n1",))))[0].total == 3

    receiver = cluster.machine("n1")
    monkeypatch.setattr(receiver.machine, "receive", lambda *_: pytest.fail("it reached Raft"))
    data = member.RAFT + labels_after(other["servers"])[0] + b"a message"
    receiver.receive(data, "n8", cluster.clock("n1"))


def test_servers_say_when_they_are_not_three(cluster, monkeypatch):
    def make_server(name, **options):
        return server.Server(
            name, WalStorage(SimulatedDisk(Random(1)), log_id=bytes(16)), **options
        )

    cluster.crash("n3")
    cluster.run(10)
    cluster.restart("n3")
    cluster.run(3)
    monkeypatch.setattr(example, "Agent", make_server)
    cluster.add("n7")
    cluster.join("n7", *SERVERS)
    cluster.run(5)

    few, right = (it for it in cluster.events(str, at="n1") if it.startswith("found"))
    assert few.startswith("found 2 of 3 servers: n1, n2; the others are down or unreachable")
    assert right == "found 3 of 3 servers: n1, n2, n3"
    assert cluster.events(str, at="n7")[0].startswith("found 1 of 3 servers: n7; the others")


class New(messages.Message):
    """A message that a user has added."""


def test_a_request_of_an_unknown_type_gets_its_reason(cluster, monkeypatch):
    monkeypatch.setattr(messages, "validate", lambda request: None)

    assert "bad request: Invalid value 'New'" in cluster.ask(New()).reason


def test_a_client_reports_a_reply_of_an_unknown_type_and_returns_a_known_one(monkeypatch):
    def ask():
        asker = example.Client(["n1"], rng=Random(1))
        asker.ask(Lookup("web"), 0.0)
        asker.receive(encode(New(id=decode(asker.poll().data).id)), "n1", 0.0)
        asker.handle_timeout(client.TIMEOUT)
        return asker.reply

    assert ask().reason.startswith("n1: cannot decode its reply: Invalid value 'New'")

    monkeypatch.setattr(client, "Reply", messages.Reply | New)
    monkeypatch.setattr(messages, "_decoder", messages.msgspec.json.Decoder(Lookup | New))
    assert isinstance(ask(), New)
