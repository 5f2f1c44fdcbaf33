"""Detects a clone: another member that runs from a copy of this server's data directory.

A server's ID is stored with its Raft log, so a server that runs from a copied directory has the
same ID as the original server. Both servers would vote and acknowledge entries under one ID, which
violates Raft's safety. Two rules prevent this:

1. A server that starts with existing data, and knows addresses of other members, first checks for
   clones. During the check, the server gossips `Stage.LOOKING` and is inactive in Raft. The check
   ends when the first join attempt finishes or after `DETECTION_TIMEOUT` seconds, but not while a
   conflict over the server's member name is unresolved.
2. A server that sees another live, active member with the same server ID becomes inactive
   immediately and pings that member. If the member responds, one of the disks is a copy, and the
   server stays inactive for the life of the process. If the other member is declared dead without
   responding, the server becomes active again. The server assumes that the dead member was an
   earlier run of the same server, whose disk has since been moved or whose member name has changed.

A copy that joins a running cluster therefore stays inactive, provided that the copy sees the live
original server before the check ends. The original server continues, because it ignores members in
`Stage.LOOKING`. If both servers were active before their networks were connected, both servers
normally become inactive. The two servers may have acknowledged different entries, and only an
operator can choose between them. If the copy also has the same member name, the other members vote
on which of the two keeps running (Serf's name conflict resolution).
"""

from __future__ import annotations

from typing import Final

from serfevents import NameConflictDecided, NameConflictSeen

#: Maximum time in seconds that the startup check for clones waits for the first gossip join
#: attempt, which may be slow if no seed responds.
DETECTION_TIMEOUT: Final = 1.0


class CloneDetector:
    """Tracks other members that use this server's ID.

    Args:
        until: The deadline of the startup check for another member with this server's ID. None
            skips the check, for a server that has a new disk or no known peers.

    Attributes:
        is_clear: Whether this server may participate in Raft. Only `CloneDetector.look` updates the
            value.
        twin: The name of another live member that uses this server's ID and is not in
            `Stage.LOOKING` (the startup check); "" if there is none. The name no longer changes
            once `has_answered` is True.
        has_answered: Whether the member `twin` has responded to a ping, which proves that one of
            the two servers runs from a copy of the other's data directory.
    """

    def __init__(self, until: float | None) -> None:
        self._until = until
        self._is_voted_on = False
        self._seen = ""
        self.twin = ""
        self.has_answered = False
        self.is_clear = until is None

    def ended(self) -> None:
        """Record that the first gossip join attempt has finished.

        At startup, a server waits to see whether another server has the same ID. After this call,
        `look` can end that wait before the wait's original deadline.
        """
        if self._until is not None:
            self._until = 0.0

    def members_changed(self, twin: str) -> None:
        """Record `twin`, the name of another live member that has this server's ID.

        `twin` is "" if there is no such member.
        """
        self._seen = twin

    def name_conflict(self, event: NameConflictSeen | NameConflictDecided) -> None:
        """Record the start or end of Serf's vote on a conflict over this member's name."""
        if isinstance(event, NameConflictDecided):
            self._is_voted_on = False
        elif event.voting:
            self._is_voted_on = True

    def look(self, now: float, *, is_disputed: bool) -> None:
        """Update `is_clear`, which is True if this server may participate in Raft.

        This method also updates `twin`, the name of a possible clone. The startup check for clones
        ends if its deadline has passed and no name conflict is open.

        Args:
            now: The current time.
            is_disputed: Whether a member at another address also uses this member's name. The
                startup check continues until that conflict is resolved, because this server may be
                a clone of that member.
        """
        if not self.has_answered:
            self.twin = self._seen
        is_decided = not (is_disputed or self._is_voted_on)
        if self._until is not None and self._until <= now and is_decided:
            self._until = None
        self.is_clear = self._until is None and not self.twin

    def answered(self, name: str) -> bool:
        """Record a ping response from the member `name`.

        Return True if `name` is the suspected clone (a member with this server's ID) and has not
        responded before. Such a response proves that a data directory was copied.
        """
        shows = bool(self.twin) and name == self.twin and not self.has_answered
        self.has_answered = self.has_answered or shows
        return shows
