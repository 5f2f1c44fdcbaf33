"""Decides which cluster a client uses, because one gossip pool can hold several."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from shoal.runtime.node.cluster.lineage import Relation, recovered_at, relation
from shoal.runtime.node.cluster.server_tag import ServerInfo


class Affinity:
    """One client's cluster.

    A new client chooses the latest cluster at its configured addresses. Once it has settled, it
    moves only to a successor at those addresses. Addresses at which there has never been a server
    stand for the whole pool, but only while the client's cluster has no live server.

    Args:
        follows_replacement: Also move to an unrelated cluster, once the client's has no live
            server. Consul restores a snapshot into a new cluster.

    Attributes:
        cluster: The ID of the cluster; "" until a server belongs to one.
        is_formed: Whether that cluster's bootstrap is known to be complete.
        problem: Why the live servers of the pool are not used; "" if some are.
    """

    def __init__(self, *, follows_replacement: bool = False) -> None:
        self.cluster = self.problem = self._served = ""
        self._follows_replacement = follows_replacement
        self._is_settled = self.is_formed = self._has_direct = False
        self._left: set[str] = set()

    def settle(self) -> None:
        """Keep the current cluster, or else the first one that forms."""
        self._is_settled = True

    def note_served(self, cluster: str) -> None:
        """Record that `cluster` has committed a request, so it has formed. Any thread may call."""
        self._served = cluster

    def observe(self, pool: Sequence[ServerInfo], direct: Sequence[ServerInfo] = ()) -> None:
        """Choose from a gossip pool's servers; `direct` are those at the configured addresses."""
        if self._is_settled and self._served and self.cluster in ("", self._served):
            self.cluster, self.is_formed = self._served, True
        self._has_direct = self._has_direct or bool(direct)
        stopped = [each for each in direct if each.server.joined and not each.is_alive]
        live, direct = _with_cluster(pool), _with_cluster(direct)
        if not (self._is_settled and self.is_formed):
            clusters = {each.server.cluster for each in stopped}
            their_peers = [each for each in live if each.server.cluster in clusters]
            self._choose(
                direct
                or their_peers
                or live + [it for it in stopped if recovered_at(it.server.cluster)]
            )
        else:
            candidates = list(filter(self.is_successor, direct))
            if not candidates and all(each.server.cluster != self.cluster for each in live):
                if self._follows_replacement:
                    candidates = list(filter(self._is_replacement, live))
                elif not self._has_direct:
                    candidates = list(filter(self.is_successor, live))
            if candidates:
                self._left.add(self.cluster)
                self._choose(candidates)
        self.problem = self._explain(live)

    def _choose(self, candidates: Sequence[ServerInfo]) -> None:
        sizes = Counter(each.server.cluster for each in candidates if each.is_alive)
        formed = {
            each.server.cluster
            for each in candidates
            # `expect` servers are a majority of the initial voters.
            if each.has_formed or 0 < each.server.expect <= sizes[each.server.cluster]
        }
        if found := {each.server.cluster for each in candidates}:
            *_, self.cluster = max((recovered_at(it), it in formed, sizes[it], it) for it in found)
            self.is_formed = self.cluster in formed

    def is_successor(self, known: ServerInfo) -> bool:
        other = known.server.cluster
        return other != self.cluster and relation(self.cluster, other) is Relation.SUCCESSOR

    def _is_replacement(self, known: ServerInfo) -> bool:
        other = known.server.cluster
        is_earlier = other in self._left or relation(self.cluster, other) is Relation.PREDECESSOR
        return known.has_formed and not is_earlier

    def _explain(self, live: Sequence[ServerInfo]) -> str:
        if not live or any(each.server.cluster == self.cluster for each in live):
            return ""
        what = relation(self.cluster, live[0].server.cluster).description
        return (
            f"this client uses cluster {self.cluster}, and {live[0].name} belongs to {what}:"
            " to use that cluster, restart the client with its address"
        )


def _with_cluster(servers: Sequence[ServerInfo]) -> list[ServerInfo]:
    return [each for each in servers if each.is_alive and each.server.joined]
