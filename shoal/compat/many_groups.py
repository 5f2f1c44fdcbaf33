"""The driver for many Raft groups that preceded `raft.groups`, which new programs should use.

It batches messages by receiver and rounds timeouts up to multiples of `grain`. The caller writes
each group's `Persist` outputs.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from heapq import heappop, heappush
from typing import TypeAlias

from raft import Message, Output, Raft, SendMessage
from raft.codec import decode_batch, encode_batch

#: Called with a group's name and one output of the group, for each output except `SendMessage`.
OnOutput: TypeAlias = Callable[[str, Output], None]


class Groups:
    """The Raft groups of which one server is a member.

    Args:
        on_output: Called with a group's name and each output except `SendMessage`. The callback
            must apply committed entries, and write each `Persist` output to disk. Report each
            durable write with `Raft.persisted`.
        grain: The timer resolution in seconds: timeouts are handled at multiples of `grain`. Use a
            fraction of the heartbeat interval. Election timeouts become longer by up to `grain`.
    """

    def __init__(self, on_output: OnOutput, *, grain: float = 0.025) -> None:
        self._on_output = on_output
        self._grain = grain
        self._machines: dict[str, Raft] = {}
        # The groups that have had an input since their outputs were fetched. A dict keeps the order
        # stable.
        self._changed: dict[str, None] = {}
        # A heap of deadlines, which may contain outdated entries. Invariant: no group is due before
        # the heap's first entry.
        self._due: list[tuple[float, str]] = []
        self._armed: dict[str, float] = {}

    def add(self, group: str, machine: Raft) -> None:
        """Add the Raft state machine `machine` under the group name `group`."""
        self._machines[group] = machine
        self._changed[group] = None

    def machine(self, group: str) -> Raft:
        """Return the `Raft` object of `group`, so that the caller can call its input methods.

        The next call of `frames` polls that object for the resulting outputs.
        """
        self._changed[group] = None
        return self._machines[group]

    def receive(self, data: bytes, now: float) -> None:
        """Decode a frame of batched messages from a peer, and pass each message to its group.

        Messages for unknown groups are ignored.

        Raises:
            raft.codec.DecodeError: `data` is not a valid frame, or is too long.
        """
        for group, message in decode_batch(data):
            if group in self._machines:
                self.machine(group).receive(message, now)

    def unreachable(self, peer: str, now: float) -> None:
        """Report to all groups that `peer` is unreachable.

        The report wakes the quiescent groups whose leader is `peer`.
        """
        for group in self._machines:
            self.machine(group).unreachable(peer, now)

    def next_timeout(self) -> float | None:
        """Return the time at which to call `handle_timeout`; None if no group has a timer.

        The time is rounded up to a multiple of `grain`, the timer resolution. Call `frames()`
        first, because that call updates each group's next deadline.
        """
        due = self._due
        while due and self._armed.get(due[0][1]) != due[0][0]:
            heappop(due)
        if not due:
            return None
        at = due[0][0]
        # `max` guards against rounding down.
        return max(at, math.ceil(at / self._grain) * self._grain)

    def handle_timeout(self, now: float) -> None:
        """Call `handle_timeout` on each Raft group whose deadline is at or before `now`."""
        due = self._due
        while due and due[0][0] <= now:
            at, group = heappop(due)
            if self._armed.get(group) == at:
                del self._armed[group]
                self.machine(group).handle_timeout(now)

    def frames(self) -> dict[str, bytes]:
        """Return the pending messages as one encoded frame for each destination server.

        Outputs that are not messages are passed to the `on_output` callback. The callback may call
        methods of a group's state machine, such as `machine(group).persisted`. Messages that result
        from such a call are also included in the frames.
        """
        outgoing: dict[str, list[tuple[str, Message]]] = {}
        while self._changed:
            group = next(iter(self._changed))
            del self._changed[group]
            machine = self._machines[group]
            while (output := machine.poll()) is not None:
                if isinstance(output, SendMessage):
                    outgoing.setdefault(output.to, []).append((group, output.message))
                else:
                    self._on_output(group, output)
            self._arm(group, machine)
        return {to: encode_batch(messages) for to, messages in outgoing.items()}

    def _arm(self, group: str, machine: Raft) -> None:
        """Record the time at which the Raft group `group` next needs a `handle_timeout` call."""
        at = machine.next_timeout()
        if at is None:
            self._armed.pop(group, None)
        elif at != self._armed.get(group):
            self._armed[group] = at
            heappush(self._due, (at, group))
