"""Runs the bootstrap protocol and the autopilot for a `ReplicatedStateMachine`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Final

from attrs import evolve, frozen

from raft.arguments import check_time, check_type, later_time
from raft.copying import NoShallowCopy
from raft.discovery.autopilot import FORGOTTEN_AFTER, Autopilot
from raft.discovery.bootstrap import (
    BootstrapState,
    is_bootstrapped,
    is_chosen,
    join_instead,
    next_bootstrap_state,
)
from raft.discovery.identity import Identity, check_storage, load_identity
from raft.discovery.join_filter import JoinFilter
from raft.discovery.peers import Liveness, Peer, Stage, parse_announcement, server_name
from raft.discovery.problems import Watchdog, find_problems
from raft.discovery.quorum import responsive
from raft.discovery.restore import Restore
from raft.errors import ProposalDropped
from raft.membership.changes import MEMBERS_MAX
from raft.statemachine.machine import ReplicatedStateMachine
from raft.statemachine.outputs import FailureCode
from raft.statemachine.replicated.state import MEMBERSHIP

#: A learner is promoted only if it is seen to catch up within one election timeout.
_CHECKS_PER_ELECTION_TIMEOUT: Final = 5
#: Election timeouts after which a leader that has left, but is not removed, transfers leadership.
_TRANSFER_AFTER: Final = 5
#: Election timeouts between such transfers, which a higher `priority` can undo.
_TRANSFER_PAUSE: Final = 60
#: Election timeouts by which a restarted server's announcement may precede its first response.
_RECONNECT_WITHIN: Final = 2


@frozen
class Announce:
    """Publish `text` in place of this server's previous announcement."""

    text: str


@frozen
class DiscoveryProblem:
    """A condition that an operator should correct. It is reported once, when it appears."""

    reason: str


class Discovery(NoShallowCopy):
    """Bootstraps a server's cluster, and changes its membership while the server is the leader.

    New servers form one cluster if fewer than `2 * expect` of them are started. A server that
    returns with an empty storage counts as another one. The leader adds each later server as a
    learner, and promotes it once it has caught up, in place of its former ID or of a dead voter.
    It neither adds nor promotes a server that has announced that it has halted.

    The leader also adds a removed server again while that server is alive, so this class turns on
    `Config.reuse_ids`.

    For a restore, the first servers form no cluster until all have the same intact backup, and they
    report what differs. While a member of another cluster is listed as alive, they restore nothing,
    and join that cluster if it has a leader. Servers in `left` do not count.

    Args:
        server: A server with `storage=`, and an ID from `server_id`. A custom storage needs `write`
            and the methods of `DiscoveryStorage`. Annotate a built-in one as `raft.wal.WalStorage`.
        expect: The number of servers needed to form a cluster; 0 to only join an existing one.
        backup: Returns the `Applier.backup` from which a new cluster starts, as bytes or chunks:
            for example, `Path("backup").read_bytes`. All `expect` servers need the same one. It is
            called more than once to form a cluster. If it raises, or the backup is damaged,
            `update` reports a problem and retries. A server that has a log calls it once, here, to
            read the backup's header, and ignores a failure.
        epoch: The Unix time in seconds at `server.now`. Pass it with `backup`. The restored
            cluster's log indexes then start above the time of the restore in microseconds, so a
            second restore does not repeat them.

    Raises:
        TypeError: The server has no log, and `backup` is given without `epoch`.
        ValueError: The server has no storage, or its ID does not come from that storage. Or
            `backup` is given, and the server has the log of a cluster that was never restored, or
            that made this backup.
    """

    def __init__(
        self,
        server: ReplicatedStateMachine,
        *,
        expect: int,
        backup: Callable[[], bytes | Iterable[bytes]] | None = None,
        epoch: float | None = None,
    ) -> None:
        check_type(server, ReplicatedStateMachine, "server")
        if type(expect) is not int or not 0 <= expect <= MEMBERS_MAX:
            raise ValueError(f"expect must be an integer from 0 to {MEMBERS_MAX}, not {expect!r}")
        self._storage = check_storage(server.storage)
        identity, raft = load_identity(self._storage), server.raft
        if identity is None or identity.state.id != raft.id:
            raise ValueError(
                f"the server's ID must be `server_id(name, storage, rng)`, not {raft.id!r}"
            )
        if " " in raft.cluster_id:
            raise ValueError(f"the cluster ID must not contain a space: {raft.cluster_id!r}")
        self._server, self._expect, self._identity = server, expect, identity
        self._restore = Restore(server, backup, epoch)
        self._autopilot = Autopilot(server, confirm=self._confirm, may_vote=self._may_vote)
        self._join_filter = JoinFilter(raft)
        server._raft_inbox.accepts = self._join_filter.admits  # noqa: SLF001
        raft._core.doubts_itself = False  # noqa: SLF001 - an empty storage gets a new ID
        self._is_led = False
        self._watchdog = Watchdog(server)
        self._due = self._transfer_at = server.now
        self._announcements: dict[str | bytes, Liveness] = {}
        self._warn_at: dict[str, float] = {}
        self._reported: list[Announce | DiscoveryProblem] = []

    @property
    def problems(self) -> tuple[str, ...]:
        """The reason of each `DiscoveryProblem` that still held at the last `update`.

        A lost quorum or leader appears after up to 10 election timeouts, and a dead voter or a
        blocked join or leave after 30.
        """
        return tuple(each.reason for each in self._reported if isinstance(each, DiscoveryProblem))

    @property
    def may_block(self) -> bool:
        """Whether `update` may use the storage or the backup. False once the server has joined."""
        state, has_log = self._identity
        has_joined = has_log and state.cluster and state.cluster == self._server.raft.cluster_id
        return not has_joined or self._restore.is_incomplete

    def next_timeout(self) -> float:
        """Return the time at which `update` is due, even if no announcement changes."""
        return self._due

    def update(
        self,
        alive: Iterable[str | bytes | None],
        now: float,
        *,
        left: Iterable[str | bytes | None] = (),
    ) -> list[Announce | DiscoveryProblem]:
        """Act on the servers' announcements. Call this method before each `server.pump`.

        The call blocks while it reads the backup or saves a promise; see `may_block`.

        Args:
            alive: The latest announcement of each live server, as text or UTF-8. It may be out of
                date. None and empty values are ignored, and malformed ones are reported.
            now: The current time.
            left: The last announcements of servers that have retired. The leader removes
                each one as soon as a majority of the remaining voters responds. A leader that has
                retired, and cannot be removed yet, transfers the leadership.
        """
        now = check_time(now)
        later_time(self._server.now, now)  # warns of another clock
        announcements = _tagged(left, Liveness.LEFT) | _tagged(alive, Liveness.ALIVE)
        if now < self._due and announcements == self._announcements:
            return []
        server, raft = self._server, self._server.raft
        if not raft.config.reuse_ids:
            server.reload(evolve(raft.config, reuse_ids=True), now)
        self._is_led = self._is_led or raft.leader is not None or self._has_had_leader()
        peers, problems = self._parse(announcements)
        peers = self._restore.relevant(peers)
        self._bootstrap(peers, now)
        if raft.cluster_id:
            due = now + _RECONNECT_WITHIN * raft.config.election_timeout
            self._warn_at = {id_: self._warn_at.get(id_, due) for id_ in self._unresponsive(peers)}
            for id_, warn_at in self._warn_at.items():
                if id_ in raft.configuration.voters:  # A removed learner would be added again.
                    peers[id_] = peers[id_]._replace(liveness=Liveness.FAILED)
                if now >= warn_at:
                    problems.append(
                        f"{id_!r} is listed as alive, but does not respond: check the transport, or"
                        " delete its announcement"
                    )
            self._autopilot.campaign_early(raft.cluster_id, peers, now)
            self._autopilot.reconcile(raft.cluster_id, peers, now)
            self._transfer_if_left(peers, now)
        causes = list(self._restore.problems(self._identity.state, peers, now))
        causes += self._join_filter.problems()
        lasting = self._watchdog.check(self._identity.state, peers, now)
        # Before there is a cluster, these are the reasons for the wait.
        problems += causes + lasting if raft.cluster_id else causes or lasting
        problems += find_problems(raft, self._identity.state, peers)
        self._announcements = announcements
        self._due = now + raft.config.election_timeout / _CHECKS_PER_ELECTION_TIMEOUT
        outputs: list[Announce | DiscoveryProblem] = [Announce(peers[raft.id].announcement)]
        outputs += map(DiscoveryProblem, problems)
        reported, self._reported = set(self._reported), outputs
        return [output for output in outputs if output not in reported]

    def _has_halted(self) -> bool:
        failure = self._server.failure
        return failure is not None and failure.code is FailureCode.HALTED

    def _has_had_leader(self) -> bool:
        raft = self._server.raft
        # A founder commits its backup in term 1, without a leader.
        is_backup = self._identity.state.founds and raft.term_at(raft.commit_index) == 1
        return raft.commit_index > 1 and not is_backup

    def _parse(
        self, announcements: dict[str | bytes, Liveness]
    ) -> tuple[dict[str, Peer], list[str]]:
        own, peers, problems = self._server.raft.id, {}, []
        for text, liveness in announcements.items():
            if (peer := parse_announcement(text, liveness)) is None:
                problems.append(f"ignoring the malformed announcement {text[:80]!r}")
            elif peer.id == own or peer.name != server_name(own):
                peers[peer.id] = peer
            elif peer.is_alive:
                problems.append(f"ignoring {peer.id!r}, which has this server's name")
        return dict(sorted(peers.items())), sorted(problems)

    def _unresponsive(self, peers: dict[str, Peer]) -> list[str]:
        """Return the members that are listed as alive, but do not respond to this leader."""
        raft = self._server.raft
        if raft.leader != raft.id or raft.is_quiescent:
            return []
        limit = FORGOTTEN_AFTER * raft.config.election_timeout
        silent = (each.id for each in raft.status().peers if each.silent_for >= limit)
        return [id_ for id_ in silent if id_ in peers and peers[id_].is_alive]

    def _transfer_if_left(self, peers: dict[str, Peer], now: float) -> None:
        """Hand over, because a leader outside the gossip pool would discover no replacement."""
        raft = self._server.raft
        timeout = raft.config.election_timeout
        if raft.leader != raft.id or peers[raft.id].liveness is not Liveness.LEFT:
            self._transfer_at = max(self._transfer_at, now + _TRANSFER_AFTER * timeout)
        elif now >= self._transfer_at:
            staying = responsive(raft.status(), timeout) & peers.keys()
            for id_ in sorted(filter(raft.configuration.is_electable, staying)):
                if peers[id_].is_alive and peers[id_].stage is Stage.MEMBER:
                    self._transfer_at = now + _TRANSFER_PAUSE * timeout
                    self._server.transfer(id_, now)
                    return

    def _bootstrap(self, peers: dict[str, Peer], now: float) -> None:
        """Advance the protocol as far as possible, and update this server's item in `peers`."""
        raft = self._server.raft
        liveness = peers[raft.id].liveness if raft.id in peers else Liveness.ALIVE
        has_log = self._identity.has_log or raft.status().durable_index > 0
        state: BootstrapState | None = self._identity.state
        while state is not None:
            if (identity := Identity(state, has_log)) != self._identity:
                identity.save(self._storage)
                self._identity = identity
            own = state.describe(self._expect, is_led=self._is_led, has_regressed=raft.regressed)
            if is_bootstrapped(peers):  # The cluster's leader may read only format 1.
                own = own._replace(backup="")
            if own.stage is Stage.MEMBER and self._has_halted():
                own = own._replace(stage=Stage.LOOKING)
            peers[raft.id] = own._replace(liveness=liveness)
            self._join_filter.observe(state, peers)
            state = self._next_state(state, peers, now)
        state = self._identity.state
        is_due = state.founds and self._restore.is_incomplete
        if is_due and (raft.cluster_id or is_chosen(state, peers)):
            self._restore.bootstrap(state, peers, now)

    def _next_state(
        self, state: BootstrapState, peers: dict[str, Peer], now: float
    ) -> BootstrapState | None:
        # Only a chosen cluster sends Raft messages, so the ID that Raft has adopted is final.
        if cluster := self._server.raft.cluster_id:
            return (
                None if cluster == state.cluster else evolve(state, cluster=cluster, founds=False)
            )
        if not state.cluster:
            digest, ballot = partial(self._restore.digest, now), self._restore.ballot(now)
            return next_bootstrap_state(
                state, self._expect, peers, backup=digest, restore_ballot=ballot
            )
        joined = None if is_chosen(state, peers) else join_instead(state, peers)
        return joined if joined and self._join_filter.may_join(joined.cluster) else None

    def _may_vote(self, learner: str, **_: object) -> bool:
        return self._server.may_promote(learner)

    def _confirm(self, now: float) -> bool:
        try:
            self._server.raft.propose(MEMBERSHIP, now)  # an empty request, which has no effect
        except ProposalDropped:
            return False
        return True


def promised_to_restore(discovery: Discovery, cluster: str) -> bool:
    """Return whether the server has promised to form `cluster` from a backup.

    `BootstrapState.founds` is false for a founder that hears from the leader before it has seen the
    last promise. Such a server receives its backup from the leader.
    """
    state = discovery._identity.state  # noqa: SLF001 - a method of `Discovery`, but not public
    return any(promise.backup and promise.cluster == cluster for promise in state.promises)


def _tagged(texts: Iterable[str | bytes | None], liveness: Liveness) -> dict[str | bytes, Liveness]:
    if isinstance(texts, (str, bytes, dict)):
        raise TypeError(f"pass a list of announcements, not {type(texts).__name__}")
    tagged = {}
    for text in filter(None, texts):
        if not isinstance(text, (str, bytes)):
            raise TypeError(f"an announcement must be str or bytes, not {type(text).__name__}")
        tagged[text] = liveness
    return tagged
