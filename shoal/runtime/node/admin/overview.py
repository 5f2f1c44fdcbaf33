"""Combines the servers' reports into the status of the cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from msgspec import structs

from raft import Status
from raft.discovery.peers import server_name
from shoal.base.net.addresses import format_address
from shoal.metrics import Family, gauge
from shoal.runtime.node.admin.messages import Follower, Overview, Report, ServerStatus
from shoal.runtime.node.cluster.lineage import relation
from shoal.runtime.node.cluster.server_tag import ServerInfo


def followers(status: Status, within: float) -> dict[str, Follower]:
    """Return a leader's view of the members; a reachable one responded in the last `within` s."""
    # A new leader resets `silent_for`, so only `match` shows that a member has responded at all.
    return {
        peer.id: Follower(
            peer.match,
            peer.silent_for,
            peer.match > 0 and peer.silent_for < within and not peer.regressed,
        )
        for peer in status.peers
    }


def combine(
    cluster: str,
    own: Report,
    reports: Mapping[str, Report | str],
    known: Mapping[str, ServerInfo],
    foreign: Iterable[ServerInfo] = (),
) -> Overview:
    """Return the status of a cluster.

    Args:
        cluster: The cluster ID.
        own: The report of this server, whose view applies if no leader has reported.
        reports: By server ID, its report, or why it sent no report.
        known: The servers that gossip lists.
        foreign: The live servers of other clusters, whose IDs may equal those in `known`.
    """
    leaders = [it for id_, it in reports.items() if isinstance(it, Report) and it.leader == id_]
    view = max(leaders, key=lambda report: report.term, default=own)
    leader = view.leader if leaders else None
    servers = [
        _server(id_, reports.get(id_, "does not respond"), view, leader, known.get(id_))
        for id_ in sorted({*view.voters, *view.learners, *reports})
    ]
    healthy = sum(not each.problem for each in servers if each.id in view.voters)
    spare = healthy - (len(view.voters) // 2 + 1)
    has_quorum = leader is not None and spare >= 0
    listed = [each for each in servers if each.role != "none" or _is_running(each, known)]
    outside = structs.replace(view, voters=(), learners=())
    listed += (
        _server(each.server.id, foreign_problem(cluster, each), outside, None, each)
        for each in foreign
        if known.get(each.server.id) != each
    )
    return Overview(
        cluster=cluster,
        leader=next((each.name for each in servers if each.id == leader), None),
        has_quorum=has_quorum,
        failure_tolerance=spare if has_quorum else 0,
        active_versions=view.active_versions,
        versions_held=view.versions_held,
        servers=tuple(listed),
    )


def foreign_problem(cluster: str, known: ServerInfo) -> str:
    return f"belongs to {relation(cluster, known.server.cluster).description}"


def foreign_gauge(foreign: Collection[ServerInfo]) -> Family:
    return gauge("shoal_store_foreign_servers", "Live servers of other clusters.", len(foreign))


def _is_running(server: ServerStatus, known: Mapping[str, ServerInfo]) -> bool:
    is_alive = server.id in known and known[server.id].is_alive
    return is_alive and not server.problem.endswith("does not respond")


def _server(
    id_: str, report: Report | str, view: Report, leader: str | None, known: ServerInfo | None
) -> ServerStatus:
    role = "follower" if id_ in view.voters else "learner" if id_ in view.learners else "none"
    release = lag = last_contact = None
    if isinstance(report, Report):
        release, problem = report.release, report.problem
        lag = max(0, view.commit_index - report.applied_index) if leader else None
    else:
        problem = report
    if role == "none":
        problem = problem or "is not a member"
    elif id_ == leader:
        role, lag, last_contact = "leader", 0, 0.0
    elif (seen := view.followers.get(id_)) is not None:
        if seen.match:  # 0 until the server has responded to this leader
            lag, last_contact = max(0, view.commit_index - seen.match), round(seen.silent_for, 3)
        if not seen.is_reachable:
            problem = problem or "does not respond to the leader"
    return ServerStatus(
        name=server_name(id_) if known is None else known.name,
        id=id_,
        address=None if known is None else format_address(known.address),
        role=role,
        release=release,
        supported_versions=view.supported_versions.get(id_, {}),
        lag=lag,
        last_contact=last_contact,
        sizes=report.sizes if isinstance(report, Report) else None,
        problem=problem,
        object_problem=report.object_problem if isinstance(report, Report) else "",
    )
