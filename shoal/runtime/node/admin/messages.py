"""The wire format of operator commands.

    request    `PREFIX`, then the MessagePack array [target, command]
    response   `PREFIX`, then the result as MessagePack

A request is sent as a stale read. Any server accepts a request and relays it
to its target, so a client needs to reach only one server. Clients retry, so commands are
idempotent.
"""

from __future__ import annotations

from typing import Annotated, Final, TypeAlias

import msgspec
from msgspec import Meta, Struct

PREFIX: Final = b"\xc1shoal admin"

#: The targets other than a server ID, which always contains a dot.
ANY, LEADER = "", "leader"


class Command(Struct, frozen=True, tag=True):
    """An operator command. The name of a subclass is part of the wire format."""


class GetStatus(Command, frozen=True):
    """Collect every server's `Report`, and return an `Overview`."""


class GetReport(Command, frozen=True):
    """Return the target's `Report`."""


class IsRemoved(Command, frozen=True):
    """Return whether the removal of the server with this ID is complete."""

    server: str


class Remove(Command, frozen=True):
    """Remove a server, given its name or ID. The target must be the leader."""

    server: str


class Transfer(Command, frozen=True):
    """Make a server the leader, and return its name. The target must be the leader."""

    server: str | None


class Locate(Command, frozen=True):
    """Return the target's ID and applied index; if requested, after a linearizable read."""

    catch_up: bool


class TakeSnapshots(Command, frozen=True):
    """Make the named server, or every member, take a snapshot; return the indexes by name."""

    server: str | None


class TakeSnapshot(Command, frozen=True):
    """Make the target take a snapshot, and return its index."""


class BeginBackup(Command, frozen=True):
    """Hold a snapshot with the entries up to `index`, and return its `Header`."""

    backup: Annotated[str, Meta(max_length=64)]
    index: int


class BeginStaleBackup(BeginBackup, frozen=True):
    """Like `BeginBackup`, but without contacting the leader."""


class ReadBackup(Command, frozen=True):
    """Return a part of the held snapshot."""

    backup: str
    offset: Annotated[int, Meta(ge=0)]


class EndBackup(Command, frozen=True):
    """Release the held snapshot."""

    backup: str


class HoldVersions(Command, frozen=True):
    """Hold back the activation of versions, or allow it. The target must be the leader."""

    held: bool


_BackupCommand: TypeAlias = (
    TakeSnapshots | TakeSnapshot | BeginBackup | BeginStaleBackup | ReadBackup | EndBackup
)
AnyCommand: TypeAlias = (
    _BackupCommand | Locate | GetStatus | GetReport | IsRemoved | Remove | Transfer | HoldVersions
)


#: The lowest and highest version of replicated behaviour that a server supports, by name.
Ranges: TypeAlias = dict[str, tuple[int, int]]


class Follower(Struct, frozen=True):
    """The leader's view of another member; see `raft.PeerStatus`."""

    match: int
    silent_for: float
    is_reachable: bool


class Sizes(Struct, frozen=True):
    """A server's sizes in bytes: its live data, the quota on it (None if none), and its log."""

    data: int
    quota: int | None
    history: int
    log: int
    snapshot: int


class Report(Struct, frozen=True, kw_only=True):
    """A server's own state. Servers are identified by ID; only a leader lists `followers`."""

    release: str
    term: int
    leader: str | None
    commit_index: int
    applied_index: int
    voters: tuple[str, ...]
    learners: tuple[str, ...]
    problem: str
    sizes: Sizes
    followers: dict[str, Follower] = {}
    active_versions: dict[str, int] = {}
    versions_held: bool = False
    supported_versions: dict[str, Ranges] = {}
    object_problem: str = ""


class ServerStatus(Struct, frozen=True, kw_only=True):
    """One server in an `Overview`. None stands for an unknown value.

    Attributes:
        role: "leader", "follower", "learner", or "none" for a server outside the configuration.
        lag: The number of committed entries that the server lacks.
        last_contact: Seconds since the server's last response to the leader.
        problem: Why the server is not healthy; "" if it is.
        object_problem: Why the server cannot serve or save a replicated object, or "". Such a
            server still counts towards the quorum.
    """

    name: str
    id: str
    address: str | None
    role: str
    release: str | None
    supported_versions: Ranges
    lag: int | None
    last_contact: float | None
    sizes: Sizes | None
    problem: str
    object_problem: str = ""


class Overview(Struct, frozen=True, kw_only=True):
    """The state of a cluster, as `shoal store status --json` prints it.

    Attributes:
        failure_tolerance: How many more voters may fail; 0 if there is no quorum.
    """

    cluster: str
    leader: str | None
    has_quorum: bool
    failure_tolerance: int
    active_versions: dict[str, int]
    versions_held: bool
    servers: tuple[ServerStatus, ...]


def encode_request(target: str, command: Command) -> bytes:
    """Return the payload of a request."""
    return PREFIX + msgspec.msgpack.encode((target, command))


def decode_request(data: bytes) -> tuple[str, AnyCommand] | None:
    """Return a request's target and command; None if it is malformed or of a later release.

    >>> decode_request(encode_request(LEADER, Remove("n3")))
    ('leader', Remove(server='n3'))
    """
    try:
        return msgspec.msgpack.decode(data[len(PREFIX) :], type=tuple[str, AnyCommand])
    except (ValueError, msgspec.DecodeError, RecursionError):
        return None


def encode_result(result: object) -> bytes:
    """Return the payload of a response."""
    return PREFIX + msgspec.msgpack.encode(result)
