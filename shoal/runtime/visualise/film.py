"""The data for an animated replay: the recorded traces of one or more simulated clusters."""

from __future__ import annotations

from typing import Any

from attrs import define, field, frozen

Record = dict[str, Any]


@frozen
class Stage:
    """The trace of one cluster, which a replay shows as one panel.

    Attributes:
        title: The caption of this cluster; "" if the replay has only one cluster.
        records: The cluster's trace records, in time order.
    """

    title: str = ""
    records: list[Record] = field(factory=list)


@define
class Film:
    """The replay of one run.

    Attributes:
        name: The replay's name; for a scenario, the scenario's name on the command line.
        seed: The random seed of the simulation.
        title: The headline.
        about: A description of the scenario, in a sentence or two.
        source: The paper or document that describes the protocol.
        stages: The trace of each cluster. All traces are played on the same timeline.
        speed: The playback speed, in recorded seconds per real second.
        nodes: The requested number of nodes; None for the default.
    """

    name: str
    seed: int = 0
    title: str = ""
    about: str = ""
    source: str = ""
    stages: list[Stage] = field(factory=list)
    speed: float = 0.5
    nodes: int | None = None
