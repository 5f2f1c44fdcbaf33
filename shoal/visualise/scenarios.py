"""The scenarios by name: each is a seeded simulation that shows one idea.

Each scenario function receives a `Director`, creates recorded clusters with it, and runs them.
"""

from __future__ import annotations

from collections.abc import Callable

from attrs import frozen

from shoal.visualise import consensus, coordinates, events, membership
from shoal.visualise.director import Director
from shoal.visualise.film import Film


@frozen
class Scenario:
    """One scenario.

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
        "Rings are election timers. The server whose timer runs out first asks for votes, and"
        " leads. Then it crashes, and another is elected.",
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
        "A leader that is cut off still accepts entries that it can't commit. When it is back, the"
        " new leader's log replaces them. Framed cells are committed.",
        f"{_RAFT}, 3.5",
    ),
    "partition": Scenario(
        consensus.partition,
        "Raft: a partition, and healing",
        "The side with a quorum elects a leader and continues; the other can commit nothing.",
        f"{_RAFT}, 3.6",
    ),
    "joint-change": Scenario(
        consensus.joint_change,
        "Raft: a joint change of the membership",
        "Two servers replace two others. In between, decisions need a quorum of both the old and"
        " the new configuration.",
        f"{_RAFT}, 4.3",
    ),
    "snapshot": Scenario(
        consensus.snapshot,
        "Raft: a snapshot for a slow follower",
        "One server misses so many entries that the leader has dropped some of them: it gets a"
        " snapshot.",
        f"{_RAFT}, 5",
    ),
    "transfer": Scenario(
        consensus.transfer,
        "Raft: a leadership transfer",
        "The leader brings another server up to date, and has it begin an election at once.",
        f"{_RAFT}, 3.10",
    ),
    "read": Scenario(
        consensus.read,
        "Raft: a linearizable read",
        "Before it answers, the leader asks a quorum whether it still leads. A leader that is cut"
        " off gets no answer, and so it doesn't answer either.",
        f"{_RAFT}, 6.4",
    ),
    "probe": Scenario(
        membership.probe,
        "SWIM: probes",
        "Each member pings one other in each period, each in its own random order. So all members"
        " are watched, and the cost for each stays small.",
        f"{_SWIM}, 3.1",
        speed=0.25,
    ),
    "indirect-probe": Scenario(
        membership.indirect_probe,
        "SWIM: an indirect probe",
        "The link between two members is cut. Others ping for them, so neither is suspected.",
        f"{_SWIM}, 3.1",
        speed=0.25,
    ),
    "suspicion": Scenario(
        membership.suspicion,
        "Lifeguard: a suspicion whose time shrinks",
        "A member has crashed. The red ring is the time that it has left to refute; each further"
        " member that suspects it makes that time shorter.",
        f"{_LIFEGUARD}, IV.B",
    ),
    "refutation": Scenario(
        membership.refutation,
        "SWIM: a refutation",
        "A member is paused for a while and gets suspected. When it learns of that, it refutes with"
        " a newer incarnation.",
        f"{_SWIM}, 4.2",
    ),
    "lifeguard": Scenario(
        membership.lifeguard,
        "Lifeguard: a slow member, with and without it",
        "One member is too slow to get answers in time. Without Lifeguard it suspects healthy"
        " members; with Lifeguard it doubts itself first.",
        _LIFEGUARD,
        speed=1,
        nodes=8,
    ),
    "update": Scenario(
        membership.update,
        "SWIM: an update spreads",
        "One member changes its metadata. Members that know the change are green: with each round"
        " of gossip there are several times as many.",
        f"{_SWIM}, 4.1",
        speed=0.25,
    ),
    "event": Scenario(
        events.event,
        "Serf: user events and Lamport clocks",
        "Events spread by gossip. Each has its sender's Lamport time, and each member that gets it"
        " moves its own clock beyond that time.",
        _SERF,
        speed=0.25,
    ),
    "query": Scenario(
        events.query,
        "Serf: a query",
        "The query spreads by gossip; acks and answers go straight to the member that asked.",
        _SERF,
        speed=0.25,
    ),
    "coordinates": Scenario(
        coordinates.settle,
        "Vivaldi: coordinates converge",
        "All nodes begin in one spot. A node moves a little with each round trip that it measures,"
        " until distances are good estimates of round trips.",
        "Dabek, Cox, Kaashoek and Morris, Vivaldi (2004)",
        speed=5,
        nodes=40,
    ),
}


def shoot(name: str, *, seed: int = 1, nodes: int | None = None) -> Film:
    """Run a scenario and return its replay.

    Args:
        name: A key of `SCENARIOS`.
        seed: The seed of the simulation.
        nodes: The number of nodes; None for the scenario's default.
    """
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
