"""Starting points of Raft scenarios."""

from __future__ import annotations

from raft import (
    Config,
    Role,
)
from raft.entries import Entries
from raft.messages import (
    RequestVoteResponse,
)
from raft.raft import Raft
from raft.stored import HardState, Stored
from tests.raft.vocabulary import (
    entries,
    founding,
    persist_all,
    voters,
)

PLAIN = Config(pre_vote=False, check_quorum=False)


def on_disk(names: tuple[str, ...], *terms: int, term: int) -> Stored:
    """Return a disk with a log of the given terms after the bootstrap entry."""
    log = [founding(voters(*names)), *entries(*terms, first=2)]
    return Stored(hard_state=HardState(term, None, 1), entries=Entries.of(log), applied=1)


def elected(server: Raft, *grants: str) -> Raft:
    """Return a server that was elected, its writes done."""
    server.campaign(0.0)
    persist_all(server)
    for voter in grants:
        server.receive(RequestVoteResponse(server.id, voter, server.term, True), 0.0)
    persist_all(server)
    assert server.role is Role.LEADER
    return server
