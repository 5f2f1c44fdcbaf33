"""Simulated scenarios of Serf's user events and queries, for `shoal visualise`."""

from __future__ import annotations

from serfevents import QueryReceived
from shoal.runtime.visualise.director import Director


def event(director: Director) -> None:
    """Let three different members each broadcast a user event."""
    cluster = director.events()
    cluster.run(0.2)
    cluster.fire("n1", "deploy", b"v1")
    cluster.run(1.2)
    cluster.fire("n2", "deploy", b"v2")
    cluster.fire("n3", "restart", b"")
    cluster.run(2.0)


def query(director: Director) -> None:
    """Run the scenario in which one member sends a Serf query, and the members respond."""
    cluster = director.events()

    def answer(name: str, event: object) -> None:
        if isinstance(event, QueryReceived):
            cluster.at(cluster.now + 0.1, _respond, name, event.query)

    def _respond(name: str, number: int, _: None) -> None:
        cluster.call(name, "respond", number, b"0.3")

    cluster.on_event = answer
    cluster.run(0.2)
    cluster.ask("n1", "load", b"")
    cluster.run(4.0)
