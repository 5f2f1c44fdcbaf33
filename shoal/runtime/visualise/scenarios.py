"""The scenarios of `shoal visualise`: seeded simulations that each show one protocol feature.

A scenario is a function that runs a simulation. Its argument is a `Director`, which creates
simulated clusters and collects their traces.
"""

from __future__ import annotations

from collections.abc import Callable

from attrs import frozen

from shoal.runtime.visualise import consensus, coordinates, events, membership
from shoal.runtime.visualise.director import Director
from shoal.runtime.visualise.film import Film


@frozen
class Scenario:
    """A simulation that `shoal visualise` can run, with the text shown on its HTML page.

    Attributes:
        play: The function that runs the scenario.
        title: The headline.
        about: The description.
        source: The paper or document that describes the protocol.
        speed: The playback speed, in recorded seconds per real second.
        nodes: The default number of nodes.
    """

    play: Callable[[Director], None]
    title: str
    about: str
    source: str
    speed: float = 0.5
    nodes: int = 5


_RAFT = "Ongaro, Consensus: Bridging Theory and Practice (2014)"
_SWIM = "Das, Gupta and Motivala, SWIM (2002)"
_LIFEGUARD = "Dadgar, Phillips and Currey, Lifeguard (2018)"
_SERF = "Serf's documentation; Lamport, Time, Clocks (1978)"

SCENARIOS: dict[str, Scenario] = {
    "election": Scenario(
        consensus.election,
        "Raft: an election",
        "Rings are election timers. The server whose timer runs out first requests votes and "
        "becomes the leader. Then the leader crashes, and another server is elected.",
        f"{_RAFT}, 3.4",
    ),
    "split-vote": Scenario(
        consensus.split_vote,
        "Raft: a split vote",
        "Two candidates get half of the votes each, so neither wins. Their timers restart with"
        " new random timeouts, and one expires first.",
        f"{_RAFT}, 3.4",
        nodes=4,
    ),
    "replication": Scenario(
        consensus.conflict,
        "Raft: replication, with a conflict repaired",
        "A leader that is cut off still accepts entries that it can't commit. After the "
        "partition heals, the new leader's log replaces those entries. Framed cells are "
        "committed.",
        f"{_RAFT}, 3.5",
    ),
    "partition": Scenario(
        consensus.partition,
        "Raft: a partition, and healing",
        "The side with a quorum elects a leader and continues; the minority cannot commit entries.",
        f"{_RAFT}, 3.6",
    ),
    "joint-change": Scenario(
        consensus.joint_change,
        "Raft: a membership change by joint consensus",
        "Two servers replace two others. In between, decisions need a quorum of both the old and"
        " the new configuration.",
        f"{_RAFT}, 4.3",
    ),
    "snapshot": Scenario(
        consensus.snapshot,
        "Raft: a snapshot for a slow follower",
        "One server misses so many entries that the leader has already compacted some of them. "
        "The leader sends that server a snapshot.",
        f"{_RAFT}, 5",
    ),
    "transfer": Scenario(
        consensus.transfer,
        "Raft: a leadership transfer",
        "The leader brings another server up to date, and tells that server to start an election "
        "immediately.",
        f"{_RAFT}, 3.10",
    ),
    "read": Scenario(
        consensus.read,
        "Raft: a linearizable read",
        "Before serving a read, the leader confirms its leadership with a quorum. A partitioned "
        "leader gets no confirmation, so it does not serve the read.",
        f"{_RAFT}, 6.4",
    ),
    "probe": Scenario(
        membership.probe,
        "SWIM: probes",
        "In each protocol period, every member pings one other member, in a random order. All "
        "members are monitored, and the load on each member stays small.",
        f"{_SWIM}, 3.1",
        speed=0.25,
    ),
    "indirect-probe": Scenario(
        membership.indirect_probe,
        "SWIM: an indirect probe",
        "The link between two members is cut. Other members relay their pings, so neither member "
        "is suspected.",
        f"{_SWIM}, 3.1",
        speed=0.25,
    ),
    "suspicion": Scenario(
        membership.suspicion,
        "Lifeguard: a shrinking suspicion timeout",
        "A member has crashed. The red ring shows the time left to refute the suspicion. Each "
        "additional member that confirms the suspicion shortens that time.",
        f"{_LIFEGUARD}, IV.B",
    ),
    "refutation": Scenario(
        membership.refutation,
        "SWIM: a refutation",
        "A member is paused for a while and gets suspected. When the member learns of the "
        "suspicion, it refutes the suspicion with a higher incarnation number.",
        f"{_SWIM}, 4.2",
    ),
    "lifeguard": Scenario(
        membership.lifeguard,
        "Lifeguard: a slow member, with and without Lifeguard",
        "One member is too slow to process acks in time. Without Lifeguard, the slow member "
        "suspects healthy members. With Lifeguard, it detects its own slowness and extends its "
        "timeouts.",
        _LIFEGUARD,
        speed=1,
        nodes=8,
    ),
    "update": Scenario(
        membership.update,
        "SWIM: an update spreads",
        "One member changes its metadata. Members that have received the change are green. Each "
        "round of gossip multiplies their number.",
        f"{_SWIM}, 4.1",
        speed=0.25,
    ),
    "event": Scenario(
        events.event,
        "Serf: user events and Lamport clocks",
        "Events spread by gossip. Each event carries its sender's Lamport time, and each "
        "receiver advances its Lamport clock past that time.",
        _SERF,
        speed=0.25,
    ),
    "query": Scenario(
        events.query,
        "Serf: a query",
        "The query spreads by gossip; acks and responses go directly to the member that sent the "
        "query.",
        _SERF,
        speed=0.25,
    ),
    "coordinates": Scenario(
        coordinates.settle,
        "Vivaldi: coordinates converge",
        "All nodes start at the same coordinate. A node adjusts its coordinate after each round "
        "trip that it measures, until distances are good estimates of round-trip times.",
        "Dabek, Cox, Kaashoek and Morris, Vivaldi (2004)",
        speed=5,
        nodes=40,
    ),
}


def shoot(name: str, *, seed: int = 1, nodes: int | None = None) -> Film:
    """Run a scenario in the simulator, and return the recorded trace."""
    scenario = SCENARIOS[name]
    film = Film(
        name,
        seed,
        title=scenario.title,
        about=scenario.about,
        source=scenario.source,
        speed=scenario.speed,
        nodes=nodes,
    )
    scenario.play(Director(film, nodes or scenario.nodes))
    return film
