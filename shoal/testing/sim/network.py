"""The simulated network, which carries gossip and provides the links for simulated sockets.

The network is built on `memberlist.testing`, which drives the nodes' state machines and simulates
network faults.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from heapq import heappop
from math import inf
from typing import Any

from memberlist import Address, PingCompleted
from memberlist.testing import Birth, Cluster
from memberlist.testing.network import Link
from raft import Message

#: Seconds after which TCP retransmits a lost segment.
RETRANSMISSION = 0.2

#: The bytes per second of a link during the fault "slow link". Its queue holds one second of data.
CONGESTED_RATE = 16_000


class Network(Cluster):
    """Simulates the links between hosts, and runs the state machine of each cluster member.

    Args:
        seed: The seed for delays and losses.
        on_output: Called with a member's name and each output of its state machine, except the
            outputs that send gossip traffic, and the results of periodic probes.
        host_of: Returns the name of a member's host.
    """

    def __init__(
        self,
        seed: int,
        on_output: Callable[[str, object], None],
        host_of: Callable[[str], str],
    ) -> None:
        super().__init__(
            self._born,
            seed=seed,
            view=lambda machine: machine.membership,
            on_event=on_output,
            trace=False,
            check=False,
        )
        self._maker: Callable[[Address, float], Any]
        self._usual_latency = self.latency
        self._host_of = host_of
        self._rates: dict[str, float | None] = {}
        self._congested: Counter[str] = Counter()

    def step(self, end: float) -> bool:
        """Run the next action that is due before `end`, and return True.

        If there is no such action, advance the time to `end` and return False.
        """
        queue = self._queue
        if queue and queue[0][0] < end:
            self.now, _, action, name, what, args = heappop(queue)
            action(name, what, args)
            return True
        if end > self.now and end != inf:
            self.now = end
        return False

    def add_host(self, name: str) -> None:
        """Register a host, so that partitions also affect the sockets that its program opens."""
        self._entered[name] = None

    def path(self, source: str, to: str) -> list[Link]:
        """Return the throttled links between the hosts of two members."""
        return self.host_path(self._host_of(source), self._host_of(to))

    def host_path(self, source: str, to: str) -> list[Link]:
        """Return the throttled links between two hosts."""
        return super().path(source, to)

    def limit(self, host: str, rate: float | None) -> None:
        """Set the bandwidth that a host has while its link is not congested."""
        self.throttle(host, rate)
        self._rates[host] = rate
        if self._congested[host]:
            self.throttle(host, min(rate or inf, CONGESTED_RATE), queue_size=CONGESTED_RATE)

    def congest(self, host: str, change: int) -> None:
        """Begin (1) or end (-1) a "slow link" fault. Such faults can overlap."""
        self._congested[host] += change
        self.limit(host, self._rates.get(host))

    def degrade(self) -> None:
        """Enable packet loss, extra delay, reordering and duplication on all links."""
        self.conditions(loss=0.2, reordering=0.3, duplication=0.1, latency=(0.005, 0.05))

    def recover(self) -> None:
        """Stop the packet loss, extra delay, reordering and duplication that `degrade` started."""
        self.conditions(loss=0.0, reordering=0.0, duplication=0.0, latency=self._usual_latency)

    def duplicates(self) -> bool:
        """Decide at random whether a datagram that is sent now is delivered twice."""
        return self._duplication > 0.0 and self.rng.random() < self._duplication

    def listen(self, name: str, at: Address, make: Callable[[Address, float], Any]) -> Any:
        """Create a state machine called `name` that listens on the address `at`, and return it.

        The state machine is created by calling `make(address, now)`.
        """
        self._maker = make
        self.add(name, address=at)
        return self.machines[name]

    def _born(self, birth: Birth) -> Any:
        return self._maker(birth.address, birth.now)

    def route(self, name: str, output: Any) -> None:
        """Handle an output of the state machine `name`: perform the I/O, or report the event."""
        if type(output) is not PingCompleted or output.ping is not None:  # not a periodic probe
            super().route(name, output)

    def wake_by(self, name: str, due: float | None) -> None:
        """Schedule a state machine's `handle_timeout` to run at the time `due` or earlier.

        Do nothing if `due` is None.
        """
        if due is not None and due < self._armed.get(name, -inf):
            self._armed[name] = due = max(due, self.now)
            self.at(due, self._expire, name, due)

    def report_raft(self, source: str, message: Message) -> None:
        """Show the witness a Raft message. The reported time of arrival is an estimate."""
        known = self.machines[source].servers.get(message.to)
        to = None if known is None else self._labels.get(known.name)
        if to is not None and to in self.machines:
            arrives = self.now + sum(self.latency) / 2 if self.reaches(source, to) else None
            self.tell(source, "sent", to=to, method="receive", args=(message,), arrives=arrives)
