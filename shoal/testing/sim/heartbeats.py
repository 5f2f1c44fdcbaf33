"""Omits redundant Raft heartbeats, to make simulations faster.

Without this filter, half of a simulation's Raft messages would be heartbeats. To Raft, an omitted
heartbeat is a lost message, so the omission cannot affect safety.
"""

from __future__ import annotations

from math import inf

from raft.messages import AppendEntries, Heartbeat, Message, ReadIndexResponse
from shoal.node.state.replicated_store import ReplicatedStore

#: The longest time for which a follower may hear nothing from its leader because of omitted
#: heartbeats, as a fraction of the election timeout.
SILENCE_MAX = 0.85


class HeartbeatFilter:
    """Speeds up a simulation by dropping redundant Raft heartbeats from one server to another.

    Raft treats a dropped heartbeat as a lost message, so safety is not affected.

    Args:
        store: The sender's replicated store.
    """

    __slots__ = ("_appended_at", "_commit", "_notice", "_read_index", "store")

    def __init__(self, store: ReplicatedStore) -> None:
        self.store = store
        self._appended_at = -inf  # when entries were last sent
        # The last commit index and the last read index that were sent.
        self._commit = self._read_index = 0
        # The last omitted heartbeat that only announced a commit index.
        self._notice: Heartbeat | None = None

    def select(self, message: Message, now: float, *, is_periodic: bool) -> tuple[Message, ...]:
        """Filter an outgoing message, and return the messages to send in its place.

        The result is usually `(message,)`. The result is empty if `message` is a heartbeat that can
        be omitted. If `message` is a `ReadIndexResponse`, the result may begin with a heartbeat
        that was omitted earlier.

        `is_periodic` is True if a timer caused the message and no request depends on the message.
        The caller passes False while the servers need every periodic heartbeat, as in packet loss.
        """
        if type(message) is AppendEntries:
            self._appended_at, self._commit, self._notice = now, message.commit, None
        elif type(message) is Heartbeat:
            if not message.round:
                if self._is_commit_invisible():
                    self._notice = message
                    return ()
            elif is_periodic and self._is_round_redundant(message, now):
                return ()
            self._commit, self._notice = message.commit, None
        elif type(message) is ReadIndexResponse:
            self._read_index = message.index
            notice, self._notice = self._notice, None
            if notice is not None:  # the read waits until the follower has applied the read index
                self._commit = notice.commit
                return notice, message
        return (message,)

    def _is_commit_invisible(self) -> bool:
        """Return whether a heartbeat that only announces a new commit index can be omitted.

        The heartbeat can be omitted only if the newly committed entries change neither the store's
        revision nor the Raft configuration. Session renewals are an example of such entries. The
        heartbeat is always sent if a read on the follower is waiting for those entries, or if the
        server stores any replicated object (see `shoal.Replicated`).
        """
        raft, replica = self.store.raft, self.store.replica
        needed = max(self._read_index, replica.store.revision, raft.configuration_index)
        has_objects = getattr(replica, "instances", None)
        return needed <= self._commit and replica.index == raft.commit_index and not has_objects

    def _is_round_redundant(self, heartbeat: Heartbeat, now: float) -> bool:
        """Return whether a recent, acknowledged `AppendEntries` makes the heartbeat unnecessary.

        Like a heartbeat, an `AppendEntries` message resets the follower's election timer. The
        heartbeat is unnecessary if the next heartbeat will still arrive in time.
        """
        raft = self.store.raft
        config = raft.config
        silence = now + config.heartbeat_interval - self._appended_at
        return (
            silence < SILENCE_MAX * config.election_timeout and heartbeat.match == raft.last_index
        )
