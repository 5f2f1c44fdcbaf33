"""State shared by all parts of a `Memberlist`: clock, randomness, timers, outputs and counters.

This module owns the queue of outputs, and emits `HealthChanged` when the local health score
(Lifeguard's Local Health Multiplier) changes. The module contains no protocol rules.
"""

from __future__ import annotations

from collections import deque
from random import Random
from typing import Protocol

from memberlist.arguments import JUMP_MIN, TIME_MAX, later_time
from memberlist.awareness import Awareness
from memberlist.config import Config
from memberlist.node import Address
from memberlist.outputs import HealthChanged, Output, PacketRejected
from memberlist.stats import Stats
from memberlist.timers import Timers


class StateHooks(Protocol):
    """What a `Memberlist` tells its optional `MemberState`."""

    def start(self) -> None: ...
    def stop(self) -> None: ...
    def prune(self) -> None: ...
    def joined(self, name: str) -> None: ...
    def forgotten(self, name: str) -> None: ...
    def summary(self) -> bytes: ...
    def receive(self, data: bytes, source: Address, *, is_stream: bool = False) -> bytes: ...
    def check_invariants(self) -> None: ...


class Core:
    """The state shared by all parts of a `Memberlist`.

    Attributes:
        rng: The only source of randomness, except for encryption nonces.
        now: The latest time that was passed to the `Memberlist`, in seconds. The value never
            decreases.
        outputs: The outputs that have not been polled yet, oldest first.
        awareness: The local health score. Change the score with `adjust_health`, which emits
            `HealthChanged`.
        leaving: Whether `leave` was called without a later `rejoin`. A leaving member does not
            refute messages that declare it dead.
    """

    __slots__ = (
        "awareness",
        "config",
        "leaving",
        "name",
        "now",
        "outputs",
        "rng",
        "state",
        "stats",
        "timers",
    )

    def __init__(self, name: str, config: Config, rng: Random, now: float) -> None:
        self.name = name
        self.config = config
        self.rng = rng
        self.now = now
        self.outputs: deque[Output] = deque()
        self.timers = Timers()
        self.stats = Stats()
        self.awareness = Awareness(config.awareness_max)
        self.leaving = False
        self.state: StateHooks | None = None

    def advance(self, now: float) -> None:
        """Advance the clock to the caller's time; an earlier time is ignored."""
        if type(now) is float and self.now <= now <= TIME_MAX and now - self.now < JUMP_MIN:
            self.now = now
        elif type(now) is not float or not 0 < self.now - now < JUMP_MIN:
            self.now = later_time(self.now, now)

    def emit(self, output: Output) -> None:
        self.outputs.append(output)

    def adjust_health(self, delta: int, cause: str) -> None:
        """Add `delta` to the local health score (higher is less healthy)."""
        previous = self.awareness.score
        score = self.awareness.apply(delta)
        if score != previous:
            self.outputs.append(HealthChanged(score, previous, cause))

    def reject(self, source: Address, reason: str, detail: str = "") -> None:
        """Count a dropped packet, or a dropped part of a packet, and emit `PacketRejected`."""
        self.stats.reject(reason)
        self.outputs.append(PacketRejected(source, reason, detail))
