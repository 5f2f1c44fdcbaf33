"""The replicated store and the node core under `raft.testing.Chaos`, with client calls.

Nodes do not exchange gossip here; `tests.simulation.test_nodes` covers gossip.
"""

from __future__ import annotations

from random import Random
from typing import Any

import pytest

import memberlist
import serfevents
from kvstore.codec.codec import encode_command
from kvstore.commands import Get, Put
from raft import Configuration
from raft.discovery.bootstrap import BootstrapState
from raft.sessions import Command, Register, encode_request
from raft.testing import Birth, Chaos, Cluster, InvariantBroken
from raft.testing.mixes import THEMES
from shoal.runtime.node.cluster.machine import NodeMachine, ServerOptions
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.responses import Answer, Answered, Done, Opened

pytestmark = pytest.mark.simulation


class Clients:
    """What the clients of a store do: open sessions, write in them, read anywhere.

    Attributes:
        written: How many writes were acknowledged.
    """

    def __init__(self) -> None:
        self.written = 0
        self._sessions: list[int] = []
        self._count = 0

    def use(self, cluster: Cluster, name: str, rng: Random) -> object:
        self._count += 1
        if not self._sessions or rng.random() < 0.1:
            return cluster.call(name, "execute", encode_request(Register()))
        if rng.random() < 0.3:
            return cluster.call(name, "query", encode_command(Get("a")))
        put = encode_command(Put(rng.choice("abc"), b"%d" % self._count))
        request = Command(rng.choice(self._sessions), self._count, self._count, put)
        return cluster.call(name, "execute", encode_request(request))

    def hear(self, _: str, output: Any) -> None:
        if isinstance(output, Answered):
            if isinstance(output.answer, Opened):
                self._sessions.append(output.answer.session)
            self.written += isinstance(output.answer, Done)


def store(birth: Birth, kind: type[ReplicatedStore] = ReplicatedStore) -> ReplicatedStore:
    return kind(
        birth.name,
        birth.config,
        rng=birth.rng,
        now=birth.now,
        stored=birth.stored,
        compact_every=10,
    )


def chaos(seed: int, theme: str, clients: Clients, **options: Any) -> Chaos:
    usual: dict[str, Any] = {"make": store, "view": lambda machine: machine.raft, "steps": 1000}
    return Chaos(seed, theme=theme, use=clients.use, on_output=clients.hear, **(usual | options))


@pytest.mark.parametrize("theme", sorted(THEMES))
def test_the_store_survives_any_theme(theme: str, seed: int) -> None:
    run = chaos(seed, theme, Clients(), application=Replica)
    run.play()

    assert run.cluster.leader is not None, run.scenario()


class LoneNode(NodeMachine):
    """A node in a cluster that is already bootstrapped; clients reach its store."""

    def __init__(self, birth: Birth) -> None:
        keeping = ServerOptions(
            memory=BootstrapState(birth.name, cluster="chaos"),
            port=8300,
            expect=0,
            config=birth.config,
            stored=birth.stored,
            compact_every=10,
        )
        address = ("10.0.0.1", 7946)
        super().__init__(
            birth.name,
            address,
            memberlist.Config.local(app_versions=(2, 5, 5)),
            serfevents.Config(),
            rng=birth.rng,
            now=birth.now,
            keeping=keeping,
        )

    def bootstrap(self, configuration: Configuration, now: float) -> None:
        assert self.store is not None
        self.store.bootstrap(configuration, now)

    def execute(self, request: bytes, now: float) -> int:
        assert self.store is not None
        return self.store.execute(request, now)

    def query(self, command: bytes, now: float) -> int:  # type: ignore[override]
        assert self.store is not None
        return self.store.query(command, now)


@pytest.mark.parametrize("theme", sorted(THEMES))
def test_a_node_survives_any_theme(theme: str, seed: int) -> None:
    clients = Clients()
    run = chaos(
        seed, theme, clients, make=LoneNode, view=lambda node: node.store.raft, application=Replica
    )
    run.play()

    assert run.cluster.leader is not None, run.scenario()


def test_clients_are_answered_and_servers_make_snapshots() -> None:
    clients = Clients()
    run = chaos(1, "calm", clients, steps=1500)
    run.play()

    assert clients.written > 10
    assert any(disk.snapshot is not None for disk in run.cluster.disks.values())


class Drifting(Replica):
    """Returns results that depend on process uptime, so servers and restarts disagree."""

    def __init__(self) -> None:
        super().__init__()
        self.steps = 0

    def apply(self, index: int, payload: bytes) -> Answer | None:
        self.steps += 1
        answer = super().apply(index, payload)
        return Done(b"%d" % self.steps) if isinstance(answer, Done) else answer


def play_drifting() -> None:
    for seed in range(1, 50):  # not every run executes a command after a restore
        chaos(seed, "snapshots", Clients(), application=Drifting).play()


def test_an_application_that_answers_otherwise_after_a_snapshot_is_found() -> None:
    with pytest.raises(InvariantBroken, match="not deterministic, or its snapshot omits"):
        play_drifting()
