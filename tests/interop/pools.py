"""A pool of three Serf agents and two Shoal agents."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from tests.interop.agents import Agent, text, until
from tests.interop.mixed import OurAgent
from tests.interop.rpc_client import Listener

KEY = bytes(range(32))

THEIRS = ("them-1", "them-2", "them-3")
OURS = ("us-1", "us-2")
EVERYBODY = THEIRS + OURS

#: One of each side, to start things from.
STARTERS = ("them-1", "us-1")

#: The settings of a pool under each of its names.
ENCRYPTION: dict[str, dict[str, Any]] = {"plain": {}, "encrypted": {"key": KEY, "keyring": True}}


class Pool:
    """Agents by their names."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.agents: dict[str, Agent] = {}
        self.settings: dict[str, Any] = {}
        self._listeners: list[Listener] = []

    def __getitem__(self, name: str) -> Agent:
        return self.agents[name]

    def start(
        self, name: str, *options: str, kind: type[Agent] | None = None, **more: Any
    ) -> Agent:
        """Start an agent. By default, a name that begins with "us" selects Shoal's agent."""
        kind = kind or (OurAgent if name.startswith("us") else Agent)
        # The local profile retransmits gossip so rarely that members miss some messages.
        agent = kind(name, self.directory, "-profile=lan", *options, **(self.settings | more))
        self.agents[name] = agent
        return agent

    def fill(self, *options: str, **settings: Any) -> None:
        """Start all agents. Each except the first joins through an agent of the other kind."""
        self.settings |= settings

        def start(name: str) -> None:
            side, other = ("us", "them-1") if name in OURS else ("them", "us-1")
            join = [f"-join={text(self[other].address)}"] if self.agents else []
            self.start(name, f"-tag=side={side}", *join, *options)

        for name in STARTERS:
            start(name)
        with ThreadPoolExecutor() as others:
            list(others.map(start, [name for name in EVERYBODY if name not in STARTERS]))
        self.agree()

    def agree(self, *names: str, status: str = "alive") -> None:
        """Wait until every running agent reports `status` for `names`, or for all running ones."""
        running = [name for name, agent in self.agents.items() if agent.process.poll() is None]
        expected = dict.fromkeys(names or running, status)
        for name in running:
            until(partial(self.seen_by, name, expected))

    def seen_by(self, observer: str, expected: dict[str, str]) -> bool:
        """Return whether `observer` reports the expected status for each member."""
        members = self[observer].members()
        return all(members.get(n, {}).get("status", "unknown") == s for n, s in expected.items())

    def listen(self, filters: str) -> dict[str, Listener]:
        """Return an event listener for each agent."""
        found = {name: Listener(agent.rpc, filters) for name, agent in self.agents.items()}
        self._listeners += found.values()
        return found

    def close(self) -> None:
        """Close the listeners and kill all agents."""
        for listener in self._listeners:
            listener.close()
        for agent in self.agents.values():
            agent.kill()
