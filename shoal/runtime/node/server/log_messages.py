"""Formats a server's events as log messages; routine events are not logged."""

from __future__ import annotations

import logging
from typing import Final

from raft import (
    ConfigurationChanged,
    LeaderChanged,
    LogRegression,
    Role,
    RoleChanged,
    SnapshotInstalled,
)
from raft.discovery.peers import server_name
from raft.statemachine import DigestMismatch, Halted, VersionActivated

#: Minimum seconds between two connection warnings with the same reason.
REPEAT_INTERVAL: Final = 60.0


def narrate(event: object) -> str:
    """Return the log message for an event, or "" for a routine event.

    >>> narrate(LeaderChanged("n2", 7))
    'the leader is n2 in term 7'
    """
    line = ""
    match event:
        case RoleChanged(Role.LEADER, _, term, _):
            line = f"LEADS in term {term}"
        case RoleChanged(Role.FOLLOWER, Role.LEADER, term, cause):
            line = f"stepped down as leader in term {term}: {cause.value}"
        case RoleChanged(Role.PRE_CANDIDATE, _, _, cause):
            line = f"started a pre-vote: {cause.value}"
        case LeaderChanged(None, _):
            line = "has no known leader"
        case LeaderChanged(leader, term):
            line = f"the leader is {leader} in term {term}"
        case ConfigurationChanged(configuration):
            line = f"is in a cluster of {', '.join(sorted(configuration.voters))}"
        case SnapshotInstalled(snapshot):
            line = f"installed a snapshot up to entry {snapshot.index}"
        case LogRegression(last, expected):
            line = f"Raft log regressed from index {expected} to {last}; this server will not vote"
    return line or _about_versions(event)


def _about_versions(event: object) -> str:
    match event:
        case VersionActivated(name, version):
            return f"{name} version {version} is active"
        case Halted(_, reason):
            return f"stopped applying the log: {reason}"
        case DigestMismatch(name, index, None):
            return (
                f"the servers' digests of {name} differ at log index {index}, and none has a"
                " majority; all servers continue to serve"
            )
        case DigestMismatch(name, index, str(server)):
            return (
                f"{name} has diverged on {server_name(server) or server}: its digest differs from"
                f" the majority's at log index {index}, so it no longer serves {name}; see"
                " `shoal store repair`"
            )
        case _:
            return ""


def level_of(event: object) -> int:
    """Return the logging level of an event's message."""
    if isinstance(event, (Halted, DigestMismatch)):
        return logging.ERROR
    return logging.WARNING if isinstance(event, LogRegression) else logging.INFO


class RateLimitedLog:
    """Logs why connections were closed, at most once a minute for each reason."""

    def __init__(self, logger: logging.Logger, name: str) -> None:
        self._logger = logger
        self._name = name
        self._next: dict[str, float] = {}  # when each reason may be logged again

    def tell(self, reason: str, now: float) -> None:
        """Log that a connection was closed for `reason`.

        Log nothing if the same reason was logged in the last `REPEAT_INTERVAL` seconds.
        """
        if self._next.get(reason, now) <= now:
            self._next[reason] = now + REPEAT_INTERVAL
            self._logger.warning("%s: closed a connection: %s", self._name, reason)
