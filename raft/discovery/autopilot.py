"""Decides which servers vote, by choosing the leader's Raft configuration changes one at a time.

Discovery identifies a member by its name, whereas Raft identifies a server by its ID. A member that
loses its disk keeps its name, but gets a new server ID.

- A live server that is not in the configuration becomes a learner, unless the server belongs to
  another cluster or is in `Stage.LOOKING`. That stage also prevents a promotion.
- A learner that has caught up is promoted, if `may_vote` allows it. If a voter is dead, the
  learner replaces that voter. If several voters are dead, the learner preferably replaces the one
  that has the same member name. While a voter is unresponsive and no voter has been declared dead,
  the promotion waits for up to `SILENT_VOTER_TIMEOUT` seconds. If that voter is declared dead in
  the meantime, the learner replaces the voter, and the number of voters does not grow.
- A server whose disk has lost entries, for example because an old copy was restored, is demoted to
  a learner. The server is promoted again once it has the whole log.
- A server for which `is_removed` is true leaves the configuration, and is not added again.
- A server that has left is removed, and so is a dead learner. The old server ID of a member that
  has lost its disk is removed once the member's new server ID is a voter.

A change of the voters needs a majority of both the old voters and the new ones to have responded
within an election timeout. The new majority must also acknowledge an entry that was appended after
the change became due. Without that entry, a voter that has only just failed would count.

A member that has lost its disk is a new server that has never voted. Until a majority of the old
voters has committed its replacement, the old ID is a voter that is down. The new server does not
vote until it has caught up. Every majority that can elect a leader thus still has each committed
entry on at least one disk.

A server is dead if discovery lists it as failed, or if nobody announces its ID and it does not
respond to Raft messages.

A dead voter without a replacement stays in the configuration, because the voter may return and its
removal would reduce the cluster's fault tolerance. However, a dead voter is removed if the number
of voters is even and at least four, because the smaller configuration tolerates the same number of
failures. The number of voters can become even, for example, if a replacement is promoted before the
old server is known to be dead.

If a `Roster` is given, the operator decides which servers vote. A learner is promoted only if the
roster lists it as a voter. A dead voter stays until the roster changes or the same member returns
with a new disk. If the roster stops listing a server as a voter, that server is demoted or removed.

Source: Raft dissertation 4.2; Consul's autopilot.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final, Protocol

from raft.discovery.peers import Liveness, Peer, Stage, server_name
from raft.discovery.quorum import is_safe, responsive
from raft.discovery.roster import Assignment, Roster
from raft.errors import CampaignRefused, ChangePending, ProposalDropped
from raft.membership.changes import (
    AddLearner,
    Change,
    ChangeRefused,
    DemoteVoter,
    PromoteLearner,
    RemoveMember,
)
from raft.membership.configuration import Configuration
from raft.outputs import Role
from raft.promotion import CatchUp, Readiness
from raft.raft import Raft
from raft.status import Status

#: Election timeouts without a Raft response after which an unlisted server is dead. After a full
#: cluster restart, discovery may find a server later than Raft does. `Discovery` applies the same
#: limit to a server that is listed as alive.
FORGOTTEN_AFTER: Final = 5

#: Seconds for which a promotion waits for a silent voter that has not been declared dead.
SILENT_VOTER_TIMEOUT: Final = 60.0


class Server(Protocol):
    raft: Raft

    def campaign(self, now: float) -> object:
        """See `Raft.campaign`."""

    def change(self, change: Change, now: float) -> object:
        """See `Raft.change`."""


def _never(_: str) -> bool:
    return False


class Autopilot:
    """Proposes membership changes while `server` is the leader.

    Args:
        server: The local server.
        confirm: Proposes any entry, and returns whether it was accepted. A peer might not persist
            its commit index until the next entry. Without one after a change, an election after a
            power failure could need a majority of the old voters, whose disks may no longer exist.
        may_vote: Called as `may_vote(learner, replaces=...)` before a promotion.
        roster: Returns the role that an operator has assigned to a server. If None, the autopilot
            chooses the voters.
        is_removed: Returns whether an operator has removed a server.
    """

    def __init__(
        self,
        server: Server,
        *,
        confirm: Callable[[float], bool],
        may_vote: Callable[..., bool],
        roster: Roster | None = None,
        is_removed: Callable[[str], bool] = _never,
    ) -> None:
        self._server = server
        self._confirm = confirm
        self._may_vote = may_vote
        self._roster = roster
        self._is_removed = is_removed
        self.knew_leader = False
        self._confirmed = 1  # the index of a configuration; the initial one needs no confirmation
        self._rounds: dict[str, CatchUp] = {}
        self._learner_since: dict[str, float] = {}
        # The change that is due, if any, and the index that the voters must first acknowledge.
        self._barrier: dict[Change, int] = {}

    @property
    def awaits_responses(self) -> bool:
        """Whether `reconcile` will propose a change as soon as the voters have responded."""
        return bool(self._barrier)

    @property
    def _election_timeout(self) -> float:
        return self._server.raft.config.election_timeout

    def campaign_early(self, cluster: str, servers: Mapping[str, Peer], now: float) -> None:
        """Save the election timeout after a bootstrap or a restart.

        The live voter with the lowest ID campaigns as soon as a majority is alive.
        """
        raft = self._server.raft
        self.knew_leader = self.knew_leader or raft.leader is not None
        if self.knew_leader or raft.role is not Role.FOLLOWER:
            return
        voters = raft.configuration.voters
        # Without both settings, a restarted server would depose a healthy leader. Term 1 has none.
        is_harmless = raft.config.pre_vote and raft.config.check_quorum
        if not (is_harmless or raft.term == 1 or len(voters) == 1):
            return
        listed = (servers[id_] for id_ in voters if id_ in servers)
        alive = [peer.id for peer in listed if peer.is_alive and peer.cluster == cluster]
        if 2 * len(alive) > len(voters) and min(alive) == raft.id:
            with suppress(CampaignRefused):
                self._server.campaign(now)

    def reconcile(self, cluster: str, servers: Mapping[str, Peer], now: float) -> None:
        """Propose the next change, if any. The next call retries a rejected proposal."""
        self._barrier = self._propose(cluster, servers, now)

    def _propose(self, cluster: str, servers: Mapping[str, Peer], now: float) -> dict[Change, int]:
        """Propose the next change, or return the barrier for which it must wait."""
        raft = self._server.raft
        if raft.role is not Role.LEADER:
            return {}
        changed_at = raft.configuration_index
        is_confirmed = changed_at <= self._confirmed
        if is_confirmed and self._is_settled(raft.configuration, servers):
            return {}
        status = raft.status()
        if not is_confirmed and self._confirm(now):
            self._confirmed = changed_at
        if (change := self.next_change(cluster, status, servers, now)) is None:
            return {}
        index = self._barrier.get(change, status.last_index + 1)
        if is_safe(change, status, self._election_timeout, acknowledged=index):
            with suppress(ChangePending, ChangeRefused, ProposalDropped):
                self._server.change(change, now)
            return {}
        if raft.last_index < index:
            self._confirm(now)
        return {change: index}

    def _is_settled(self, configuration: Configuration, servers: Mapping[str, Peer]) -> bool:
        """Return True only if `next_change` would return None, without the cost of a `Status`."""
        voters = configuration.voters
        if self._roster is not None or configuration.learners or configuration.is_joint:
            return False
        # `next_change` must discard the state of former learners.
        if self._learner_since or len(voters) % 2 == 0 or len(voters) != len(servers):
            return False
        for id_, peer in servers.items():
            has_left = peer.liveness is Liveness.LEFT
            if id_ not in voters or has_left or peer.stage is Stage.REGRESSED:
                return False
        return not any(map(self._is_removed, voters))

    def next_change(
        self, cluster: str, status: Status, servers: Mapping[str, Peer], now: float
    ) -> Change | None:
        """Return the most urgent change that is safe for the leader with this status, or None."""
        if status.configuration.is_joint:
            self._rounds.clear()
            self._learner_since.clear()
            return None
        for change in self._changes(cluster, status, servers, now):
            if is_safe(change, status, self._election_timeout):
                return change
        return None

    def _changes(
        self, cluster: str, status: Status, servers: Mapping[str, Peer], now: float
    ) -> Iterator[Change]:
        """Yield the changes that are due, safe or not, the most urgent first."""
        configuration = status.configuration
        dead, alive = self._dead(status, servers), responsive(status, self._election_timeout)
        # Unresponsive servers go first, which costs no live voter, and the leader goes last.
        members = sorted(configuration.members, key=lambda id_: (id_ in alive, id_ == status.id))
        for id_ in members:
            if self._is_gone(id_, cluster, configuration, servers, is_dead=id_ in dead):
                yield Change([RemoveMember(id_)])
        for id_ in members:
            assignment = self._assignment(id_, servers)
            if assignment is Assignment.REMOVED:
                yield Change([RemoveMember(id_)])
            elif assignment is Assignment.OBSERVER and id_ in configuration.voters:
                yield Change([DemoteVoter(id_)])
        for id_ in sorted((alive - {status.id}) & servers.keys()):
            if id_ in configuration.voters and servers[id_].stage is Stage.REGRESSED:
                yield Change([DemoteVoter(id_)])
        for id_, peer in servers.items():
            is_new = id_ not in members and _may_join(peer, cluster)
            if is_new and self._assignment(id_, servers) is not Assignment.REMOVED:
                yield Change([AddLearner(id_)])
        yield from self._promotions(status, servers, dead, now)

    def _assignment(self, id_: str, servers: Mapping[str, Peer]) -> Assignment:
        if self._roster is None:
            return Assignment.REMOVED if self._is_removed(id_) else Assignment.VOTER
        return self._roster(id_, servers[id_].name if id_ in servers else server_name(id_))

    def _dead(self, status: Status, servers: Mapping[str, Peer]) -> set[str]:
        here = {peer.name for peer in servers.values() if peer.is_alive}
        dead = set()
        for peer in status.peers:
            if peer.id in servers:
                if servers[peer.id].liveness is Liveness.FAILED:
                    dead.add(peer.id)
                continue
            timeouts = 1 if server_name(peer.id) in here else FORGOTTEN_AFTER
            if peer.silent_for >= timeouts * self._election_timeout:
                dead.add(peer.id)
        return dead

    def _is_gone(
        self,
        id_: str,
        cluster: str,
        configuration: Configuration,
        servers: Mapping[str, Peer],
        *,
        is_dead: bool,
    ) -> bool:
        """Return whether a member should be removed without a replacement."""
        voters, peer = configuration.voters, servers.get(id_)
        if peer is not None and peer.liveness is Liveness.LEFT:
            return True
        if id_ not in voters:
            is_foreign = peer is not None and peer.stage is Stage.MEMBER and peer.cluster != cluster
            return is_dead or is_foreign
        is_one_too_many = self._roster is None and len(voters) > 2 and len(voters) % 2 == 0
        voting = (servers[voter].name for voter in voters if voter in servers)
        return is_dead and (is_one_too_many or (peer is None and server_name(id_) in voting))

    def _promotions(
        self, status: Status, servers: Mapping[str, Peer], dead: set[str], now: float
    ) -> Iterator[Change]:
        """Yield a promotion for each caught-up learner, with the removal of a voter it replaces."""
        configuration = status.configuration
        learners = [
            id_
            for id_ in sorted(configuration.learners)
            if self._assignment(id_, servers) is Assignment.VOTER
        ]
        self._rounds = {id_: rounds for id_, rounds in self._rounds.items() if id_ in learners}
        self._learner_since = {id_: self._learner_since.get(id_, now) for id_ in learners}
        for id_ in learners:
            is_unfit = id_ in servers and servers[id_].stage in (Stage.REGRESSED, Stage.LOOKING)
            if not self._has_caught_up(id_, status, now) or is_unfit:
                continue
            name = server_name(id_)
            former = {voter for voter in configuration.voters if server_name(voter) == name}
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
            yield Change([PromoteLearner(id_), *map(RemoveMember, replaced[:1])])

    def _has_caught_up(self, learner: str, status: Status, now: float) -> bool:
        rounds = self._rounds.setdefault(learner, CatchUp(learner, self._election_timeout))
        readiness = rounds.observe(status, now)
        if readiness is Readiness.TOO_SLOW:
            del self._rounds[learner]  # restart the catch-up rounds
        # Under load, a learner is ready only at moments, and no moment outlasts the barrier.
        is_due = any(PromoteLearner(learner) in change.changes for change in self._barrier)
        return readiness is Readiness.READY or (is_due and readiness is not Readiness.SILENT)


def _may_join(peer: Peer, cluster: str) -> bool:
    is_ours = peer.stage in (Stage.NEW, Stage.PROMISED) or peer.cluster == cluster
    return peer.is_alive and peer.stage is not Stage.LOOKING and is_ours


def _awaits_voter(status: Status, dead: set[str], waited: float) -> bool:
    """Return whether a voter has been silent since a learner was added, `waited` seconds ago."""
    voters = [peer for peer in status.peers if not peer.is_learner]
    if waited >= SILENT_VOTER_TIMEOUT or any(peer.id in dead for peer in voters):
        return False  # the learner replaces the dead voter
    return any(
        peer.match < status.configuration_index and peer.silent_for >= waited for peer in voters
    )
