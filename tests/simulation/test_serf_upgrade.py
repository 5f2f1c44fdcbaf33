"""A gossip pool under load is upgraded from the last release, and rolled back."""

from collections import Counter, defaultdict
from functools import cache
from itertools import count
from random import Random
from types import SimpleNamespace

import pytest
from attrs import asdict

import memberlist
from memberlist.testing import Cluster
from tests.support.released_packages import import_all, importing

pytestmark = pytest.mark.simulation

NAMES = ["a", "b", "c", "d", "e"]
EFFECTS = {"SendDatagram", "OpenStream", "SendStream", "CloseStream"}
#: The seconds after its start, and before its stop, in which a member does not count as in service.
SPREAD = 2.0


def load():
    return SimpleNamespace(
        memberlist=import_all("memberlist"),
        serfevents=import_all("serfevents"),
        vivaldi=import_all("vivaldi"),
        SerfAgent=import_all("shoal.serf.agent").SerfAgent,
        SerfSnapshot=import_all("shoal.disk").SerfSnapshot,
    )


@cache
def last_release():
    with importing(["shoal", "memberlist", "serfevents", "vivaldi"]):
        return load()


class Agent:
    """An agent of either release, whose effects have the classes that the simulator knows."""

    def __init__(self, code, birth, folder):
        # With the default multiplier, gossip among five members misses one now and then.
        config = code.memberlist.Config.lan(app_versions=(2, 5, 5), retransmit_mult=12)
        self._agent = code.SerfAgent(
            birth.name,
            birth.address,
            config,
            rng=birth.rng,
            now=birth.now,
            keyring=code.memberlist.Keyring([bytes(32)]),
            entropy=Random(birth.rng.random()).randbytes,
            coordinates=code.vivaldi.Config(),
            snapshot=code.SerfSnapshot(folder / birth.name, rejoin_after_leave=True),
        )

    def __getattr__(self, name):
        return getattr(self._agent, name)

    def poll(self):
        output = self._agent.poll()
        if (kind := type(output).__name__) in EFFECTS:
            return getattr(memberlist, kind)(**asdict(output, recurse=False))
        return output


class Pool:
    """In turn, the members in service fire an event, send a query and change a tag."""

    def __init__(self, seed, folder):
        self.code, self.numbers = last_release(), count()
        self.cluster = Cluster(
            lambda birth: Agent(self.code, birth, folder),
            seed=seed,
            check=False,
            trace=False,
            view=lambda agent: agent.membership,
            on_event=self.on_event,
        )
        self.events, self.responses = defaultdict(Counter), defaultdict(Counter)
        self.expected, self.tags, self.problems = {}, {}, []
        for name in NAMES:
            self.cluster.add(name)
        for name in NAMES[1:]:
            self.cluster.join(name, NAMES[0])
        self.cluster.run(SPREAD)

    def on_event(self, name, event):
        match type(event).__name__:
            case "UserEventReceived":
                self.events[event.payload][name] += 1
            case "QueryReceived":
                self.cluster.call(name, "respond", event, event.payload)
            case "QueryAnswered":
                self.responses[event.payload][event.source] += 1
            case "PacketRejected" | "PayloadRejected" | "NotSent" | "SnapshotFailed":
                self.problems.append((name, event))

    def serve(self, seconds, names=NAMES):
        for _ in range(round(seconds / 0.25)):
            number = next(self.numbers)
            name, payload = names[number % len(names)], b"%d" % number
            self.expected[payload], self.tags[name] = names, {"load": str(number)}
            self.cluster.call(name, "fire", "deploy", payload, coalesce=False)
            self.cluster.call(name, "query", "load", payload)
            self.cluster.call(name, "set_tags", self.tags[name])
            self.cluster.run(0.25)

    def restart(self, name, code, *, leaves):
        others = [other for other in NAMES if other != name]
        self.serve(SPREAD, others)
        if leaves:
            self.cluster.call(name, "leave")
            while not self.cluster.machine(name).is_over:
                self.serve(0.5, others)
        self.cluster.crash(name)
        self.serve(1, others)
        self.code = code
        self.cluster.restart(name)  # It finds the others in its snapshot.
        self.serve(SPREAD, others)
        self.serve(SPREAD)


@pytest.mark.parametrize("leaves", [True, False], ids=["leaving", "killed"])
def test_an_upgrade_and_a_rollback_lose_no_event_response_or_tag(seed, leaves, tmp_path):
    pool, old, new = Pool(seed, tmp_path), last_release(), load()
    assert old.SerfAgent is not new.SerfAgent

    pool.serve(SPREAD)
    for code in (new, old):
        for name in NAMES:
            pool.restart(name, code, leaves=leaves)
            pool.cluster.run(SPREAD)
            for agent in pool.cluster.machines.values():
                assert {member.name: member.tags for member in agent.members} == pool.tags

    assert pool.problems == []
    for payload, names in pool.expected.items():
        for received in (pool.events[payload], pool.responses[payload]):
            assert {name: received[name] for name in names} == dict.fromkeys(names, 1), payload
