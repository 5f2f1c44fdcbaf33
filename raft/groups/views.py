"""What a driver may read of a running replica."""

from __future__ import annotations

from typing import Protocol, TypeVar

from raft.raft import Raft

M_co = TypeVar("M_co", covariant=True)


class ReplicaView(Protocol[M_co]):
    """A running replica. For a request or another input, use `Groups[name]` instead."""

    @property
    def name(self) -> str:
        """The group's name."""

    @property
    def id(self) -> str:
        """The replica's server ID."""

    @property
    def machine(self) -> M_co:
        """The state machine that `make` returned, or that was passed to `add`."""

    @property
    def raft(self) -> Raft:
        """The state machine's `Raft`."""
