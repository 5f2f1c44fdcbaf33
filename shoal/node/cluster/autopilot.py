"""Decides which servers vote, by choosing the leader's Raft configuration changes one at a time.

Given the state of Raft and of gossip, the autopilot returns the next change, or None. Gossip
identifies a member by its name, whereas Raft identifies a server by its ID. A member that loses its
disk keeps its name, but gets a new server ID.

- A live server that is not in the configuration becomes a learner, unless the server belongs to
  another cluster or is in `Stage.LOOKING`. In that stage, the server is still checking whether
  another server runs from a copy of its data directory, or has found such a server.
- A learner that has caught up is promoted, if `Replica.may_vote` allows it. If a voter is dead, the
  learner replaces that voter. If several voters are dead, the learner preferably replaces the one
  that has the same member name. While a voter is unresponsive and no voter has been declared dead,
  the promotion waits for up to `SILENT_VOTER_TIMEOUT` seconds. If that voter is declared dead in
  the meantime, the learner replaces the voter, and the number of voters does not grow.
- A server whose disk has lost entries, for example because an old copy was restored, is demoted to
  a learner as soon as a majority of the other voters is reachable. The server is promoted again
  once it has the whole log.
- A server that an operator has removed (see `removals`) leaves the configuration as soon as a
  majority of the remaining voters is reachable, and is not added again.
- A server that has left is removed, and so is a dead learner. The old server ID of a member that
  has lost its disk is removed once the member's new server ID is a voter.

A server is identified by its disk, not by its name. A server's ID contains the random ID of the
server's log. A member that has lost its disk is therefore a new server that has never voted. A
configuration change replaces the old ID with the new ID. Until a majority of the old voters has
committed that change, the old ID is treated as a voter that is down. The new server does not vote
until it has caught up with the leader's log. Every majority that can elect a leader thus still has
each committed entry on at least one disk.

When a member returns with a new disk, the member advertises its new server ID, so the old ID
disappears from gossip. A server is considered dead if its ID is absent from gossip and the server
does not respond to Raft messages. This rule also covers a server whose member has been reaped from
the member list.

A dead voter without a replacement stays in the configuration, because the voter may return and its
removal would reduce the cluster's fault tolerance. However, a dead voter is removed if the number
of voters is even and at least four, because the smaller configuration tolerates the same number of
failures. The number of voters can become even, for example, if a replacement is promoted before the
old server is known to be dead.

If a `Roster` is given, the operator decides which servers vote. A learner is promoted only if the
roster lists it as a voter. A dead voter stays until the roster changes or the same member returns
with a new disk. If the roster stops listing a server as a voter, that server is demoted or removed
as soon as a majority of the remaining voters is reachable.

Source: Raft dissertation 4.2; Consul's autopilot.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from raft import (
    AddLearner,
    Change,
    Configuration,
    DemoteVoter,
    PromoteLearner,
    RemoveMember,
    Role,
    Status,
)
from raft.promotion import CatchUp, Readiness
from serfevents.members import Status as MemberStatus
from shoal.node.cluster.roster import Assignment, Roster, keeps_quorum
from shoal.node.cluster.server_tag import ServerInfo, Stage, name_in

#: The number of election timeouts without a Raft response after which a server that gossip does not
#: list is considered dead. After a full cluster restart, gossip may discover a server later than
#: Raft does.
FORGOTTEN_AFTER: Final = 5

#: Seconds for which a promotion waits for a silent voter that gossip has not declared dead.
SILENT_VOTER_TIMEOUT: Final = 60.0


class Autopilot:
    """Chooses which Raft membership changes to propose while the local server is the leader.

    Args:
        cluster: The cluster's ID.
        election_timeout: Raft's election timeout, in seconds.
        may_vote: A function that returns whether a learner may be promoted to a voter; see
            `Replica.may_vote`.
        roster: A function that returns a server's operator-assigned role, such as voter. If
            `roster` is None, the autopilot chooses the voters.
        is_removed: A function that returns whether an operator has removed a server.
    """

    def __init__(
        self,
        cluster: str,
        election_timeout: float,
        may_vote: Callable[..., bool],
        roster: Roster | None = None,
        is_removed: Callable[[str], bool] = lambda _: False,
    ) -> None:
        self._is_removed = is_removed
        self._roster = roster
        self._cluster = cluster
        self._may_vote = may_vote
        self._election_timeout = election_timeout
        self._rounds: dict[str, CatchUp] = {}
        # When each learner was first seen.
        self._learner_since: dict[str, float] = {}

    def is_settled(self, configuration: Configuration, servers: Mapping[str, ServerInfo]) -> bool:
        """Return True only if the Raft configuration certainly needs no change.

        If the result is True, `next_change` would propose nothing for this configuration and these
        servers. The result is always False if an operator chooses the voters (through a `Roster`).
        The result is also False if the known servers are not exactly the voters, or if the number
        of voters is even. The same applies if a server has left the cluster, or has lost log
        entries. This check is much cheaper than building the `Status` for `next_change`.
        """
        voters = configuration.voters
        if self._roster is not None or configuration.learners or configuration.is_joint:
            return False
        if self._learner_since:  # `next_change` must discard the state of former learners
            return False
        if len(voters) % 2 == 0 or len(voters) != len(servers):
            return False
        for id_, known in servers.items():
            has_left = known.status is MemberStatus.LEFT
            if id_ not in voters or has_left or known.server.stage is Stage.REGRESSED:
                return False
        return not any(map(self._is_removed, voters))

    def next_change(
        self, status: Status, servers: Mapping[str, ServerInfo], now: float
    ) -> Change | None:
        """Return the Raft configuration change that the leader should propose now, or None.

        Args:
            status: Raft's status at the leader.
            servers: All servers that gossip lists, by ID.
            now: The current time.
        """
        configuration = status.configuration
        if status.role is not Role.LEADER or configuration.is_joint:
            self._rounds.clear()
            self._learner_since.clear()
            return None
        voters, learners = set(configuration.voters), set(configuration.learners)
        dead = self._dead(status, servers)
        gone = self._gone(servers, voters, learners, dead - {status.id})
        if gone is not None:
            return Change([RemoveMember(gone)])
        ordered = self._ordered_change(status, servers)
        if ordered is not None:
            return ordered
        regressed = self._regressed(status, servers)
        if regressed is not None:
            return Change([DemoteVoter(regressed)])
        for id_, known in servers.items():
            is_new = id_ not in voters | learners and self._may_join(known)
            if is_new and self._assignment(id_, servers) is not Assignment.REMOVED:
                return Change([AddLearner(id_)])
        return self._promotion(status, servers, dead, now)

    def _assignment(self, id_: str, servers: Mapping[str, ServerInfo]) -> Assignment:
        if self._roster is None:
            return Assignment.REMOVED if self._is_removed(id_) else Assignment.VOTER
        return self._roster(id_, servers[id_].name if id_ in servers else name_in(id_))

    def _ordered_change(self, status: Status, servers: Mapping[str, ServerInfo]) -> Change | None:
        """Return the next demotion or removal that the operator has requested, or None.

        The `roster` callback reports the role that the operator has assigned to each server.

        A voter is demoted or removed only if a majority of the remaining voters is reachable.
        """
        voters, learners = status.configuration.voters, status.configuration.learners
        # A new leader has not yet detected unresponsive servers, so count only the servers that
        # have acknowledged its entries.
        reachable = self._reachable(status) - {peer.id for peer in status.peers if not peer.match}
        # Change unreachable servers first, because removing them leaves the number of reachable
        # voters unchanged. Change the leader last.
        for id_ in sorted((*voters, *learners), key=lambda x: (x in reachable, x == status.id, x)):
            assignment = self._assignment(id_, servers)
            if assignment is Assignment.VOTER:
                continue
            if id_ in voters and not keeps_quorum(voters, reachable, without=id_):
                continue
            if assignment is Assignment.REMOVED:
                return Change([RemoveMember(id_)])
            if id_ in voters:
                return Change([DemoteVoter(id_)])
        return None

    def _reachable(self, status: Status) -> set[str]:
        """Return the leader and the servers that have responded within an election timeout."""
        recent = (peer.id for peer in status.peers if peer.silent_for < self._election_timeout)
        return {status.id, *recent}

    def _may_join(self, known: ServerInfo) -> bool:
        """Return whether a server may be added to the Raft configuration.

        The server must be alive, and must not belong to another cluster. The server must also not
        be in `Stage.LOOKING`, which means that another server might run from a copy of the same
        data directory.
        """
        server = known.server
        is_ours = server.stage in (Stage.NEW, Stage.PROMISED) or server.cluster == self._cluster
        return known.is_alive and server.stage is not Stage.LOOKING and is_ours

    def _dead(self, status: Status, servers: Mapping[str, ServerInfo]) -> set[str]:
        """Return the IDs of the peers that are considered dead.

        A peer is dead if gossip lists it as failed, or if gossip does not list it and it has
        stopped responding to Raft messages.
        """
        here = {known.name for known in servers.values() if known.is_alive}
        dead = set()
        for peer in status.peers:
            if peer.id in servers:
                if servers[peer.id].status is MemberStatus.FAILED:
                    dead.add(peer.id)
                continue
            timeouts = 1 if name_in(peer.id) in here else FORGOTTEN_AFTER
            if peer.silent_for >= timeouts * self._election_timeout:
                dead.add(peer.id)
        return dead

    def _gone(
        self,
        servers: Mapping[str, ServerInfo],
        voters: set[str],
        learners: set[str],
        dead: set[str],
    ) -> str | None:
        """Return the ID of a server to remove from the Raft configuration, or None.

        A server that has left is removed, and so is a learner that has joined another cluster. A
        dead server is removed in any of these cases:

        - The server is a learner.
        - A new server with the same name is already a voter.
        - The number of voters is even and at least four, and no operator has chosen the voters
          through a `Roster`.

        If there is only one voter, that voter is never removed.
        """
        is_one_too_many = self._roster is None and len(voters) > 2 and len(voters) % 2 == 0
        voting = {servers[id_].name for id_ in voters if id_ in servers}
        for id_ in sorted(voters | learners):
            if id_ in voters and len(voters) == 1:
                continue
            has_left = id_ in servers and servers[id_].status is MemberStatus.LEFT
            is_replaced = id_ not in servers and name_in(id_) in voting
            is_useless = id_ in learners or is_one_too_many or is_replaced
            if id_ in learners and id_ in servers:
                tag = servers[id_].server
                has_left |= tag.stage is Stage.MEMBER and tag.cluster != self._cluster
            if has_left or (id_ in dead and is_useless):
                return id_
        return None

    def _regressed(self, status: Status, servers: Mapping[str, ServerInfo]) -> str | None:
        """Return the ID of a voter that has lost log entries and can be demoted safely, or None.

        The demotion is safe if a majority of the remaining voters is reachable.
        """
        voters = set(status.configuration.voters)
        reachable = self._reachable(status)
        for id_ in sorted((reachable - {status.id}) & voters & servers.keys()):
            is_enough = keeps_quorum(voters, reachable, without=id_)
            if servers[id_].server.stage is Stage.REGRESSED and is_enough:
                return id_
        return None

    def _promotion(
        self, status: Status, servers: Mapping[str, ServerInfo], dead: set[str], now: float
    ) -> Change | None:
        """Return a configuration change that promotes a caught-up learner to a voter, or None.

        The same change may also remove one dead voter, which the learner replaces.
        """
        configuration = status.configuration
        learners = [
            id_
            for id_ in sorted(configuration.learners)
            if self._assignment(id_, servers) is Assignment.VOTER
        ]
        self._rounds = {id_: rounds for id_, rounds in self._rounds.items() if id_ in learners}
        self._learner_since = {id_: self._learner_since.get(id_, now) for id_ in learners}
        for id_ in learners:
            rounds = self._rounds.setdefault(id_, CatchUp(id_, self._election_timeout))
            readiness = rounds.observe(status, now)
            if readiness is Readiness.TOO_SLOW:
                del self._rounds[id_]  # restart the catch-up rounds
            is_behind = id_ in servers and servers[id_].server.stage is Stage.REGRESSED
            if readiness is not Readiness.READY or is_behind:
                continue
            name = name_in(id_)
            former = {voter for voter in configuration.voters if name_in(voter) == name}
            if former - dead - servers.keys():
                continue  # the member's previous disk is about to be declared dead
            if not self._may_vote(id_, replaces=bool(former)):
                continue
            if _awaits_voter(status, dead, now - self._learner_since[id_]):
                continue
            replaced = sorted(
                dead.intersection(configuration.voters if self._roster is None else former),
                key=lambda voter: (voter not in former, voter),
            )
            return Change([PromoteLearner(id_), *map(RemoveMember, replaced[:1])])
        return None


def _awaits_voter(status: Status, dead: set[str], waited: float) -> bool:
    """Return whether to delay a learner's promotion because a voter is unresponsive.

    The promotion waits if a voter has not responded since the learner was added. The wait ends
    after `SILENT_VOTER_TIMEOUT` seconds. The wait also ends when any voter is declared dead,
    because the learner may then replace that voter.

    Args:
        status: Raft's status at the leader.
        dead: The IDs of the servers that are considered dead.
        waited: Seconds since this leader first saw the learner.
    """
    voters = [peer for peer in status.peers if not peer.is_learner]
    if waited >= SILENT_VOTER_TIMEOUT or any(peer.id in dead for peer in voters):
        return False  # the learner replaces the dead voter
    return any(
        peer.match < status.configuration_index and peer.silent_for >= waited for peer in voters
    )
