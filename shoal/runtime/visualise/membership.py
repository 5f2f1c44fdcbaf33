"""The `shoal visualise` scenarios that demonstrate the SWIM protocol and Lifeguard."""

from __future__ import annotations

from typing import Any

from memberlist import MemberSuspected
from shoal.runtime.visualise.director import Director

#: The `memberlist.Config` options that disable Lifeguard's three mechanisms: local health
#: awareness, dynamic suspicion timeouts and the buddy system.
WITHOUT_LIFEGUARD: dict[str, Any] = {
    "awareness_max": 1,
    "suspicion_timeout_max_mult": 1,
    "buddy_system": False,
}


def probe(director: Director) -> None:
    """Run a scenario in which healthy members probe each other for five seconds."""
    director.membership().run(5.0)


def indirect_probe(director: Director) -> None:
    """Cut the link between two members, so that they must probe each other indirectly."""
    cluster = director.membership(stream_pings=False)
    cluster.cut("n1", "n2")
    cluster.cut("n2", "n1")
    cluster.run(9.0)


def suspicion(director: Director) -> None:
    """Crash a member, so that the other members suspect it and then declare it dead."""
    cluster = director.membership()
    cluster.run(1.0)
    cluster.crash("n2")
    cluster.run_until(lambda: cluster.informed("n2"), 60.0)
    cluster.run(1.0)


def refutation(director: Director) -> None:
    """Show a refutation: pause member n2 until a peer suspects n2, and then resume n2."""
    cluster = director.membership(stream_pings=False)
    cluster.run(0.5)
    cluster.pause("n2")
    cluster.run_until(lambda: bool(cluster.events(MemberSuspected, about="n2")), 30.0)
    cluster.run(0.5)
    cluster.resume("n2")
    cluster.run(4.0)


def lifeguard(director: Director) -> None:
    """Repeatedly delay one member's packets, in one run with Lifeguard and one run without."""
    for title, options in (("with Lifeguard", {}), ("without Lifeguard", WITHOUT_LIFEGUARD)):
        cluster = director.membership(title, **options)
        for _ in range(5):
            cluster.run(1.0)
            cluster.pause("n1", timers=True)
            cluster.run(6.0)
            cluster.resume("n1")
        cluster.run(4.0)


def update(director: Director) -> None:
    """Run the scenario in which one member updates its metadata."""
    cluster = director.membership()
    cluster.run(0.3)
    cluster.call("n1", "update_meta", b"version 2")
    cluster.run(3.0)
