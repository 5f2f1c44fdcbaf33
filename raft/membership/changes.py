"""Membership changes: single changes such as `AddVoter`, and `Change`, which combines them.

This module defines the kinds of change and the reasons to reject a change. `Configuration` applies
the changes. A `Change` is never replicated: the log contains the resulting configuration.

Source: Raft dissertation chapter 4; etcd-io/raft raftpb/confchange.go (ConfChangeV2) and, for the
error messages, confchange/confchange.go.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import TypeAlias

import attrs
from attrs import field

from raft.errors import RaftError
from raft.membership.details import check_address, check_cluster_id, check_metadata

ID_BYTES_MAX = 255
"""Maximum size of a server ID in bytes, encoded as UTF-8."""

MEMBERS_MAX = 1024
"""Maximum number of IDs in each list of a `Configuration`, and of items in a `Change`."""

CONTEXT_BYTES_MAX = 65536
"""Maximum size of `Change.context`, in bytes."""


def check_id(server: str) -> str:
    """Return `server` if it is a valid server ID; otherwise raise `TypeError` or `ValueError`."""
    if not isinstance(server, str):
        raise TypeError(f"a server ID must be a string, such as 'n1', not {type(server).__name__}")
    size = len(server.encode())  # A lone surrogate raises a `ValueError` too.
    if not 0 < size <= ID_BYTES_MAX:
        raise ValueError(f"a server ID must have 1 to {ID_BYTES_MAX} bytes, not {size}")
    return server


@attrs.frozen
class _OfOneServer:
    """The base class of the membership changes that affect one server, whose ID is `id`."""

    id: str = field(converter=check_id)


@attrs.frozen
class _WithDetails(_OfOneServer):
    """The base class of the membership changes that can set a server's address and metadata.

    Attributes:
        address: The new address; None keeps the current address, and "" deletes it.
        metadata: The new metadata; None keeps the current metadata, and b"" deletes it.
    """

    address: str | None = field(default=None, kw_only=True, repr=False)
    metadata: bytes | None = field(default=None, kw_only=True, repr=False)

    def __attrs_post_init__(self) -> None:
        if self.address is not None:
            check_address(self.address)
        if self.metadata is not None:
            check_metadata(self.metadata)


@attrs.frozen
class AddVoter(_WithDetails):
    """Add a voter, or promote a learner. If the server is already a voter, it stays a voter."""


@attrs.frozen
class AddLearner(_WithDetails):
    """Add a server as a learner (a non-voting member), or demote a voter to a learner.

    If the server is already a learner, it stays a learner.
    """


@attrs.frozen
class AddWitness(_WithDetails):
    """Add a witness: a voter that stores no commands and can never be the leader.

    A `Change` cannot make a witness an ordinary voter or a learner, because the witness's log lacks
    the commands. The same holds after its removal, even with `Config.reuse_ids`. A full member
    that replaces a witness needs an empty disk and a new ID.

    A witness receives only entries that are durable on a full voter. The removal of a leader
    commits only once another full voter has stored it.
    """


@attrs.frozen
class RemoveMember(_OfOneServer):
    """Remove a voter, witness or learner; removing a server that is not a member does nothing.

    Unless `Config.reuse_ids` is set, the removed server's ID cannot be added again while it is in
    `Configuration.removed`, which holds the last 1,024 removed IDs.

    Attributes:
        keep_id: Whether the ID of a learner may be added again. Use this to undo `AddLearner`. The
            ID of a voter is never kept.
    """

    keep_id: bool = field(default=False, kw_only=True, repr=False)


@attrs.frozen
class PromoteLearner(_OfOneServer):
    """Promote a learner to a voter. The change is rejected if the server is not a learner."""


@attrs.frozen
class DemoteVoter(_OfOneServer):
    """Demote a voter to a learner. The change is rejected if the server is not a voter."""


@attrs.frozen
class UpdateMember(_WithDetails):
    """Set the `address` or the `metadata` of a member; its voting status does not change.

    An address has at most 1 KiB, and the metadata at most 4 KiB.
    """


@attrs.frozen
class SetClusterId:
    """Assign an ID to a cluster that has none. A cluster ID cannot be changed later."""

    id: str = field(converter=check_cluster_id, validator=attrs.validators.min_len(1))


VoteChange: TypeAlias = (
    AddVoter | AddLearner | AddWitness | RemoveMember | PromoteLearner | DemoteVoter
)
Update: TypeAlias = UpdateMember | SetClusterId
SingleChange: TypeAlias = VoteChange | Update


class Transition(Enum):
    """Whether a membership change uses joint consensus, and how the joint configuration ends."""

    AUTO = "auto"
    """Act like `IMPLICIT` if `Change.changes` has several items; otherwise skip joint consensus."""
    IMPLICIT = "implicit"
    """Use joint consensus; the leader automatically ends the joint phase as soon as possible."""
    EXPLICIT = "explicit"
    """Use a joint configuration, which lasts until you end it with `Change.leave_joint()`."""


def _check_changes(changes: Iterable[SingleChange]) -> tuple[SingleChange, ...]:
    checked = tuple(changes)
    if len(checked) > MEMBERS_MAX:
        raise ValueError(
            f"a membership change must have at most {MEMBERS_MAX} single changes, not "
            f"{len(checked)}"
        )
    for change in checked:
        if not isinstance(change, SingleChange):
            raise TypeError(
                "each element of a membership change must be a single change, such as "
                f"AddVoter('n4'), not {type(change).__name__}"
            )
    return checked


@attrs.frozen(init=False)
class Change:
    """A membership change, which is proposed as one log entry.

    Attributes:
        changes: The operations that add, remove, promote or demote a server, such as `AddVoter`.
            The operations are applied in order. If `changes` and `updates` are empty and
            `transition` is `Transition.AUTO`, the `Change` ends the current joint configuration.
        updates: The `UpdateMember` and `SetClusterId` operations, which are applied after
            `changes`. The constructor moves any `UpdateMember` or `SetClusterId` from `changes` to
            `updates`.
        transition: Whether to go through a joint configuration.
        context: Application-defined data of at most `CONTEXT_BYTES_MAX` bytes, which
            `ConfigurationChanged` reports when the change takes effect. Snapshots do not store the
            context.

    >>> Change([AddVoter("n4"), RemoveMember("n1")]).enters_joint
    True
    """

    changes: tuple[VoteChange, ...]
    transition: Transition = field(
        default=Transition.AUTO, validator=attrs.validators.instance_of(Transition)
    )
    context: bytes = field(default=b"", validator=attrs.validators.instance_of(bytes))
    updates: tuple[Update, ...] = field(default=(), kw_only=True)

    def __init__(
        self,
        changes: Iterable[SingleChange] = (),
        transition: Transition = Transition.AUTO,
        context: bytes = b"",
        *,
        updates: Iterable[Update] = (),
    ) -> None:
        checked = _check_changes((*changes, *updates))
        self.__attrs_init__(
            tuple(change for change in checked if not isinstance(change, Update)),
            transition,
            context,
            updates=tuple(change for change in checked if isinstance(change, Update)),
        )

    def __attrs_post_init__(self) -> None:
        if len(self.context) > CONTEXT_BYTES_MAX:
            raise ValueError(f"context must have at most {CONTEXT_BYTES_MAX} bytes")

    @classmethod
    def leave_joint(cls) -> Change:
        """Return the change that ends a joint configuration."""
        return cls()

    @property
    def leaves_joint(self) -> bool:
        """Whether this change ends a joint configuration.

        Such a change has no `changes` and no `updates`, and its `transition` is `AUTO`. The change
        may still carry application data in `context`.
        """
        return not (self.changes or self.updates) and self.transition is Transition.AUTO

    @property
    def enters_joint(self) -> bool:
        """Whether this change enters a joint configuration."""
        return self.transition is not Transition.AUTO or len(self.changes) > 1


class ChangeRefusal(Enum):
    """Why a membership change was rejected. Each enum value is the error message."""

    ALREADY_JOINT = "config is already joint"
    NO_VOTERS = "can't make a zero-voter config joint"
    NOT_JOINT = "can't leave a non-joint config"
    JOINT = "can't apply simple config change in joint config"
    MANY_VOTERS = "more than one voter changed without entering joint config"
    ALL_REMOVED = "removed all voters"
    NOT_A_LEARNER = "only a learner can be promoted"
    NOT_A_VOTER = "only a voter can be demoted"
    WITNESS_FIXED = "a witness can't be turned into another member, nor another member into one"
    WITNESS_QUORUM = "witnesses alone would be a quorum"
    NOT_A_MEMBER = "only a member can be updated"
    REMOVED_ID = "the ID belongs to a removed server: use a new ID, or set Config.reuse_ids"
    CLUSTER_ID_FIXED = "the cluster already has a different ID"


class ChangeRefused(RaftError):
    """The current configuration does not allow a membership change, so the change was rejected.

    Attributes:
        refusal: The rule that the change breaks.
    """

    def __init__(self, refusal: ChangeRefusal) -> None:
        super().__init__(refusal.value)
        self.refusal = refusal
