"""The metrics of a member of a cluster."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator

from memberlist import NodeState
from serfevents import Status
from shoal.metrics import Family, counter, gauge
from shoal.serf.agent import SerfAgent

#: Every status is reported, even if its count is zero.
_STATES = ("alive", "suspect", "failed", "leaving", "left")


def member_metrics(machine: SerfAgent) -> Iterator[Family]:
    """Yield gauges of the member's current state, and counters of its activity since startup.

    The running time is linear in the number of members.
    """
    membership, figures = machine.membership, machine.events.statistics()
    gossip, events = membership.stats, machine.events.stats
    states = Counter(Status(member.status).name.lower() for member in machine.events.members)
    states["suspect"] = sum(node.state is NodeState.SUSPECT for node in membership.nodes)
    states["alive"] -= states["suspect"]
    queues = {name: int(figures[f"{name}_queue"]) for name in ("intent", "event", "query")}
    traffic = {"sent": gossip.packets_sent, "received": gossip.packets_received}
    sizes = {"sent": gossip.bytes_sent, "received": gossip.bytes_received}
    yield gauge(
        "shoal_members",
        "Number of known members, by state.",
        {name: states[name] for name in _STATES},
        "state",
    )
    yield counter("shoal_members_failed_total", "Member failures detected.", events.member_failed)
    yield counter(
        "shoal_members_flapped_total",
        "Times that a member rejoined soon after it was declared failed.",
        events.member_flap,
    )
    yield counter("shoal_probes_total", "Failure detection probes started.", gossip.probes)
    yield counter("shoal_probes_failed_total", "Probes without a response.", gossip.probes_failed)
    yield counter(
        "shoal_refutations_total",
        "Suspect or dead messages about this member that it refuted.",
        gossip.refutations,
    )
    yield gauge("shoal_health_score", "Local health score; 0 is healthy.", membership.health)
    yield gauge("shoal_queue_length", "Messages queued for gossip.", queues, "queue")
    yield counter("shoal_packets_total", "Gossip packets sent and received.", traffic, "direction")
    yield counter(
        "shoal_packet_bytes_total", "Bytes of gossip packets sent and received.", sizes, "direction"
    )
