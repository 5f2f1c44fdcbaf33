"""The tag in which a server announces itself; gossip carries it to all members.

So addresses are configured only once: membership knows the servers of the store.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import TYPE_CHECKING, Final, NamedTuple

from serfevents.status import Status

if TYPE_CHECKING:
    from memberlist import Address
    from serfevents import Member
    from shoal.member.remote_member import RemoteMember

#: The tag of servers. Other tags are the application's.
TAG: Final = "shoal"


class Stage(Enum):
    """How far a server is on its way into a cluster; the value is its text in the tag."""

    NEW = "new"
    """It belongs to no cluster."""
    PLEDGED = "pledged"
    """It has pledged to found a cluster with certain others."""
    FOUNDING = "founding"
    """It has seen the same pledge of all of them, and waits for a leader."""
    MEMBER = "member"
    """Its cluster has had a leader."""
    REGRESSED = "regressed"
    """It is a member whose disk has lost entries, and may not vote until it was a learner."""
    LOOKING = "looking"
    """It has a disk that was used before, and looks whether another server runs on a copy."""


class ServerTag(NamedTuple):
    """A server, as its tag describes it.

    Attributes:
        id: Its id in Raft's configuration; a new disk gets a new id.
        port: The TCP port that serves the store.
        expect: How many servers found a cluster; 0 for a server that only joins one.
        stage: How far it is on its way into a cluster.
        cluster: The cluster that it belongs to or is about to found; "" if there is none.
        ballot: The ballot of its last pledge; 0 if it has not pledged.
        takes_tls: Whether its port takes encrypted connections. The tag says so by a 0 before the
            port, which servers of the release before read as the same number.
        has_objects: Whether the server runs replicated objects; encoded as a 0 before `expect`.

    >>> tag = ServerTag("n1.8f03", 8300, 3, Stage.PLEDGED, "c4d2", 1).encode()
    >>> tag, parse_server(tag).cluster, parse_server("nonsense")
    ('8300 3 pledged c4d2 1 n1.8f03', 'c4d2', None)
    """

    id: str
    port: int
    expect: int
    stage: Stage
    cluster: str = ""
    ballot: int = 0
    takes_tls: bool = False
    has_objects: bool = False

    def encode(self) -> str:
        """Return the tag's text."""
        stage, cluster = self.stage.value, self.cluster or "-"
        port = f"0{self.port}" if self.takes_tls else self.port
        expect = f"0{self.expect}" if self.has_objects else self.expect
        return f"{port} {expect} {stage} {cluster} {self.ballot} {self.id}"


def parse_server(text: str) -> ServerTag | None:
    """Return the server that a tag describes, or None if the tag is malformed."""
    parts = text.split(" ", 5)  # the id is last, as names may have blanks
    if len(parts) != 6:
        return None
    port, expect, stage, cluster, ballot, id_ = parts
    numbers = [_number(part) for part in (port, expect, ballot)]
    if min(numbers) < 0 or not 0 < numbers[0] < 65536 or not 0 < len(id_.encode()) < 256:
        return None
    try:
        return ServerTag(
            id_,
            numbers[0],
            numbers[1],
            Stage(stage),
            "" if cluster == "-" else cluster,
            numbers[2],
            port.startswith("0"),
            len(expect) > 1 and expect.startswith("0"),
        )
    except ValueError:
        return None


def name_in(id_: str) -> str:
    """Return the name of the member that a server's id was made for.

    >>> name_in("n1.8f03")
    'n1'
    """
    return id_.rpartition(".")[0]


def _number(text: str) -> int:
    """Return a small number, or -1."""
    return int(text) if text.isascii() and text.isdecimal() and len(text) < 16 else -1


class ServerInfo(NamedTuple):
    """A server and its member.

    Attributes:
        server: What the tag says.
        name: The member's name.
        host: The member's host.
        status: The member's status.
    """

    server: ServerTag
    name: str
    host: str
    status: Status

    @property
    def address(self) -> Address:
        """The address that serves its store."""
        return self.host, self.server.port

    @property
    def is_alive(self) -> bool:
        """Whether membership believes that it runs."""
        return self.status is Status.ALIVE

    @property
    def rank(self) -> int:
        """How much it counts among members with one id."""
        return self.is_alive + (self.is_alive and self.server.stage is not Stage.LOOKING)


def known_servers(members: Iterable[Member | RemoteMember]) -> dict[str, ServerInfo]:
    """Return the servers among members by their ids, in the order of ids.

    Of two members with one id the living one counts, as the server has moved or was renamed; of two
    living ones, that which takes part in the store.
    """
    found: dict[str, ServerInfo] = {}
    for member in members:
        text = member.tags.get(TAG)
        server = None if text is None else parse_server(text)
        if server is None:
            continue
        known = ServerInfo(server, member.name, member.address[0], member.status)
        if server.id not in found or known.rank >= found[server.id].rank:
            found[server.id] = known
    return dict(sorted(found.items()))


def find_clone(members: Iterable[Member], id_: str, own: str) -> str:
    """Return the name of a living member but our own that takes part under an id; "" for none."""
    for member in members:
        if member.name != own and member.status is Status.ALIVE:
            server = parse_server(member.tags.get(TAG, ""))
            if server is not None and server.id == id_ and server.stage is not Stage.LOOKING:
                return member.name
    return ""
