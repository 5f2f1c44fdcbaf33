"""Keeps a server without a cluster from joining one that a restore has replaced.

If two clusters are announced, the server cannot tell which is the old one, and joins neither. The
new cluster may then disappear while its servers restart, so the server also remembers which one was
restored last. It learns that from the leaders' messages: a restore raises the log indexes to
`INDEX_GAP` or more, and above those of the cluster that it replaces.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raft.discovery.bootstrap import BootstrapState
from raft.discovery.peers import Peer, Stage
from raft.messages import AppendEntries, Heartbeat, HeartbeatResponse, InstallSnapshot, Message
from raft.raft import Raft
from raft.statemachine.cluster.initial import INDEX_GAP


class JoinFilter:
    """Decides whose messages a server accepts until it belongs to a cluster."""

    def __init__(self, raft: Raft) -> None:
        self._raft = raft
        self._promised: set[str] = set()
        # The names of each cluster's live members; None before the first `observe`.
        self._clusters: dict[str, list[str]] | None = None
        # Among the restored clusters whose messages were dropped: the highest log index, and the ID
        # of its cluster.
        self._highest, self._latest = INDEX_GAP, ""

    def observe(self, state: BootstrapState, peers: Mapping[str, Peer]) -> None:
        self._clusters = {}
        if self._raft.cluster_id:
            return
        self._promised = {state.cluster, *(promise.cluster for promise in state.promises)}
        stages = {Stage.MEMBER, Stage.REGRESSED, Stage.LOOKING}
        # A restore has no leader while it reads the backup. A founder ignores such clusters,
        # because it must be able to abandon its own if that is not chosen.
        stages |= set() if state.cluster else {Stage.BOOTSTRAPPING}
        for peer in peers.values():
            if peer.is_alive and peer.stage in stages:
                self._clusters.setdefault(peer.cluster, []).append(peer.name)

    def may_join(self, cluster: str) -> bool:
        if self._clusters is None:
            return False
        is_latest = self._latest in ("", cluster)
        return cluster in self._promised or (is_latest and self._clusters.keys() <= {cluster})

    def admits(self, message: Message) -> bool:
        cluster = getattr(message, "cluster_id", "")
        if self._raft.cluster_id or not cluster or self.may_join(cluster):
            return True
        if isinstance(message, (AppendEntries, InstallSnapshot)):
            index = message.prev_index if isinstance(message, AppendEntries) else message.index
            if index >= self._highest:
                self._highest, self._latest = index, cluster
        elif isinstance(message, Heartbeat) and message.to == self._raft.id:
            # The leader then sends an index. This server is its learner, so no quorum is affected.
            response = HeartbeatResponse(message.source, message.to, message.term, message.round)
            self._raft._core.send(response)  # noqa: SLF001
        return False

    def problems(self) -> Iterator[str]:
        clusters = self._clusters or {}
        if any(map(self.may_join, clusters)):
            return
        listed = " and ".join(map(str, sorted(clusters.values())))
        if len(clusters) > 1:
            yield (
                f"this server joins no cluster, because {listed} belong to different ones: stop"
                " the unwanted servers, and delete their announcements"
            )
        elif clusters:
            yield (
                f"this server does not join {listed}, because it has seen a cluster from a later"
                " restore: start that cluster's servers, or restart this server to join anyway"
            )
