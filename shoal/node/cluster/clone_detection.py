"""Whether another member runs on a copy of our disk, so that two servers would act as one.

A server's id is that of its log, and a copied directory has it, too: both would vote and
acknowledge entries under one id, which breaks what Raft is built on. Two rules prevent it:

1. A server whose disk was used before looks around first. It announces itself as
   `Stage.LOOKING`, and takes no part in the store until its first search for others has ended.
2. Whoever sees another living member take part under its own id stops at once, and pings it. If it
   answers, one of the disks is a copy, and we don't take part again in this process. If membership
   finds that it is dead, we go on: our disk was moved or our member was renamed.

So a copy that comes to a running cluster keeps out, and the original, which doesn't count members
that only look, goes on. If both were at work before their networks met, both stop: they may have
promised different things, and only people know whose data is needed. Copies under one name are
told apart by membership, which lets the others vote on the name.
"""

from __future__ import annotations

from typing import Final

from serfevents import NameConflictDecided, NameConflictSeen

#: The most seconds for which a server looks around, as when no seed answers.
DETECTION_TIMEOUT: Final = 1.0


class CloneDetector:
    """What a server knows of others with its id.

    Args:
        until: When it has looked long enough; None for a server with a new disk, or without others.

    Attributes:
        twin: The name of another living member that takes part under our id; "" without one.
        has_answered: Whether a twin has answered since: one of the two disks is a copy.
    """

    def __init__(self, until: float | None) -> None:
        self._until = until
        self._is_voted_on = False
        self._seen = ""
        self.twin = ""
        self.has_answered = False

    @property
    def is_clear(self) -> bool:
        """Whether our server may take part."""
        return not (self._until is not None or self.twin or self.has_answered)

    def ended(self) -> None:
        """Note that the first search for others has ended."""
        if self._until is not None:
            self._until = 0.0

    def members_changed(self, twin: str) -> None:
        """Note which living member takes part under our id, "" for none; `look` acts on it."""
        self._seen = twin

    def name_conflict(self, event: NameConflictSeen | NameConflictDecided) -> None:
        """Note that the others vote on our name, or have done so."""
        if isinstance(event, NameConflictDecided):
            self._is_voted_on = False
        elif event.voting:
            self._is_voted_on = True

    def look(self, now: float, *, is_disputed: bool) -> None:
        """Look for a twin, and end the first look around if it is time.

        Args:
            now: The present time.
            is_disputed: Whether our name is known at another address, too. We wait until that is
                decided: it may be the original of our disk.
        """
        if not self.has_answered:
            self.twin = self._seen
        is_decided = not (is_disputed or self._is_voted_on)
        if self._until is not None and self._until <= now and is_decided:
            self._until = None

    def answered(self, name: str) -> bool:
        """Note that a member has answered; return whether that shows that a disk is a copy."""
        shows = bool(self.twin) and name == self.twin and not self.has_answered
        self.has_answered = self.has_answered or shows
        return shows
