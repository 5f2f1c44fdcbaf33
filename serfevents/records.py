"""The state that is persisted across restarts, as individual records.

This module owns the records and their combined result (`Recovered`). It is independent of files:
the state machine emits `Remember(record)`, snapshots/ turns records into lines of Serf's snapshot
file and back, and a new machine gets what was recovered.

Source: serf/snapshot.go.
"""

from __future__ import annotations

from typing import TypeAlias

from attrs import frozen

#: An endpoint: the IP as text and the port.
Address: TypeAlias = tuple[str, int]


@frozen
class Alive:
    """A member is alive at an address: a candidate to rejoin through (`alive: NAME ADDR:PORT`)."""

    name: str
    address: Address


@frozen
class NotAlive:
    """A member failed, left, or was pruned (`not-alive: NAME`)."""

    name: str


@frozen
class Clock:
    """Newest Lamport time of membership intents that was seen (`clock: N`)."""

    ltime: int


@frozen
class EventClock:
    """Newest Lamport time of user events that was seen (`event-clock: N`)."""

    ltime: int


@frozen
class QueryClock:
    """Newest Lamport time of queries that was seen (`query-clock: N`)."""

    ltime: int


@frozen
class Leave:
    """A graceful leave; it voids earlier records unless `rejoin_after_leave` is set (`leave`)."""


@frozen
class Coordinate:
    """An obsolete record that old Serf versions wrote (`coordinate: JSON`).

    Attributes:
        text: The text after the colon, unchanged.
    """

    text: str


Record: TypeAlias = Alive | NotAlive | Clock | EventClock | QueryClock | Leave | Coordinate


@frozen
class Recovered:
    """The combined result of a snapshot's records; a state machine starts from it.

    Attributes:
        alive: Members that were alive at the end, in the order in which they were first written.
        clock: Newest Lamport time of membership intents; 0 if none is known.
        event_clock: The newest Lamport time of user events. Events up to this time are not
            delivered again.
        query_clock: The newest Lamport time of queries. Queries up to this time are not delivered
            again.
    """

    alive: tuple[Alive, ...] = ()
    clock: int = 0
    event_clock: int = 0
    query_clock: int = 0
