"""The outputs of `Groups`."""

from __future__ import annotations

from typing import Any, TypeAlias

from attrs import field, frozen

from raft.outputs import PersistGroups, ReplicaCreated, ReplicaRemoved


class OwnContext:
    """The `context` of a request that `Groups` makes itself. Its outcome is not an output."""

    def on_outcome(self, *, has_succeeded: bool) -> None:
        """Handle the outcome, unless the replica has stopped."""


@frozen
class SendFrame:
    """A request to send a batch of messages (a frame) to the host `to`.

    The receiving driver passes `data` to `Groups.receive`. Delivery does not have to be reliable.
    """

    to: str
    data: bytes


@frozen
class GroupOutput:
    """An output of one group, other than `SendMessage` and `Persist`, which are batched.

    Attributes:
        group: The group's name.
        output: The output of the group's state machine, the outcome of a request such as
            `Groups.move`, or `CompactionNeeded`.
        machine: The state machine of the replica. Before you report a task that ran on another
            thread, check that the group still exists and has this state machine.
    """

    group: str
    output: Any
    machine: Any = field(default=None, kw_only=True, eq=False, repr=False)


@frozen
class CompactionNeeded:
    """The host's logs exceed `log_bytes_max`: call `Raft.compact` on this group.

    Only a group without a `take_snapshot` method gets this event.
    """


@frozen
class UnknownGroup:
    """A message from the server `source` was dropped, because this host has no replica of `group`.

    Without a `make` function, call `Groups.add` if this host is joining the group. A leader
    retransmits its messages.
    """

    group: str
    source: str


@frozen
class ReplicaFailed:
    """This host's replica of `group`, with the server ID `replica`, has raised or is fenced.

    The replica is listed in `Groups.failed`, keeps its data, and starts again with its host. Its
    pending requests fail with `FailureCode.STOPPED`. If it failed to restore the `state` of
    `Groups.create`, it is deleted instead.

    Attributes:
        has_crashed: Whether the replica raised `error` after it had started.
    """

    group: str
    replica: str
    error: Exception
    has_crashed: bool = field(default=False, kw_only=True)


@frozen
class ReplicaMissing:
    """The configuration of `group` lists `replica`, but its host does not run it.

    For example, the host has lost its disk. Call `Groups.remove_replica` or `Groups.move`.
    """

    group: str
    replica: str
    reason: str


@frozen
class FrameRejected:
    """A frame could not be decoded and was dropped. `reason` is `DecodeError.reason`."""

    reason: str


Event: TypeAlias = (
    ReplicaCreated | ReplicaRemoved | ReplicaFailed | ReplicaMissing | UnknownGroup | FrameRejected
)
Output: TypeAlias = SendFrame | PersistGroups | GroupOutput | Event
