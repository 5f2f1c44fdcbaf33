"""Combine the events of many members into one timeline.

Each member reports the same change at a different time. The timeline prints the change when the
first member reports it. When the last member reports a failure or a leave, the timeline prints how
long the change took to reach all members, provided that at least two other members are running.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from memberlist import (
    AccusationRefuted,
    Evidence,
    HealthChanged,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    MemberRefuted,
    MemberSuspected,
    MemberUpdated,
    MergeRefused,
    NameConflict,
    NodeRefused,
    PacketRejected,
    StreamRejected,
    SuspicionConfirmed,
)
from shoal.base.net.addresses import format_address
from shoal.runtime.process.output import say


class Timeline:
    """Prints the events of all members, and omits duplicate reports of a membership change.

    Args:
        clock: Returns the seconds since the demonstration started.
        audience: Returns the names of the members that are running in this process. The timeline
            uses these names to detect when a change has reached every member.
    """

    def __init__(self, clock: Callable[[], float], audience: Callable[[], Iterable[str]]) -> None:
        self._clock = clock
        self._audience = audience
        self.is_over = False  # during the final leave, only `act` prints
        self._news: dict[tuple[str, str, int], tuple[float, set[str]]] = {}

    def say(self, text: str) -> None:
        """Print `text`, preceded by the seconds since the demonstration started."""
        say(f"{self._clock():7.2f}  {text}")

    def act(self, text: str) -> None:
        """Print a step, such as an injected fault, marked to stand out from members' reports."""
        self.say(f"--- {text}")

    def note(self, observer: str, event: object) -> None:
        """Print an event that the member `observer` has emitted.

        A membership change is printed only once for each incarnation of the affected member, even
        if several members report the change. Some event types are ignored, and nothing is printed
        once `is_over` is set.
        """
        if self.is_over:
            return
        match event:
            case MemberJoined(node):
                self._show(observer, "joined", node.name, node.incarnation, f"seen by {observer}")
            case MemberSuspected(node, evidence):
                why = suspicion(observer, evidence)
                self._show(observer, "SUSPECTED", node.name, node.incarnation, why)
            case SuspicionConfirmed(node, evidence):
                confirmed = f"by {evidence.confirmed_by[-1]}, as reported by {observer}"
                self._show(observer, "suspicion confirmed", node.name, node.incarnation, confirmed)
            case MemberRefuted(node, suspected_for):
                heard = (
                    f"{observer} learns that the member is alive ({suspected_for:.1f} s under "
                    "suspicion)"
                )
                self._show(observer, "refuted", node.name, node.incarnation, heard)
            case MemberFailed(node, declared_by, evidence):
                why = failure(declared_by, evidence)
                self._show(observer, "FAILED", node.name, node.incarnation, why)
            case MemberLeft(node):
                self._show(observer, "left", node.name, node.incarnation, "graceful leave")
            case MemberUpdated(node):
                self._show(observer, "updated", node.name, node.incarnation, f"seen by {observer}")
            case _:
                self._note_other(observer, event)

    def _note_other(self, observer: str, event: object) -> None:
        match event:
            case AccusationRefuted(accuser, claim, incarnation):
                words = f"refutes a {claim} message from {accuser} with incarnation {incarnation}"
                self.say(f"{observer} {words}")
            case HealthChanged(score, previous, cause) if score > previous:
                self.say(f"{observer} changed its local health score to {score} ({cause})")
            case NameConflict(existing, other):
                claim = (
                    f"{format_address(other.address)} uses the same name; members need different "
                    "names"
                )
                self._show(observer, "name conflict", existing.name, 0, claim)
            case NodeRefused(node, reason):
                self._show(observer, "refused", node.name, 0, reason)
            case MergeRefused(source, reason):
                self.say(
                    f"{observer} did not merge the state of {format_address(source)}: {reason}"
                )
            case PacketRejected(source, reason):
                self._show(observer, "rejected", f"a packet from {source[0]}", 0, reason)
            case StreamRejected(_, source, reason):
                self._show(observer, "failed", f"a stream with {format_address(source)}", 0, reason)

    def _show(self, observer: str, news: str, name: str, incarnation: int, why: str) -> None:
        """Print a membership event, such as a join, the first time that any member reports it.

        For a failure or a leave, also print how long the event took to reach all other members.
        That time is printed only if there are at least two other members.
        """
        key = (news, name, incarnation)
        now = self._clock()
        if key not in self._news:
            self._news[key] = (now, set())
            self.say(f"{name} {news}: {why}")
        since, informed = self._news[key]
        informed.add(observer)
        audience = set(self._audience()) - {name}
        if news in ("FAILED", "left") and len(audience) > 1 and informed >= audience:
            self.say(
                f"    all {len(audience)} others know that {name} {news} ({now - since:.2f} s)"
            )
            self._news[key] = (since, set())  # so that it is printed once


def suspicion(observer: str, evidence: Evidence) -> str:
    """Return a phrase that explains why `observer` suspects a member."""
    limit = f"{evidence.timeout:.0f} s to refute"
    probe = evidence.probe
    if probe is None:
        return f"reported by {evidence.suspected_by}; {observer} allows {limit}"
    ways = ["a ping"]
    if probe.helpers:
        ways.append(f"pings through {', '.join(probe.helpers)}")
    if probe.stream != "off":
        ways.append("a TCP ping")
    *first, last = ways
    tried = f"{', '.join(first)} and {last}" if first else last
    return f"{observer} sent {tried} without a response; {limit}"


def failure(declared_by: str, evidence: Evidence | None) -> str:
    """Return why a member was declared dead."""
    if evidence is None:
        return f"declared by {declared_by}"
    others = f", confirmed by {', '.join(evidence.confirmed_by)}" if evidence.confirmed_by else ""
    return f"declared by {declared_by}; suspected by {evidence.suspected_by}{others}"
