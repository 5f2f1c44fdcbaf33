"""A pool keeps working during a rolling upgrade from the last release, and during a rollback."""

from collections import Counter

import attrs
import pytest

import memberlist
import shoal
from memberlist.testing import Cluster
from tests.support.released_packages import import_all, importing

pytestmark = pytest.mark.slow

PACKAGES = ("memberlist", "serfevents", "vivaldi", "shoal")
EFFECTS = ("SendDatagram", "OpenStream", "SendStream", "CloseStream")


def released_agent():
    """Return the release's `SerfAgent`, with effects that this simulator knows, and `Keyring`."""
    with importing(PACKAGES):
        old, *_ = map(import_all, PACKAGES[:-1])
        agent = import_all("shoal.serf.agent").SerfAgent

    class Released(agent):
        def poll(self):
            output = super().poll()
            if (kind := type(output).__name__) in EFFECTS:
                return getattr(memberlist, kind)(*attrs.astuple(output, recurse=False))
            return output

    return Released, old.Keyring


class Pool(Cluster):
    def __init__(self):
        super().__init__(self.make_agent, seed=1, on_event=self.note, trace=False, check=False)
        self.view = lambda agent: agent.membership
        self.key, self.classes, self.seen = bytes(16), None, Counter()

    def make_agent(self, it):
        agent, keyring = self.classes
        config = agent.CONFIG.changed(compression=False)
        return agent(
            it.name, it.address, config, rng=it.rng, now=it.now, keyring=keyring([self.key])
        )

    def note(self, name, event):
        match kind := type(event).__name__:
            case "QueryReceived":
                self.call(name, "respond", event, b"ok")
            case "QueryAnswered" | "UserEventReceived":
                self.seen[kind] += 1
            case _:
                assert kind not in ("PacketRejected", "PayloadRejected", "RotationStopped"), event

    def check_all_features(self):
        self.seen.clear()
        for name in self.names:
            self.call(name, "fire", "deploy", f"{name} {self.now}".encode())
            self.call(name, "query", "load", b"")
            self.call(name, "set_state", "key", self.key)
        self.run(35)  # A state exchange repairs what the release's gossip has missed.
        count = len(self.names)
        assert self.seen["UserEventReceived"] == count * count
        assert self.seen["QueryAnswered"] >= count * count - 1
        for agent in self.machines.values():
            assert [agent.member_state.of(it)["key"] for it in self.names] == [self.key] * count

        self.key = self.rng.randbytes(16)
        self.call("n1", "rotate_keys", self.key)
        self.run(10)
        assert {agent.keys for agent in self.machines.values()} == {(self.key,)}


def test_a_rolling_upgrade_and_a_rollback():
    pool, old = Pool(), released_agent()
    pool.classes = old
    for number in range(1, 7):
        pool.join(pool.add(f"n{number}"), "n1")
    pool.run(5)

    for pool.classes in ((shoal.SerfAgent, memberlist.Keyring), old):
        for name in pool.names:
            pool.call(name, "leave")
            assert pool.run_until(lambda name=name: pool.machine(name).is_over, 30)
            pool.crash(name)
            pool.restart(name)
            pool.join(name, "n2" if name == "n1" else "n1")
            pool.run(5)
            pool.check_all_features()
