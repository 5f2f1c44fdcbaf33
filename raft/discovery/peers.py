"""What a discovery mechanism reports about a server: its announcement and its liveness.

An announcement is one of these texts, whose first field is the format:

    1 EXPECT STAGE CLUSTER BALLOT ID
    2 BACKUP EXPECT STAGE CLUSTER BALLOT ID

Format 2 is for a promise with a backup. A server ignores an announcement of an unknown format, and
reports a `DiscoveryProblem`.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from typing import Final, NamedTuple

# The first field is the format. The ID is last, because names may contain spaces. Format 2 adds the
# digest of a backup, and is used only where a server that ignores backups must not take part.
_ANNOUNCEMENT: Final = re.compile(
    rb"(?:1|2 ([0-9a-f]{16})) (\d{1,4}) ([a-z]{1,16}) ([^ ]{0,64}) (\d{1,15}) (.{1,255})",
    re.DOTALL,
)
_SIZE_MAX: Final = 512
BACKUP_DIGITS: Final = 16


class Stage(Enum):
    """A server's progress in joining a cluster. The values are part of the wire format."""

    NEW = "new"
    """The server belongs to no cluster, and has made no promise."""
    PROMISED = "pledged"
    """The server has promised to bootstrap a cluster with a specific set of servers."""
    BOOTSTRAPPING = "founding"
    """The server belongs to a cluster, but does not yet know of any elected leader."""
    MEMBER = "member"
    """The server belongs to a cluster that has elected a leader at least once."""
    REGRESSED = "regressed"
    """The server has lost entries, and must catch up as a learner before it votes again."""
    LOOKING = "looking"
    """The server may belong to a cluster, but must not be added or promoted.

    Under `Discovery`, it has halted. In the runtime, it does not yet participate in Raft.
    """


class Liveness(Enum):
    ALIVE = auto()
    LEAVING = auto()
    LEFT = auto()
    FAILED = auto()


class Peer(NamedTuple):
    id: str
    name: str
    expect: int
    stage: Stage
    cluster: str = ""  # that the server belongs to, or has promised to bootstrap
    ballot: int = 0  # of its latest promise
    liveness: Liveness = Liveness.ALIVE
    backup: str = ""  # the digest of the backup in its latest promise

    @property
    def is_alive(self) -> bool:
        return self.liveness is Liveness.ALIVE

    @property
    def announcement(self) -> str:
        start = f"2 {self.backup}" if self.backup else "1"
        return f"{start} {self.expect} {self.stage.value} {self.cluster} {self.ballot} {self.id}"


def parse_announcement(text: str | bytes, liveness: Liveness = Liveness.ALIVE) -> Peer | None:
    """Return None if `text` is malformed."""
    text = text[:_SIZE_MAX]
    try:
        found = _ANNOUNCEMENT.fullmatch(text.encode() if isinstance(text, str) else text)
        if found is None:
            return None
        backup, expect, stage, cluster, ballot, id_ = (each.decode() for each in found.groups(b""))
        peer = Peer(
            id_, server_name(id_), int(expect), Stage(stage), cluster, int(ballot), liveness, backup
        )
    except ValueError:
        return None
    return peer if peer.name != id_ and (peer.cluster or peer.stage is Stage.NEW) else None


def server_name(server: str) -> str:
    """Return the name in an ID from `server_id`, for example to address a message.

    >>> server_name("10.0.0.1:7000.8f03c1d2e4a5")
    '10.0.0.1:7000'
    """
    return server.rpartition(".")[0] or server
